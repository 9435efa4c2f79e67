//! The offline tool for data directories and snapshots; see `ctl::utl`.

#[path = "../ctl/mod.rs"]
pub mod ctl;

use detcd::{cli, client, config, data_dir, dns, go, logging, process, urls};
use std::process::ExitCode;

fn main() -> ExitCode {
    ctl::utl::etcdutl(std::env::args_os().collect())
}
