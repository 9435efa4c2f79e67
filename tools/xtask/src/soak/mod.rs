//! `cargo xtask soak`: the checks that take too long for every push, or need more tools.

mod passes;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;

use crate::cargo::{self, cargo_command, release, target_dir};
use crate::steps::{Run, completely, run_all};
use crate::{Failure, archive, clients, coverage, fills, kills, kubernetes, package, portability, simulator};
use passes::Passes;

#[derive(Args)]
pub struct Options {
    /// Only the steps whose names contain one of these words
    #[arg(long, value_name = "WORD", value_delimiter = ',')]
    only: Vec<String>,
    /// Only every N-th step, beginning with the I-th
    #[arg(long, value_name = "I/N", default_value = "1/1", value_parser = crate::shard)]
    shard: (usize, usize),
    /// Leave out the steps that have passed at this commit
    #[arg(long)]
    resume: bool,
    /// Run nothing, and print when and at which commit each step last passed on this machine
    #[arg(long)]
    status: bool,
    /// A real etcd 3.7 with its etcdctl beside it; without it, the scripts that compare with it are skipped
    #[arg(long, value_name = "ETCD")]
    against: Option<PathBuf>,
    /// Test etcd, etcdctl, etcdutl and jepsen-like from this directory instead of a release build
    #[arg(long, value_name = "DIR", value_parser = |path: &str| std::path::absolute(path))]
    binaries: Option<PathBuf>,
    /// A cgroup with the memory controller, in which fills and deployments create child cgroups; without it, they are skipped
    #[arg(long, value_name = "DIR")]
    cgroup: Option<PathBuf>,
    /// The same with the CPU controller, if that is in another hierarchy (cgroup v1)
    #[arg(long, value_name = "DIR")]
    cpu_cgroup: Option<PathBuf>,
}

impl Options {
    /// A program of `--binaries`. Without that flag, each step builds what it needs.
    fn program(&self, name: &str) -> Option<PathBuf> {
        self.binaries.as_ref().map(|directory| directory.join(name))
    }
}

const STEPS: &[(&str, Run)] = &[
    ("fresh seeds", |root| simulator::fresh_seeds(root, &simulator::SOAK)),
    ("seeded bugs", |root| simulator::seeded_bugs(root, &simulator::SOAK)),
    ("same transcript without optimisation", simulator::same_transcript_unoptimised),
    ("coverage", |root| coverage::run(root, &coverage::Options { seeds: "1000".into(), check: true })),
    ("certificates", certificates),
    ("salvage", salvage),
    ("backend", backend),
    ("cross check for macOS", |root| portability::cross_check(root, "aarch64-apple-darwin", "aarch64-macos")),
    ("cross check for arm64", |root| {
        portability::cross_check(root, "aarch64-unknown-linux-gnu", "aarch64-linux-gnu")
    }),
    ("minimum Rust", portability::minimum_rust),
    ("semver", semver),
    ("pods", simulator::fresh_pods),
    ("chart", package::installed::chart),
    ("Debian package", package::installed::debian),
];

/// The scripts that test our programs, with their arguments. `OURS` and `REAL` stand for the folders of our programs and of
/// etcd's.
const SCRIPTS: &[(&str, &[&str])] = &[
    ("rotate.sh", &["OURS/etcd"]),
    ("kubeadm.sh", &["OURS/etcd"]),
    ("tls-matrix.sh", &["OURS/etcd"]),
    ("stalled-disk.sh", &[]),
    ("snapshots-both-ways.sh", &["OURS/."]),
    ("releases.sh", &["OURS/."]),
    ("client-suite.sh", &["--faults", "slow"]),
    ("public_software.py", &[]),
    ("mixed-tls.sh", &["OURS/etcd", "REAL/etcd"]),
    ("directories-both-ways.sh", &["REAL/.", "OURS/."]),
    ("killed-backend.sh", &["REAL/.", "OURS/."]),
    ("monitoring.sh", &["OURS/etcd", "REAL/etcd"]),
    ("compare-gateway.sh", &["OURS/etcd", "REAL/etcd"]),
    ("compare-etcdctl.sh", &["OURS/etcdctl", "REAL/etcdctl", "REAL/etcd"]),
];

type RunWithOptions = fn(&Path, &Options) -> Result<(), Failure>;

const STEPS_WITH_OPTIONS: &[(&str, RunWithOptions)] = &[
    ("clients", |root, options| clients::soak(root, options.program("etcd"))),
    ("applications", |root, options| {
        clients::applications::soak(root, options.program("etcd"), options.program("jepsen-like"))
    }),
    ("archive", |root, options| archive::soak(root, options.binaries.clone())),
    ("kills of etcd", kill_etcd),
    ("fills", fill_members),
    ("deployments", compare_deployments),
    ("kubernetes", run_kubernetes),
    ("porcupine", compare_with_porcupine),
];

