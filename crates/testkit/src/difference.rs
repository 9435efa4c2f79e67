//! The first part in which two states differ, with the values of both.
use crate::quoted::Quoted;
use detcd_core::{
    KeyRange, View,
    store::{Record, RecordRef},
};
use detcd_proto::{
    authpb,
    etcdserverpb::{AlarmMember, AlarmType},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// A part of a state. The first that differs is reported, so causes come before what follows from them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StatePart {
    Compaction,
    /// A revision and the position in it.
    Change(i64, i64),
    /// A key as it was at the compaction.
    Key(Vec<u8>),
    Revision,
    Lease(i64),
    Authentication,
    User(String),
    Role(String),
    Member(String),
    Removed(String),
    Alarm(String),
    ClusterVersion,
    Downgrade,
    Hash,
}

impl fmt::Display for StatePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StatePart::Compaction => f.write_str("the compacted revision"),
            StatePart::Change(revision, _) => write!(f, "revision {revision}"),
            StatePart::Key(key) => write!(f, "key {}", Quoted(key)),
            StatePart::Revision => f.write_str("the newest revision"),
            StatePart::Lease(id) => write!(f, "lease {id}"),
            StatePart::Authentication => f.write_str("authentication"),
            StatePart::User(name) => write!(f, "user \"{name}\""),
            StatePart::Role(name) => write!(f, "role \"{name}\""),
            StatePart::Member(name) => write!(f, "member {name}"),
            StatePart::Removed(name) => write!(f, "removed member {name}"),
            StatePart::Alarm(text) => write!(f, "alarm {text}"),
            StatePart::ClusterVersion => f.write_str("the cluster version"),
            StatePart::Downgrade => f.write_str("the downgrade"),
            StatePart::Hash => f.write_str("the hash of all keys"),
        }
    }
}

/// Returns `revision 41 (m1: put "k3"="a", m2: nothing)`, or None if both are equal.
pub fn difference((one, name): (&View, &str), (other, other_name): (&View, &str)) -> Option<String> {
    let (ours, theirs) = (parts(one), parts(other));
    let all: BTreeSet<&StatePart> = ours.keys().chain(theirs.keys()).collect();
    let part = all.into_iter().find(|part| ours.get(part) != theirs.get(part))?;
    let value = |parts: &BTreeMap<StatePart, String>| parts.get(part).cloned().unwrap_or("nothing".into());
    Some(format!("{part} ({name}: {}, {other_name}: {})", value(&ours), value(&theirs)))
}

/// Whether [`difference`] would find nothing, but for the hash. It formats no key or value.
pub fn is_equal(one: &View, other: &View) -> bool {
    fn fields(record: &Record) -> (&[u8], &[u8], [i64; 5]) {
        let (made, created) = (record.mod_revision(), record.create_revision());
        (
            record.key(),
            record.value(),
            [made, record.sub_revision(), created, record.version(), record.lease()],
        )
    }
    fn are_equal<'a, I: Iterator<Item = RecordRef<'a>>>(mut ours: I, mut theirs: I) -> bool {
        ours.all(|ours| theirs.next().is_some_and(|theirs| fields(&ours) == fields(&theirs)))
            && theirs.next().is_none()
    }
    let rest = |view: &View| {
        let View { keyspace, leases, auth, members, removed, alarms, cluster_version, downgrade } = view;
        let (revisions, leases) =
            ((keyspace.revision(), keyspace.compact_revision()), Vec::from_iter(leases.iter()));
        format!("{:?}", (revisions, leases, auth, members, removed, alarms, cluster_version, downgrade))
    };
    let (ours, theirs, all) = (&one.keyspace, &other.keyspace, KeyRange::all());
    let bound = ours.compact_revision();
    rest(one) == rest(other)
        && are_equal(ours.changes(0), theirs.changes(0))
        && (bound <= 0 || are_equal(ours.range(&all, bound), theirs.range(&all, bound)))
}

/// Finds the entry that gave the first differing part its value. `replayed` holds the states after consecutive entries,
/// and `shown` differs from the last. Returns a place in `replayed`; None if these entries leave the part as it was.
pub fn origin(shown: &View, replayed: &[View]) -> Option<usize> {
    let (ours, theirs) = (parts(shown), parts(replayed.last()?));
    let all: BTreeSet<&StatePart> = ours.keys().chain(theirs.keys()).collect();
    let part = all.into_iter().find(|part| ours.get(part) != theirs.get(part))?;
    let made = match (part, theirs.get(part)) {
        // A change becomes a key of the compaction later, so its revision tells when it was made.
        (StatePart::Change(revision, _), _) => {
            replayed.partition_point(|view| view.keyspace.revision() < *revision)
        }
        (_, last) => replayed.partition_point(|view| parts(view).get(part) != last),
    };
    (1..replayed.len()).contains(&made).then_some(made)
}

