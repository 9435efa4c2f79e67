//! `etcdsim coverage`: which faults and moments happened, and which never did. A fault that never happens tests
//! nothing.
use super::{
    exit::{CLEAN, Error, VIOLATION},
    merge,
};
use crate::{
    plan::profile::Profile,
    report::{Summary, is_fault},
};
use clap::Args;
use std::path::PathBuf;

/// With at least this many seeds, an expected fault or moment that never happened is a failure.
const SEEDS_ENOUGH: u64 = 1_000;

/// Show which faults and moments happened, and which never did
#[derive(Args)]
#[command(after_long_help = EXAMPLES)]
pub struct Coverage {
    /// Files that `run --out` or `run --summary json` wrote, or directories that contain them
    #[arg(value_name = "FILE|DIR", required = true)]
    files: Vec<PathBuf>,
}

const EXAMPLES: &str = "\
Examples:
  cargo etcdsim run --seeds 1000 --out out && cargo etcdsim coverage out
  cargo etcdsim coverage night/*/summary.json

Exit codes: 0 clean, or fewer than 1,000 seeds of the profiles all or swarm were run; 1 an expected fault or moment never \
happened in 1,000 seeds or more; 2 usage error.";

impl Coverage {
    pub(super) fn run(&self) -> Result<u8, Error> {
        let summary = merge::read(&self.files)?;
        for (title, faults) in [("faults", true), ("moments and work", false)] {
            println!("{title:<34} {:>12} {:>12} {:>16}", "times", "in seeds", "per 1,000 seeds");
            for (what, count) in summary.counts.iter().filter(|(what, _)| is_fault(what) == faults) {
                let per_1000 = count.seeds as f64 * 1000.0 / summary.seeds.max(1) as f64;
                println!("  {what:<32} {:>12} {:>12} {per_1000:>16.1}", count.times, count.seeds);
            }
            println!();
        }
        if !summary.pairs.is_empty() {
            println!("{}\n", summary.pairs);
        }
        println!("{} answers judged, {} requests answered", summary.checked, summary.acked);
        println!("{} of {} seeds gave some checker almost nothing to check", summary.vacuous, summary.seeds);
        Ok(verdict(&summary))
    }
}

fn verdict(summary: &Summary) -> u8 {
    let mut missing = Vec::from_iter(summary.never().into_iter().map(str::to_owned));
    if summary.has_features() {
        missing.extend(summary.pairs.missing());
    }
    if missing.is_empty() {
        println!("everything expected has happened");
        return CLEAN;
    }
    println!("never happened: {}", missing.join(", "));
    if ![Profile::All, Profile::Swarm].into_iter().any(|profile| summary.has_profile(profile)) {
        println!("only the profiles all and swarm promise everything, and none was run");
        return CLEAN;
    }
    if summary.seeds < SEEDS_ENOUGH {
        println!("{} seeds are too few to expect everything; {SEEDS_ENOUGH} are enough", summary.seeds);
        return CLEAN;
    }
    println!(
        "{} expected faults or moments never happened in {} seeds: the simulator is weaker than it should be",
        missing.len(),
        summary.seeds
    );
    VIOLATION
}