/// Number of chains for [`certificates`].
const CHAINS: u64 = 300_000;

/// Number of damages for [`salvage`].
const WAL_DAMAGES: u64 = 10_000;

/// The public libraries, with the features that add to their interfaces.
const LIBRARIES: [&[&str]; 2] = [&["detcd-jepsen-like", "--features", "messages"], &["detcd-sim-client"]];
/// The commit of their last release.
const RELEASED: &str = "a16e8ac0";

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    type Step<'a> = Box<dyn Fn(&Path) -> Result<(), Failure> + 'a>;
    let steps = STEPS.iter().map(|&(name, run)| (name, Box::new(run) as Step));
    let scripts = SCRIPTS.iter().map(|&(name, args)| {
        (name, Box::new(move |root: &Path| test_programs(root, options, name, args)) as Step)
    });
    let with_options = STEPS_WITH_OPTIONS
        .iter()
        .map(|&(name, run)| (name, Box::new(move |root: &Path| run(root, options)) as Step));
    let all = Vec::from_iter(steps.chain(with_options).chain(scripts));
    let names = Vec::from_iter(all.iter().map(|step| step.0));
    let (chosen, passes) = (choose(&names, options)?, &Passes::open(root, options.binaries.is_some())?);
    if options.status {
        print!("{}", passes.table(&chosen));
        return Ok(());
    }
    let due =
        all.iter().filter(|(name, _)| chosen.contains(name) && !(options.resume && passes.is_current(name)));
    let recorded =
        due.map(|(name, run)| (*name, move |root: &Path| passes.record(name, completely(|| run(root)))));
    let result = run_all("soak", root, &Vec::from_iter(recorded));
    print!("\n{}", passes.table(&names));
    result
}

fn choose<'a>(names: &[&'a str], Options { only, shard, .. }: &Options) -> Result<Vec<&'a str>, Failure> {
    if let Some(word) = only.iter().find(|word| !names.iter().any(|name| name.contains(*word))) {
        return Err(Failure::new(format!("no such step: {word}; there are: {}", names.join(", "))));
    }
    let named =
        names.iter().copied().filter(|name| only.is_empty() || only.iter().any(|word| name.contains(word)));
    let chosen = Vec::from_iter(named.skip(shard.0 - 1).step_by(shard.1));
    if chosen.is_empty() { Err(Failure::new("this shard has no step")) } else { Ok(chosen) }
}

/// Compares the verdicts on fresh chains of certificates with those of Go, which has to be installed.
fn certificates(root: &Path) -> Result<(), Failure> {
    let first = simulator::commit_number(root)?;
    let mut tests = cargo::shared_build(root, "test");
    tests.env("CHAINS", format!("{first}..{}", first + CHAINS));
    cargo::run(tests, &["--test", "chains", "--", "--nocapture"])
}

/// Compares the account of `salvage` with an oracle, for damages of generated WALs.
fn salvage(root: &Path) -> Result<(), Failure> {
    let mut tests = cargo::shared_build(root, "test");
    tests.env("WAL_DAMAGES", WAL_DAMAGES.to_string());
    cargo::run(tests, &["--lib", "--", "--nocapture", "salvage::tests::"])
}

/// Runs the tests of the backend's writer with more seeds, and the one in which Go's bbolt judges its files.
fn backend(root: &Path) -> Result<(), Failure> {
    if !is_installed("go", "version") {
        return crate::skip("Go is not installed");
    }
    let mut tests = Command::new("cargo");
    tests.current_dir(root).env("BACKEND_SEEDS", "1000");
    cargo::run(
        tests,
        &["test", "--locked", "--release", "--package=detcd-backend", "--features=bbolt", "--test=it"],
    )
}

fn compare_deployments(root: &Path, options: &Options) -> Result<(), Failure> {
    let real = options.against.as_deref().map(std::path::absolute).transpose()?;
    let (Some(real), Some(cgroup)) = (real.as_deref().and_then(Path::parent), &options.cgroup) else {
        return crate::skip("needs --against and --cgroup");
    };
    if !is_installed("go", "version") {
        return crate::skip("Go is not installed");
    }
    let mut go = Command::new("go");
    go.current_dir(root.join("tests/clients/go")).args(["run", "./deployments"]);
    go.arg("-ours").arg(binaries(root, options)?).arg("-reference").arg(real).arg("-cgroup").arg(cgroup);
    go.arg("-cpu-cgroup").arg(options.cpu_cgroup.as_ref().unwrap_or(cgroup));
    cargo::run(go, &["-first", &simulator::commit_number(root)?.to_string()])
}

