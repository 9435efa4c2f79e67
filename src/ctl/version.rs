//! `version`. Scripts compare the version with the server's.

use std::ffi::OsString;

use clap::Args;

use crate::cli::{Exit, write_out};

const VERSION: &str = "3.7.1";
const API_VERSION: &str = "3.7";

/// Prints the version of the tool and of the API
#[derive(Args, Debug)]
pub struct VersionArgs {
    #[arg(hide = true)]
    words: Vec<OsString>,
}

pub fn run(program: &str) -> Result<(), Exit> {
    write_out(format!("{program} version: {VERSION}\nAPI version: {API_VERSION}\n").as_bytes())
}
