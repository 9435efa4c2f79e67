//! Traces Raft's state transitions, so that a checker can validate them against a specification. Tracing is off until
//! [`Raft::enable_tracing`].
//!
//! The trace points match etcd-io/raft's for its TLA+ specification, with WAL writes added.
use super::{Ballot, Raft, RoleKind, Write};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::raftpb::{ConfState, Entry, Message, SnapshotMetadata};

#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub point: Point,
    pub after: Variables,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Point {
    /// The member has started and applied the entries known to be committed.
    Started,
    /// A message arrived. The steps up to the next `MessageHandled` result from it.
    Received(Box<Message>),
    Handled,
    BecameFollower,
    BecamePreCandidate,
    BecameCandidate,
    BecameLeader,
    /// A leader has appended an entry.
    Appended,
    /// A leader has advanced its commit index.
    Committed,
    /// A message was queued. It is sent at a later `MessagesSent`, or dropped if the term changes first.
    Made(Box<Message>),
    /// All queued messages whose term and vote are durable were sent.
    Sent,
    Writing(Box<Write>),
    /// The latest WAL write has become durable.
    Persisted,
    /// The membership has changed.
    Configured,
    /// A snapshot has replaced the log, or its last entry was found in the log.
    Restored(Box<SnapshotMetadata>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Variables {
    pub role: RoleKind,
    pub ballot: Ballot,
    pub commit: u64,
    /// The index of the last entry passed to the state machine.
    pub applying: u64,
    /// Whether the entry at `applying_index` is a membership change that is not applied yet.
    pub conf_change_open: bool,
    pub conf_state: ConfState,
    /// Index and term of the entry preceding the in-memory log.
    pub base: (u64, u64),
    /// The index up to which the log is unchanged since the previous step.
    pub kept: u64,
    /// All log entries after `unchanged_upto`.
    pub entries: Vec<Entry>,
}

impl Raft {
    /// Starts recording state transitions for [`Raft::take_steps`].
    pub fn trace_steps(&mut self) {
        self.steps = Some(Vec::new());
        self.log.changed_from(self.log.base_index() + 1);
        self.trace(|| Point::Started);
    }

    /// Drains the steps traced since the last call, in order.
    pub fn take_steps(&mut self) -> Vec<Step> {
        self.steps.as_mut().map(core::mem::take).unwrap_or_default()
    }

    /// Records a step if tracing is enabled. Otherwise costs only one branch.
    #[inline]
    pub(super) fn trace(&mut self, point: impl FnOnce() -> Point) {
        if self.steps.is_some() {
            self.keep_step(point());
        }
    }

    #[cold]
    fn keep_step(&mut self, point: Point) {
        let kept = self.log.take_unchanged();
        let after = Variables {
            role: self.role(),
            ballot: self.ballot,
            commit: self.commit,
            applying: self.applying,
            conf_change_open: self.conf_change_open,
            conf_state: self.membership.conf_state(),
            base: (self.log.base_index(), self.log.base_term()),
            kept,
            entries: self.log.slice(kept + 1, u64::MAX, u64::MAX),
        };
        if let Some(steps) = &mut self.steps {
            steps.push(Step { point, after });
        }
    }

    /// Traces the outbox messages from position `outbox_start` on as newly queued.
    pub(super) fn trace_made(&mut self, before: usize) {
        if self.steps.is_some() {
            let made: Vec<_> = self.outbox.range(before..).cloned().collect();
            made.into_iter().for_each(|m| self.trace(|| Point::Made(m)));
        }
    }
}
