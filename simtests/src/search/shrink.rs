//! Shrinks a failing plan: fewer faults, clients and members, less time, simpler links and disks, as long as the same
//! checker blames the same member.
//!
//! Removing a fault changes everything after it. So each candidate runs with its own seed and a few others, and one
//! that fails is kept. The result is run twice more to see whether it is deterministic.
use crate::{
    check::scenarios,
    plan::{
        Plan,
        faults::{FinalFault, PermanentFailures},
        parts::{PlanPart, parts, reduce, without},
    },
    run::{
        self, Choices, Options, Outcome, RecordedRun, Verdict,
        trials::{Target, Trials},
    },
};
use detcd_core::Limits;
use detcd_runtime_sim::Latency;
use detcd_testkit::{origin::plan::Origin, property::Property};
use std::time::Duration;

#[derive(Debug)]
pub struct Shrunk {
    pub plan: Plan,
    /// The last run of the plan, with the recorded choices.
    pub ran: RecordedRun,
    /// The number of plans that were run.
    pub tried: u64,
    /// Whether two more runs gave the same digest.
    pub is_stable: bool,
    /// For a property test: the number of events before and after shrinking.
    pub property_events: Option<(u64, u64)>,
}

/// The number of faults in a plan, counting every repetition of a triggered one.
pub fn faults(plan: &Plan) -> u64 {
    let permanent_failures =
        plan.permanent.leaving.len() as u64 + u64::from(plan.permanent.final_fault != FinalFault::None);
    plan.faults.len() as u64
        + plan.triggered_faults.iter().map(|triggered| triggered.actions().count() as u64).sum::<u64>()
        + permanent_failures
        + u64::from(plan.lasting_fault.is_some())
}

pub fn in_one_line(plan: &Plan) -> String {
    let count = |n: usize, one: &str, many: &str| format!("{n} {}", if n == 1 { one } else { many });
    let mut parts = vec![
        count(plan.settings.members, "member", "members"),
        count(plan.clients as usize - plan.idle_clients.len(), "client", "clients"),
    ];
    if !plan.watchers.is_empty() {
        parts.push(count(plan.watchers.len(), "watcher", "watchers"));
    }
    let mut line = parts.join(", ");
    if plan.origin != Origin::New {
        line += &format!("; {}", plan.origin);
    }
    for fault in &plan.faults {
        line += &format!("; {fault}");
    }
    for triggered in &plan.triggered_faults {
        line += &format!("; {triggered}");
    }
    for step in &plan.membership_changes {
        line += &format!("; {step}");
    }
    for planned in &plan.operations {
        line += &format!("; {}", planned.operation);
    }
    if let Some(fault) = plan.lasting_fault {
        line += &format!("; {fault}");
    }
    if plan.permanent != PermanentFailures::default() {
        line += &format!("; {}", plan.permanent);
    }
    if faults(plan) == 0 {
        line += "; no fault needed";
    }
    line
}

/// Shrinks a plan for about `budget`. None if it does not fail.
pub fn shrink(
    plan: &Plan,
    options: Options,
    budget: Duration,
    progress: impl FnMut(&Plan, u64),
) -> Option<Shrunk> {
    let outcome = run::run_plan(plan.clone(), Options { record: true, ..options });
    let (Verdict::Fail { checker, .. }, Some(recording)) = (&outcome.verdict, &outcome.recording) else {
        return None;
    };

    let (best, tried, property_events) = if let Some(property) = scenarios::named(checker) {
        shortest_failure(property, plan, options, budget)
    } else {
        let trials = Trials::new(Target::of(plan, recording), options, Choices::Draw, budget, u64::MAX);
        let mut shrinker = Shrinker { trials, best: plan.clone(), progress };
        shrinker.end_at_failure(&outcome);
        shrinker.run();
        (shrinker.best, shrinker.trials.runs + 1, None)
    };
    let ran = run::run_plan_with(best.clone(), options, Choices::Record);
    let again = run::run_plan(best.clone(), options);
    let replayed = ran
        .choices
        .clone()
        .map(|choices| run::run_plan_with(best.clone(), options, Choices::Replay(choices)));
    let is_stable = again.digest == ran.outcome.digest
        && replayed.is_none_or(|replayed| {
            replayed.outcome.digest == ran.outcome.digest && replayed.diverged.is_none()
        });
    Some(Shrunk { plan: best, ran, tried: tried + 3, is_stable, property_events })
}

/// A property draws its input as it runs, so only another seed makes its failure smaller. Returns that seed's plan, the
/// number of seeds tried, and the events before and after.
fn shortest_failure(
    property: &Property,
    plan: &Plan,
    options: Options,
    budget: Duration,
) -> (Plan, u64, Option<(u64, u64)>) {
    const SEEDS_MAX: usize = 200;
    let fails = |outcome: &Outcome| matches!(&outcome.verdict, Verdict::Fail { checker, .. } if checker == property.name);
    let (begun, before) =
        (std::time::Instant::now(), run::check_property(property, plan.seed, options).events);
    let (mut best, mut fewest, mut tried) = (plan.clone(), before, 0);
    let seeds = (0..).filter(|seed| options.property.is_some() || property.is_in(*seed));
    for seed in seeds.take(SEEDS_MAX).take_while(|_| before > 0 && begun.elapsed() < budget) {
        let outcome = run::check_property(property, seed, options);
        if fails(&outcome) && outcome.events < fewest && fails(&run::run(seed, options)) {
            (best, fewest) = (run::plan(seed, options), outcome.events);
        }
        tried += 1;
    }
    (best, tried, Some((before, fewest)))
}

