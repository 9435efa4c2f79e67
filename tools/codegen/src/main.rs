//! Generates Rust from `proto/proto/*.proto`; `cargo xtask codegen` calls it. A crate of its own, so that `cargo xtask`
//! builds without the generators.
//!
//! This crate is internal to detcd, and its interface can change.
#![forbid(unsafe_code)]

mod configuration;
mod generate;
mod tables;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::process::ExitCode;

/// An error for display.
type Failure = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let check = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => false,
        ["--check"] => true,
        _ => {
            eprintln!("usage: detcd-codegen [--check]");
            return ExitCode::from(2);
        }
    };
    match generate::run(workspace_root(), check) {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            eprintln!("{text}");
            ExitCode::FAILURE
        }
    }
}

fn workspace_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate lies in the workspace")
}
