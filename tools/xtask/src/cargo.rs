//! Runs cargo.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::Failure;

/// The features of tests and simulator, so that they share one build. Seeded bugs are off until selected at run time.
pub const ALL_FEATURES: &[&str] = &[
    "--locked",
    "--workspace",
    "--features",
    // The tests turn on `conformance` in any case, `cargo build` would not.
    "detcd-jepsen-like/cli,detcd/seeded-bugs,detcd-simtests/seeded-bugs,detcd-simtests/valgrind,detcd-driver/conformance",
];

/// The features of the programs as they ship, without seeded bugs.
pub const SHIPPED: &[&str] = &["--locked", "--workspace", "--features", "detcd-jepsen-like/cli"];

/// Crates that dominate the run time of a simulation. Tests and simulator use them optimised; the others take longer to
/// optimise than to run.
const HOT: &[&str] = &[
    "detcd-archive",
    "detcd-core",
    "detcd-driver",
    "detcd-platform",
    "detcd-proto",
    "detcd-runtime-sim",
    "detcd-sim-client",
    "detcd-archive-properties",
    "detcd-core-properties",
    "detcd-driver-properties",
    "detcd-pods-properties",
    "detcd-testkit",
    "detcd-simtests",
    "madsim",
];

/// Runs cargo with inherited output.
pub fn cargo(root: &Path, args: &[&str]) -> Result<(), Failure> {
    run(cargo_command(root), args)
}

/// Returns the cargo command of the build that tests and simulator share, with clippy as part of the compiler.
pub fn shared_build(root: &Path, subcommand: &str) -> Command {
    let mut command = cargo_command(root);
    command.env("RUSTC_WORKSPACE_WRAPPER", root.join("tools/xtask/rustc-for-tests.sh")).arg(subcommand);
    // Each crate is compiled once, so a cache for the next change would only cost time. Panics name their line without
    // debug information.
    command.args(["--config=profile.dev.incremental=false", "--config=profile.dev.debug=false"]);
    command.args(HOT.iter().map(|package| format!("--config=profile.dev.package.{package}.opt-level=1")));
    command.args(ALL_FEATURES);
    command
}

/// [`run`] or [`deny_warnings`].
pub type Compile = fn(Command, &[&str]) -> Result<(), Failure>;

pub fn run(mut cargo: Command, args: &[&str]) -> Result<(), Failure> {
    let status = cargo.args(args).status()?;
    if status.success() { Ok(()) } else { Err(Failure::new(format!("`cargo {}` failed", args.join(" ")))) }
}

/// Runs all tests. A failure has the beginning of each panic's message.
pub fn test(mut cargo: Command) -> Result<(), Failure> {
    const PANIC_LINES: u32 = 5;
    let mut child = cargo.arg("--no-fail-fast").stdout(Stdio::piped()).spawn()?;
    let (mut panics, mut lines_left) = (String::new(), 0_u32);
    for line in BufReader::new(child.stdout.take().expect("it is piped")).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        println!("{line}");
        lines_left = if line.contains(" panicked at ") { PANIC_LINES } else { lines_left.saturating_sub(1) };
        if lines_left > 0 {
            panics.extend([&line, "\n"]);
        }
    }
    if child.wait()?.success() { Ok(()) } else { Err(Failure::new(panics + "`cargo test` failed")) }
}

/// Runs a command that compiles, and fails if the compiler warns. Unlike `-D warnings`, this needs no separate build:
/// cargo repeats the warnings of crates that are up to date.
pub fn deny_warnings(mut cargo: Command, args: &[&str]) -> Result<(), Failure> {
    let output = cargo.args(args).arg("--message-format=json").stderr(Stdio::inherit()).output()?;
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let mut diagnostics = BTreeSet::new();
    for message in messages {
        diagnostics.extend(message?["message"]["rendered"].as_str().map(str::to_owned));
    }
    if output.status.success() && diagnostics.is_empty() {
        return Ok(());
    }
    Err(Failure::new(String::from_iter(diagnostics) + "the build has errors or warnings"))
}

/// Returns a cargo command without RUSTFLAGS, which would replace the flags of `.cargo/config.toml`.
pub fn cargo_command(root: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root).env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    command
}

/// Builds `program` of `package` as it ships, and returns its path.
pub fn release(root: &Path, package: &str, program: &str) -> Result<PathBuf, Failure> {
    let mut build = cargo_command(root);
    build.args(["build", "--locked", "--release", "--package", package, "--bin", program]);
    if program == "jepsen-like" {
        build.args(["--features", "cli"]);
    }
    if !build.status()?.success() {
        return Err(Failure::new(format!("{program} does not build")));
    }
    Ok(target_dir(root).join("release").join(program))
}

/// Cargo's target directory.
pub fn target_dir(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |dir| root.join(dir))
}
