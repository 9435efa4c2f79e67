//! The rows of a checkpoint, grouped into the buckets of etcd's backend.
use super::{LogPosition, View};
use crate::{
    json,
    lease::Lease,
    state::member_json::{self, MemberContext},
    store::{RecordRef, revision_key},
    version::Version,
};
use alloc::{boxed::Box, format, string::String, vec::Vec};
use detcd_proto::{Message, leasepb, raftpb::ConfState};

/// The first etcd version that stores the schema version in its backend.
const FIRST_WITH_STORAGE_VERSION: Version = Version { major: 3, minor: 6, patch: 0 };
const STORAGE_VERSION: &str = "storageVersion";

/// The buckets of etcd's backend, in the order of their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bucket {
    Alarm,
    Auth,
    AuthRoles,
    AuthUsers,
    Cluster,
    Key,
    Lease,
    Members,
    MembersRemoved,
    Meta,
}

impl Bucket {
    pub const ALL: [Bucket; 10] = [
        Bucket::Alarm,
        Bucket::Auth,
        Bucket::AuthRoles,
        Bucket::AuthUsers,
        Bucket::Cluster,
        Bucket::Key,
        Bucket::Lease,
        Bucket::Members,
        Bucket::MembersRemoved,
        Bucket::Meta,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Bucket::Alarm => "alarm",
            Bucket::Auth => "auth",
            Bucket::AuthRoles => "authRoles",
            Bucket::AuthUsers => "authUsers",
            Bucket::Cluster => "cluster",
            Bucket::Key => "key",
            Bucket::Lease => "lease",
            Bucket::Members => "members",
            Bucket::MembersRemoved => "members_removed",
            Bucket::Meta => "meta",
        }
    }

    pub fn from_name(name: &[u8]) -> Option<Bucket> {
        Bucket::ALL.into_iter().find(|bucket| bucket.name().as_bytes() == name)
    }
}

/// A row of a bucket, encoded only when it is written.
pub enum Row<'a> {
    Change(RecordRef<'a>),
    Lease(i64, &'a Lease),
    Pair(&'a [u8], &'a [u8]),
}

impl Row<'_> {
    /// The length of key and value, in bytes.
    pub fn sizes(&self) -> (usize, usize) {
        match self {
            Row::Change(record) => {
                let key = 17 + usize::from(record.is_tombstone());
                let total_len = usize::try_from(record.stored_len()).expect("a record is in memory");
                (key, total_len - key - super::page::ELEMENT_BYTES)
            }
            Row::Lease(id, lease) => (8, stored_lease(*id, lease).encoded_len()),
            Row::Pair(key, value) => (key.len(), value.len()),
        }
    }

    pub fn write_key(&self, out: &mut Vec<u8>) {
        match self {
            Row::Change(record) => record.write_backend_key(out),
            Row::Lease(id, _) => out.extend_from_slice(&id.to_be_bytes()),
            Row::Pair(key, _) => out.extend_from_slice(key),
        }
    }

    pub fn write_value(&self, out: &mut Vec<u8>) {
        match self {
            Row::Change(record) => record.write_backend_value(out),
            Row::Lease(id, lease) => stored_lease(*id, lease).encode(out).expect("a Vec grows as needed"),
            Row::Pair(_, value) => out.extend_from_slice(value),
        }
    }
}

/// A bucket's rows in key order, each with its position in the bucket.
pub type Rows<'a> = Box<dyn Iterator<Item = (usize, Row<'a>)> + 'a>;

fn stored_lease(id: i64, lease: &Lease) -> leasepb::Lease {
    leasepb::Lease { id, ttl: lease.ttl, remaining_ttl: lease.remaining_ttl }
}

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// A view as bbolt buckets. Key and lease rows are encoded on demand; the small remaining buckets are encoded up front.
#[derive(Debug)]
pub struct BackendContents {
    view: View,
    /// The encoded rows of each bucket; empty for the key and lease buckets.
    pairs: Vec<Pairs>,
}

impl BackendContents {
    pub fn new(view: View, log_position: &LogPosition) -> BackendContents {
        let mut contents = BackendContents { view, pairs: Vec::new() };
        contents.pairs = Bucket::ALL
            .into_iter()
            .map(|bucket| {
                let mut pairs = contents.stored_pairs(bucket, log_position);
                pairs.sort_unstable();
                pairs
            })
            .collect();
        contents
    }

