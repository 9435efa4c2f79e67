//! Nodes of the v2 tree: how they are stored and how clients see them. `docs/reference/formats/v2.md` describes the records.
use super::path::Path;
use crate::{process::clock, protocol::response};
use bytes::Bytes;
use detcd_core::store::Record;
use detcd_proto::mvccpb::KeyValue;

/// A value that sorts between directory records (`dir …`) and file records (`file …`), so that a txn compare can tell
/// them apart.
pub const DIR_FILE_SORT_BOUNDARY: &[u8] = b"e";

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
    CreateParent,
    Delete,
    CompareAndDelete,
    Expire,
}

const ACTION_NAMES: [(Action, &str); 9] = [
    (Action::Create, "create"),
    (Action::Set, "set"),
    (Action::Update, "update"),
    (Action::CompareAndSwap, "compareAndSwap"),
    (Action::Refresh, "refresh"),
    (Action::CreateParent, "parent"),
    (Action::Delete, "delete"),
    (Action::CompareAndDelete, "compareAndDelete"),
    (Action::Expire, "expire"),
];

impl Action {
    /// The name in events and records.
    pub fn name(self) -> &'static str {
        ACTION_NAMES.iter().find(|(action, _)| *action == self).map_or("", |(_, name)| name)
    }

    pub fn from_name(name: &str) -> Option<Action> {
        ACTION_NAMES.iter().find(|(_, action_name)| *action_name == name).map(|(action, _)| *action)
    }

    pub fn is_hidden_from_watchers(self) -> bool {
        matches!(self, Action::Refresh | Action::CreateParent)
    }
}

#[derive(Clone, Debug)]
pub struct Node {
    pub path: Path,
    /// The value of a file; `None` for a directory.
    pub value: Option<Bytes>,
    pub action: Action,
    pub created_index: i64,
    pub modified_index: i64,
    /// The expiry time in Unix nanoseconds; 0 for never.
    pub expires_at_nanos: u64,
    pub lease: i64,
    /// Whether the value was written outside the v2 API. Such a node counts as a file.
    pub is_v3_value: bool,
}

/// The header line of a stored v2 node.
struct RecordHeader {
    is_dir: bool,
    action: Action,
    created_index: i64,
    expires_at_nanos: u64,
}

impl RecordHeader {
    fn parse(line: &[u8]) -> Option<RecordHeader> {
        let mut words = std::str::from_utf8(line).ok()?.split(' ');
        let is_dir = match words.next()? {
            "dir" => true,
            "file" => false,
            _ => return None,
        };
        // For forward compatibility, tolerate unknown actions and extra fields.
        let action = Action::from_name(words.next()?).unwrap_or(Action::Set);
        let (created_index, expires_at_nanos) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(RecordHeader { is_dir, action, created_index, expires_at_nanos })
    }
}

impl Node {
    pub fn root() -> Node {
        Node {
            path: Path::default(),
            value: None,
            action: Action::Create,
            created_index: 0,
            modified_index: 0,
            expires_at_nanos: 0,
            lease: 0,
            is_v3_value: false,
        }
    }

    pub fn from_record(path: Path, record: &Record) -> Node {
        let value = Bytes::copy_from_slice(record.value());
        Node::parse(path, value, record.create_revision(), record.mod_revision(), record.lease())
    }

    /// The node that a key-value pair stores. `None` if the key belongs to no node.
    pub fn from_key_value(pair: &KeyValue) -> Option<Node> {
        let path = Path::from_key(&pair.key)?;
        let KeyValue { value, create_revision, mod_revision, lease, .. } = pair;
        Some(Node::parse(path, value.clone(), *create_revision, *mod_revision, *lease))
    }

    fn parse(path: Path, record: Bytes, created_index: i64, modified_index: i64, lease: i64) -> Node {
        let end = record.iter().position(|byte| *byte == b'\n');
        let header = end.and_then(|end| Some((end, RecordHeader::parse(record.get(..end)?)?)));
        let Some((end, header)) = header else {
            let (value, action) = (Some(record), Action::Set);
            return Node {
                path,
                value,
                action,
                created_index,
                modified_index,
                expires_at_nanos: 0,
                lease,
                is_v3_value: true,
            };
        };
        let created_index = if header.created_index == 0 { modified_index } else { header.created_index };
        let value = (!header.is_dir).then(|| record.slice(end + 1..));
        let RecordHeader { action, expires_at_nanos, .. } = header;
        Node {
            path,
            value,
            action,
            created_index,
            modified_index,
            expires_at_nanos,
            lease,
            is_v3_value: false,
        }
    }

