//! `etcdsim merge`: merges the summaries of several machines.
use super::{
    args::Form,
    exit::{self, Error},
};
use crate::report::{Summary, files};
use clap::Args;
use std::path::{Path, PathBuf};

/// Merge the summaries of several machines
#[derive(Args)]
#[command(after_long_help = EXAMPLES)]
pub struct Merge {
    /// Files that `run --out` or `run --summary json` wrote, or directories that contain them
    #[arg(value_name = "FILE|DIR", required = true)]
    files: Vec<PathBuf>,
    /// The format on standard output
    #[arg(long, value_enum, default_value = "text")]
    summary: Form,
}

const EXAMPLES: &str = "\
Examples:
  cargo etcdsim run --seeds 10000 --shard 1/2 --out one     on one machine
  cargo etcdsim run --seeds 10000 --shard 2/2 --out two     on another
  cargo etcdsim merge one/summary.json two/summary.json     as if one machine had run all
  cargo etcdsim merge --summary junit out > junit.xml       every summary.json under a directory

Counts, failures and the transcript are what one machine would have seen; CPU seconds add up, wall-clock time is
the slowest machine's. The exit code is the same as for `run`, but 2 instead of 0 if a shard is missing.";

impl Merge {
    pub(super) fn run(&self) -> Result<u8, Error> {
        let summary = read(&self.files)?;
        println!("{}", self.summary.show(&summary));
        let missing = summary.missing_shards();
        missing.iter().for_each(|line| eprintln!("inconclusive: {line}"));
        self.summary.repeat_failure(&summary);
        Ok(match exit::of_summary(&summary) {
            exit::CLEAN if !missing.is_empty() => exit::UNKNOWN,
            code => code,
        })
    }
}

/// Reads and merges summaries. A directory stands for every summary.json in it.
pub(super) fn read(paths: &[PathBuf]) -> Result<Summary, String> {
    let mut found = Vec::new();
    for path in paths {
        if path.is_dir() {
            let before = found.len();
            summaries_below(path, &mut found)?;
            if found.len() == before {
                return Err(files::error_at(path, "there is no summary.json in this folder"));
            }
        } else {
            found.push(path.clone());
        }
    }
    let mut all = Summary::default();
    for file in found {
        all.merge(&Summary::from_json(&files::read(&file)?).map_err(|error| files::error_at(&file, error))?);
    }
    Ok(all)
}

fn summaries_below(folder: &Path, found: &mut Vec<PathBuf>) -> Result<(), String> {
    for path in files::list(folder)? {
        if path.is_dir() {
            summaries_below(&path, found)?;
        } else if path.ends_with("summary.json") {
            found.push(path);
        }
    }
    Ok(())
}
