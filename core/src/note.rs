//! Typed events for the server log. No decision depends on them.
use crate::{ClientError, ClusterId, Line, Member, MemberId, Retention, Span};
use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The member started, either bootstrapping a new cluster or recovering from its WAL.
    Booted {
        member: MemberId,
        cluster: ClusterId,
        term: u64,
        last_index: u64,
        commit: u64,
    },
    BecameFollower {
        term: u64,
        leader: Option<MemberId>,
    },
    BecamePreCandidate {
        term: u64,
    },
    BecameCandidate {
        term: u64,
    },
    BecameLeader {
        term: u64,
    },
    LeaderChanged {
        leader: Option<MemberId>,
        term: u64,
    },
    /// A follower has evidence that the process of its leader is gone.
    LeaderGone {
        leader: MemberId,
    },
    /// The leader steps down because it has not heard from a quorum.
    QuorumLost {
        term: u64,
    },
    /// The leader steps down because its disk has stalled for two election timeouts.
    DiskStuck {
        term: u64,
    },
    MembershipChanged {
        voters: Vec<MemberId>,
        voters_outgoing: Vec<MemberId>,
        learners: Vec<MemberId>,
    },
    /// A peer needs entries from `next` on that the leader's log no longer has.
    SnapshotNeeded {
        peer: MemberId,
        next: u64,
    },
    SnapshotSending {
        peer: MemberId,
        next: u64,
        index: u64,
    },
    /// A snapshot has replaced this member's log, which was committed up to `commit`.
    SnapshotRestored {
        index: u64,
        term: u64,
        commit: u64,
    },
    /// This member starts applying a snapshot from the leader.
    SnapshotApplying {
        index: u64,
        applied: u64,
    },
    /// The leader's snapshot has replaced the state.
    SnapshotApplied {
        index: u64,
        term: u64,
        revision: i64,
    },
    /// This member's log ends before the commit index: its disk lost fsynced data. It does not vote until it has the
    /// entries again.
    LogTailLost {
        commit: u64,
        last_index: u64,
    },
    /// The entries reported by `LogTailLost` are back in the log, and durable.
    LogTailFound {
        commit: u64,
    },
    /// A checkpoint has started; `newest` is the index of the previous checkpoint.
    CheckpointTaken {
        member: MemberId,
        applied: u64,
        newest: u64,
        count: u64,
    },
    /// A checkpoint is durable.
    CheckpointSaved {
        index: u64,
    },
    /// The in-memory Raft log was compacted up to this index.
    LogCompacted {
        index: u64,
    },
    TransferStarted {
        to: MemberId,
    },
    TransferAborted {
        to: MemberId,
    },
    MemberApplied {
        member: MemberId,
        name: String,
    },
    MemberAdded(Member),
    MemberRemoved(MemberId),
    MemberUpdated(Member),
    MemberPromoted(MemberId),
    /// This member was removed from the cluster. `by` is the peer that reported it, or `None` if the member applied the
    /// removal itself.
    Expelled {
        by: Option<MemberId>,
    },
    ClusterVersion {
        version: String,
    },
    AlarmRaised {
        member: MemberId,
        alarm: i32,
    },
    AlarmCleared {
        member: MemberId,
        alarm: i32,
    },
    LeaseExpired {
        lease: i64,
    },
    /// The revocation of an expired lease was rejected, and will be retried soon.
    LeaseNotRevoked {
        lease: i64,
        error: ClientError,
    },
    /// The database size has crossed a warning threshold of the quota. Sizes are in bytes.
    SpaceLow {
        used: i64,
        quota: i64,
        percent: i64,
    },
    /// The leader proposes an automatic compaction.
    CompactionStarted {
        revision: i64,
        retention: Retention,
    },
    CompactionCompleted {
        revision: i64,
        retention: Retention,
        took: Span,
    },
    /// An automatic compaction failed, and is tried again later.
    CompactionFailed {
        revision: i64,
        retention: Retention,
        error: ClientError,
    },
    /// A message of a peer was ignored.
    MessageRefused {
        from: MemberId,
        reason: &'static str,
    },
}

