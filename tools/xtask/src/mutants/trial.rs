//! Runs mutants on the seeds that reach them.

use serde::{Deserialize, Serialize};

use super::rewrite::Mutant;
use super::worker::Run;
use crate::Failure;

/// Most mutants that fail do so within this CPU time, so they run alone at first.
const ALONE_US: u64 = 200_000;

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
    pub runs: u64,
    /// The CPU time that these seeds take without a mutant.
    pub cpu_us: u64,
    pub differing: u64,
    pub failure: Option<String>,
}

impl Trial {
    pub fn new(mutant: Mutant) -> Trial {
        Trial { mutant, seed: None, runs: 0, cpu_us: 0, differing: 0, failure: None }
    }

    pub fn class(&self) -> Class {
        match self {
            Trial { failure: Some(_), .. } => Class::Caught,
            Trial { differing: 1.., .. } => Class::Differs,
            Trial { runs: 1.., .. } => Class::Equal,
            _ => Class::Unreached,
        }
    }

    fn needs(&self, baseline: &Run, budget_us: u64) -> bool {
        self.failure.is_none()
            && self.cpu_us < budget_us
            && self.seed < Some(baseline.seed)
            && baseline.reached.binary_search(&self.mutant.switch).is_ok()
    }

    fn add(&mut self, baseline: &Run, run: &Run) {
        (self.seed, self.failure) = (Some(baseline.seed), run.failure.clone());
        self.runs += 1;
        self.cpu_us += baseline.cpu_us;
        self.differing += u64::from(run.transcript != baseline.transcript);
    }
}

/// Runs the seed of a baseline with these switches on.
pub type Runner<'a> = &'a mut dyn FnMut(&Run, &[u16]) -> Result<Run, Failure>;

/// Continues the trials until each is caught, or out of budget or seeds.
pub fn run(trials: &mut [Trial], baselines: &[Run], budget_us: u64, runner: Runner) -> Result<(), Failure> {
    for baseline in baselines {
        let due = trials.iter_mut().filter(|trial| trial.needs(baseline, budget_us));
        let (mut silent, mut others): (Vec<_>, Vec<_>) =
            due.partition(|it| it.differing == 0 && it.cpu_us > ALONE_US);
        run_together(&mut silent, baseline, runner)?;
        others.chunks_mut(1).try_for_each(|alone| run_together(alone, baseline, runner))?;
    }
    Ok(())
}

/// One run serves all mutants if they leave its transcript unchanged. A mutant is blamed only for a run of its own.
fn run_together(trials: &mut [&mut Trial], baseline: &Run, runner: Runner) -> Result<(), Failure> {
    if trials.is_empty() {
        return Ok(());
    }
    let run = runner(baseline, &Vec::from_iter(trials.iter().map(|trial| trial.mutant.switch)))?;
    if trials.len() == 1 || (run.failure.is_none() && run.transcript == baseline.transcript) {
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
        let baseline = |seed| Run { seed, cpu_us: ALONE_US, reached: vec![0, 1, 2, 3], ..Run::default() };
        let baselines = Vec::from_iter((0..100).map(baseline));
        let mut runner = |baseline: &Run, on: &[u16]| {
            let fails = (baseline.seed == 70 && on.contains(&0)) || (on.contains(&2) && on.contains(&3));
            let transcript = u64::from(baseline.seed == 20 && on.contains(&1));
            Ok(Run { failure: fails.then(String::new), transcript, ..Run::default() })
        };
        run(&mut trials, &baselines, 50 * ALONE_US, &mut runner).unwrap();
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
}
