//! Project tasks: checks, generators, and tests with real clients. `cargo xtask help` lists them.

#![forbid(unsafe_code)]

mod archive;
mod bench;
mod cargo;
mod clients;
mod fills;
mod kills;
mod package;
mod pgo;
mod purity;
mod scripts;
mod simulator;
mod soak;
mod steps;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks and generators of this project", version)]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Check everything without changing a file: format, tidy, purity, scripts, core without std, clippy, generated code
    ///
    /// All steps run even if one fails. `cargo xtask fix` repairs some of the faults.
    Verify {
        /// Also run `cargo test --workspace`
        #[arg(long)]
        tests: bool,
    },
    /// Repair faults automatically: generated code, clippy's safe suggestions, format
    Fix,
    /// Run the checks of every push: verify, all tests, fixed and fresh simulator seeds, and a sample of the seeded bugs
    ///
    /// `.ci/run` calls this. It takes minutes; use `verify` and `cargo test -p CRATE` while working.
    Ci {
        /// Fail if a tool of the scripts step is not installed
        #[arg(long)]
        require_tools: bool,
    },
    /// Run the long checks: twenty thousand fresh seeds, every quick seeded bug, fresh chains of certificates, all client
    /// programs, the archive, the interfaces of the public libraries, packages, and all scripts
    ///
    /// Run this before a release.
    Soak(soak::Options),
    /// Check project rules that the compiler does not know
    #[command(after_help = tidy::rules_help())]
    Tidy,
    /// Check which crates may depend on which
    ///
    /// Prints one row per crate: `ok`, or FAIL with the forbidden dependency and a command that shows its path.
    Purity,
    /// Check shell scripts with shellcheck, and Python files with ruff and mypy
    Scripts {
        /// Fail if one of these tools is not installed
        #[arg(long)]
        require_tools: bool,
    },
    /// Generate Rust from proto/proto/*.proto
    ///
    /// The messages go to proto/src/generated, and are committed. The settings are in tools/codegen/src/tables.rs.
    Codegen {
        /// Write nothing; fail if a committed file is out of date
        #[arg(long)]
        check: bool,
    },
    /// Run test programs of common etcd clients against this server or a released etcd
    #[command(after_help = clients::HELP)]
    Clients(clients::Options),
    /// Check that `jepsen-like serve` finds the mistakes of the example applications
    #[command(after_help = clients::applications::HELP)]
    Applications(clients::applications::Options),
    /// Test the archive on a real S3 server that fails, and measure what it costs
    #[command(after_help = archive::HELP)]
    Archive(archive::Options),
    /// Kill another server under load, and start this one on what is left
    #[command(after_help = kills::HELP)]
    Kills(kills::Options),
    /// Fill members to their memory and disk limits, kill them, and empty them
    #[command(after_help = fills::HELP)]
    Fills(fills::Options),
    /// Compare the speed and memory of this etcd with those of another one
    #[command(after_help = bench::HELP)]
    Bench(bench::Options),
    /// Build a program that is faster by profile-guided optimization
    #[command(after_help = pgo::HELP)]
    Pgo(pgo::Options),
    /// Make the files of a release: archive, container image, Debian package, Helm chart
    #[command(after_help = package::HELP)]
    Package(package::Options),
}

/// An error for display.
#[derive(Debug)]
pub struct Failure(String);

impl Failure {
    pub fn new(text: impl Into<String>) -> Self {
        Failure(text.into())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Failure(error.to_string())
    }
}

fn main() -> ExitCode {
    let root = workspace_root();
    let result = match Args::parse().task {
        Task::Verify { tests } => steps::verify(&root, tests),
        Task::Fix => steps::fix(&root),
        Task::Ci { require_tools } => steps::ci(&root, require_tools),
        Task::Soak(options) => soak::run(&root, &options),
        Task::Tidy => tidy::run(&root),
        Task::Purity => purity::run(&root),
        Task::Scripts { require_tools } => scripts::run(&root, require_tools),
        Task::Codegen { check } => steps::codegen(&root, check),
        Task::Clients(options) => clients::run(&root, &options),
        Task::Applications(options) => clients::applications::run(&root, &options),
        Task::Archive(options) => archive::run(&root, &options),
        Task::Kills(options) => kills::run(&root, &options),
        Task::Fills(options) => fills::run(&root, &options),
        Task::Bench(options) => bench::run(&root, &options),
        Task::Pgo(options) => pgo::run(&root, &options),
        Task::Package(options) => package::run(&root, &options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(text)) => {
            eprintln!("{text}");
            ExitCode::FAILURE
        }
    }
}

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("xtask lies in the workspace").to_owned()
}
