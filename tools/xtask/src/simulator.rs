//! The simulator steps of `ci` and `soak`: fixed and fresh seeds pass, transcripts do not depend on threads or
//! optimisation, and seeded bugs are found.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cargo::{ALL_FEATURES, cargo, cargo_command, shared_build, target_dir};
use crate::{Failure, bench};

/// The size of a run.
pub struct Scale {
    /// Number of seeds of the default simulation; each commit gets different ones.
    fresh_seeds: u64,
    /// The seeded bugs are split into this many parts; the commit selects one.
    bug_parts: u64,
    /// The flags that say which bugs must be found, and how many times.
    bugs: &'static [&'static str],
    optimisation: Optimisation,
}

pub const CI: Scale =
    Scale { fresh_seeds: 250, bug_parts: 8, bugs: &["--catches=3"], optimisation: Optimisation::Some };
pub const SOAK: Scale = Scale {
    fresh_seeds: 17_000,
    bug_parts: 1,
    bugs: &["--catches=5", "--all"],
    optimisation: Optimisation::Release,
};

/// Enough seeds of the default profile for every kind of fault to occur: `etcdsim coverage` expects nothing of fewer.
const FIXED_SEEDS: Range<u64> = 0..1000;

/// The search for a linearization may give up on one history in this many fresh seeds, rounded up.
const SEEDS_PER_UNDECIDED: u64 = 1000;

/// Seeds whose transcripts are compared between builds and thread counts.
const SAME_SEEDS: &str = "0..10";

/// The recorded number of seeds per seeded bug; `etcdsim bugs --numbers` writes it.
const BUGS: &str = "simtests/museum/found.json";

/// The values of `--sim`.
const SIMS: [&str; 2] = ["member", "replica"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Optimisation {
    None,
    /// The level of the build that the tests use.
    Some,
    /// The build of `cargo etcdsim`.
    Release,
}

/// Builds `etcdsim`, and copies it to a path that the next build does not overwrite.
fn build(root: &Path, optimisation: Optimisation) -> Result<PathBuf, Failure> {
    let (mut command, name) = match optimisation {
        Optimisation::None => {
            let mut command = cargo_command(root);
            command.arg("build").args(ALL_FEATURES);
            (command, "etcdsim-unoptimised")
        }
        Optimisation::Some => (shared_build(root, "build"), "etcdsim-optimised"),
        Optimisation::Release => {
            cargo(root, &["--locked", "etcdsim", "--version"])?;
            return keep(&target_dir(root).join("release/etcdsim"), "etcdsim-release");
        }
    };
    let output = command
        .args(["--bin", "etcdsim", "--message-format=json-render-diagnostics"])
        .stderr(std::process::Stdio::inherit())
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let built = text.lines().find_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        let is_program = message["target"]["name"] == "etcdsim";
        message["executable"].as_str().filter(|_| is_program).map(PathBuf::from)
    });
    let Some(built) = built.filter(|_| output.status.success()) else {
        return Err(Failure::new("etcdsim does not build"));
    };
    keep(&built, name)
}

fn keep(built: &Path, name: &str) -> Result<PathBuf, Failure> {
    // Unlike a copy, a rename works while another step runs the program.
    let (copy, kept) = (built.with_extension(std::process::id().to_string()), built.with_file_name(name));
    std::fs::copy(built, &copy)?;
    std::fs::rename(copy, &kept)?;
    Ok(kept)
}

fn etcdsim(root: &Path, program: &Path, args: &[&str]) -> Result<(), Failure> {
    if Command::new(program).current_dir(root).args(args).status()?.success() {
        Ok(())
    } else {
        Err(Failure::new(format!("`etcdsim {}` failed, see above", args.join(" "))))
    }
}

/// Runs seeds, and judges the summary that they leave in `out`. The exit code is not enough: 2 stands for a usage error,
/// and for any number of undecided histories.
fn run_seeds(
    program: &Path,
    flags: &[&str],
    seeds: Range<u64>,
    undecided_max: u64,
    out: &Path,
) -> Result<(), Failure> {
    if out.exists() {
        std::fs::remove_dir_all(out)?;
    }
    let mut run = Command::new(program);
    let status = run
        .args(["run", "--keep-going", &format!("--seeds={seeds:?}")])
        .args(flags)
        .arg("--out")
        .arg(out)
        .status()?;
    let summary = std::fs::read(out.join("summary.json")).unwrap_or_default();
    let summary = serde_json::from_slice(&summary).unwrap_or_default();
    if is_clean(status.code(), &summary, seeds.end - seeds.start, undecided_max) {
        return Ok(());
    }
    Err(Failure::new(format!(
        "seeds {seeds:?} failed, or more than {undecided_max} are undecided; see above"
    )))
}

fn is_clean(code: Option<i32>, summary: &Value, seeds: u64, undecided_max: u64) -> bool {
    let Some(undecided) = summary["unknown"].as_u64() else { return false };
    summary["seeds"] == seeds
        && ["failed", "broken", "differing"].iter().all(|count| summary[count] == 0)
        && undecided <= undecided_max
        && code == Some(if undecided == 0 { 0 } else { 2 })
}

