//! Runs of changed plans: does the same checker still fail?
//!
//! Leaving out one fault changes everything after it. So each plan runs with the random choices of the failure first,
//! then with a few other seeds.
use crate::{
    plan::Plan,
    run::{self, Choices, Options, Outcome, Verdict},
};
use detcd_runtime_sim::chance::mix;
use std::time::{Duration, Instant};

/// Seeds to try for each plan besides its own.
const OTHER_SEEDS: u64 = 4;
/// Seeds to try for each plan besides its own, in a first, quick pass.
const FEW_OTHER_SEEDS: u64 = 1;

pub struct Trials {
    checker: String,
    options: Options,
    /// The choices of the failure; [`Choices::Draw`] once another seed has failed.
    choices: Choices,
    ends: Instant,
    runs_max: u64,
    /// The number of runs so far.
    pub runs: u64,
    other_seeds: u64,
}

impl Trials {
    /// `checker` is the one that must fail.
    pub fn new(checker: &str, options: Options, choices: Choices, budget: Duration, runs_max: u64) -> Trials {
        let options = Options { trace: false, record: false, ..options };
        let ends = Instant::now() + budget;
        Trials {
            checker: checker.to_owned(),
            options,
            choices,
            ends,
            runs_max,
            runs: 0,
            other_seeds: OTHER_SEEDS,
        }
    }

    /// Sets whether to try fewer seeds for each plan. Large steps then succeed or fail early.
    pub fn use_few_seeds(&mut self, few: bool) {
        self.other_seeds = if few { FEW_OTHER_SEEDS } else { OTHER_SEEDS };
    }

    pub fn is_over(&self) -> bool {
        self.runs >= self.runs_max || Instant::now() >= self.ends
    }

    /// Returns the plan, with the seed that fails, and the outcome. None if no seed fails, or if the budget is spent.
    pub fn failing(&mut self, plan: &Plan) -> Option<(Plan, Outcome)> {
        for i in 0..=self.other_seeds {
            if self.is_over() {
                return None;
            }
            let (seed, choices) = match i {
                0 => (plan.seed, self.choices.clone()),
                _ => (mix(plan.seed ^ mix(i)), Choices::Draw),
            };
            let candidate = Plan { seed, ..plan.clone() };
            let outcome = self.run(candidate.clone(), choices);
            if self.has_failed(&outcome) {
                if i > 0 {
                    self.choices = Choices::Draw;
                }
                return Some((candidate, outcome));
            }
        }
        None
    }

    /// In how many of `seeds` runs, each with another seed, the plan fails; None if the budget is spent.
    pub fn failures(&mut self, plan: &Plan, seeds: u64) -> Option<u64> {
        let mut failures = 0;
        for i in 1..=seeds {
            if self.is_over() {
                return None;
            }
            let outcome = self.run(Plan { seed: mix(plan.seed ^ mix(i)), ..plan.clone() }, Choices::Draw);
            failures += u64::from(self.has_failed(&outcome));
        }
        Some(failures)
    }

    fn run(&mut self, plan: Plan, choices: Choices) -> Outcome {
        self.runs += 1;
        run::run_plan_with(plan, self.options, choices).outcome
    }

    fn has_failed(&self, outcome: &Outcome) -> bool {
        matches!(&outcome.verdict, Verdict::Fail { checker, .. } if *checker == self.checker)
    }
}