    /// Encodes a node as the value of its key. A `created_index` of 0 stands for the revision of this write.
    pub fn encode_record(
        value: Option<&[u8]>,
        action: Action,
        created_index: i64,
        expires_at_nanos: u64,
    ) -> Bytes {
        let kind = if value.is_some() { "file" } else { "dir" };
        let header = format!("{kind} {} {created_index} {expires_at_nanos}\n", action.name());
        [header.as_bytes(), value.unwrap_or_default()].concat().into()
    }

    pub fn is_dir(&self) -> bool {
        self.value.is_none()
    }

    /// The JSON fields before the list of children.
    pub fn json_prefix(&self) -> String {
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
        if self.expires_at_nanos > 0 {
            let time = clock::rfc3339(self.expires_at_nanos, 9);
            let time = time.trim_end_matches('Z').trim_end_matches('0').trim_end_matches('.');
            fields.push(format!("\"expiration\":\"{time}Z\""));
            let ttl = self.expires_at_nanos.saturating_sub(clock::wall_nanos()).div_ceil(NANOS_PER_SEC);
            fields.extend((ttl > 0).then(|| format!("\"ttl\":{ttl}")));
        }
        fields.join(",")
    }

    /// The JSON fields after the list of children, each with a comma before it.
    pub fn json_suffix(&self) -> String {
        let indexes = [("modifiedIndex", self.modified_index), ("createdIndex", self.created_index)];
        let nonzero_indexes = indexes.iter().filter(|(_, index)| *index != 0);
        nonzero_indexes.map(|(name, index)| format!(",\"{name}\":{index}")).collect()
    }

    pub fn json(&self) -> String {
        format!("{{{}{}}}", self.json_prefix(), self.json_suffix())
    }

    /// The node's JSON for the event that deletes it at `revision`.
    pub fn deleted_json(&self, revision: i64) -> String {
        let dir = if self.is_dir() { ",\"dir\":true" } else { "" };
        let json_suffix = Node { modified_index: revision, ..self.clone() }.json_suffix();
        format!("{{\"key\":{}{dir}{json_suffix}}}", response::to_json(&self.path.text()))
    }
}

/// Converts a TTL in seconds to an expiry time in Unix nanoseconds.
pub fn expiry_from_ttl(ttl: u64) -> u64 {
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
        let file = read(Node::encode_record(Some(b"x\ny"), Action::Update, 5, 0));
        assert_eq!(file.json(), r#"{"key":"/a","value":"x\ny","modifiedIndex":7,"createdIndex":5}"#);
        assert_eq!((file.action, file.is_v3_value), (Action::Update, false));
        let directory = read(Node::encode_record(None, Action::Set, 0, 1_500_000_000));
        let json = r#"{"key":"/a","dir":true,"expiration":"1970-01-01T00:00:01.5Z","modifiedIndex":7,"createdIndex":7}"#;
        assert_eq!(directory.json(), json);
        assert_eq!(Node::root().json(), r#"{"dir":true}"#);
    }

    #[test]
    fn a_compare_tells_directories_from_files() {
        assert!(Node::encode_record(None, Action::Set, 0, 0) < DIR_FILE_SORT_BOUNDARY);
        assert!(Node::encode_record(Some(b""), Action::Set, 0, 0) > DIR_FILE_SORT_BOUNDARY);
    }

    #[test]
    fn records_of_later_versions_keep_their_kind() {
        let node = read("dir set 0 0 more\n".into());
        assert_eq!((node.value, node.is_v3_value), (None, false));
        let node = read("file other 0 0\nv".into());
        assert_eq!((node.value.as_deref(), node.action), (Some(&b"v"[..]), Action::Set));
    }

    #[test]
    fn records_without_a_valid_header_are_files() {
        for record in ["", "plain", "dir\n", "file set x 0\n", "what set 0 0\n"] {
            let node = read(record.into());
            assert_eq!((node.value.as_deref(), node.is_v3_value), (Some(record.as_bytes()), true));
        }
    }
}
