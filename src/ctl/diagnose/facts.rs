//! The collected facts, in the form in which `-w json` prints them. Numbers that JavaScript would round, such as IDs, are
//! text.

use std::collections::{BTreeMap, BTreeSet};

use detcd_driver::DISK_FULL;
use serde::Serialize;

use super::platform::Platform;
use crate::ctl::space::Largest;
use crate::ctl::top::Heaviest;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Facts {
    /// The time of the diagnosis, in the format of RFC 3339.
    pub time: String,
    pub command: Command,
    #[serde(skip)]
    pub platform: Platform,
    /// Empty if no endpoint gives the member list.
    pub cluster_id: String,
    pub members: Vec<Member>,
    pub alarms: BTreeSet<Alarm>,
    pub hashes: Hashes,
    /// `None` with `--no-keys`.
    pub prefixes: Option<Prefixes>,
    /// `None` without load, without the role root, and for etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heaviest_client: Option<Heaviest>,
    pub logs: Vec<Log>,
}

/// The settings of the command that influence the result.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Command {
    pub version: &'static str,
    pub endpoints: Vec<String>,
    /// Whether the other members were asked too.
    pub cluster: bool,
    /// Whether `ETCDCTL_ENDPOINTS` is set, beside which etcdctl refuses `--endpoints`.
    #[serde(skip)]
    pub has_variable: bool,
    pub dial_timeout: String,
    pub command_timeout: String,
    /// The user's name; empty without authentication.
    pub user: String,
    pub tls: bool,
}

/// A member of the cluster, or an endpoint that belongs to none.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Member {
    /// Empty if the member is not in the member list, or has not started yet.
    pub name: String,
    /// The member's ID in hexadecimal; empty if unknown.
    pub id: String,
    pub endpoint: String,
    /// The peer URLs in the member list.
    pub peer_urls: Vec<String>,
    /// The ID of the endpoint's cluster, if it differs from that of the other endpoints.
    pub other_cluster: Option<String>,
    pub is_learner: bool,
    /// Whether the endpoint has accepted a connection.
    pub is_connected: bool,
    /// Why there is no status.
    pub error: Option<String>,
    pub status: Option<Status>,
    pub linearizable_read: Option<Read>,
    pub serializable_read: Option<Read>,
    pub metrics: Option<Metrics>,
    pub metrics_error: Option<String>,
    /// The member's clock minus that of this machine. `None` if its answers have no date.
    pub clock_ahead_seconds: Option<i64>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Status {
    pub version: String,
    /// The leader's ID in hexadecimal; empty if there is no leader.
    pub leader: String,
    pub term: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub revision: i64,
    pub db_bytes: i64,
    pub db_bytes_in_use: i64,
    /// 0 if the member does not report its quota.
    pub quota_bytes: i64,
    pub errors: Vec<String>,
}

/// The median of a few reads, or the error.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Read {
    pub milliseconds: f64,
    pub error: Option<String>,
}

