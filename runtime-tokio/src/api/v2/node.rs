//! Nodes of the v2 tree: how they are stored and how clients see them. `docs/reference/formats/v2.md` describes the records.
use super::path::Path;
use crate::{process::clock, protocol::response};
use bytes::Bytes;
use detcd_core::store::Record;
use detcd_proto::mvccpb::KeyValue;

/// A value that sorts between directory records (`dir …`) and file records (`file …`), so that a txn compare can tell
/// them apart.
pub const BETWEEN_DIRECTORY_AND_FILE: &[u8] = b"e";

const NANOS_PER_SEC: u64 = 1_000_000_000;

/// The reason for the last change of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Set,
    Update,
    CompareAndSwap,
    /// A new TTL, which watchers do not see.
    Refresh,
    /// The directory was created implicitly, as an ancestor of a new node. Watchers see no event.
    Parent,
    Delete,
    CompareAndDelete,
    Expire,
}

const ACTIONS: [(Action, &str); 9] = [
    (Action::Create, "create"),
    (Action::Set, "set"),
    (Action::Update, "update"),
    (Action::CompareAndSwap, "compareAndSwap"),
    (Action::Refresh, "refresh"),
    (Action::Parent, "parent"),
    (Action::Delete, "delete"),
    (Action::CompareAndDelete, "compareAndDelete"),
    (Action::Expire, "expire"),
];

impl Action {
    /// The name in events and records.
    pub fn name(self) -> &'static str {
        ACTIONS.iter().find(|(action, _)| *action == self).map_or("", |(_, name)| name)
    }

    pub fn named(name: &str) -> Option<Action> {
        ACTIONS.iter().find(|(_, known)| *known == name).map(|(action, _)| *action)
    }

    pub fn is_silent(self) -> bool {
        matches!(self, Action::Refresh | Action::Parent)
    }
}

#[derive(Clone, Debug)]
pub struct Node {
    pub path: Path,
    /// The value of a file; `None` for a directory.
    pub value: Option<Bytes>,
    pub action: Action,
    pub created: i64,
    pub modified: i64,
    /// The expiry time in Unix nanoseconds; 0 for never.
    pub expires: u64,
    pub lease: i64,
    /// Whether the value was written outside the v2 API. Such a node counts as a file.
    pub is_foreign: bool,
}

/// The header line of a stored v2 node.
struct Head {
    is_dir: bool,
    action: Action,
    created: i64,
    expires: u64,
}

impl Head {
    fn parse(line: &[u8]) -> Option<Head> {
        let mut words = std::str::from_utf8(line).ok()?.split(' ');
        let is_dir = match words.next()? {
            "dir" => true,
            "file" => false,
            _ => return None,
        };
        // For forward compatibility, tolerate unknown actions and extra fields.
        let action = Action::named(words.next()?).unwrap_or(Action::Set);
        let (created, expires) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Head { is_dir, action, created, expires })
    }
}

impl Node {
    pub fn root() -> Node {
        Node {
            path: Path::default(),
            value: None,
            action: Action::Create,
            created: 0,
            modified: 0,
            expires: 0,
            lease: 0,
            is_foreign: false,
        }
    }

    pub fn of_record(path: Path, record: &Record) -> Node {
        let value = Bytes::copy_from_slice(record.value());
        Node::parse(path, value, record.create_revision(), record.mod_revision(), record.lease())
    }

    /// The node that a key-value pair stores. `None` if the key belongs to no node.
    pub fn of_pair(pair: &KeyValue) -> Option<Node> {
        let path = Path::of_key(&pair.key)?;
        let KeyValue { value, create_revision, mod_revision, lease, .. } = pair;
        Some(Node::parse(path, value.clone(), *create_revision, *mod_revision, *lease))
    }

    fn parse(path: Path, record: Bytes, created: i64, modified: i64, lease: i64) -> Node {
        let end = record.iter().position(|byte| *byte == b'\n');
        let head = end.and_then(|end| Some((end, Head::parse(record.get(..end)?)?)));
        let Some((end, head)) = head else {
            let (value, action) = (Some(record), Action::Set);
            return Node { path, value, action, created, modified, expires: 0, lease, is_foreign: true };
        };
        let created = if head.created == 0 { modified } else { head.created };
        let value = (!head.is_dir).then(|| record.slice(end + 1..));
        let Head { action, expires, .. } = head;
        Node { path, value, action, created, modified, expires, lease, is_foreign: false }
    }

