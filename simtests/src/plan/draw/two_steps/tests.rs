use super::*;
use crate::{plan::profile::Profile, world::nemesis::Triggers};
use detcd_core::MemberId;
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest},
    raftpb::{Entry, Message, MessageType},
};
use detcd_runtime_sim::{
    Keep, Setup, World, WorldEvent, WorldHandle, clock::Clock, links::Weather, perform_queued,
};
use std::collections::BTreeSet;

const MS: u64 = 1_000_000;

/// Runs a script in a world of three members in which this fault is armed, and returns what it counted.
fn counts(
    fault: TriggeredFault,
    script: impl FnOnce(&mut World) + Send + 'static,
    later_ns: u64,
    then: impl FnOnce(&mut World) + Send + 'static,
) -> Vec<&'static str> {
    let ran = perform_queued(1, move || async move {
        let (members, clocks) = ([1, 2, 3].map(MemberId).to_vec(), vec![Clock::TRUE; 3]);
        let (weather, keep) = (Weather::FINE, Keep::Nothing);
        let handle = WorldHandle::new(Setup { seed: 1, members, clocks, weather, keep, budget: 1 });
        handle.enter(|world| world.add_observer(Triggers::new(vec![fault], 3)));
        handle.enter(script);
        handle.sleep(later_ns).await;
        let counts = handle.enter(|world| {
            then(world);
            world.counts().keys().copied().collect()
        });
        handle.end().await;
        counts
    });
    ran.expect("the script does not panic")
}

/// A compaction, then a request for a vote within 10 ms.
fn sample() -> TriggeredFault {
    let then = SecondStep {
        moment: Some(Moment::Solicited),
        within_ns: 10 * MS,
        action: Action::Pause,
        hits_leader: false,
        delay_ns: 0,
        lasting_ns: MS,
    };
    when(Moment::Compacted, Action::Nothing, 0, 1, then)
}

fn solicit(world: &mut World, to: usize) {
    let message = Message { r#type: MessageType::MsgVote.into(), ..Message::default() };
    world.observe(&WorldEvent::Delivering { from: 2, to, message: &message });
}

#[test]
fn the_second_step_needs_its_moment_in_time_and_at_the_same_member() {
    let begin = |world: &mut World| world.observe(&WorldEvent::Compacted { member: 1 });
    let acted = "aimed twice: soon after a compaction";
    assert!(counts(sample(), begin, 9 * MS, |world| solicit(world, 1)).contains(&acted));
    assert!(!counts(sample(), begin, 11 * MS, |world| solicit(world, 1)).contains(&acted), "too late");
    assert!(!counts(sample(), begin, 9 * MS, |world| solicit(world, 0)).contains(&acted), "another member");
    assert!(!counts(sample(), |_| {}, 9 * MS, |world| solicit(world, 1)).contains(&acted), "no first step");
}

/// The first member sends the remaining TTL of a lease to a follower.
fn note(world: &mut World, index: u64, id: i64, remaining_ttl: i64) {
    let checkpoints = vec![LeaseCheckpoint { id, remaining_ttl }];
    let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
    let request = InternalRaftRequest { lease_checkpoint, ..InternalRaftRequest::default() };
    let entries = vec![Entry { index, data: Some(request.encode_to_vec().into()), ..Entry::default() }];
    let message = Message { r#type: MessageType::MsgApp.into(), term: 1, entries, ..Message::default() };
    world.observe(&WorldEvent::Sending { from: 0, to: 1, message: &message });
}

#[test]
fn a_renewal_counts_if_the_time_of_its_lease_is_being_noted() {
    let mut rng = Rng::new(1, Concern::Faults);
    let fault = TriggeredFault { armed_at_ns: 0, ..lease_checkpoint(&mut rng, 100 * MS) };
    let renew = |lease| move |world: &mut World| world.observe(&WorldEvent::Renewed { member: 0, lease });
    let acted = "aimed twice: lease renewed while its time is noted";
    assert!(counts(fault, |world| note(world, 5, 7, 2), MS, renew(7)).contains(&acted));
    assert!(!counts(fault, |world| note(world, 5, 7, 2), MS, renew(8)).contains(&acted), "another lease");
    assert!(!counts(fault, |world| note(world, 5, 7, 0), MS, renew(7)).contains(&acted), "a note is cleared");
}

#[test]
fn some_plans_have_each_kind() {
    let (mut first, mut plans) = (BTreeSet::new(), 0);
    for seed in 0..300 {
        let plan = Profile::Swarm.plan(seed);
        let faults = plan.triggered_faults.iter().filter(|triggered| triggered.then.is_some());
        let moments: Vec<String> = faults.map(|triggered| format!("{:?}", triggered.moment)).collect();
        plans += usize::from(!moments.is_empty());
        first.extend(moments);
    }
    assert_eq!(first.len(), 5, "{first:?}");
    assert!((50..130).contains(&plans), "{plans} of 300");
}

#[test]
fn a_fault_of_an_older_plan_has_one_step() {
    let old =
        r#"{"moment":"Voting","jaw":"Crash","armed_at_ns":5,"skip":0,"delay_ns":0,"lasting_ns":7,"times":2}"#;
    let read: TriggeredFault = serde_json::from_str(old).expect("it has every field that had no default");
    assert_eq!((read.then, read.actions().count()), (None, 2));
    assert!(read.single_steps().is_empty());
}

#[test]
fn both_steps_count_as_faults_and_can_be_tried_alone() {
    let both = TriggeredFault { action: Action::Crash, times: 3, ..sample() };
    assert_eq!((sample().actions().count(), both.actions().count()), (1, 6));
    let alone = |fault: TriggeredFault| -> Vec<(Moment, Action)> {
        fault.single_steps().iter().map(|single| (single.moment, single.action)).collect()
    };
    assert_eq!(alone(sample()), [(Moment::Solicited, Action::Pause)]);
    assert_eq!(alone(both), [(Moment::Compacted, Action::Crash), (Moment::Solicited, Action::Pause)]);
}

#[test]
fn a_plan_shows_both_steps() {
    assert_eq!(
        sample().to_string(),
        "when a member has applied a compaction, the 1st time; if the same member is about to be asked for its vote \
         within 10.0 ms, then the same member is paused for 1.0 ms"
    );
}
