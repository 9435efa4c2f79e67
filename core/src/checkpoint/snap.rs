//! etcd's `.snap` file: a checkpoint's log position, and the membership in the format of etcd's v2 store. The same
//! message starts a snapshot transfer.
use super::{INDEX_MAX, LogPosition, View};
use crate::{
    Member, MemberId, crc32c,
    json::{self, Value},
    state::member_json,
    wal::hex::{self, Hex},
};
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::{fmt, fmt::Write as _};
use detcd_proto::{Message, raftpb, snappb};

/// The directory of checkpoint files, relative to the data directory.
pub const SNAP_DIR: &str = "member/snap";
/// Incomplete files have names with this prefix.
pub const TEMP_PREFIX: &str = "tmp";
/// The suffix appended to the names of unreadable files.
pub const BROKEN_SUFFIX: &str = ".broken";
/// The name of etcd's own backend file.
pub const BACKEND_FILE: &str = "db";
/// The name of the checksum file for the [`BACKEND_FILE`] that a member writes at shutdown.
pub const BACKEND_CHECKSUMS_FILE: &str = "db.sums";

/// The name of etcd's `TERM-INDEX.snap` file.
pub fn file_name(term: u64, index: u64) -> String {
    format!("{}-{}.snap", Hex(term), Hex(index))
}

/// The name of a checkpoint's bbolt file, `INDEX.snap.db`.
pub fn image_name(index: u64) -> String {
    format!("{}.snap.db", Hex(index))
}

/// The name of a checkpoint's checksum file.
pub fn checksums_name(index: u64) -> String {
    format!("{}.snap.db.sums", Hex(index))
}

/// Parses `TERM-INDEX.snap` into term and index. Returns `None` for other names.
pub fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (term, index) = name.strip_suffix(".snap")?.split_once('-')?;
    Some((hex::parse(term)?, hex::parse(index)?))
}

/// Parses the index from `INDEX.snap.db`. Returns `None` for other names.
pub fn parse_image_name(name: &str) -> Option<u64> {
    hex::parse(name.strip_suffix(".snap.db")?)
}

/// The reason why a `.snap` file is unusable. The messages match etcd's where etcd has the same error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Empty,
    Crc,
    Unreadable,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: the messages for an empty and for an unreadable file.
        f.write_str(match self {
            Damage::Empty => "snap: empty snapshot",
            Damage::Crc => "snap: crc mismatch",
            Damage::Unreadable => "snap: unreadable snapshot",
        })
    }
}

impl core::error::Error for Damage {}

/// Builds a checkpoint's Raft snapshot message, which is stored in the `.snap` file and sent first in a snapshot
/// transfer.
pub fn message(view: &View, log_position: &LogPosition) -> raftpb::Snapshot {
    let version = view.cluster_version.as_deref().map(String::as_str);
    raftpb::Snapshot {
        data: Some(encode_v2_store(&view.members, &view.removed, version).into_bytes().into()),
        metadata: log_position.metadata(),
    }
}

pub fn encode(snapshot: &raftpb::Snapshot) -> Vec<u8> {
    let data = snapshot.encode_to_vec();
    snappb::Snapshot { crc: crc32c::checksum(&data), data: Some(data.into()) }.encode_to_vec()
}

pub fn decode(file: &[u8]) -> Result<raftpb::Snapshot, Damage> {
    if file.is_empty() {
        return Err(Damage::Empty);
    }
    let outer = snappb::Snapshot::decode(file).map_err(|_| Damage::Unreadable)?;
    let data = outer.data.unwrap_or_default();
    if data.is_empty() || outer.crc == 0 {
        return Err(Damage::Empty);
    }
    if crc32c::checksum(&data) != outer.crc {
        return Err(Damage::Crc);
    }
    // Not simulated: data that does not decode although its CRC matches.
    let snapshot = raftpb::Snapshot::decode(data).map_err(|_| Damage::Unreadable)?;
    let metadata = &snapshot.metadata;
    if metadata.index > INDEX_MAX || metadata.term > INDEX_MAX {
        return Err(Damage::Unreadable);
    }
    Ok(snapshot)
}

/// The membership and cluster version in a snapshot's v2 store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct V2Membership {
    /// The cluster's members, sorted by id.
    pub members: Vec<Member>,
    pub removed: BTreeSet<MemberId>,
    pub cluster_version: Option<String>,
}