    /// Encodes a node as the value of its key. A `created_index` of 0 stands for the revision of this write.
    pub fn record(value: Option<&[u8]>, action: Action, created: i64, expires: u64) -> Bytes {
        let kind = if value.is_some() { "file" } else { "dir" };
        let head = format!("{kind} {} {created} {expires}\n", action.name());
        [head.as_bytes(), value.unwrap_or_default()].concat().into()
    }

    pub fn is_dir(&self) -> bool {
        self.value.is_none()
    }

    /// The JSON fields before the list of children.
    pub fn head(&self) -> String {
        let mut fields = Vec::new();
        if !self.path.is_root() {
            fields.push(format!("\"key\":{}", response::to_json(&self.path.text())));
        }
        match &self.value {
            Some(value) => {
                fields.push(format!("\"value\":{}", response::to_json(&String::from_utf8_lossy(value))));
            }
            None => fields.push("\"dir\":true".to_string()),
        }
        if self.expires > 0 {
            let time = clock::rfc3339(self.expires, 9);
            let time = time.trim_end_matches('Z').trim_end_matches('0').trim_end_matches('.');
            fields.push(format!("\"expiration\":\"{time}Z\""));
            let ttl = self.expires.saturating_sub(clock::wall_nanos()).div_ceil(NANOS_PER_SEC);
            fields.extend((ttl > 0).then(|| format!("\"ttl\":{ttl}")));
        }
        fields.join(",")
    }

    /// The JSON fields after the list of children, each with a comma before it.
    pub fn tail(&self) -> String {
        let indexes = [("modifiedIndex", self.modified), ("createdIndex", self.created)];
        let given = indexes.iter().filter(|(_, index)| *index != 0);
        given.map(|(name, index)| format!(",\"{name}\":{index}")).collect()
    }

    pub fn json(&self) -> String {
        format!("{{{}{}}}", self.head(), self.tail())
    }

    /// The node's JSON for the event that deletes it at `revision`.
    pub fn deleted_json(&self, revision: i64) -> String {
        let dir = if self.is_dir() { ",\"dir\":true" } else { "" };
        let tail = Node { modified: revision, ..self.clone() }.tail();
        format!("{{\"key\":{}{dir}{tail}}}", response::to_json(&self.path.text()))
    }
}

/// Converts a TTL in seconds to an expiry time in Unix nanoseconds.
pub fn expiry(ttl: u64) -> u64 {
    clock::wall_nanos().saturating_add(ttl.saturating_mul(NANOS_PER_SEC)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(record: Bytes) -> Node {
        Node::parse(Path::clean(b"/a"), record, 3, 7, 0)
    }

    #[test]
    fn records_are_read_as_written() {
        let file = read(Node::record(Some(b"x\ny"), Action::Update, 5, 0));
        assert_eq!(file.json(), r#"{"key":"/a","value":"x\ny","modifiedIndex":7,"createdIndex":5}"#);
        assert_eq!((file.action, file.is_foreign), (Action::Update, false));
        let directory = read(Node::record(None, Action::Set, 0, 1_500_000_000));
        let json = r#"{"key":"/a","dir":true,"expiration":"1970-01-01T00:00:01.5Z","modifiedIndex":7,"createdIndex":7}"#;
        assert_eq!(directory.json(), json);
        assert_eq!(Node::root().json(), r#"{"dir":true}"#);
    }

    #[test]
    fn a_compare_tells_directories_from_files() {
        assert!(Node::record(None, Action::Set, 0, 0) < BETWEEN_DIRECTORY_AND_FILE);
        assert!(Node::record(Some(b""), Action::Set, 0, 0) > BETWEEN_DIRECTORY_AND_FILE);
    }

    #[test]
    fn records_of_later_versions_keep_their_kind() {
        let node = read("dir set 0 0 more\n".into());
        assert_eq!((node.value, node.is_foreign), (None, false));
        let node = read("file other 0 0\nv".into());
        assert_eq!((node.value.as_deref(), node.action), (Some(&b"v"[..]), Action::Set));
    }

    #[test]
    fn other_records_are_files() {
        for record in ["", "plain", "dir\n", "file set x 0\n", "what set 0 0\n"] {
            let node = read(record.into());
            assert_eq!((node.value.as_deref(), node.is_foreign), (Some(record.as_bytes()), true));
        }
    }
}
