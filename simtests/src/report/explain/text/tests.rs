use super::*;
use crate::{
    report::explain::{
        clue, events,
        named::Named,
        needed::{Need, Relevance},
        samples::stale_read,
    },
    run::Options,
};

#[test]
fn the_first_lines_lead_to_the_cause() {
    let (plan, recording) = (crate::run::plan(1, Options::default()), stale_read());
    let clues = events::events(&recording, &Named::by(&recording), &Relevance::default());
    let (steps, others) = clue::split(clues, 10);
    let needed = Needed {
        needs: vec![Need { part: PlanPart::Client(1), failures: Some(0) }],
        superfluous: vec![PlanPart::Client(0), PlanPart::Client(2)],
        failures: Some(7),
        runs: 40,
        is_complete: true,
    };
    let detail = Detail { events: 10, everything: false };
    let text =
        Explanation { plan: &plan, recording: &recording, needed: Some(needed), steps, others, detail }
            .to_string();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("linearizability: #3 (get k of c1 at m1) was answered"), "{text}");
    let at = |part: &str| {
        lines.iter().position(|line| line.contains(part)).unwrap_or_else(|| panic!("{part}: {text}"))
    };
    assert!(at("-100.0 ms  #1 c0 at m1: put k=b") < at("m1 became leader term=3"));
    assert!(at("m1 became leader term=3") < at("+0.0 ms  #3 c1 at m1: get k"));
    assert!(at("The failure needs (40 runs") < at("not needed: client (2)"));
    assert!(at("  and client c1") < at("Settings: "));
    assert!(lines.iter().all(|line| line.chars().count() <= WIDTH), "{text}");
}

#[test]
fn a_spare_is_down_only_after_it_has_run() {
    let (mut plan, mut recording) = (crate::run::plan(1, Options::default()), stale_read());
    plan.settings.members = 1;
    recording.events = vec![
        detcd_runtime_sim::Recorded { at: 1, event: Event::Boot { member: 1, life: 1 } },
        detcd_runtime_sim::Recorded { at: 2, event: Event::Died { member: 1, power: false } },
    ];
    let (steps, others, detail) = (Vec::new(), Vec::new(), Detail { events: 0, everything: true });
    let explanation = Explanation { plan: &plan, recording: &recording, needed: None, steps, others, detail };
    assert_eq!(explanation.members_at_violation(), "m1 is down; m2 is down; m3 is an unused spare");
}

#[test]
fn the_settings_count_one_member_in_the_singular() {
    let mut plan = crate::run::plan(1, Options::default());
    for (members, start) in [(1, "1 member, "), (3, "3 members, ")] {
        plan.settings.members = members;
        assert!(plan.settings.to_string().starts_with(start));
    }
}
