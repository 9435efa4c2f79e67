//! Compares every step of Raft with the transitions of a specification: the TLA+ model of etcd's Raft
//! (`tla/etcdraft.tla` in etcd-io/raft), which extends Ongaro's.
//!
//! [`Server`] holds the specification's variables of one member. [`explain`] says which action leads from them to those
//! that the member has after a step, or which condition of the action does not hold. The votes, the match indexes and
//! the durable state are computed from messages and writes, never taken from the member.
//!
//! The member refines the specification. It may do less: ignore a message, reject a vote, acknowledge later. It also
//! knows more:
//!
//! | refinement | condition here |
//! |---|---|
//! | PreVote: the specification has none | a campaign after a pre-vote needs a quorum of pre-votes for the next term |
//! | a write is not atomic, and messages do not wait for all of it | a vote leaves once it is durable, an acknowledgement covers durable entries only, and a restart finds the durable state with any part of the write in flight |
//! | a rejected vote names a committed entry | the commit index follows if the log has that entry |
//! | two membership changes in a log prove the first committed | the commit index may follow |
//! | a snapshot carries no entries | the log ends with the snapshot's last entry |
//! | a membership change needs a committed entry of the leader's term | Ongaro's correction of 2015 |
//!
//! Reads, leadership transfer, the quorum check and proposals on their way to a leader change no variable of the
//! specification. Entries are compared by term, not by content.
mod actions;
mod messages;
mod next;
mod observer;
mod server;
#[cfg(test)]
mod tests;

pub use actions::explain;
pub use next::{Unmet, Variable};
pub use observer::{RaftSpec, StepRecorder, TracedStep};
pub use server::{Log, LogEntry, Server};

/// The name under which violations are reported.
pub const CHECKER: &str = "raft-spec";