/// Reads the v2 store in a snapshot's data.
pub fn decode_v2_store(data: &[u8]) -> Option<V2Membership> {
    // Not simulated: a malformed v2 store, and a store without the cluster's directory `0`.
    let json = json::parse(data)?;
    let dir = children(json.get("Root")?)?.get("0").and_then(children);
    let Some(dir) = dir else { return Some(V2Membership::default()) };
    let mut membership = V2Membership::default();
    let children_of =
        |name: &str| dir.get(name).and_then(children).and_then(Value::as_object).unwrap_or_default();
    for (id, node) in children_of("members") {
        let id = MemberId(u64::from_str_radix(id, 16).ok().filter(|id| *id != 0)?);
        let attributes = children(node)?;
        let attribute_json =
            |name: &str| attributes.get(name).map_or(Some("{}"), |node| node.get("Value")?.as_str());
        let raft = json::parse(attribute_json("raftAttributes")?.as_bytes())?;
        let published = member_json::decode_attributes(attribute_json("attributes")?.as_bytes())?;
        membership.members.push(Member {
            id,
            name: published.name,
            peer_urls: raft.get("peerURLs").and_then(Value::as_strings).unwrap_or_default(),
            client_urls: published.client_urls,
            is_learner: raft.get("isLearner").and_then(Value::as_bool).unwrap_or(false),
        });
    }
    membership.members.sort_by_key(|member| member.id);
    membership.members.dedup_by_key(|member| member.id);
    for (id, _) in children_of("removed_members") {
        membership.removed.insert(MemberId(u64::from_str_radix(id, 16).ok()?));
    }
    membership.cluster_version =
        dir.get("version").and_then(|node| node.get("Value")).and_then(Value::as_str).map(String::from);
    Some(membership)
}

/// Whether the v2 store in a snapshot contains user keys.
pub fn has_v2_keys(data: &[u8]) -> bool {
    let json = json::parse(data);
    // Not simulated: valid JSON without a `Root` directory.
    let dir = json.as_ref().and_then(|json| children(json.get("Root")?)?.get("1").and_then(children));
    dir.and_then(Value::as_object).is_some_and(|keys| !keys.is_empty())
}

fn children(node: &Value) -> Option<&Value> {
    node.get("Children").filter(|children| children.as_object().is_some())
}

/// Encodes the v2 store as JSON. Older etcd versions recover from it; newer versions only check that it exists.
fn encode_v2_store(members: &[Member], removed: &BTreeSet<MemberId>, version: Option<&str>) -> String {
    let mut tree = V2StoreWriter { out: String::with_capacity(8 * EVENT_HISTORY_CAPACITY), index: 0 };
    tree.out.push_str("{\"Root\":");
    tree.open_dir("/", 0);
    tree.write_child_name("0");
    tree.open_dir("/0", 0);
    tree.write_child_name("members");
    let created_index = tree.next_index();
    tree.open_dir("/0/members", created_index);
    let mut members_by_hex_id: Vec<(String, &Member)> =
        members.iter().map(|member| (format!("{:x}", member.id.0), member)).collect();
    members_by_hex_id.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
    for (id, member) in members_by_hex_id {
        let path = format!("/0/members/{id}");
        tree.write_child_name(&id);
        let created_index = tree.next_index();
        tree.open_dir(&path, created_index);
        if !member.name.is_empty() || !member.client_urls.is_empty() {
            tree.write_leaf(&path, "attributes", &published_attributes(member));
        }
        tree.write_leaf(&path, "raftAttributes", &raft_attributes(member));
        tree.close_dir();
    }
    tree.close_dir();
    if !removed.is_empty() {
        tree.write_child_name("removed_members");
        let created_index = tree.next_index();
        tree.open_dir("/0/removed_members", created_index);
        let mut ids: Vec<String> = removed.iter().map(|id| format!("{:x}", id.0)).collect();
        ids.sort_unstable();
        for id in ids {
            tree.write_leaf("/0/removed_members", &id, "");
        }
        tree.close_dir();
    }
    if let Some(version) = version {
        tree.write_leaf("/0", "version", version);
    }
    tree.close_dir();
    tree.write_child_name("1");
    tree.open_dir("/1", 0);
    tree.close_dir();
    tree.close_dir();
    let V2StoreWriter { mut out, index } = tree;
    out.push_str(",\"WatcherHub\":{\"EventHistory\":{\"Queue\":{\"Events\":[null");
    out.push_str(&",null".repeat(EVENT_HISTORY_CAPACITY - 1));
    write!(
        out,
        "],\"Size\":0,\"Front\":0,\"Back\":0,\"Capacity\":{EVENT_HISTORY_CAPACITY}}},\"StartIndex\":{index},\"LastIndex\":{index}}}}},\
         \"CurrentIndex\":{index},\"Stats\":{{"
    )
    .expect("a String grows as needed");
    for counter in STATS_COUNTERS {
        write!(out, "\"{counter}\":0,").expect("a String grows as needed");
    }
    out.push_str("\"watchers\":0},\"CurrentVersion\":2}");
    out
}

// Not in `Limits`: etcd's value, which clients or peers observe.
/// The capacity of the v2 store's event history. Its empty slots, five bytes each, make up most of the JSON.
const EVENT_HISTORY_CAPACITY: usize = 1000;

