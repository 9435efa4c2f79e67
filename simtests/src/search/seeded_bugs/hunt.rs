//! Measures how many random seeds and how much CPU time it takes to find each seeded bug, several times with different
//! seeds.
use crate::{
    plan::branch::Branches,
    run::{self, Options, Verdict},
    search::shrink,
};
use detcd_core::SeededBug;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// How often to find each bug.
    pub catches: u64,
    pub jobs: usize,
    /// How long to shrink the first failure.
    pub shrink: Option<Duration>,
    /// Whether seeds get the faults of `run --explore`.
    pub explores: bool,
}

/// The distance between the first seeds of two catches.
const STRIDE: u64 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catch {
    /// The seed that found the bug.
    pub seed: u64,
    /// The number of seeds run, including that one.
    pub seeds: u64,
    pub cpu_ns: u64,
    #[serde(rename = "judge")]
    pub checker: String,
}

/// All attempts to find one bug.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    pub catches: Vec<Catch>,
    /// Seeds run by attempts that found nothing.
    pub missed_seeds: u64,
    /// The CPU time of attempts that found nothing.
    #[serde(default)]
    pub missed_cpu_ns: u64,
    /// The smallest failing plan in one line, and its number of faults.
    pub smallest: Option<(String, u64)>,
}

impl Attempts {
    /// Mean number of seeds per catch; None if some attempt failed.
    pub fn seeds_mean(&self) -> Option<f64> {
        let seeds: u64 = self.catches.iter().map(|catch| catch.seeds).sum();
        (self.missed_seeds == 0 && !self.catches.is_empty()).then(|| seeds as f64 / self.catches.len() as f64)
    }
}

/// The attempts by the name of the bug.
pub type AttemptsByBug = BTreeMap<String, Attempts>;

/// Looks for these bugs, with at most `seeds_max` seeds for one catch. `on_attempt` is called after each attempt, with
/// the number of seeds if it found nothing.
pub fn hunt(
    bugs: &[SeededBug],
    effort: Effort,
    seeds_max: impl Fn(SeededBug) -> u64 + Sync,
    options: impl Fn(SeededBug) -> Options + Sync,
    on_attempt: impl Fn(SeededBug, Result<&Catch, u64>) + Sync,
) -> AttemptsByBug {
    let next = AtomicUsize::new(0);
    let finds: Mutex<AttemptsByBug> = Mutex::default();
    let items = bugs.len() * effort.catches as usize;
    std::thread::scope(|scope| {
        for _ in 0..effort.jobs.clamp(1, items.max(1)) {
            scope.spawn(|| {
                loop {
                    let item = next.fetch_add(1, Ordering::Relaxed);
                    if item >= items {
                        return;
                    }
                    let bug = bugs[item / effort.catches as usize];
                    let attempt = (item % effort.catches as usize) as u64;
                    let (options, seeds_max) = (options(bug), seeds_max(bug));
                    let caught = catch(attempt * STRIDE, seeds_max, effort, options);
                    on_attempt(bug, caught.as_ref().map_err(|_| seeds_max));
                    let smallest = match (&caught, effort.shrink) {
                        (Ok(catch), Some(budget)) if attempt == 0 => smallest(catch.seed, options, budget),
                        _ => None,
                    };
                    let mut finds = finds.lock().unwrap_or_else(PoisonError::into_inner);
                    let attempts = finds.entry(bug.name().to_owned()).or_default();
                    match caught {
                        Ok(catch) => attempts.catches.push(catch),
                        Err(Missed { cpu_ns }) => {
                            attempts.missed_seeds += seeds_max;
                            attempts.missed_cpu_ns += cpu_ns;
                        }
                    }
                    attempts.smallest = attempts.smallest.take().or(smallest);
                }
            });
        }
    });
    let mut finds = finds.into_inner().unwrap_or_else(PoisonError::into_inner);
    for attempts in finds.values_mut() {
        attempts.catches.sort_by_key(|catch| catch.seed);
    }
    finds
}

/// An attempt that found nothing.
struct Missed {
    cpu_ns: u64,
}

/// Runs seeds until one fails.
fn catch(from: u64, seeds_max: u64, effort: Effort, options: Options) -> Result<Catch, Missed> {
    let mut cpu_ns = 0;
    for seed in from..from + seeds_max {
        let branches =
            if effort.explores { Branches::exploring(seed, options.profile) } else { Branches::NONE };
        let outcome = run::run_plan(run::plan(seed, options).branched(branches), options);
        cpu_ns += outcome.cpu_ns;
        if let Verdict::Fail { checker, .. } = outcome.verdict {
            return Ok(Catch { seed, seeds: seed - from + 1, cpu_ns, checker });
        }
    }
    Err(Missed { cpu_ns })
}

fn smallest(seed: u64, options: Options, budget: Duration) -> Option<(String, u64)> {
    let plan = run::plan(seed, options);
    let shrunk = shrink::shrink(&plan, options, budget, |_, _| {})
        .filter(|shrunk| shrunk.property_events.is_none())?;
    Some((shrink::in_one_line(&shrunk.plan), shrink::faults(&shrunk.plan)))
}