fn fill_members(root: &Path, options: &Options) -> Result<(), Failure> {
    let Some(cgroup) = options.cgroup.clone() else {
        return crate::skip("needs --cgroup");
    };
    let (etcd, first) = (options.program("etcd"), simulator::commit_number(root)?);
    fills::run(root, &fills::Options { cgroup, etcd, first, fills: fills::FILLS, jobs: 2 })
}

fn run_kubernetes(root: &Path, options: &Options) -> Result<(), Failure> {
    match kubernetes::missing_tool() {
        Some(reason) => crate::skip(&reason),
        None => kubernetes::run(root, &binaries(root, options)?),
    }
}

/// Compares the verdicts of `jepsen-like check` on fresh histories with Porcupine's.
fn compare_with_porcupine(root: &Path, options: &Options) -> Result<(), Failure> {
    if !is_installed("go", "version") {
        return crate::skip("Go is not installed");
    }
    let mut go = Command::new("go");
    go.args(["run", ".", "-first", &simulator::commit_number(root)?.to_string(), "-checker"]);
    go.arg(binaries(root, options)?.join("jepsen-like")).current_dir(root.join("tests/porcupine"));
    if go.status()?.success() { Ok(()) } else { Err(Failure::new("tests/porcupine failed")) }
}

fn kill_etcd(root: &Path, options: &Options) -> Result<(), Failure> {
    let Some(writer) = options.against.clone() else {
        return crate::skip("needs --against");
    };
    let ours = options.program("etcd");
    kills::run(root, &kills::Options { writer, ours, kills: kills::KILLS })
}

/// Checks that programs written for the last release of the public libraries still compile.
fn semver(root: &Path) -> Result<(), Failure> {
    if !is_installed("cargo-semver-checks", "--version") {
        return crate::skip(
            "cargo-semver-checks is not installed: cargo install --locked cargo-semver-checks",
        );
    }
    LIBRARIES.into_iter().try_for_each(|library| {
        let mut check = cargo_command(root);
        // The libraries are built outside the workspace, where `.cargo/config.toml` does not apply.
        check.env("RUSTFLAGS", "--cfg madsim").env("RUSTDOCFLAGS", "--cfg madsim");
        check.args(["semver-checks", "--baseline-rev", RELEASED, "--release-type", "minor"]);
        check.args(["--only-explicit-features", "--package"]);
        cargo::run(check, library)
    })
}

/// Runs one of [`SCRIPTS`].
fn test_programs(root: &Path, options: &Options, name: &str, args: &[&str]) -> Result<(), Failure> {
    let real = options.against.as_deref().map(std::path::absolute).transpose()?;
    let real = real.as_deref().and_then(Path::parent);
    if real.is_none() && args.iter().any(|arg| arg.starts_with("REAL/")) {
        return crate::skip("needs --against");
    }
    let ours = binaries(root, options)?;
    let args = args.iter().map(|arg| match (arg.split_once('/'), real) {
        (Some(("OURS", file)), _) => ours.join(file),
        (Some(("REAL", file)), Some(real)) => real.join(file),
        _ => PathBuf::from(arg),
    });
    script(root, name, args, Some(&ours))
}

/// The directory of the programs under test. Builds the programs, unless `--binaries` is given.
fn binaries(root: &Path, options: &Options) -> Result<PathBuf, Failure> {
    if let Some(directory) = &options.binaries {
        return Ok(directory.clone());
    }
    for program in ["etcd", "etcdctl", "etcdutl"] {
        release(root, "detcd", program)?;
    }
    release(root, "detcd-jepsen-like", "jepsen-like")?;
    Ok(target_dir(root).join("release"))
}

/// Runs a file of `scripts`. `programs` is the folder of our programs, for scripts that take it from `$BIN`.
pub fn script(
    root: &Path,
    name: &str,
    args: impl IntoIterator<Item = impl AsRef<OsStr>>,
    programs: Option<&Path>,
) -> Result<(), Failure> {
    let mut script = Command::new(root.join("tests/scripts").join(name));
    let status = script.current_dir(root).args(args).envs(programs.map(|it| ("BIN", it))).status()?;
    if status.success() { Ok(()) } else { Err(Failure::new(format!("tests/scripts/{name} failed"))) }
}

pub fn is_installed(tool: &str, argument: &str) -> bool {
    let status = Command::new(tool).arg(argument).stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_runs_every_script() {
        // `chart_pods.py` is run by hand, because it needs a Kubernetes cluster with nodes.
        let of_packages = ["chart.sh", "chart_pods.py", "debian-package.sh"];
        let mut run: Vec<_> = SCRIPTS.iter().map(|script| script.0).chain(of_packages).collect();
        let files = std::fs::read_dir(crate::workspace_root().join("tests/scripts")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.filter(|name| !name.ends_with("common.sh")).collect();
        names.sort();
        run.sort_unstable();
        assert_eq!(names, run);
    }
}