/// A member's metrics. Counters begin at the start of its process.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Metrics {
    pub running_seconds: Option<u64>,
    pub wal_fsync: Option<Quantiles>,
    pub backend_commit: Option<Quantiles>,
    pub leader_changes: Option<u64>,
    pub proposals_pending: Option<u64>,
    pub proposals_failed: Option<u64>,
    pub open_files: Option<u64>,
    pub open_files_max: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// Whether a write to the log waits for space on the disk.
    pub is_disk_full: bool,
    /// IDs of the members to which this one has a connection.
    pub connected_peers: Vec<String>,
    /// Seconds until each certificate file expires.
    pub certificates: BTreeMap<String, i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Quantiles {
    pub count: u64,
    pub p50_milliseconds: f64,
    pub p99_milliseconds: f64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Alarm {
    /// The member's ID.
    pub member: String,
    pub alarm: String,
}

/// Hashes of the keyspace at one revision.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Hashes {
    pub revision: i64,
    /// The hash of each member, by its ID.
    pub by_member: BTreeMap<String, Hash>,
    /// Why not all members were compared.
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Hash {
    pub hash: u32,
    /// Hashes are comparable only after the same compaction.
    pub compact_revision: i64,
}

impl Hash {
    fn contradicts(&self, other: &Hash) -> bool {
        self.compact_revision == other.compact_revision && self.hash != other.hash
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Prefixes {
    #[serde(flatten)]
    pub largest: Largest,
    /// Whether all keys were read.
    pub is_complete: bool,
    pub error: Option<String>,
}

/// The end of a log file.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Log {
    pub file: String,
    /// Warnings and errors, the most severe first.
    pub messages: Vec<Message>,
    pub tail: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Message {
    pub level: String,
    pub text: String,
    pub count: usize,
    /// Times of the first and the last line, as logged.
    pub first: String,
    pub last: String,
    /// The other fields of the last line. Empty with `--no-keys`.
    pub fields: String,
}

/// Rounds a time to microseconds.
pub fn milliseconds(seconds: f64) -> f64 {
    (seconds * 1_000_000.0).round() / 1000.0
}

impl Member {
    /// The member's name, or else its endpoint or its ID.
    pub fn label(&self) -> &str {
        [&self.name, &self.endpoint, &self.id]
            .into_iter()
            .find(|text| !text.is_empty())
            .map_or("", |text| text)
    }

    pub fn is_leader(&self) -> bool {
        let leads = |status: &Status| !status.leader.is_empty() && status.leader == self.id;
        self.other_cluster.is_none() && self.status.as_ref().is_some_and(leads)
    }

    /// The member's status, unless it serves another cluster.
    pub fn own_status(&self) -> Option<&Status> {
        self.status.as_ref().filter(|_| self.other_cluster.is_none())
    }

    /// Whether the member has served a linearizable read of this cluster.
    pub fn has_quorum(&self) -> bool {
        self.other_cluster.is_none()
            && self.linearizable_read.as_ref().is_some_and(|read| read.error.is_none())
    }

    pub fn is_disk_full(&self) -> bool {
        self.metrics.as_ref().is_some_and(|metrics| metrics.is_disk_full)
            || self.status.as_ref().is_some_and(|status| status.errors.iter().any(|error| error == DISK_FULL))
    }
}

impl Facts {
    /// The members that vote. An endpoint outside the member list is none.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.id.is_empty() && !member.is_learner)
    }

    /// Number of voters, of those that answer, and of those that must be up.
    pub fn quorum(&self) -> (usize, usize, usize) {
        let all = self.voters().count();
        (all, self.voters().filter(|member| member.own_status().is_some()).count(), all / 2 + 1)
    }

    pub fn leader(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.is_leader())
    }

    /// The member with this ID; only the ID if the member was not asked.
    pub fn member(&self, id: &str) -> Member {
        let member = self.members.iter().find(|member| member.id == id);
        member.cloned().unwrap_or_else(|| Member { id: id.to_owned(), ..Member::default() })
    }

    /// Whether the other voters are certain to keep the quorum without this member.
    pub fn can_spare(&self, id: &str) -> bool {
        let others = self.voters().filter(|voter| voter.id != id && voter.own_status().is_some());
        self.command.cluster
            && self.members.iter().any(Member::has_quorum)
            && others.count() >= self.quorum().2
    }

    /// The name of the member with this ID.
    pub fn name_of<'a>(&'a self, id: &'a str) -> &'a str {
        self.members.iter().find(|member| member.id == id).map_or(id, Member::label)
    }

    /// Whether this member holds other data than a majority of all voters. False if that is not certain.
    pub fn is_outvoted(&self, id: &str) -> bool {
        let hashes = &self.hashes.by_member;
        let (_, _, majority) = self.quorum();
        let has_majority = |hash: &Hash| {
            self.voters().filter(|voter| hashes.get(&voter.id) == Some(hash)).count() >= majority
        };
        // Without `--cluster` there may be more voters.
        let Some(own) = hashes.get(id).filter(|_| self.command.cluster) else { return false };
        hashes.values().any(|other| own.contradicts(other) && has_majority(other))
    }

    /// Whether members hold different data.
    pub fn differs(&self) -> bool {
        let hashes = || self.hashes.by_member.values();
        hashes().any(|one| hashes().any(|other| one.contradicts(other)))
    }
}