/// Looks for a seed with which the plan breaks the same rule under other options.
pub fn find_again(plan: &Plan, checker: &str, options: Options, budget: Duration) -> Option<Plan> {
    let begun = std::time::Instant::now();
    let attempts = (0..).take_while(|_| begun.elapsed() < budget);
    attempts.map(|attempt| Plan { seed: plan.seed.wrapping_add(attempt), ..plan.clone() }).find(|plan| {
        matches!(run::run_plan(plan.clone(), options).verdict, Verdict::Fail { checker: found, .. } if found == checker)
    })
}

struct Shrinker<P> {
    trials: Trials,
    best: Plan,
    progress: P,
}

impl<P: FnMut(&Plan, u64)> Shrinker<P> {
    fn run(&mut self) {
        // Faults go first: runs without them are shorter, and few failures happen without clients.
        self.trials.use_few_seeds(true);
        self.leave_out(PlanPart::is_fault);
        self.trials.use_few_seeds(false);
        loop {
            let before = self.best.clone();
            self.fewer_parts();
            self.stop_earlier();
            self.fewer_members();
            self.simpler_world();
            self.simpler_faults();
            if self.best == before || self.trials.is_over() {
                return;
            }
        }
    }

    /// Keeps the candidate if it has the same failure.
    fn accept(&mut self, candidate: Plan) -> bool {
        if candidate == self.best || candidate.check().is_err() {
            return false;
        }
        let Some((plan, _)) = self.trials.failing(&candidate) else { return false };
        self.best = plan;
        (self.progress)(&self.best, self.trials.runs);
        true
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Plan)) -> bool {
        let mut candidate = self.best.clone();
        edit(&mut candidate);
        self.accept(candidate)
    }

    /// Ends the storm right after the violation. The run is the same up to there.
    fn end_at_failure(&mut self, outcome: &Outcome) {
        let Some(recording) = &outcome.recording else { return };
        let ends = recording.verdict.at + 1_000_000;
        if ends < self.best.storm_ns {
            self.edit(|plan| {
                plan.storm_ns = ends;
                drop_late_faults(plan);
            });
        }
    }

    fn stop_earlier(&mut self) {
        while self.best.storm_ns > 300_000_000
            && self.edit(|plan| {
                plan.storm_ns = plan.storm_ns * 2 / 3;
                drop_late_faults(plan);
            })
        {}
    }

    /// Leaves out faults, clients and harsh settings.
    fn fewer_parts(&mut self) {
        self.leave_out(|_| true);
        for i in 0..self.best.triggered_faults.len() {
            for single in self.best.triggered_faults[i].single_steps() {
                if self.edit(|plan| plan.triggered_faults[i] = single) {
                    break;
                }
            }
            while self.best.triggered_faults[i].times > 1
                && self.edit(|plan| plan.triggered_faults[i].times -= 1)
            {}
        }
        self.edit(|plan| {
            plan.clients -= plan.idle_clients.len() as u32;
            plan.idle_clients.clear();
        });
    }

    /// Removes as many as possible of the parts that `is_meant` selects.
    fn leave_out(&mut self, is_meant: impl Fn(PlanPart) -> bool) {
        let base = self.best.clone();
        let all: Vec<PlanPart> = parts(&base).into_iter().filter(|&part| is_meant(part)).collect();
        reduce(all.clone(), |rest| {
            let left_out: Vec<PlanPart> = all.iter().filter(|part| !rest.contains(part)).copied().collect();
            let seed = self.best.seed;
            self.accept(Plan { seed, ..without(&base, &left_out) })
        });
    }

    fn fewer_members(&mut self) {
        self.edit(|plan| plan.origin = Origin::New);
        self.edit(|plan| plan.permanent = PermanentFailures::default());
        for members in [1, 3] {
            let fits = |plan: &mut Plan| {
                plan.settings.members = members;
                plan.clocks.truncate(plan.settings.slots());
                plan.settings.sizes.truncate(plan.clocks.len());
                plan.permanent.damaged.retain(|&member| member < members);
                plan.permanent.leaving.retain(|&member| member < members);
                plan.permanent.liar = plan.permanent.liar.filter(|&member| member < members);
                plan.faults
                    .retain(|fault| fault.kind.members().iter().all(|&member| member < plan.clocks.len()));
            };
            if members < self.best.settings.members && self.edit(fits) {
                break;
            }
        }
    }

    fn simpler_world(&mut self) {
        self.edit(|plan| plan.weather.latency = Latency::new(100, 100, 0, 0));
        self.edit(|plan| plan.keys = 1);
        self.edit(|plan| plan.mix = plan.mix.only_puts_and_gets());
        for limit in Limits::ALL {
            self.edit(|plan| (limit.set)(&mut plan.settings.limits, limit.default));
        }
    }

    fn simpler_faults(&mut self) {
        for i in 0..self.best.triggered_faults.len() {
            self.edit(|plan| plan.triggered_faults[i].delay_ns = 0);
            while self.best.triggered_faults[i].skip > 0
                && self.edit(|plan| plan.triggered_faults[i].skip /= 2)
            {}
        }
        for i in 0..self.best.faults.len() {
            while self.best.faults[i].lasting_ns > 2_000_000
                && self.edit(|plan| plan.faults[i].lasting_ns /= 2)
            {}
        }
    }
}

/// Removes the faults that would begin after the storm.
fn drop_late_faults(plan: &mut Plan) {
    let ends = plan.storm_ns;
    plan.faults.retain(|fault| fault.at_ns < ends);
    plan.triggered_faults.retain(|triggered| triggered.armed_at_ns < ends);
    plan.operations.retain(|planned| planned.at_ns < ends);
    plan.membership_changes.retain(|step| step.at_ns < ends);
}
