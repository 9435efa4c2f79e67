//! Helpers for tests of the command line.

pub use detcd_test_cluster::TempDir;
use std::process::{Command, Output};

pub fn etcdsim(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_etcdsim")).args(args).output().expect("etcdsim runs")
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
