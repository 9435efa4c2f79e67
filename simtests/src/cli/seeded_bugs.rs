//! `etcdsim bugs`: measures how soon the simulator finds each seeded bug.
use super::{
    args::{self, Shard},
    exit::{CLEAN, Error, VIOLATION},
};
use crate::{
    plan::token::Engine,
    report::{files, seeded},
    run::Options,
    search::seeded_bugs::{
        hunt::{AttemptsByBug, Effort, hunt},
        page::{Figures, page},
    },
};
use clap::Args;
use detcd_core::{SeededBug, SeededBugs};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// Seed each known bug in turn, and count the seeds until it is found
#[derive(Args)]
#[command(after_help = "\
Examples:
  cargo etcdsim bugs --only commit_old_term --catches 3
  cargo etcdsim bugs --shrink 20s --out simtests/museum/README.md --numbers simtests/museum/found.json
  cargo etcdsim bugs --explored commit_old_term,read_vs_leader_change
                              compares `run --explore` with plain seeds
  cargo etcdsim bugs --check simtests/museum/found.json
                              rechecks the quick bugs; fails if a bug takes three times as many seeds")]
pub struct Bugs {
    /// Only these bugs
    #[arg(long, value_name = "BUG", value_delimiter = ',', value_parser = SeededBug::ALL.map(SeededBug::name))]
    only: Vec<String>,
    /// How often to find each bug
    #[arg(long, default_value = "5")]
    catches: u64,
    /// Maximum number of seeds for one catch
    #[arg(long, value_name = "SEEDS", default_value = "100000")]
    budget: u64,
    /// Which simulation to use
    #[arg(long, value_enum, default_value = "replica")]
    sim: Engine,
    #[arg(long, value_name = "J")]
    jobs: Option<usize>,
    /// How long to shrink the first failure of each bug
    #[arg(long, value_name = "TIME", value_parser = args::duration)]
    shrink: Option<Duration>,
    /// Also look for these bugs by consequences only, with triggered faults and without
    #[arg(long, value_name = "BUG", value_delimiter = ',', value_parser = SeededBug::ALL.map(SeededBug::name))]
    unaimed: Vec<String>,
    /// Maximum number of seeds for one catch without triggered faults [default: --budget]
    #[arg(long, value_name = "SEEDS")]
    unaimed_budget: Option<u64>,
    /// Also compare the CPU time of plain seeds and `run --explore` for these bugs
    #[arg(long, value_name = "BUG", value_delimiter = ',', value_parser = SeededBug::ALL.map(SeededBug::name))]
    explored: Vec<String>,
    /// Merge an earlier hunt's results for other bugs. --explored reuses its plain-seed results
    #[arg(long, value_name = "FILE")]
    with: Option<PathBuf>,
    /// Write the results as Markdown
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write the results as JSON, for `--check`
    #[arg(long, value_name = "FILE")]
    numbers: Option<PathBuf>,
    /// Look for the bugs that were found quickly, and fail if one takes three times as many seeds as in this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["out", "numbers", "only"])]
    check: Option<PathBuf>,
    /// With `--check`, look for the slow bugs too
    #[arg(long, requires = "check")]
    all: bool,
    /// With `--check`, run only the I-th of N shards
    #[arg(long, value_name = "I/N", requires = "check", value_parser = args::shard)]
    shard: Option<Shard>,
}

/// A bug is quick if finding it takes no more seeds than this on average.
const QUICK_SEEDS: f64 = 60.0;

/// The check fails if a bug takes this many times as many seeds as before.
const WORSE: f64 = 3.0;

/// Additional seeds that are always allowed, so that bad luck does not fail the check.
const SLACK: f64 = 5.0;

impl Bugs {
    pub(super) fn run(&self) -> Result<u8, Error> {
        // Fails early if the bugs are not compiled in.
        seeded(SeededBug::ALL[0].name())?;
        match &self.check {
            None => Ok(show(self)?),
            Some(file) => Ok(check(self, &read(file)?.finds)?),
        }
    }
}

fn read(file: &Path) -> Result<Figures, String> {
    serde_json::from_str(&files::read(file)?).map_err(|error| files::error_at(file, error))
}

fn effort(args: &Bugs, shrink: Option<Duration>) -> Effort {
    let jobs = args.jobs.unwrap_or_else(args::cores);
    Effort { catches: args.catches.max(1), jobs, shrink, explores: false }
}

fn search(
    args: &Bugs,
    bugs: &[SeededBug],
    effort: Effort,
    seeds_max: &(dyn Fn(SeededBug) -> u64 + Sync),
    vary: impl Fn(Options) -> Options + Sync,
) -> AttemptsByBug {
    let options = |bug: SeededBug| {
        // `run` has checked that this build has them.
        let bugs = seeded(bug.name()).unwrap_or(SeededBugs::NONE);
        vary(Options { engine: args.sim, bugs, ..Options::default() })
    };
    hunt(bugs, effort, seeds_max, options, |bug, caught| match caught {
        Ok(catch) => eprintln!(
            "{:<28} {:>6} seeds {:>8.2} CPU s  {} (seed {:#x})",
            bug.name(),
            catch.seeds,
            catch.cpu_ns as f64 / 1e9,
            catch.checker,
            catch.seed
        ),
        Err(seeds) => eprintln!("{:<28} not found within {seeds} seeds", bug.name()),
    })
}

