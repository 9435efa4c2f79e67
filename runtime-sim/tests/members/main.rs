//! Tests of complete members in a simulated world, with faults that the tests cause at an exact place.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on ends")]
mod backend;
mod catch_up;
mod cluster;
mod corruption;
mod damage;
mod files;
mod flipped;
mod one;
mod recorded;
mod restored;
mod three;
mod wal_reads;
mod watch_load;
