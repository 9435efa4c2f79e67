//! Consistency models for transactions, under Elle's names.

use super::Level;

/// An isolation level, with the order that transactions must keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consistency {
    pub(super) isolation: Isolation,
    pub(super) order: Order,
}

/// Each level forbids the anomalies of the levels before it, except for lost updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    CursorStability,
    MonotonicAtomicView,
    ReadAtomic,
    ParallelSnapshot,
    Snapshot,
    Serializable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Any,
    Session,
    RealTime,
}

const MODELS: &[(&str, Isolation, Order)] = &[
    ("read-uncommitted", Isolation::ReadUncommitted, Order::Any),
    ("read-committed", Isolation::ReadCommitted, Order::Any),
    ("cursor-stability", Isolation::CursorStability, Order::Any),
    ("monotonic-atomic-view", Isolation::MonotonicAtomicView, Order::Any),
    ("read-atomic", Isolation::ReadAtomic, Order::Any),
    // Both forbid G1 and G-single.
    ("parallel-snapshot-isolation", Isolation::ParallelSnapshot, Order::Any),
    ("consistent-view", Isolation::ParallelSnapshot, Order::Any),
    ("snapshot-isolation", Isolation::Snapshot, Order::Any),
    ("serializable", Isolation::Serializable, Order::Any),
    // Repeatable read differs from serializability only in predicate reads, which these histories do not have.
    ("repeatable-read", Isolation::Serializable, Order::Any),
    ("strong-session-read-uncommitted", Isolation::ReadUncommitted, Order::Session),
    ("strong-session-read-committed", Isolation::ReadCommitted, Order::Session),
    ("strong-session-snapshot-isolation", Isolation::Snapshot, Order::Session),
    ("strong-session-serializable", Isolation::Serializable, Order::Session),
    ("strong-read-uncommitted", Isolation::ReadUncommitted, Order::RealTime),
    ("strong-read-committed", Isolation::ReadCommitted, Order::RealTime),
    ("strong-snapshot-isolation", Isolation::Snapshot, Order::RealTime),
    ("strict-serializable", Isolation::Serializable, Order::RealTime),
    ("strong-serializable", Isolation::Serializable, Order::RealTime),
];

impl Consistency {
    /// The names that [`Consistency::named`] accepts.
    pub fn names() -> impl Iterator<Item = &'static str> {
        MODELS.iter().map(|model| model.0)
    }

    /// The model with this name, in any case, with or without the colon of a keyword.
    pub fn named(name: &str) -> Option<Self> {
        let name = name.trim_start_matches(':').replace(['_', ' '], "-");
        let &(_, isolation, order) = MODELS.iter().find(|model| model.0.eq_ignore_ascii_case(&name))?;
        Some(Self { isolation, order })
    }
}

impl From<Level> for Consistency {
    fn from(level: Level) -> Self {
        let (isolation, order) = match level {
            Level::ReadCommitted => (Isolation::ReadCommitted, Order::Any),
            Level::Serializable => (Isolation::Serializable, Order::Any),
            Level::StrictSerializable => (Isolation::Serializable, Order::RealTime),
        };
        Self { isolation, order }
    }
}
