//! `cargo xtask mutants`: mutation testing, with the simulator's default profile as the test.

mod build;
mod rewrite;
mod trial;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Args;
use serde::{Serialize, de::DeserializeOwned};

use crate::Failure;
pub use build::copy_workspace;
use rewrite::Mutant;
use trial::{Class, Trial};
use worker::{Run, Worker};

pub const HELP: &str = "\
Examples:
  cargo xtask mutants --out a                         a random sample of 1,000
  cargo xtask mutants --out a --first 1000            another sample, from the same build
  cargo xtask mutants --out b --only raft/vote.rs     all mutants of a file, from a new build
  cargo xtask mutants --out c --shard 3/8             the third of eight machines
  cargo xtask mutants --out c --merge d e f           one report for several machines

The directory keeps the build and the results, so a command resumes after an interruption and continues with a larger
budget. Use a new directory after changing the code. docs/testing/blind-spots.md explains the report.

Exit code 1 if the sample is incomplete or a seed fails without a mutant; a survivor is not a failure.";

#[derive(Args)]
pub struct Options {
    /// Directory for the mutated simulator and the results
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Size of the sample
    #[arg(long, value_name = "N", default_value_t = 1000)]
    count: usize,
    /// Skip this many mutants of the random order
    #[arg(long, value_name = "N", default_value_t = 0)]
    first: usize,
    /// Only mutants with one of these names, or with one of these texts in their path
    #[arg(long, value_name = "TEXT", value_delimiter = ',')]
    only: Vec<String>,
    /// CPU seconds for each mutant
    #[arg(long, value_name = "SECONDS", default_value_t = 25)]
    budget: u32,
    /// Look for seeds that reach a mutant among this many
    #[arg(long, value_name = "N", default_value_t = 3000)]
    seeds: u64,
    /// Run the I-th of N shards of the sample
    #[arg(long, value_name = "I/N", default_value = "1/1", value_parser = crate::shard)]
    shard: (usize, usize),
    /// Number of parallel runs
    #[arg(long, value_name = "J", default_value_t = crate::cores())]
    jobs: usize,
    /// Run nothing, and add the results in these directories to the report
    #[arg(long, value_name = "DIR", num_args = 1..)]
    merge: Vec<PathBuf>,
}

/// The most mutants or seeds for one worker process. Results are saved after each batch.
const BATCH: usize = 250;

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let out = std::path::absolute(&options.out)?;
    let (program, catalog) = (out.join("etcdsim"), out.join("mutants.jsonl"));
    if !catalog.exists() && options.merge.is_empty() {
        fs::create_dir_all(&out)?;
        append(&catalog, &build::build(root, &program)?)?;
    }
    let is_chosen = |it: &Mutant| {
        options.only.is_empty() || options.only.iter().any(|text| it.name == *text || it.path.contains(text))
    };
    let sample = read(&catalog)?.into_iter().filter(is_chosen).skip(options.first).take(options.count);
    let sample: Vec<Mutant> = sample.skip(options.shard.0 - 1).step_by(options.shard.1).collect();
    if sample.is_empty() {
        return Err(Failure::new(format!("{} has no such mutant", catalog.display())));
    }
    if options.merge.is_empty() {
        let (baselines, mut begun) = (baselines(options, &program)?, results(options)?);
        let trials = sample.iter().map(|it| begun.remove(&it.name).unwrap_or_else(|| Trial::new(it.clone())));
        let open = Vec::from_iter(trials.filter(|trial| trial.class() != Class::Caught));
        in_batches("mutants", &open, options.jobs, |batch| {
            let (mut batch, mut worker) = (batch.to_vec(), Worker::new(&program));
            let mut runner = |usual: &Run, on: &[u16]| {
                worker.run(usual.seed, usual.scenario.clone(), 500 + usual.cpu_us / 50, on)
            };
            trial::run(&mut batch, &baselines, u64::from(options.budget) * 1_000_000, &mut runner)?;
            append(&out.join("results.jsonl"), &batch)
        })?;
    }
    let mut results = results(options)?;
    let mut trials = Vec::from_iter(sample.iter().filter_map(|mutant| results.remove(&mutant.name)));
    report(&mut trials, &out.join("survivors.txt"))?;
    match sample.len() - trials.len() {
        0 => Ok(()),
        missing => {
            Err(Failure::new(format!("inconclusive: {missing} of {} mutants have no result", sample.len())))
        }
    }
}

