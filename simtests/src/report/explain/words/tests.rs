use super::*;
use crate::{
    plan::faults::{Action, Moment, SecondStep},
    report::explain::samples::{MS, stale_read},
};
use detcd_runtime_sim::Recorded;
use std::{collections::BTreeSet, fmt::Debug};

/// All variants of an enum: serde lists them when it refuses a name.
fn all<T: DeserializeOwned + Debug>() -> Vec<T> {
    let refused = T::deserialize(StrDeserializer::<Error>::new("?")).expect_err("no variant has this name");
    let names = refused.to_string();
    names.split('`').skip(3).step_by(2).map(|name| by_name(name).expect("serde lists it")).collect()
}

#[test]
fn every_moment_and_every_action_has_words_of_its_own() {
    let (moments, actions) = (all::<Moment>(), all::<Action>());
    assert!(moments.contains(&Moment::LostTail) && actions.contains(&Action::Nothing));
    let clauses: BTreeSet<&str> = moments.iter().map(|&each| moment(each)).collect();
    assert_eq!(clauses.len(), moments.len());
    let sentences: BTreeSet<String> = actions.iter().map(|&each| action(each, "m1", MS)).collect();
    assert_eq!(sentences.len(), actions.len());
    let kinds: BTreeSet<&str> = actions.iter().map(|&each| kind(each)).collect();
    assert_eq!(kinds.len(), actions.len());
    for each in &moments {
        assert!(!moment(*each).contains(&format!("{each:?}")), "{each:?}");
    }
    for each in &actions {
        assert!(!action(*each, "m1", MS).contains(&format!("{each:?}")), "{each:?}");
    }
}

const WHISPER: TriggeredFault = TriggeredFault {
    moment: Moment::Polling,
    action: Action::Whisper,
    armed_at_ns: 0,
    skip: 23,
    delay_ns: 0,
    lasting_ns: 1_200 * MS,
    times: 1,
    then: None,
};

#[test]
fn a_planned_fault_is_told_with_its_trigger() {
    assert_eq!(
        planned(&WHISPER, "m1", 0),
        "m1 reaches only one other member for 600.0 ms, then crashes and is down for 600.0 ms; triggered when it \
         is about to ask its followers to confirm a read, the 24th time"
    );
    let then = SecondStep {
        moment: None,
        within_ns: 0,
        action: Action::Crash,
        hits_leader: true,
        delay_ns: 2 * MS,
        lasting_ns: 5 * MS,
    };
    let two_steps = TriggeredFault {
        action: Action::Nothing,
        armed_at_ns: 10 * MS,
        skip: 0,
        times: 3,
        then: Some(then),
        ..WHISPER
    };
    assert_eq!(
        planned(&two_steps, "a member", 30 * MS),
        "when a member is about to ask its followers to confirm a read, up to 3 times from -20.0 ms on; then 2.0 ms \
         later the leader crashes and starts again after 5.0 ms"
    );
}

#[test]
fn a_recorded_fault_is_told_with_its_planned_duration() {
    let line = "Crash of m2 for 3000 us".to_owned();
    let events = vec![Recorded { at: 0, event: Event::Harness { line } }];
    let recording = Recording { events, ..stale_read() };
    let told = |text: &str| {
        recorded(&recording, &Fault { from: 0, upto: MS, text: text.into(), members: vec![1], event: 0 })
    };
    assert_eq!(
        told("Crash of m2 (triggered: m2 at Voting)").as_deref(),
        Some(
            "m2 crashes and starts again after 3.0 ms; triggered when it is about to vote for another member"
        )
    );
    assert_eq!(
        told("Crash of m2 (triggered: m2 soon after Compacted)").as_deref(),
        Some(
            "m2 crashes and starts again after 3.0 ms; triggered soon after the moment when a member has applied a \
             compaction"
        )
    );
    assert_eq!(
        told("Pause of m2 (triggered: m2 at Solicited, in time)").as_deref(),
        Some("m2 is paused for 3.0 ms; triggered when a member is about to be asked for its vote")
    );
    assert_eq!(told("triggered: m2 at Booting").as_deref(), Some("triggered when m2 starts again"));
    assert_eq!(told("crash: m2"), None);
}

#[test]
fn a_trigger_is_the_same_for_all_members() {
    let fault = |text: &str| Fault { from: 0, upto: 0, text: text.into(), members: Vec::new(), event: 0 };
    assert_eq!(trigger(&fault("Stall of m2 (triggered: m2 at Polling)")), Some(("Stall", "at Polling")));
    assert_eq!(trigger(&fault("crash: m2")), None);
}
