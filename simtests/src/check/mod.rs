//! The checks of a run. They observe the world, and report violations.
pub(crate) mod archive;
pub mod checkers;
pub(crate) mod epilogue;
pub mod invariants;
pub mod leaks;
pub mod pace;
pub mod probes;
pub mod recovery;
pub mod salvage;
pub mod scenarios;
pub mod spec;
pub mod stalls;
pub mod verdict;