fn show(args: &Bugs) -> Result<u8, String> {
    let named = |names: &[String]| -> Vec<SeededBug> {
        SeededBug::ALL.into_iter().filter(|bug| names.iter().any(|name| name == bug.name())).collect()
    };
    let bugs = match (args.only.is_empty(), args.explored.is_empty()) {
        (true, true) => SeededBug::ALL.to_vec(),
        _ => named(&args.only),
    };
    // Read before the long hunt, so that errors show immediately.
    let earlier = args.with.as_deref().map_or(Ok(Figures::default()), read)?;
    let budget = &|_| args.budget;
    let finds = search(args, &bugs, effort(args, args.shrink), budget, |options| options);
    let compared = named(&args.unaimed);
    let by_harm = |options| Options { causes: false, ..options };
    let aimed = search(args, &compared, effort(args, None), budget, by_harm);
    let unaimed_budget = &|_| args.unaimed_budget.unwrap_or(args.budget);
    let without = |options| Options { aims: false, ..by_harm(options) };
    let unaimed = search(args, &compared, effort(args, None), unaimed_budget, without);
    let compared = named(&args.explored);
    let unknown = |bug: &SeededBug| !earlier.random.contains_key(bug.name());
    let unmeasured: Vec<SeededBug> = compared.iter().copied().filter(unknown).collect();
    let random = search(args, &unmeasured, effort(args, None), budget, |options| options);
    let explores = Effort { explores: true, ..effort(args, None) };
    let explored = search(args, &compared, explores, budget, |options| options);
    let commands = vec![command()];
    let seeds_max = args.budget;
    let figures = Figures { commands, seeds_max, finds, aimed, unaimed, random, explored }.after(earlier);
    let text = page(&figures, args.sim.name());
    match &args.out {
        Some(path) => files::write(path, text)?,
        None => print!("{text}"),
    }
    if let Some(path) = &args.numbers {
        let json = serde_json::to_string_pretty(&figures).map_err(|error| error.to_string())?;
        files::write(path, json + "\n")?;
    }
    let missed: Vec<&str> = figures
        .finds
        .iter()
        .filter(|(_, attempts)| attempts.missed_seeds > 0)
        .map(|(name, _)| name.as_str())
        .collect();
    if missed.is_empty() {
        return Ok(CLEAN);
    }
    println!("not always found: {}", missed.join(", "));
    Ok(VIOLATION)
}

fn check(args: &Bugs, before: &AttemptsByBug) -> Result<u8, String> {
    let mean = |finds: &AttemptsByBug, bug: SeededBug| finds.get(bug.name())?.seeds_mean();
    let is_due = |bug: &SeededBug| args.all || mean(before, *bug).is_some_and(|mean| mean <= QUICK_SEEDS);
    let due = SeededBug::ALL.into_iter().filter(is_due).zip(0..);
    let of_shard = due.filter(|(_, number)| args.shard.is_none_or(|shard| number % shard.of == shard.index));
    let bugs = Vec::from_iter(of_shard.map(|(bug, _)| bug));
    if bugs.is_empty() {
        return Err("no bug to check: the file or the shard has none".to_owned());
    }
    let mean_max = |bug| mean(before, bug).unwrap_or(0.0) * WORSE + SLACK;
    // An attempt that needs more fails the check by itself.
    let seeds_max = |bug| (mean_max(bug) * args.catches.max(1) as f64) as u64;
    let finds = search(args, &bugs, effort(args, None), &seeds_max, |options| options);
    let shown =
        |mean: Option<f64>| mean.map_or_else(|| "not found".to_owned(), |mean| format!("{mean:.1} seeds"));
    let mut worse = Vec::new();
    for &bug in &bugs {
        let (was, is) = (mean(before, bug), mean(&finds, bug));
        if was.and(is).is_none_or(|is| is > mean_max(bug)) {
            worse.push(format!("{}: {} before, {} now", bug.name(), shown(was), shown(is)));
        }
    }
    let kind = if args.all { "" } else { "quick " };
    println!("{} {kind}bugs, {} found as soon as before", bugs.len(), bugs.len() - worse.len());
    if let left_out @ 1.. = SeededBug::ALL.len() - bugs.len() {
        println!("{left_out} bugs not checked; --all without --shard checks every bug");
    }
    for line in &worse {
        println!("WORSE {line}");
    }
    Ok(if worse.is_empty() { CLEAN } else { VIOLATION })
}

/// The command of this hunt.
fn command() -> String {
    let args: Vec<String> = std::env::args().skip(1).collect();
    format!("cargo etcdsim {}", args.join(" "))
}
