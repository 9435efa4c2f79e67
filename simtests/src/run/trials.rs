//! Runs of changed plans: does the same checker still blame the same member?
//!
//! Leaving out one fault changes everything after it. So each plan runs with the random choices of the failure first,
//! then with a few other seeds.
use crate::{
    plan::Plan,
    run::{
        self, Choices, Options, Outcome, Verdict,
        recording::{Recording, blame},
    },
};
use detcd_runtime_sim::{Slot, chance::mix};
use std::time::{Duration, Instant};

/// Seeds to try for each plan besides its own.
const OTHER_SEEDS: u64 = 4;
/// Seeds to try for each plan besides its own, in a first, quick pass.
const FEW_OTHER_SEEDS: u64 = 1;

/// The properties of a failure that another run must reproduce to count as the same failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    checker: String,
    /// None if the failure blames no member: then the checker decides alone.
    member: Option<Slot>,
    /// The number of initial members in the failing plan. Members that join later have higher slots.
    founders: usize,
}

impl Target {
    pub fn of(plan: &Plan, recording: &Recording) -> Target {
        let member = blame::blame(recording).map(|blame| blame.member);
        Target { checker: recording.verdict.checker.clone(), member, founders: plan.settings.members }
    }

    /// The blamed member's slot in a plan with `founders` initial members. None if that plan has dropped the member;
    /// blaming any member then counts.
    fn member_among(&self, founders: usize) -> Option<Slot> {
        let member = self.member?;
        match member.checked_sub(self.founders) {
            Some(spare) => Some(founders + spare),
            None => (member < founders).then_some(member),
        }
    }
}

pub struct Trials {
    target: Target,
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
    pub fn new(
        target: Target,
        options: Options,
        choices: Choices,
        budget: Duration,
        runs_max: u64,
    ) -> Trials {
        let options =
            Options { trace: false, record: false, with_properties: false, property: None, ..options };
        let ends = Instant::now() + budget;
        Trials { target, options, choices, ends, runs_max, runs: 0, other_seeds: OTHER_SEEDS }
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
            if let Some((outcome, target)) = self.run(&candidate, choices) {
                self.target = target;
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
            let candidate = Plan { seed: mix(plan.seed ^ mix(i)), ..plan.clone() };
            failures += u64::from(self.run(&candidate, Choices::Draw).is_some());
        }
        Some(failures)
    }

    /// Runs a plan. If it has the same failure, returns its outcome and that failure with the plan's own slots.
    fn run(&mut self, plan: &Plan, choices: Choices) -> Option<(Outcome, Target)> {
        self.runs += 1;
        let outcome = run::run_plan_with(plan.clone(), self.options, choices.clone()).outcome;
        let Verdict::Fail { checker, text } = &outcome.verdict else { return None };
        if *checker != self.target.checker {
            return None;
        }
        let founders = plan.settings.members;
        let member = self.target.member.and_then(|_| {
            // Only a recording tells who answered a request, or which of two members is wrong.
            blame::by_text_alone(checker, text).or_else(|| {
                let options = Options { record: true, ..self.options };
                let recording = run::run_plan_with(plan.clone(), options, choices).outcome.recording?;
                blame::blame(&recording).map(|blame| blame.member)
            })
        });
        let is_same = self.target.member_among(founders).is_none_or(|wanted| member == Some(wanted));
        let target = Target { checker: checker.clone(), member, founders };
        is_same.then_some((outcome, target))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_blamed_member_is_followed_into_a_smaller_cluster() {
        let among_three = |member| Target { checker: "watch".into(), member, founders: 5 }.member_among(3);
        assert_eq!(among_three(Some(1)), Some(1));
        assert_eq!(among_three(Some(4)), None, "it was dropped");
        assert_eq!(among_three(Some(6)), Some(4), "the second spare machine");
        assert_eq!(among_three(None), None);
    }
}