/// The names of the v2 store's statistics counters.
const STATS_COUNTERS: [&str; 15] = [
    "getsSuccess",
    "getsFail",
    "setsSuccess",
    "setsFail",
    "deleteSuccess",
    "deleteFail",
    "updateSuccess",
    "updateFail",
    "createSuccess",
    "createFail",
    "compareAndSwapSuccess",
    "compareAndSwapFail",
    "compareAndDeleteSuccess",
    "compareAndDeleteFail",
    "expireCount",
];

// Not in `Limits`: an estimate, which is compared with a limit.
/// The initial buffer capacity for a member's JSON attributes; enough for most members.
const ATTRIBUTES_BYTES: usize = 128;

fn raft_attributes(member: &Member) -> String {
    let mut out = String::with_capacity(ATTRIBUTES_BYTES);
    out.push_str("{\"peerURLs\":");
    json::write_strings(&member.peer_urls, &mut out);
    out.push_str(if member.is_learner { ",\"isLearner\":true}" } else { "}" });
    out
}

fn published_attributes(member: &Member) -> String {
    let mut out = String::with_capacity(ATTRIBUTES_BYTES);
    out.push('{');
    if !member.name.is_empty() {
        out.push_str("\"name\":");
        json::write_string(&member.name, &mut out);
    }
    if !member.client_urls.is_empty() {
        if !member.name.is_empty() {
            out.push(',');
        }
        out.push_str("\"clientURLs\":");
        json::write_strings(&member.client_urls, &mut out);
    }
    out.push('}');
    out
}

/// Writes the v2 store's nodes as JSON, each with the store index at which it was created.
struct V2StoreWriter {
    out: String,
    index: u64,
}

impl V2StoreWriter {
    fn next_index(&mut self) -> u64 {
        self.index += 1;
        self.index
    }

    /// Writes the JSON key of a child node.
    fn write_child_name(&mut self, name: &str) {
        if !self.out.ends_with('{') {
            self.out.push(',');
        }
        self.write_quoted(name);
        self.out.push(':');
    }

    /// Writes a quoted name or path. These never need escaping.
    fn write_quoted(&mut self, plain: &str) {
        self.out.push('"');
        self.out.push_str(plain);
        self.out.push('"');
    }

    fn write_node_header(&mut self, path: &str, index: u64, value: &str) {
        self.out.push_str("{\"Path\":");
        self.write_quoted(path);
        write!(
            self.out,
            ",\"CreatedIndex\":{index},\"ModifiedIndex\":{index},\"ExpireTime\":\"0001-01-01T00:00:00Z\",\"Value\":"
        )
        .expect("a String grows as needed");
        json::write_string(value, &mut self.out);
        self.out.push_str(",\"Children\":");
    }

    /// Opens a directory node of the v2 store.
    fn open_dir(&mut self, path: &str, index: u64) {
        self.write_node_header(path, index, "");
        self.out.push('{');
    }

    fn close_dir(&mut self) {
        self.out.push_str("}}");
    }

    fn write_leaf(&mut self, dir: &str, name: &str, value: &str) {
        self.write_child_name(name);
        let index = self.next_index();
        self.write_node_header(&format!("{dir}/{name}"), index, value);
        self.out.push_str("null}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn file_names_match_etcd() {
        assert_eq!(file_name(2, 63), "0000000000000002-000000000000003f.snap");
        assert_eq!(parse_name(&file_name(2, 63)), Some((2, 63)));
        assert_eq!(parse_image_name(&image_name(63)), Some(63));
        for other in
            [&checksums_name(63), "db", "0000000000000002-000000000000003F.snap", "2-3f.snap", "tmp1"]
        {
            assert_eq!((parse_name(other), parse_image_name(other)), (None, None), "{other}");
        }
    }

    #[test]
    fn membership_round_trips_through_the_v2_store() {
        let member = |id, name: &str, is_learner| Member {
            id: MemberId(id),
            name: name.into(),
            peer_urls: vec![format!("http://{id}:2380")],
            client_urls: if name.is_empty() { Vec::new() } else { vec!["http://c".into()] },
            is_learner,
        };
        let full = V2Membership {
            members: vec![member(1, "a\"<", false), member(2, "", true), member(u64::MAX, "c", false)],
            removed: [MemberId(0xabc), MemberId(7)].into_iter().collect(),
            cluster_version: Some("3.7.0".into()),
        };
        for membership in [V2Membership::default(), full] {
            let text = encode_v2_store(
                &membership.members,
                &membership.removed,
                membership.cluster_version.as_deref(),
            );
            assert_eq!(decode_v2_store(text.as_bytes()), Some(membership));
        }
        for bad in ["", "{}", "[]", "{\"Root\":{}}"] {
            assert_eq!(decode_v2_store(bad.as_bytes()), None, "{bad}");
        }
        let none = encode_v2_store(&[], &BTreeSet::new(), None);
        let one = r#"{"Root":{"Children":{"1":{"Children":{"a":{"Value":"v"}}}}}}"#;
        assert_eq!((has_v2_keys(none.as_bytes()), has_v2_keys(one.as_bytes())), (false, true));
    }
}
