//! The pace of recovery: a leader finds where a follower's log matches in few steps, and elections are rare. A cluster
//! that breaks these rules is consistent and recovers in the end, but slowly.
mod elections;
mod probes;

pub use elections::ElectionPace;
pub use probes::ProbePace;

const CHECKER: &str = "recovery-pace";
