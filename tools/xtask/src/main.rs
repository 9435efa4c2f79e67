//! Project tasks: checks, generators, and tests with real clients. `cargo xtask help` lists them.

#![forbid(unsafe_code)]

mod archive;
mod bench;
mod cargo;
mod clients;
mod coverage;
mod features;
mod fills;
mod kills;
mod kubernetes;
mod mutants;
mod package;
mod patches;
mod pgo;
mod portability;
mod purity;
mod scripts;
mod shipped;
mod simulator;
mod soak;
mod steps;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, os::unix::process::CommandExt as _};

use clap::{Parser, Subcommand};
use detcd_test_cluster::{REQUIRE_TOOLS, SKIP_LOG};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks and generators of this project", version)]
struct Args {
    #[command(subcommand)]
    task: Task,
    /// Fail if a check or test cannot run on this machine, instead of reporting it as skipped
    #[arg(long, global = true)]
    require_tools: bool,
}

#[derive(Subcommand)]
enum Task {
    /// Check everything without changing a file: format, tidy, purity, licences, scripts, core without std, clippy, generated code
    ///
    /// All steps run even if one fails. `cargo xtask fix` repairs some of the problems.
    Verify {
        /// Also run `cargo test --workspace`
        #[arg(long)]
        tests: bool,
    },
    /// Fix problems automatically: generated code, clippy's safe suggestions, format
    Fix,
    /// Run the checks of every push: verify, all tests, fixed and fresh simulator seeds, and a sample of the seeded bugs
    ///
    /// `.ci/run` calls this. It takes minutes; use `verify` and `cargo test -p CRATE` while working.
    Ci {
        /// Fail if the compiler or clippy warns
        #[arg(long)]
        deny_warnings: bool,
    },
    /// Run the long checks: twenty thousand fresh seeds, every seeded bug, fresh certificate chains, all client
    /// programs, the archive, Kubernetes, the APIs of the public libraries, other platforms, the MSRV, packages, and all
    /// scripts
    ///
    /// Run this before a release. It takes hours, remembers which steps passed on this machine, and can resume.
    Soak(soak::Options),
    /// Check project rules that the compiler cannot enforce
    #[command(after_help = tidy::rules_help())]
    Tidy,
    /// Check which crates may depend on which
    ///
    /// Prints one row per crate: `ok`, or FAIL with the forbidden dependency and a command that shows its path.
    Purity,
    /// Check shell scripts with shellcheck, and Python files with ruff and mypy
    Scripts,
    /// Generate Rust from proto/proto/*.proto
    ///
    /// The messages go to proto/src/generated, and are committed. The settings are in tools/codegen/src/tables.rs.
    Codegen {
        /// Write nothing; fail if a committed file is out of date
        #[arg(long)]
        check: bool,
    },
    /// Measure which code of core, driver and archive the simulator's default command runs
    #[command(after_help = coverage::HELP)]
    Coverage(coverage::Options),
    /// Break core, driver and archive in small ways, and see whether the simulator notices
    #[command(after_help = mutants::HELP)]
    Mutants(mutants::Options),
    /// Seed the bugs of simtests/patches in a scratch copy, and see whether the simulator finds them
    #[command(after_help = patches::HELP)]
    Patches(patches::Options),
    /// Run test programs of common etcd clients against this server or a released etcd
    #[command(after_help = clients::HELP)]
    Clients(clients::Options),
    /// Check that `jepsen-like serve` finds the mistakes of the example applications
    #[command(after_help = clients::applications::HELP)]
    Applications(clients::applications::Options),
    /// Test the archive on a real S3 server with faults, and measure its overhead
    #[command(after_help = archive::HELP)]
    Archive(archive::Options),
    /// Kill another server under load, and start detcd on its data directory
    #[command(after_help = kills::HELP)]
    Kills(kills::Options),
    /// Fill members to their memory and disk limits, kill them, and empty them
    #[command(after_help = fills::HELP)]
    Fills(fills::Options),
    /// Compare the speed and memory usage of this etcd with another etcd
    #[command(after_help = bench::HELP)]
    Bench(bench::Options),
    /// Build a binary with profile-guided optimization
    #[command(after_help = pgo::HELP)]
    Pgo(pgo::Options),
    /// Build the release artifacts: archive, container image, Debian package, Helm chart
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

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        Failure(error.to_string())
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Failure(message)
    }
}

/// Reports a check that this machine cannot run. Fails under `--require-tools`.
fn skip(reason: &str) -> Result<(), Failure> {
    Ok(detcd_test_cluster::skip(reason)?)
}

fn main() -> ExitCode {
    let root = workspace_root();
    let args = Args::parse();
    let skip_log =
        env::current_exe().unwrap_or_default().with_extension(format!("{}.skipped", std::process::id()));
    let result = match args.task {
        _ if env::var_os(SKIP_LOG).is_none_or(|path| path != skip_log) => {
            restart(&skip_log, args.require_tools)
        }
        Task::Verify { tests } => steps::verify(&root, tests),
        Task::Fix => steps::fix(&root),
        Task::Ci { deny_warnings } => steps::ci(&root, deny_warnings),
        Task::Soak(options) => soak::run(&root, &options),
        Task::Tidy => tidy::run(&root),
        Task::Purity => purity::run(&root),
        Task::Scripts => scripts::run(&root),
        Task::Codegen { check } => steps::codegen(&root, check),
        Task::Coverage(options) => coverage::run(&root, &options),
        Task::Mutants(options) => mutants::run(&root, &options),
        Task::Patches(options) => patches::run(&root, &options),
        Task::Clients(options) => clients::run(&root, &options),
        Task::Applications(options) => clients::applications::run(&root, &options),
        Task::Archive(options) => archive::run(&root, &options),
        Task::Kills(options) => kills::run(&root, &options),
        Task::Fills(options) => fills::run(&root, &options),
        Task::Bench(options) => bench::run(&root, &options),
        Task::Pgo(options) => pgo::run(&root, &options),
        Task::Package(options) => package::run(&root, &options),
    };
    // The file exists only if a check was skipped.
    std::fs::remove_file(skip_log).ok();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(text)) => {
            eprintln!("{text}");
            ExitCode::FAILURE
        }
    }
}

/// Replaces this process with one that has the variables that tests read: setting them in a running process is unsafe.
fn restart(skip_log: &Path, requires_tools: bool) -> Result<(), Failure> {
    let mut this = Command::new(env::current_exe()?);
    this.args(env::args_os().skip(1))
        .env(SKIP_LOG, skip_log)
        .envs(requires_tools.then_some((REQUIRE_TOOLS, "1")));
    Err(this.exec().into())
}

fn shard(text: &str) -> Result<(usize, usize), &'static str> {
    let parts = text.split_once('/').and_then(|(index, of)| Some((index.parse().ok()?, of.parse().ok()?)));
    parts.filter(|(index, of)| (1..=*of).contains(index)).ok_or("a shard is I/N with I from 1 to N, say 2/5")
}

/// The output of git; `None` without git or outside a repository.
fn git(root: &Path, args: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(root).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("xtask lies in the workspace").to_owned()
}
