//! The names of version 0.1.0, for programs written against it. This crate uses only the new names.
pub use crate::{
    check::checkers as judge,
    plan::{
        auto_compaction::{self as upkeep, AutoCompaction as Upkeep},
        faults::{
            Action as Jaw, Fault as Strike, FaultKind as Trouble, FinalFault as LastBlow,
            PermanentFailures as Doom, TriggeredFault as Trap,
        },
        watch::WatchOptions as Wish,
    },
    run as story,
    search::seeded_bugs as museum,
    world::nemesis::Triggers as Traps,
};
