//! Searches over many runs: for the smallest plan that fails, and for seeded bugs.
pub mod corpus;
pub mod seeded_bugs;
pub mod shrink;
