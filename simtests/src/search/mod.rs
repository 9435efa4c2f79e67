//! Searches over many runs: for failures, for the smallest plan that fails, and for seeded bugs.
pub mod corpus;
pub mod explore;
pub mod seeded_bugs;
pub mod shrink;