impl Note {
    pub fn line(&self) -> Line {
        let id = |leader: &Option<MemberId>| leader.unwrap_or_default();
        match self {
            Note::Booted { member, cluster, term, last_index, commit } => Line::new("booted")
                .with("member", *member)
                .with("cluster", *cluster)
                .with("term", *term)
                .with("last-index", *last_index)
                .with("commit", *commit),
            Note::BecameFollower { term, leader } => {
                Line::new("became follower").with("term", *term).with("leader", id(leader))
            }
            Note::BecamePreCandidate { term } => Line::new("became pre-candidate").with("term", *term),
            Note::BecameCandidate { term } => Line::new("became candidate").with("term", *term),
            Note::BecameLeader { term } => Line::new("became leader").with("term", *term),
            Note::LeaderChanged { leader, term } => {
                Line::new("leader changed").with("leader", id(leader)).with("term", *term)
            }
            Note::LeaderGone { leader } => {
                Line::new("the leader has closed all connections, and accepts no new one")
                    .with("leader", *leader)
            }
            Note::QuorumLost { term } => Line::new("quorum lost, stepping down").with("term", *term),
            Note::DiskStuck { term } => Line::new("disk stuck, stepping down").with("term", *term),
            // The member ids go into the message instead of fields, as in etcd's log.
            Note::MembershipChanged { voters, voters_outgoing, learners } => {
                let list = |name, ids: &[MemberId]| match ids.is_empty() {
                    true => String::new(),
                    false => format!(" {name}=({})", MemberIdList(ids)),
                };
                Line::formatted(format_args!(
                    "switched to configuration voters=({}){}{}",
                    MemberIdList(voters),
                    list("outgoing", voters_outgoing),
                    list("learners", learners)
                ))
            }
            Note::SnapshotNeeded { peer, next } => {
                Line::new("snapshot needed").with("peer", *peer).with("next", *next)
            }
            Note::SnapshotSending { peer, next, index } => {
                Line::new("sending snapshot").with("peer", *peer).with("next", *next).with("index", *index)
            }
            Note::SnapshotRestored { index, term, commit } => Line::new("restored snapshot")
                .with("index", *index)
                .with("term", *term)
                .with("commit", *commit),
            Note::SnapshotApplying { index, applied } => Line::new("applying snapshot")
                .with("current-applied-index", *applied)
                .with("incoming-snapshot-index", *index),
            Note::SnapshotApplied { index, term, revision } => Line::new("applied snapshot")
                .with("snapshot-index", *index)
                .with("snapshot-term", *term)
                .with("revision", *revision),
            Note::LogTailLost { commit, last_index } => Line::new("the log ends before the commit index")
                .with("commit", *commit)
                .with("last-index", *last_index),
            Note::LogTailFound { commit } => {
                Line::new("the log is whole again up to").with("commit", *commit)
            }
            Note::CheckpointTaken { member, applied, newest, count } => Line::new("triggering snapshot")
                .with("local-member-id", *member)
                .with("local-member-applied-index", *applied)
                .with("local-member-snapshot-index", *newest)
                .with("local-member-snapshot-count", *count),
            Note::CheckpointSaved { index } => {
                Line::new("saved snapshot to disk").with("snapshot-index", *index)
            }
            Note::LogCompacted { index } => Line::new("compacted Raft logs").with("compact-index", *index),
            Note::TransferStarted { to } => Line::new("leadership transfer started").with("to", *to),
            Note::TransferAborted { to } => Line::new("leadership transfer aborted").with("to", *to),
            Note::MemberApplied { member, name } => {
                Line::new("member applied").with("id", *member).with("name", name.as_str())
            }
            Note::MemberAdded(Member { id, peer_urls, is_learner, .. }) => Line::new("added member")
                .with("added-peer-id", *id)
                .with("added-peer-peer-urls", &peer_urls[..])
                .with("added-peer-is-learner", *is_learner),
            Note::MemberRemoved(id) => Line::new("removed member").with("removed-remote-peer-id", *id),
            Note::MemberUpdated(Member { id, peer_urls, .. }) => Line::new("updated member")
                .with("updated-remote-peer-id", *id)
                .with("updated-remote-peer-urls", &peer_urls[..]),
            Note::MemberPromoted(id) => Line::new("promote member").with("promoted-member-id", *id),
            Note::Expelled { by: Some(by) } => {
                Line::formatted(format_args!("this member was removed from the cluster, says {by}"))
            }
            Note::Expelled { by: None } => Line::new("this member was removed from the cluster"),
            Note::ClusterVersion { version } => Line::formatted(format_args!("cluster version {version}")),
            Note::AlarmRaised { member, alarm } => {
                Line::new("alarm raised").with("member", *member).with("alarm", i64::from(*alarm))
            }
            Note::AlarmCleared { member, alarm } => {
                Line::new("alarm cleared").with("member", *member).with("alarm", i64::from(*alarm))
            }
            Note::LeaseExpired { lease } => Line::new("lease expired").with("id", format!("{lease:x}")),
            Note::LeaseNotRevoked { lease, error } => Line::new("failed to revoke lease")
                .with("lease-id", format!("{lease:016x}"))
                .with_text("error", error),
            Note::SpaceLow { used, quota, percent } => {
                Line::formatted(format_args!("the database has used {percent}% of its quota"))
                    .with("current-db-size-bytes", *used)
                    .with("quota-backend-bytes", *quota)
            }
            Note::CompactionStarted { revision, retention } => {
                let messages = ["starting auto periodic compaction", "starting auto revision compaction"];
                compaction_line(messages, *revision, *retention)
            }
            Note::CompactionCompleted { revision, retention, took } => {
                let messages = ["completed auto periodic compaction", "completed auto revision compaction"];
                let took = format!("{}ms", took.as_millis());
                compaction_line(messages, *revision, *retention).with("took", took)
            }
            Note::CompactionFailed { revision, retention, error } => {
                let messages = ["failed auto periodic compaction", "failed auto revision compaction"];
                compaction_line(messages, *revision, *retention).with("error", error.to_string())
            }
            Note::MessageRefused { from, reason } => {
                Line::new("message refused").with("from", *from).with("reason", *reason)
            }
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: formatting a note directly instead of through its `Line`.
        self.line().fmt(f)
    }
}

/// Builds the log line for an automatic compaction, in etcd's format.
fn compaction_line([periodic, revisions]: [&'static str; 2], revision: i64, retention: Retention) -> Line {
    match retention {
        Retention::Period(period) => Line::new(periodic)
            .with("revision", revision)
            .with("compact-period", format!("{}ms", period.as_millis())),
        Retention::Revisions { kept, .. } => {
            Line::new(revisions).with("revision", revision).with("revision-compaction-retention", kept)
        }
    }
}

struct MemberIdList<'a>(&'a [MemberId]);

impl fmt::Display for MemberIdList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(at, id)| write!(f, "{}{id}", if at > 0 { " " } else { "" }))
    }
}
