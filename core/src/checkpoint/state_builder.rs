//! Builds the replicated state from the rows of a bbolt file.
#![deny(clippy::indexing_slicing)]
use super::{INDEX_MAX, LogPosition, RowSink, View, contents::Bucket};
use crate::{
    KeyRange, Member, MemberId, SeededBugs, auth,
    json::{self, Value},
    lease,
    state::member_json,
    store::{KeyspaceLoader, parse_revision},
    version::Version,
};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};
use detcd_proto::{Message, authpb, etcdserverpb::AlarmMember, leasepb, raftpb::ConfState};

// Not in `Limits`: etcd's value, which clients or peers observe.
/// The longest lease that etcd grants, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

#[derive(Clone, Debug)]
pub struct LoadedState {
    pub view: View,
    /// Fields of the log position that the file lacks are zero: etcd up to 3.4 stores only the index, and 3.5 stores no
    /// conf state before the first conf change.
    pub log_position: LogPosition,
    /// The version of the file's schema, `X.Y.0`; stored since etcd 3.6.
    pub storage_version: Option<String>,
}

#[derive(Debug)]
pub struct StateBuilder {
    bucket: Option<Bucket>,
    /// The buckets found in the file, including empty buckets.
    buckets: BTreeSet<Bucket>,
    pub keyspace: KeyspaceLoader,
    scheduled_compaction: Option<i64>,
    finished_compaction: Option<i64>,
    leases: lease::Table,
    auth_enabled: bool,
    auth_revision: u64,
    users: Vec<authpb::User>,
    roles: Vec<authpb::Role>,
    members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
    alarms: BTreeSet<(u64, i32)>,
    cluster_version: Option<Arc<String>>,
    downgrade: Option<Arc<String>>,
    log_position: LogPosition,
    storage_version: Option<String>,
    /// Whether the meta bucket has an unknown key.
    has_unknown_data: bool,
}

type RowResult = Result<(), &'static str>;

impl StateBuilder {
    pub fn new(file_len: u64, bugs: SeededBugs) -> StateBuilder {
        StateBuilder {
            bucket: None,
            buckets: BTreeSet::new(),
            keyspace: KeyspaceLoader::new(file_len, bugs),
            scheduled_compaction: None,
            finished_compaction: None,
            leases: lease::Table::with_bugs(bugs),
            auth_enabled: false,
            auth_revision: 0,
            users: Vec::new(),
            roles: Vec::new(),
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            alarms: BTreeSet::new(),
            cluster_version: None,
            downgrade: None,
            log_position: LogPosition::default(),
            storage_version: None,
            has_unknown_data: false,
        }
    }

    pub fn has_unknown_data(&self) -> bool {
        self.has_unknown_data
    }

    pub fn finish(mut self) -> Result<LoadedState, &'static str> {
        for required_bucket in [Bucket::Key, Bucket::Meta] {
            if !self.buckets.contains(&required_bucket) {
                return Err("no bucket of keys or none of metadata: not a file of etcd's");
            }
        }
        if self.members.keys().any(|id| self.removed.contains(id)) {
            return Err("a member that was removed");
        }
        let keyspace = self.keyspace.finish(self.scheduled_compaction, self.finished_compaction)?;
        for record in keyspace.range(&KeyRange::all(), 0).filter(|record| record.lease() != 0) {
            // A key can refer to a lease that no longer exists, so attaching may fail.
            self.leases.attach(record.lease(), record.key());
        }
        let auth = auth::Table::from_records(
            self.auth_enabled,
            // The auth revision starts at 1, even if the file does not store it.
            self.auth_revision.max(1),
            self.users,
            self.roles,
        );
        let alarm = |(member_id, alarm)| AlarmMember { member_id, alarm };
        Ok(LoadedState {
            view: View {
                keyspace,
                leases: self.leases,
                auth,
                members: Arc::new(self.members.into_values().collect()),
                removed: Arc::new(self.removed),
                alarms: Arc::new(self.alarms.into_iter().map(alarm).collect()),
                cluster_version: self.cluster_version,
                downgrade: self.downgrade,
            },
            log_position: self.log_position,
            storage_version: self.storage_version,
        })
    }

    fn load_lease(&mut self, key: &[u8], value: &[u8]) -> RowResult {
        let lease = leasepb::Lease::decode(value).map_err(|_| "a lease that cannot be read")?;
        if key != lease.id.to_be_bytes() {
            return Err("a lease under another's id");
        }
        if lease.id == 0 || lease.ttl > TTL_MAX || !(0..=TTL_MAX).contains(&lease.remaining_ttl) {
            return Err("a lease that cannot have been granted");
        }
        if self.keyspace.admit_lease() {
            self.leases.restore(lease.id, lease.ttl, lease.remaining_ttl);
        }
        Ok(())
    }

    fn load_meta_row(&mut self, key: &[u8], value: &[u8]) -> RowResult {
        let revision = || match parse_revision(value) {
            Some(((main, _), false)) => Ok(Some(main)),
            _ => Err("a compaction that cannot be read"),
        };
        match key {
            b"consistent_index" => self.log_position.index = number(value, INDEX_MAX)?,
            b"term" => self.log_position.term = number(value, INDEX_MAX)?,
            b"confState" => {
                self.log_position.conf_state =
                    parse_conf_state(value).ok_or("a configuration that cannot be read")?;
            }
            b"scheduledCompactRev" => self.scheduled_compaction = revision()?,
            b"finishedCompactRev" => self.finished_compaction = revision()?,
            b"storageVersion" => self.storage_version = Some(text(value)?),
            // Other etcd versions may store additional meta keys.
            _ => self.has_unknown_data = true,
        }
        Ok(())
    }

    fn load_auth_row(&mut self, key: &[u8], value: &[u8]) -> RowResult {
        match key {
            b"authEnabled" => self.auth_enabled = value == [1],
            b"authRevision" => self.auth_revision = number(value, INDEX_MAX)?,
            _ => {}
        }
        Ok(())
    }

    fn load_cluster_row(&mut self, key: &[u8], value: &[u8]) -> RowResult {
        match key {
            b"clusterVersion" => {
                let text = text(value)?;
                Version::parse(&text).ok_or("a cluster version that is none")?;
                self.cluster_version = Some(Arc::new(text));
            }
            b"downgrade" => {
                let job = json::parse(value).ok_or("a downgrade that cannot be read")?;
                let target = job.get("target-version").and_then(Value::as_str);
                let is_enabled = job.get("enabled").and_then(Value::as_bool) == Some(true);
                self.downgrade = target.filter(|_| is_enabled).map(|target| Arc::new(target.into()));
            }
            _ => {}
        }
        Ok(())
    }

    fn load_member(&mut self, key: &[u8], value: &[u8]) -> RowResult {
        let context = member_json::decode(value).ok_or("a member that cannot be read")?;
        if member_id(key)? != context.member.id {
            return Err("a member under another's id");
        }
        self.members.insert(context.member.id, context.member);
        Ok(())
    }
}

