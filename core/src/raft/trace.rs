//! Traces Raft's state transitions, so that a checker can validate them against a specification. Tracing is off until
//! [`Raft::enable_tracing`].
//!
//! The trace points match etcd-io/raft's for its TLA+ specification, with WAL writes added.
use super::{Ballot, Raft, RoleKind, Write};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::raftpb::{ConfState, Entry, Message, SnapshotMetadata};

#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub point: TracePoint,
    pub state_after: TracedState,
}

#[derive(Clone, Debug, PartialEq)]
pub enum TracePoint {
    /// The member has started and applied the entries known to be committed.
    Started,
    /// A message arrived. The steps up to the next `MessageHandled` result from it.
    Received(Box<Message>),
    MessageHandled,
    BecameFollower,
    BecamePreCandidate,
    BecameCandidate,
    BecameLeader,
    /// A leader has appended an entry.
    Appended,
    /// A leader has advanced its commit index.
    Committed,
    /// A message was queued. It is sent at a later `MessagesSent`, or dropped if the term changes first.
    MessageQueued(Box<Message>),
    /// All queued messages whose term and vote are durable were sent.
    MessagesSent,
    WriteStarted(Box<Write>),
    /// The latest WAL write has become durable.
    Persisted,
    /// The membership has changed.
    MembershipChanged,
    /// A snapshot has replaced the log, or its last entry was found in the log.
    SnapshotRestored(Box<SnapshotMetadata>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct TracedState {
    pub role: RoleKind,
    pub ballot: Ballot,
    pub commit: u64,
    /// The index of the last entry passed to the state machine.
    pub applying_index: u64,
    /// Whether the entry at `applying_index` is a membership change that is not applied yet.
    pub is_applying_conf_change: bool,
    pub conf_state: ConfState,
    /// Index and term of the entry preceding the in-memory log.
    pub base: (u64, u64),
    /// The index up to which the log is unchanged since the previous step.
    pub unchanged_upto: u64,
    /// All log entries after `unchanged_upto`.
    pub entries: Vec<Entry>,
}

impl Raft {
    /// Starts recording state transitions for [`Raft::take_steps`].
    pub fn enable_tracing(&mut self) {
        self.traced_steps = Some(Vec::new());
        self.log.changed_from(self.log.base_index() + 1);
        self.trace(|| TracePoint::Started);
    }

    /// Drains the steps traced since the last call, in order.
    pub fn take_steps(&mut self) -> Vec<Step> {
        self.traced_steps.as_mut().map(core::mem::take).unwrap_or_default()
    }

    /// Records a step if tracing is enabled. Otherwise costs only one branch.
    #[inline]
    pub(super) fn trace(&mut self, point: impl FnOnce() -> TracePoint) {
        if self.traced_steps.is_some() {
            self.record_step(point());
        }
    }

    #[cold]
    fn record_step(&mut self, point: TracePoint) {
        let unchanged_upto = self.log.take_stable_prefix();
        let state_after = TracedState {
            role: self.role(),
            ballot: self.ballot,
            commit: self.commit,
            applying_index: self.applying_index,
            is_applying_conf_change: self.is_applying_conf_change,
            conf_state: self.membership.conf_state(),
            base: (self.log.base_index(), self.log.base_term()),
            unchanged_upto,
            entries: self.log.slice(unchanged_upto + 1, u64::MAX, u64::MAX),
        };
        // Not simulated: disabled tracing; `trace` has checked that it is enabled.
        if let Some(steps) = &mut self.traced_steps {
            steps.push(Step { point, state_after });
        }
    }

    /// Traces the outbox messages from position `outbox_start` on as newly queued.
    pub(super) fn trace_queued_messages(&mut self, outbox_start: usize) {
        if self.traced_steps.is_some() {
            let queued: Vec<_> = self.outbox.range(outbox_start..).cloned().collect();
            queued.into_iter().for_each(|m| self.trace(|| TracePoint::MessageQueued(m)));
        }
    }
}
