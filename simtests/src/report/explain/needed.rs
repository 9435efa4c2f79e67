//! Which parts of a plan a failure needs: the plan runs again without them.
use super::{
    phrases::{brief, milliseconds, relative},
    words,
};
use crate::{
    plan::faults::TriggeredFault,
    plan::{
        Plan,
        parts::{PlanPart, SETTINGS, parts, reduce, without},
    },
    run::{
        recording::{Fault, Recording},
        trials::Trials,
    },
};
use detcd_runtime_sim::{Event, Recorded, Slot};

/// The number of runs without each needed part, and with all of them, to compare how often they fail.
pub const SEEDS: u64 = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    pub part: PlanPart,
    /// How many of [`SEEDS`] runs fail without this part; None if the budget ran out first.
    pub failures: Option<u64>,
}

/// The result of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Needed {
    /// The needed parts, most important first.
    pub needs: Vec<Need>,
    /// Parts that can all be removed together without losing the failure.
    pub superfluous: Vec<PlanPart>,
    /// How many of [`SEEDS`] runs fail with only the needed parts.
    pub failures: Option<u64>,
    pub runs: u64,
    /// False if the budget ran out before each part's removal had been tried individually.
    pub is_complete: bool,
}

/// Searches for the parts that the failure of `plan` needs. `at` is the time of the violation.
pub fn search(plan: &Plan, at: u64, trials: &mut Trials) -> Needed {
    let all = parts(plan);
    // A later fault cannot have contributed.
    let (late, early): (Vec<PlanPart>, Vec<PlanPart>) =
        all.iter().copied().partition(|&part| begins(plan, part).is_some_and(|begins| begins > at));
    // The storm lasts a little longer than the violation took, since other seeds may fail later.
    let storm_ns = plan.storm_ns.min(at + at / 4);
    let plan = &Plan { storm_ns, ..plan.clone() };
    let mut base = without(plan, &late);
    let left_out = |rest: &[PlanPart]| -> Vec<PlanPart> {
        all.iter().filter(|part| !rest.contains(part)).copied().collect()
    };
    let mut fails = |rest: &[PlanPart]| {
        let candidate = Plan { seed: base.seed, ..without(plan, &left_out(rest)) };
        let failing = trials.failing(&candidate);
        let is_failing = failing.is_some();
        if let Some((failing, _)) = failing {
            base = failing;
        }
        is_failing
    };
    // Faults are reduced first: they explain most, and the budget may run out.
    let (faults, others): (Vec<PlanPart>, Vec<PlanPart>) =
        early.into_iter().partition(|part| part.is_fault());
    let faults = reduce(faults, |rest| fails(&[&others[..], rest].concat()));
    let others = reduce(others, |rest| fails(&[rest, &faults[..]].concat()));
    let rest = [others, faults].concat();
    let is_complete = !trials.is_over();
    let superfluous = left_out(&rest);
    let failures = trials.failures(&base, SEEDS);
    let mut needs: Vec<Need> = Vec::new();
    for part in rest {
        let plan = Plan { seed: base.seed, ..without(plan, &[&superfluous[..], &[part]].concat()) };
        needs.push(Need { part, failures: trials.failures(&plan, SEEDS) });
    }
    needs.sort_by_key(|need| (need.failures.unwrap_or(SEEDS), !need.part.is_fault(), need.part));
    Needed { needs, superfluous, failures, runs: trials.runs, is_complete }
}

/// The time before which a part has no effect.
fn begins(plan: &Plan, part: PlanPart) -> Option<u64> {
    match part {
        PlanPart::Fault(i) => Some(plan.faults[i].at_ns),
        PlanPart::TriggeredFault(i) => Some(plan.triggered_faults[i].armed_at_ns),
        PlanPart::MembershipChange(i) => Some(plan.membership_changes[i].at_ns),
        PlanPart::Operation(i) => Some(plan.operations[i].at_ns),
        PlanPart::Watcher(i) => Some(plan.watchers[i].after_ns),
        PlanPart::Leaving(_) | PlanPart::FinalFault => Some(plan.storm_ns),
        PlanPart::Client(_)
        | PlanPart::LockClient(_)
        | PlanPart::StatusPoller
        | PlanPart::Users
        | PlanPart::Setting(_) => None,
    }
}

/// For each fault of a recording, whether the failure needs it. None if that is not known.
#[derive(Clone, Debug, Default)]
pub struct Relevance(Vec<Option<bool>>);

#[cfg(test)]
impl<const N: usize> From<[Option<bool>; N]> for Relevance {
    fn from(faults: [Option<bool>; N]) -> Relevance {
        Relevance(faults.into())
    }
}

impl Relevance {
    pub fn of(plan: &Plan, recording: &Recording, needed: Option<&Needed>) -> Relevance {
        let Some(needed) = needed else { return Relevance::default() };
        // After an incomplete search, a remaining part may just be untested. And if many seeds fail, a single passing
        // run without the part proves little.
        let is_sure = |need: &Need| {
            let without = need.failures.unwrap_or(0);
            needed.is_complete && (without == 0 || needed.failures.is_none_or(|with| without < with))
        };
        let of_fault = |text: &str| {
            let is_of_part = |part: &PlanPart| match *part {
                PlanPart::Fault(i) => {
                    let kind = &plan.faults[i].kind;
                    text == format!("{}: {kind}", kind.name())
                }
                PlanPart::TriggeredFault(i) => is_from(&plan.triggered_faults[i], text),
                _ => false,
            };
            let mut needs = needed.needs.iter().filter(|need| is_of_part(&need.part)).peekable();
            match needs.peek() {
                None => Some(false),
                Some(_) => needs.any(is_sure).then_some(true),
            }
        };
        Relevance(recording.faults.iter().map(|fault| of_fault(&fault.text)).collect())
    }

