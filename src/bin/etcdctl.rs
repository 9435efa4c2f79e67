//! The command-line client; see `ctl`.

#[path = "../ctl/mod.rs"]
pub mod ctl;

use detcd::{cli, client, config, data_dir, dns, go, logging, process, urls};
use std::process::ExitCode;

fn main() -> ExitCode {
    ctl::etcdctl(std::env::args_os().collect())
}