impl AsMut<StateBuilder> for StateBuilder {
    fn as_mut(&mut self) -> &mut StateBuilder {
        self
    }
}

impl RowSink for StateBuilder {
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool {
        // Skip unknown buckets, which other etcd versions may have.
        self.bucket = Bucket::from_name(bucket);
        self.buckets.extend(self.bucket);
        self.bucket.is_some()
    }

    fn visit_row_at(&mut self, key: &[u8], value: &[u8], offset: u64) -> RowResult {
        if self.bucket == Some(Bucket::Key) {
            self.keyspace.push_at(key, value, Some(offset))
        } else {
            self.visit_row(key, value)
        }
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> RowResult {
        let Some(bucket) = self.bucket else { return Ok(()) };
        match bucket {
            Bucket::Key => return self.keyspace.push(key, value),
            Bucket::Lease => return self.load_lease(key, value),
            Bucket::Meta => return self.load_meta_row(key, value),
            Bucket::Auth => return self.load_auth_row(key, value),
            Bucket::Cluster => return self.load_cluster_row(key, value),
            Bucket::Members => return self.load_member(key, value),
            Bucket::MembersRemoved => {
                self.removed.insert(member_id(key)?);
            }
            Bucket::Alarm => {
                let alarm = AlarmMember::decode(key).map_err(|_| "an alarm that cannot be read")?;
                self.alarms.insert((alarm.member_id, alarm.alarm));
            }
            Bucket::AuthUsers => {
                let user = authpb::User::decode(value).map_err(|_| "a user that cannot be read")?;
                check_name(key, &user.name)?;
                self.users.push(user);
            }
            Bucket::AuthRoles => {
                let role = authpb::Role::decode(value).map_err(|_| "a role that cannot be read")?;
                check_name(key, &role.name)?;
                self.roles.push(role);
            }
        }
        Ok(())
    }
}

fn number(value: &[u8], max: u64) -> Result<u64, &'static str> {
    let number = value.try_into().map(u64::from_be_bytes).map_err(|_| "a number of another length")?;
    if number <= max { Ok(number) } else { Err("a number out of all bounds") }
}

fn text(value: &[u8]) -> Result<String, &'static str> {
    core::str::from_utf8(value).map(String::from).map_err(|_| "a text that is none")
}

fn check_name(key: &[u8], name: &[u8]) -> RowResult {
    if key == name { Ok(()) } else { Err("a user or role under another's name") }
}

fn member_id(key: &[u8]) -> Result<MemberId, &'static str> {
    let hex = core::str::from_utf8(key).ok().and_then(|hex| u64::from_str_radix(hex, 16).ok());
    hex.filter(|id| *id != 0).map(MemberId).ok_or("an id that is none")
}

fn parse_conf_state(value: &[u8]) -> Option<ConfState> {
    let json = json::parse(value)?;
    let ids = |name: &str| match json.get(name) {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(ids) => ids.as_array()?.iter().map(Value::as_u64).collect(),
    };
    Some(ConfState {
        voters: ids("voters")?,
        learners: ids("learners")?,
        voters_outgoing: ids("voters_outgoing")?,
        learners_next: ids("learners_next")?,
        auto_leave: json.get("auto_leave").and_then(Value::as_bool).unwrap_or(false),
    })
}