/// Runs each seed without a mutant, to learn its transcript and the mutants that it reaches.
fn baselines(options: &Options, program: &Path) -> Result<Vec<Run>, Failure> {
    let file = options.out.join("baselines.jsonl");
    let known = BTreeSet::from_iter(read(&file)?.into_iter().map(|run: Run| run.seed));
    let missing = Vec::from_iter((0..options.seeds).filter(|seed| !known.contains(seed)));
    in_batches("seeds without a mutant", &missing, options.jobs, |seeds| {
        let (mut worker, mut runs) = (Worker::new(program), Vec::new());
        for &seed in seeds {
            let cluster = worker.run(seed, None, 600_000, &[])?;
            for scenario in &cluster.scenarios {
                runs.push(worker.run(seed, Some(scenario.clone()), 600_000, &[])?);
            }
            runs.push(cluster);
        }
        append(&file, &runs)
    })?;
    let runs = Vec::from_iter(read(&file)?.into_iter().filter(|run: &Run| run.seed < options.seeds));
    match runs.iter().find(|run| run.failure.is_some()) {
        Some(Run { seed, .. }) => {
            Err(Failure::new(format!("fails without a mutant: cargo etcdsim replay {seed}")))
        }
        None => Ok(trial::schedule(runs)),
    }
}

/// The latest result of each mutant, by name.
fn results(options: &Options) -> Result<BTreeMap<String, Trial>, Failure> {
    let mut results = BTreeMap::new();
    for directory in options.merge.iter().chain([&options.out]) {
        let trials: Vec<Trial> = read(&directory.join("results.jsonl"))?;
        results.extend(trials.into_iter().map(|trial| (trial.mutant.name.clone(), trial)));
    }
    Ok(results)
}

fn report(trials: &mut [Trial], survivors: &Path) -> Result<(), Failure> {
    trials.sort_by_key(|trial| trial.mutant.switch);
    let (mut file, mut classes) = (File::create(survivors)?, BTreeMap::<Class, usize>::new());
    for trial in trials.iter() {
        let (Mutant { name, kind, path, line, code, .. }, class) = (&trial.mutant, trial.class());
        *classes.entry(class).or_default() += 1;
        if class != Class::Caught {
            writeln!(file, "{name} {class:?} after {} runs {path}:{line} {kind:?}: {code:.120}", trial.runs)?;
        }
    }
    classes.iter().for_each(|(class, count)| println!("{count:>6} {class:?}"));
    println!("survivors: {}", survivors.display());
    Ok(())
}

fn in_batches<T: Sync>(
    label: &str,
    items: &[T],
    jobs: usize,
    work: impl Fn(&[T]) -> Result<(), Failure> + Sync,
) -> Result<(), Failure> {
    let (next, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let size = items.len().div_ceil(jobs.max(1)).clamp(1, BATCH);
    let job = || {
        while let Some(batch) = items.chunks(size).nth(next.fetch_add(1, Ordering::Relaxed)) {
            work(batch)?;
            eprintln!(
                "{} of {} {label}",
                done.fetch_add(batch.len(), Ordering::Relaxed) + batch.len(),
                items.len()
            );
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..jobs.max(1)).map(|_| scope.spawn(job)));
        threads.into_iter().try_for_each(|thread| thread.join().expect("a job does not panic"))
    })
}

/// Reads JSON lines. A missing file has none.
fn read<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, Failure> {
    let text = if path.exists() { fs::read_to_string(path)? } else { String::new() };
    let items: Result<_, _> = text.lines().map(serde_json::from_str).collect();
    items.map_err(|error| Failure::new(format!("{}: {error}", path.display())))
}

/// Appends JSON lines with one write, so that the batches of two jobs do not mix.
fn append(path: &Path, items: &[impl Serialize]) -> Result<(), Failure> {
    let lines: Result<String, _> =
        items.iter().map(|it| serde_json::to_string(it).map(|line| line + "\n")).collect();
    Ok(File::options().create(true).append(true).open(path)?.write_all(lines?.as_bytes())?)
}