fn parts(view: &View) -> BTreeMap<StatePart, String> {
    let keyspace = &view.keyspace;
    let bound = keyspace.compact_revision();
    let mut parts = BTreeMap::from([
        (StatePart::Compaction, bound.to_string()),
        (StatePart::Revision, keyspace.revision().to_string()),
        (StatePart::Hash, format!("{:08x}", keyspace.hash_kv(0).map_or(0, |hash| hash.hash))),
        (StatePart::Authentication, authentication(view)),
    ]);
    for record in keyspace.changes(0) {
        parts.insert(StatePart::Change(record.mod_revision(), record.sub_revision()), change(&record));
    }
    if bound > 0 {
        for record in keyspace.range(&KeyRange::all(), bound) {
            parts.insert(StatePart::Key(record.key().to_vec()), change(&record));
        }
    }
    for (&id, lease) in view.leases.iter() {
        let keys: Vec<String> = lease.keys().map(|key| Quoted(key).to_string()).collect();
        let left = if lease.remaining_ttl > 0 {
            format!(", {} left at the last checkpoint", lease.remaining_ttl)
        } else {
            String::new()
        };
        let keys = if keys.is_empty() { "no key".to_owned() } else { keys.join(" ") };
        parts.insert(StatePart::Lease(id), format!("{} s{left}, on {keys}", lease.ttl));
    }
    for (name, user) in view.auth.users() {
        let text = format!("roles {:?}, password {}", user.roles(), Quoted(user.password_hash()));
        parts.insert(StatePart::User(String::from_utf8_lossy(name).into_owned()), text);
    }
    for (name, role) in view.auth.roles() {
        let permissions: Vec<String> = role.permissions().iter().map(permission).collect();
        parts.insert(StatePart::Role(String::from_utf8_lossy(name).into_owned()), permissions.join(" "));
    }
    let name = |id: u64| {
        let member = view.members.iter().find(|member| member.id.0 == id && !member.name.is_empty());
        member.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
    };
    for member in view.members.iter() {
        let kind = if member.is_learner { "learner" } else { "voter" };
        let text = format!(
            "{kind} {:?} at {} for clients at {}",
            member.name,
            member.peer_urls.join(" "),
            member.client_urls.join(" ")
        );
        parts.insert(StatePart::Member(format!("{:x}", member.id.0)), text);
    }
    for id in view.removed.iter() {
        parts.insert(StatePart::Removed(format!("{:x}", id.0)), "removed".into());
    }
    for alarm in view.alarms.iter() {
        parts.insert(
            StatePart::Alarm(format!("{} of {}", kind(alarm), name(alarm.member_id))),
            "active".into(),
        );
    }
    let versions =
        [(StatePart::ClusterVersion, &view.cluster_version), (StatePart::Downgrade, &view.downgrade)];
    parts.extend(versions.into_iter().filter_map(|(part, text)| Some((part, text.as_deref()?.clone()))));
    parts
}

fn authentication(view: &View) -> String {
    let auth = &view.auth;
    format!("{}, revision {}", if auth.is_enabled() { "enabled" } else { "disabled" }, auth.revision())
}

fn permission(permission: &authpb::Permission) -> String {
    let kind =
        authpb::permission::Type::try_from(permission.perm_type).map_or("?", |kind| kind.as_str_name());
    let end = if permission.range_end.is_empty() {
        String::new()
    } else {
        format!("..{}", Quoted(&permission.range_end))
    };
    format!("{kind} {}{end}", Quoted(&permission.key))
}

fn kind(alarm: &AlarmMember) -> &'static str {
    AlarmType::try_from(alarm.alarm).map_or("an unknown alarm", |kind| kind.as_str_name())
}

pub fn alarms(alarms: &[AlarmMember]) -> String {
    let told: Vec<String> =
        alarms.iter().map(|alarm| format!("{} of {:x}", kind(alarm), alarm.member_id)).collect();
    if told.is_empty() { "none".to_owned() } else { told.join(" and ") }
}

/// The changes of one revision.
pub fn changes<'a>(records: impl IntoIterator<Item = &'a Record>) -> String {
    let told: Vec<String> = records.into_iter().map(change).collect();
    if told.is_empty() { "nothing".to_owned() } else { told.join(" and ") }
}

/// A change with everything that etcd stores of it.
fn change(record: &Record) -> String {
    let key = Quoted(record.key());
    if record.is_tombstone() {
        return format!("delete {key}");
    }
    let lease = if record.lease() == 0 { String::new() } else { format!(" lease {}", record.lease()) };
    let (version, created) = (record.version(), record.create_revision());
    format!("put {key}={}{lease} version {version} created at {created}", Quoted(record.value()))
}

#[cfg(test)]
mod tests;
