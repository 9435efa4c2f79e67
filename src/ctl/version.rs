//! `version`. Scripts compare the version with the server's.

use crate::cli::{Exit, write_out};

const VERSION: &str = "3.7.1";
const API_VERSION: &str = "3.7";

pub fn run(program: &str) -> Result<(), Exit> {
    write_out(format!("{program} version: {VERSION}\nAPI version: {API_VERSION}\n").as_bytes())
}
