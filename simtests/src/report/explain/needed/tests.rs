use super::*;
use crate::{
    plan::token::Engine,
    run::{self, Choices, Options, Verdict, trials::Target},
};
use std::time::Duration;

/// A violation that any run has after fifty events.
const CANARY: Options = Options {
    property: None,
    with_properties: false,
    engine: Engine::Replica,
    profile: crate::plan::profile::Profile::Swarm,
    version: None,
    bugs: detcd_core::SeededBugs::NONE,
    trace: false,
    record: false,
    aims: true,
    causes: true,
    canary: Some(50),
    spec: run::SpecChecks::Planned,
};

fn search_with(runs: u64) -> Needed {
    let plan = run::plan(9, CANARY);
    let outcome = run::run_plan(plan.clone(), Options { record: true, ..CANARY });
    assert!(matches!(outcome.verdict, Verdict::Fail { .. }));
    let at = outcome.failed_ns.expect("it was found during the run");
    let target = Target::of(&plan, &outcome.recording.expect("it was asked for"));
    let mut trials = Trials::new(target, CANARY, Choices::Draw, Duration::from_secs(600), runs);
    search(&plan, at, &mut trials)
}

#[test]
fn a_failure_without_a_cause_needs_nothing() {
    let found = search_with(1_000);
    assert_eq!((&found.needs, found.failures, found.is_complete), (&Vec::new(), Some(SEEDS), true));
    assert!(!found.superfluous.is_empty());
}

#[test]
fn the_same_number_of_runs_gives_the_same_result() {
    let found = search_with(3);
    assert_eq!((found.runs, found.failures), (3, None));
    assert_eq!(found, search_with(3));
}

#[test]
fn triggered_faults_are_found_in_a_recording() {
    let plans = (0..).map(|seed| run::plan(seed, Options::default()));
    let triggered = plans.flat_map(|plan| plan.triggered_faults).next().expect("some plan has one");
    let (action, moment) = (triggered.action, triggered.moment);
    assert!(is_from(&triggered, &format!("{action:?} of m2 (triggered: m2 at {moment:?})")));
    assert!(!is_from(&triggered, &format!("{action:?} of m2 (triggered: m2 at {moment:?}Again)")));
    assert!(!is_from(&triggered, "crash: m2"));
}

#[test]
fn both_kinds_of_second_steps_are_found_in_a_recording() {
    let two_steps = |has_moment: bool| {
        let plans = (0..).map(|seed| run::plan(seed, Options::default()));
        let mut all = plans.flat_map(|plan| plan.triggered_faults);
        let found = all.find(|fault| fault.then.is_some_and(|then| then.moment.is_some() == has_moment));
        found.expect("some plan has one")
    };
    for has_moment in [false, true] {
        let fault = two_steps(has_moment);
        let then = fault.then.unwrap();
        let when = match then.moment {
            Some(moment) => format!("at {moment:?}, in time"),
            None => format!("soon after {:?}", fault.moment),
        };
        assert!(is_from(&fault, &format!("{:?} of m1 (triggered: m1 {when})", then.action)));
    }
}

#[test]
fn a_triggered_fault_is_told_of_the_only_member_that_it_hit() {
    let plans = (0..).map(|seed| run::plan(seed, Options::default()));
    let mut all = plans.flat_map(|plan| plan.triggered_faults);
    let triggered = all.find(|fault| fault.then.is_none()).expect("some plan has one");
    let hit = |at: u64, member: Slot| Fault {
        from: at,
        upto: at,
        text: format!("{:?} of m{} (triggered: m1 at {:?})", triggered.action, member + 1, triggered.moment),
        members: vec![member],
        event: 0,
    };
    let mut recording = Recording { faults: vec![hit(1, 1), hit(2, 1), hit(9, 0)], ..Recording::default() };
    recording.verdict.at = 5;
    assert_eq!(member_hit(&triggered, &recording), Some(1));
    recording.verdict.at = 9;
    assert_eq!(member_hit(&triggered, &recording), None);
    assert_eq!(member_hit(&triggered, &Recording::default()), None);
}

#[test]
fn it_can_stay_open_whether_a_failure_needs_a_fault() {
    let plans = (0..).map(|seed| run::plan(seed, Options::default()));
    let plan = plans
        .into_iter()
        .find(|plan| plan.faults.len() > 1 && plan.faults[0].kind != plan.faults[1].kind)
        .expect("some plan has two");
    let fault = |i: usize| {
        let kind = &plan.faults[i].kind;
        Fault { from: 0, upto: 0, text: format!("{}: {kind}", kind.name()), members: Vec::new(), event: 0 }
    };
    let recording = Recording { faults: vec![fault(0)], ..Recording::default() };
    let relevance = |is_complete, part, without| {
        let needs = vec![Need { part: PlanPart::Fault(part), failures: without }];
        let needed = Needed { needs, superfluous: Vec::new(), failures: Some(3), runs: 9, is_complete };
        Relevance::of(&plan, &recording, Some(&needed)).of_fault(0)
    };
    assert_eq!((relevance(true, 0, None), relevance(false, 0, None)), (Some(true), None));
    assert_eq!((relevance(true, 1, None), relevance(false, 1, None)), (Some(false), Some(false)));
    assert_eq!((relevance(true, 0, Some(2)), relevance(true, 0, Some(3))), (Some(true), None));
    assert_eq!(Relevance::of(&plan, &recording, None).of_fault(0), None);
}
