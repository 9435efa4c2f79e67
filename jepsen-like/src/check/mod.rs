//! The checkers. Each reads a history and nothing else.

pub mod etcd;
mod fingerprint;
pub mod lease;
pub mod lock;
mod recorded;
pub mod txn;
pub mod watch;
pub mod wgl;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::{History, OpId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// A correct execution explains the whole history.
    Ok { stats: Stats },
    /// No correct execution explains the history.
    Illegal(Violation),
    /// The budget ran out before a result.
    Unknown(String),
}

impl Verdict {
    pub fn is_ok(&self) -> bool {
        matches!(self, Self::Ok { .. })
    }

    pub fn violation(&self) -> Option<&Violation> {
        match self {
            Self::Illegal(violation) => Some(violation),
            Self::Ok { .. } | Self::Unknown(_) => None,
        }
    }
}

/// The first violation found in a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    pub kind: ViolationKind,
    /// A readable explanation: the reason in the first line, then the operations involved and their neighbours.
    pub text: String,
    /// The operations that the text names, the impossible one first.
    pub ops: Vec<OpId>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.text)
    }
}

/// The rule that a history breaks. The names are stable, since fingerprints of failures contain them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ViolationKind {
    /// A response that no etcd can give to this request, whatever its state.
    Malformed,
    /// Two writes have the same revision.
    DuplicateRevision,
    /// The store reached a revision that no write of the history can have made.
    UnexplainedRevision,
    /// An operation shows an older state than one that had finished before it started, or a state from the future.
    RealTimeOrder,
    /// A read differs from the store at the revision it names.
    ReadMismatch,
    /// A write's response differs from the store at its revision.
    WriteMismatch,
    /// A request failed as compacted and should not have, or the reverse.
    Compaction,
    /// A request failed with an error whose cause did not exist.
    Refusal,
    /// No order of the operations satisfies the model (the general checker's finding).
    NotLinearizable,
    /// A watcher missed an event, or received an event for a change that never happened.
    Watch,
}

impl ViolationKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::DuplicateRevision => "duplicate-revision",
            Self::UnexplainedRevision => "unexplained-revision",
            Self::RealTimeOrder => "real-time-order",
            Self::ReadMismatch => "read-mismatch",
            Self::WriteMismatch => "write-mismatch",
            Self::Compaction => "compaction",
            Self::Refusal => "refusal",
            Self::NotLinearizable => "not-linearizable",
            Self::Watch => "watch",
        }
    }
}

/// The amount of checked work, so that a caller can tell a clean run from an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stats {
    /// All operations of the history.
    pub ops: u64,
    /// Answered operations, whose responses were compared with the model.
    pub checked: u64,
    /// The reads among `checked`, including transactions that changed nothing.
    pub reads: u64,
    /// The writes among `checked` that created a revision.
    pub writes: u64,
    /// Operations that failed with an error.
    pub refused: u64,
    /// Operations of unknown outcome that could have written.
    pub unknown_fate: u64,
    /// Operations of unknown outcome that must have taken effect.
    pub unknown_placed: u64,
    /// Revisions filled by expired leases.
    pub expiries: u64,
    /// Events that watchers received.
    #[serde(default)]
    pub events: u64,
    /// The newest revision that any response shows.
    pub revision_max: i64,
    /// Distinct keys.
    pub keys: u64,
    /// States of the model that were visited: one per revision, more when a search was needed.
    pub states: u64,
    /// Choices that the search undid.
    pub backtracks: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub verdict: Verdict,
    pub stats: Stats,
}

/// Runs every checker that applies to an etcd's history: of operations, of watches, and of both against the log.
pub fn check_all(history: &History, options: &etcd::Options) -> Report {
    if history.watches().is_empty() && options.log.is_none() {
        return etcd::report(history, options);
    }
    recorded::report(history, options)
}