/// Runs the saved failures of the corpus, and a thousand seeds in which every kind of fault must occur.
pub fn fixed_seeds(root: &Path) -> Result<(), Failure> {
    let program = build(root, Optimisation::Some)?;
    etcdsim(root, &program, &["corpus", "run"])?;
    let out = program.with_file_name("fixed-seeds");
    run_seeds(&program, &["--progress=none"], FIXED_SEEDS, 0, &out)?;
    etcdsim(root, &program, &["coverage", &out.to_string_lossy()])
}

/// Runs seeds derived from the commit's hash.
pub fn fresh_seeds(root: &Path, scale: &Scale) -> Result<(), Failure> {
    let program = build(root, scale.optimisation)?;
    let first = commit_number(root)?;
    // Both simulations run the same core, so `replica` needs few seeds: they test its engine.
    for (sim, count) in SIMS.into_iter().zip([scale.fresh_seeds, scale.fresh_seeds / 5]) {
        let flags = ["--progress=plain", "--verify=5", "--sim", sim];
        let out = program.with_file_name("fresh-seeds").join(sim);
        run_seeds(&program, &flags, first..first + count, count.div_ceil(SEEDS_PER_UNDECIDED), &out)?;
    }
    Ok(())
}

/// A plain run gives the chart's pods only a few of its seeds.
pub fn fresh_pods(root: &Path) -> Result<(), Failure> {
    let (program, first) = (build(root, Optimisation::Release)?, commit_number(root)?);
    let out = program.with_file_name("fresh-seeds").join("pods");
    run_seeds(&program, &["--progress=plain", "--scenario=pods"], first..first + 20_000, 0, &out)
}

/// Compares the transcripts of the same seeds on one and two threads.
pub fn same_transcript(root: &Path) -> Result<(), Failure> {
    let program = build(root, Optimisation::Some)?;
    compare_transcripts(root, &[(&program, "1"), (&program, "2")])
}

/// Compares them with and without optimisation.
pub fn same_transcript_unoptimised(root: &Path) -> Result<(), Failure> {
    let (optimised, unoptimised) = (build(root, Optimisation::Release)?, build(root, Optimisation::None)?);
    compare_transcripts(root, &[(&optimised, "2"), (&unoptimised, "2")])
}

/// Runs each program with its number of threads.
fn compare_transcripts(root: &Path, runs: &[(&PathBuf, &str)]) -> Result<(), Failure> {
    for sim in SIMS {
        let mut transcripts = Vec::new();
        for (program, jobs) in runs {
            let args = ["run", "--progress", "none", "--keep-going", "--sim", sim, "--seeds", SAME_SEEDS];
            let output =
                Command::new(program).current_dir(root).args(args).args(["--jobs", jobs]).output()?;
            let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
            let transcript = stdout.lines().last().filter(|line| line.starts_with("transcript "));
            let Some(transcript) = transcript.filter(|_| output.status.success()) else {
                let errors = String::from_utf8_lossy(&output.stderr);
                return Err(Failure::new(format!(
                    "etcdsim did not run seeds {SAME_SEEDS}\n{stdout}{errors}"
                )));
            };
            let name = program.file_name().unwrap_or_default().to_string_lossy();
            println!("{SAME_SEEDS} of {sim}, {name}, {jobs} at a time: {transcript}");
            transcripts.push(transcript.to_owned());
        }
        if transcripts.windows(2).any(|two| two[0] != two[1]) {
            return Err(Failure::new(format!(
                "the transcripts of seeds {SAME_SEEDS} depend on the number of threads or on optimisation"
            )));
        }
    }
    Ok(())
}

/// Checks that seeded bugs are found within three times the recorded number of seeds.
pub fn seeded_bugs(root: &Path, scale: &Scale) -> Result<(), Failure> {
    let part = format!("{}/{}", commit_number(root)? % scale.bug_parts + 1, scale.bug_parts);
    let args = ["bugs", "--check", BUGS, "--shard", &part];
    etcdsim(root, &build(root, scale.optimisation)?, &[&args, scale.bugs].concat())
}

/// Counts the instructions per request; `is_saved` makes them the figures to compare with.
pub fn instructions(root: &Path, is_saved: bool) -> Result<(), Failure> {
    bench::instructions::run(root, &build(root, Optimisation::Some)?, is_saved)
}

/// A number derived from the commit's hash, above the seeds of the corpus; fixed without git.
pub fn commit_number(root: &Path) -> Result<u64, Failure> {
    let hash = crate::git(root, &["rev-parse", "HEAD"]).unwrap_or_default();
    let hex = hash.get(..8).unwrap_or("00000001");
    let number = u64::from_str_radix(hex, 16).map_err(|error| Failure::new(format!("{hex}: {error}")))?;
    Ok(1_000_000 + number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_2_passes_only_for_a_few_undecided_histories() {
        let summary = |seeds: u64, unknown: u64| serde_json::json!({ "seeds": seeds, "unknown": unknown, "failed": 0, "broken": 0, "differing": 0 });
        assert!(is_clean(Some(0), &summary(9, 0), 9, 1) && is_clean(Some(2), &summary(9, 1), 9, 1));
        for wrong in [Value::Null, summary(9, 0), summary(9, 2), summary(8, 1)] {
            assert!(!is_clean(Some(2), &wrong, 9, 1), "{wrong}");
        }
    }
}
