//! The simulator steps of `ci` and `soak`: fixed and fresh seeds pass, transcripts do not depend on threads or
//! optimisation, and seeded bugs are found.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cargo::{ALL_FEATURES, cargo_command, shared_build};
use crate::{Failure, bench};

/// The size of a run.
pub struct Scale {
    /// Number of seeds of the default simulation; each commit gets different ones.
    pub fresh_seeds: u64,
    /// The quick seeded bugs are split into this many parts; the commit selects one.
    pub bug_parts: u64,
    /// How many times each bug must be found.
    pub catches: &'static str,
}

pub const CI: Scale = Scale { fresh_seeds: 250, bug_parts: 8, catches: "3" };
pub const SOAK: Scale = Scale { fresh_seeds: 17_000, bug_parts: 1, catches: "5" };

/// Enough seeds of the default profile for every kind of fault to occur: `etcdsim coverage` expects nothing of fewer.
const FIXED_SEEDS: &str = "0..1000";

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
}

/// Builds `etcdsim` with assertions enabled, and copies it to a path that the next build does not overwrite.
fn build(root: &Path, optimisation: Optimisation) -> Result<PathBuf, Failure> {
    let (mut command, name) = match optimisation {
        Optimisation::None => {
            let mut command = cargo_command(root);
            command.arg("build").args(ALL_FEATURES);
            (command, "etcdsim-unoptimised")
        }
        Optimisation::Some => (shared_build(root, "build"), "etcdsim-optimised"),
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
    let kept = built.with_file_name(name);
    std::fs::copy(&built, &kept)?;
    Ok(kept)
}

/// Runs `etcdsim` and fails unless it exits with one of `codes`.
fn etcdsim(root: &Path, program: &Path, args: &[&str], codes: &[i32]) -> Result<(), Failure> {
    let status = Command::new(program).current_dir(root).args(args).status()?;
    if status.code().is_some_and(|code| codes.contains(&code)) {
        Ok(())
    } else {
        Err(Failure::new(format!("`etcdsim {}` failed, see above", args.join(" "))))
    }
}

/// Exit codes of a run without failures. With 2, the checker gave up on some histories.
const CLEAN: &[i32] = &[0, 2];

/// Runs the saved failures of the corpus, and a thousand seeds in which every kind of fault must occur.
pub fn fixed_seeds(root: &Path) -> Result<(), Failure> {
    let program = build(root, Optimisation::Some)?;
    etcdsim(root, &program, &["corpus", "run"], CLEAN)?;
    let out = program.with_file_name("fixed-seeds");
    let out = out.to_string_lossy();
    let run = ["run", "--progress", "none", "--keep-going", "--seeds", FIXED_SEEDS, "--out", &out];
    etcdsim(root, &program, &run, CLEAN)?;
    etcdsim(root, &program, &["coverage", &out], &[0])
}

/// Runs seeds derived from the commit's hash.
pub fn fresh_seeds(root: &Path, scale: &Scale) -> Result<(), Failure> {
    let program = build(root, Optimisation::Some)?;
    let first = commit_number(root)?;
    // Both simulations run the same core, so `replica` needs few seeds: they test its engine.
    for (sim, count) in SIMS.into_iter().zip([scale.fresh_seeds, scale.fresh_seeds / 5]) {
        let seeds = format!("{first}..{}", first + count);
        let run =
            ["run", "--progress", "plain", "--keep-going", "--verify", "5", "--sim", sim, "--seeds", &seeds];
        etcdsim(root, &program, &run, CLEAN)?;
    }
    Ok(())
}

/// Compares the transcripts of the same seeds on one and two threads.
pub fn same_transcript(root: &Path) -> Result<(), Failure> {
    let program = build(root, Optimisation::Some)?;
    compare_transcripts(root, &[(&program, "1"), (&program, "2")])
}

/// Compares them with and without optimisation.
pub fn same_transcript_unoptimised(root: &Path) -> Result<(), Failure> {
    let (optimised, unoptimised) = (build(root, Optimisation::Some)?, build(root, Optimisation::None)?);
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
            let Some(transcript) = transcript.filter(|_| matches!(output.status.code(), Some(0..=2))) else {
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
    let args = ["bugs", "--check", BUGS, "--catches", scale.catches, "--shard", &part];
    etcdsim(root, &build(root, Optimisation::Some)?, &args, &[0])
}

/// Counts the instructions per request; `is_saved` makes them the figures to compare with.
pub fn instructions(root: &Path, is_saved: bool) -> Result<(), Failure> {
    bench::instructions::run(root, &build(root, Optimisation::Some)?, is_saved)
}

/// A number derived from the commit's hash, above the seeds of the corpus; fixed without git.
pub fn commit_number(root: &Path) -> Result<u64, Failure> {
    let output = Command::new("git").current_dir(root).args(["rev-parse", "HEAD"]).output();
    let hash = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let hex = hash.get(..8).unwrap_or("00000001");
    let number = u64::from_str_radix(hex, 16).map_err(|error| Failure::new(format!("{hex}: {error}")))?;
    Ok(1_000_000 + number)
}
