//! Runs mutants on the seeds that reach them.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde::{Deserialize, Serialize};

use super::rewrite::Mutant;
use super::worker::Run;
use crate::Failure;

/// Most mutants that fail do so within this many runs, so they run alone at first.
const RUNS_ALONE: u64 = 4;

/// The most mutants in one run, if each is known to change transcripts. One mutant can hide another.
const GROUP_MAX: usize = 24;

/// The seeds' clusters get as much CPU time as this many scenarios.
const CLUSTER_WEIGHT: u64 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    Caught,
    /// A transcript changed and no check failed: harmless, or never checked.
    Differs,
    /// All transcripts are unchanged: equivalent, unobserved, or the decisive case is never generated.
    Equal,
    Unreached,
}

/// The progress of one mutant. A later command with a larger budget continues it.
#[derive(Clone, Serialize, Deserialize)]
pub struct Trial {
    #[serde(flatten)]
    pub mutant: Mutant,
    /// The last seed that ran: the failing seed of a caught mutant.
    pub seed: Option<u64>,
    /// The turn of that run.
    turn: Option<u64>,
    pub runs: u64,
    /// The CPU time that these seeds take without a mutant.
    pub cpu_us: u64,
    pub differs: bool,
    pub failure: Option<String>,
}

impl Trial {
    pub fn new(mutant: Mutant) -> Trial {
        Trial { mutant, seed: None, turn: None, runs: 0, cpu_us: 0, differs: false, failure: None }
    }

    pub fn class(&self) -> Class {
        match self {
            Trial { failure: Some(_), .. } => Class::Caught,
            Trial { differs: true, .. } => Class::Differs,
            Trial { runs: 1.., .. } => Class::Equal,
            _ => Class::Unreached,
        }
    }

    fn needs(&self, baseline: &Run, budget_us: u64) -> bool {
        self.failure.is_none()
            && self.cpu_us < budget_us
            && self.turn < Some(baseline.turn)
            && baseline.reached.binary_search(&self.mutant.switch).is_ok()
    }

    fn add(&mut self, baseline: &Run, run: &Run) {
        (self.seed, self.failure) = (Some(baseline.seed), run.failure.clone());
        self.turn = Some(baseline.turn);
        self.runs += 1;
        self.cpu_us += baseline.cpu_us;
        self.differs |= run.transcript != baseline.transcript;
    }
}

/// Orders the baselines by fair queueing, so that a cheap or rare scenario does not wait for many cluster runs.
pub fn schedule(mut baselines: Vec<Run>) -> Vec<Run> {
    baselines.sort_by_key(|run| run.seed);
    let mut spent = BTreeMap::<Option<String>, u64>::new();
    for (index, run) in (0..).zip(&mut baselines) {
        let spent = spent.entry(run.scenario.clone()).or_default();
        *spent += run.cpu_us * if run.scenario.is_some() { CLUSTER_WEIGHT } else { 1 };
        // The index breaks ties. More seeds change no turn, so trials can resume.
        run.turn = (*spent << 20) + index;
    }
    baselines.sort_by_key(|run| run.turn);
    baselines
}

/// Runs the seed of a baseline with these switches on.
pub type Runner<'a> = &'a mut dyn FnMut(&Run, &[u16]) -> Result<Run, Failure>;

/// Continues the trials until each is caught, or out of budget or seeds.
pub fn run(trials: &mut [Trial], baselines: &[Run], budget_us: u64, runner: Runner) -> Result<(), Failure> {
    for baseline in baselines {
        let due = trials.iter_mut().filter(|trial| trial.needs(baseline, budget_us));
        let (mut new, old): (Vec<_>, Vec<_>) = due.partition(|it| it.runs < RUNS_ALONE);
        let (mut differing, mut silent): (Vec<_>, Vec<_>) = old.into_iter().partition(|it| it.differs);
        // Groups change with each run, so no mutant hides another for long.
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        differing.sort_by_key(|it| hasher.hash_one((it.mutant.switch, baseline.turn)));
        let size = differing.len().div_ceil(2).clamp(1, GROUP_MAX);
        for group in new.chunks_mut(1).chain(differing.chunks_mut(size)).chain([&mut silent[..]]) {
            run_together(group, baseline, runner)?;
        }
    }
    Ok(())
}

/// One run serves all mutants if it shows nothing new about any. A mutant is blamed only for a run of its own.
fn run_together(trials: &mut [&mut Trial], baseline: &Run, runner: Runner) -> Result<(), Failure> {
    if trials.is_empty() {
        return Ok(());
    }
    let run = runner(baseline, &Vec::from_iter(trials.iter().map(|trial| trial.mutant.switch)))?;
    let is_known = run.transcript == baseline.transcript || trials.iter().all(|it| it.differs);
    if trials.len() == 1 || (run.failure.is_none() && is_known) {
        trials.iter_mut().for_each(|trial| trial.add(baseline, &run));
        return Ok(());
    }
    trials.chunks_mut(trials.len().div_ceil(2)).try_for_each(|half| run_together(half, baseline, runner))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{mutants::rewrite, shipped::Source};

    #[test]
    fn each_mutant_gets_its_own_verdict_and_a_larger_budget_continues() {
        let mut mutants = Vec::new();
        rewrite::find(
            &Source::parse(String::new(), "fn f() { a; b; c; d; e; }".into()).unwrap(),
            &mut mutants,
        );
        let mut trials = Vec::from_iter(mutants.into_iter().map(Trial::new));
        let baseline = |seed| Run { seed, cpu_us: 1, reached: vec![0, 1, 2, 3], ..Run::default() };
        let baselines = schedule(Vec::from_iter((0..100).map(baseline)));
        let mut runner = |baseline: &Run, on: &[u16]| {
            let fails = (baseline.seed == 70 && on.contains(&0)) || (on.contains(&2) && on.contains(&3));
            let transcript = u64::from(baseline.seed == 20 && on.contains(&1));
            Ok(Run { failure: fails.then(String::new), transcript, ..Run::default() })
        };
        run(&mut trials, &baselines, 50, &mut runner).unwrap();
        assert_eq!((trials[0].class(), trials[0].runs), (Class::Equal, 50));
        run(&mut trials, &baselines, u64::MAX, &mut runner).unwrap();
        assert_eq!(
            Vec::from_iter(trials.iter().map(|trial| (trial.class(), trial.runs))),
            [
                (Class::Caught, 71),
                (Class::Differs, 100),
                (Class::Equal, 100),
                (Class::Equal, 100),
                (Class::Unreached, 0)
            ]
        );
    }

    #[test]
    fn a_rare_scenario_does_not_wait_for_earlier_seeds() {
        let run = |seed| Run { seed, scenario: (seed == 99).then(String::new), cpu_us: 5, ..Run::default() };
        let order = schedule(Vec::from_iter((0..100).map(run)));
        assert_eq!(order[CLUSTER_WEIGHT as usize].seed, 99);
    }
}
