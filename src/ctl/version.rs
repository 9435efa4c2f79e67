//! `version`. Scripts compare the version with the server's.

use crate::cli::{Exit, write_out};
use std::{ffi::OsString, process::ExitCode};

const VERSION: &str = "3.7.1";
const API_VERSION: &str = "3.7";

pub fn run(program: &str) -> Result<(), Exit> {
    write_out(format!("{program} version: {VERSION}\nAPI version: {API_VERSION}\n").as_bytes())
}

/// Serves `--version`, which etcd's tools lack: the lines of `version`, and the identity of this build.
pub fn flag(program: &str, args: &[OsString]) -> Option<ExitCode> {
    matches!(args, [_, flag] if flag == "--version").then(|| {
        let build = format!("detcd Version: {}\n", detcd_build_info::VERSION_LINES);
        run(program)
            .and_then(|()| write_out(build.as_bytes()))
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
    })
}