    /// Whether a member died, started or lost data because of a fault that the failure does not need.
    pub fn is_from_superfluous(&self, recording: &Recording, member: Slot, event: &Recorded) -> bool {
        let is_life =
            matches!(event.event, Event::Boot { .. } | Event::Died { .. } | Event::PowerLoss { .. });
        let hits =
            |fault: &Fault| fault.members.contains(&member) && (fault.from..=fault.upto).contains(&event.at);
        let mut causes = recording.faults.iter().enumerate().filter(|(_, fault)| hits(fault)).peekable();
        is_life && causes.peek().is_some() && causes.all(|(i, _)| self.of_fault(i) == Some(false))
    }

    /// Whether the failure needs fault `i`. None if that is not known.
    pub fn of_fault(&self, i: usize) -> Option<bool> {
        self.0.get(i).copied().flatten()
    }
}

/// Whether a fault of a recording, such as `Crash of m2 (triggered: m2 at Voting)`, is a step of this trigger.
fn is_from(triggered: &TriggeredFault, text: &str) -> bool {
    let first = (triggered.action, format!(" at {:?})", triggered.moment));
    let second = triggered.then.map(|then| {
        let when = match then.moment {
            Some(moment) => format!(" at {moment:?}, in time)"),
            None => format!(" soon after {:?})", triggered.moment),
        };
        (then.action, when)
    });
    let mut steps = [Some(first), second].into_iter().flatten();
    steps.any(|(action, when)| text.starts_with(&format!("{action:?} of ")) && text.ends_with(&when))
}

/// The member that a triggered fault hit before the violation. None if there were several.
pub fn member_hit(triggered: &TriggeredFault, recording: &Recording) -> Option<Slot> {
    let first_step = TriggeredFault { then: None, ..*triggered };
    let is_hit = |fault: &&Fault| fault.from <= recording.verdict.at && is_from(&first_step, &fault.text);
    let mut hits = recording.faults.iter().filter(is_hit).map(|fault| fault.members.first().copied());
    let hit = hits.next()??;
    hits.all(|other| other == Some(hit)).then_some(hit)
}

/// The kind of a part, to count those that the failure does not need.
pub fn kind(plan: &Plan, part: PlanPart) -> String {
    match part {
        PlanPart::Client(_) => "client".into(),
        PlanPart::LockClient(_) => "lock client".into(),
        PlanPart::Watcher(_) => "watcher".into(),
        PlanPart::Fault(i) => plan.faults[i].kind.name().into(),
        PlanPart::TriggeredFault(i) => {
            let triggered = &plan.triggered_faults[i];
            let action = triggered.actions().next().map_or(triggered.action, |(action, _)| action);
            format!("triggered {}", words::kind(action))
        }
        PlanPart::MembershipChange(_) => "membership change".into(),
        PlanPart::Operation(_) => "operation".into(),
        PlanPart::Leaving(_) => "member that fails permanently".into(),
        PlanPart::StatusPoller => "status poller".into(),
        PlanPart::Users | PlanPart::Setting(_) | PlanPart::FinalFault => phrase(plan, part, 0),
    }
}

/// A part as a phrase, with times relative to the violation.
pub fn phrase(plan: &Plan, part: PlanPart, at: u64) -> String {
    let relative = |ns: u64| relative(ns, at);
    match part {
        PlanPart::Client(client) => format!("client c{client}"),
        PlanPart::LockClient(i) => {
            format!("lock client c{}", crate::run::actors::FIRST_LOCK_CLIENT as usize + i)
        }
        PlanPart::StatusPoller => "the status poller".into(),
        PlanPart::Users => "authentication, with restricted users".into(),
        PlanPart::Watcher(i) => {
            format!("watcher {} ({})", crate::run::actors::FIRST_WATCHER + i, plan.watchers[i])
        }
        PlanPart::Setting(i) => SETTINGS[i].name.into(),
        PlanPart::Fault(i) => {
            let fault = &plan.faults[i];
            let lasting = milliseconds(fault.lasting_ns);
            let what = brief(&fault.kind.to_string());
            format!("{}: {what}, at {} for {lasting}", fault.kind.name(), relative(fault.at_ns))
        }
        PlanPart::TriggeredFault(i) => words::planned(&plan.triggered_faults[i], "a member", at),
        PlanPart::MembershipChange(i) => {
            let step = plan.membership_changes[i].to_string();
            let what = step.split_once(": ").map_or(&step[..], |(_, what)| what).to_owned();
            format!("membership change at {}: {what}", relative(plan.membership_changes[i].at_ns))
        }
        PlanPart::Operation(i) => format!(
            "the operator at {}: {}",
            relative(plan.operations[i].at_ns),
            plan.operations[i].operation
        ),
        PlanPart::Leaving(slot) => format!("m{} fails permanently at the end", slot + 1),
        PlanPart::FinalFault => "the last leader fails at the end".into(),
    }
}

#[cfg(test)]
mod tests;