    /// Iterates over a bucket's rows and their positions, starting at position `from`. Skips compacted rows.
    pub fn rows(&self, bucket: Bucket, from: usize) -> Rows<'_> {
        match bucket {
            Bucket::Key => Box::new(
                self.view.keyspace.surviving_records(from).map(|(at, record)| (at, Row::Change(record))),
            ),
            Bucket::Lease => {
                let leases = self.view.leases.iter_by_unsigned_id(from).enumerate();
                Box::new(leases.map(move |(at, (id, lease))| (from + at, Row::Lease(*id, lease))))
            }
            bucket => {
                let pairs = self.pairs.get(bucket as usize).map_or(&[][..], |pairs| &pairs[..]);
                let rows = pairs.iter().enumerate().skip(from);
                Box::new(rows.map(|(at, (key, value))| (at, Row::Pair(key, value))))
            }
        }
    }

    pub fn set_storage_version(&mut self, version: Option<&str>) {
        self.set_meta_row(STORAGE_VERSION, version.map(str::as_bytes));
    }

    /// For a file that still has compacted rows. `revision` is negative if no compaction has finished.
    pub fn set_finished_compaction(&mut self, revision: i64) {
        self.set_meta_row("finishedCompactRev", (revision >= 0).then(|| revision_key(revision)).as_deref());
    }

    fn set_meta_row(&mut self, name: &str, value: Option<&[u8]>) {
        let meta = self.pairs.get_mut(Bucket::Meta as usize).expect("every bucket has a list");
        meta.retain(|(key, _)| key != name.as_bytes());
        meta.extend(value.map(|value| pair(name, value)));
        meta.sort_unstable();
    }

    fn stored_pairs(&self, bucket: Bucket, log_position: &LogPosition) -> Pairs {
        let View { auth, members, removed, alarms, cluster_version, downgrade, .. } = &self.view;
        match bucket {
            Bucket::Key | Bucket::Lease => Vec::new(),
            Bucket::Alarm => alarms.iter().map(|alarm| (alarm.encode_to_vec(), Vec::new())).collect(),
            Bucket::Auth => {
                let revision = pair("authRevision", &auth.revision().to_be_bytes());
                // etcd writes the `authEnabled` row only once auth has been enabled.
                auth.is_enabled().then(|| pair("authEnabled", &[1])).into_iter().chain([revision]).collect()
            }
            Bucket::AuthRoles => {
                auth.roles().map(|(name, role)| (name.to_vec(), role.record().encode_to_vec())).collect()
            }
            Bucket::AuthUsers => {
                auth.users().map(|(name, user)| (name.to_vec(), user.record().encode_to_vec())).collect()
            }
            Bucket::Cluster => {
                let version =
                    cluster_version.as_ref().map(|version| pair("clusterVersion", version.as_bytes()));
                let target = downgrade.as_ref().map(|target| {
                    let mut json = String::from("{\"target-version\":");
                    json::write_string(target, &mut json);
                    json.push_str(",\"enabled\":true}");
                    pair("downgrade", json.as_bytes())
                });
                version.into_iter().chain(target).collect()
            }
            Bucket::Members => members
                .iter()
                .map(|member| {
                    let context = MemberContext { member: member.clone(), is_promote: false };
                    pair(&format!("{:x}", member.id.0), &member_json::encode(&context))
                })
                .collect(),
            Bucket::MembersRemoved => {
                removed.iter().map(|id| pair(&format!("{:x}", id.0), b"removed")).collect()
            }
            Bucket::Meta => self.meta_rows(log_position),
        }
    }

    fn meta_rows(&self, log_position: &LogPosition) -> Pairs {
        let mut pairs = Pairs::from([
            pair("consistent_index", &log_position.index.to_be_bytes()),
            pair("term", &log_position.term.to_be_bytes()),
            pair("confState", conf_state_json(&log_position.conf_state).as_bytes()),
        ]);
        // A checkpoint has no compacted revisions, so the scheduled compaction is always finished.
        let compact_revision = self.view.keyspace.compact_revision();
        if compact_revision >= 0 {
            for name in ["scheduledCompactRev", "finishedCompactRev"] {
                pairs.push(pair(name, &revision_key(compact_revision)));
            }
        }
        if let Some(version) = self.view.storage_version() {
            pairs.push(pair(STORAGE_VERSION, version.as_bytes()));
        }
        pairs
    }
}

impl View {
    /// The backend's schema version, which equals the cluster version. `None` before 3.6.
    pub fn storage_version(&self) -> Option<&str> {
        let text = self.cluster_version.as_deref()?;
        let is_stored = Version::parse(text).is_some_and(|version| version >= FIRST_WITH_STORAGE_VERSION);
        is_stored.then_some(text.as_str())
    }
}

fn pair(key: &str, value: &[u8]) -> (Vec<u8>, Vec<u8>) {
    (key.as_bytes().to_vec(), value.to_vec())
}

/// Encodes a `ConfState` as Go's JSON encoder does: empty lists are omitted, and `auto_leave` is always present.
fn conf_state_json(state: &ConfState) -> String {
    let lists = [
        ("voters", &state.voters),
        ("learners", &state.learners),
        ("voters_outgoing", &state.voters_outgoing),
        ("learners_next", &state.learners_next),
    ];
    let mut json = String::from("{");
    for (name, ids) in lists {
        if !ids.is_empty() {
            let ids: Vec<String> = ids.iter().map(|id| format!("{id}")).collect();
            json += &format!("\"{name}\":[{}],", ids.join(","));
        }
    }
    json += &format!("\"auto_leave\":{}}}", state.auto_leave);
    json
}
