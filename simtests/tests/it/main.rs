//! All integration tests of this crate form one binary, because each further binary would link everything again.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod branches;
mod canary;
mod checkers;
mod cli;
mod corpus;
mod corruption;
mod damage;
mod determinism;
mod explore;
mod model;
mod plans;
mod recordings;
mod report;
mod restore;
mod scenarios;
mod spec;
mod support;
mod tokens;
