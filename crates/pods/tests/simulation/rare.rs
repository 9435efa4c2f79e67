//! States that few seeds reach, and pods without `--pods-file`, which the model lacks.
use crate::world::World;
use detcd_pods::{Action, Controller, Member, Pods, Retirement, Running, Spec, State, Status, jobs};

fn voter(ordinal: u8) -> Member {
    Member { id: u64::from(ordinal) + 1, ordinal: Some(ordinal), is_learner: false }
}

fn sole_leader(ordinal: u8) -> State {
    let me = voter(ordinal);
    State::Running(Running { id: me.id, cluster: 1, leader: Some(me.id), revision: 1, members: vec![me] })
}

fn pods(states: [(State, u64); 2]) -> Pods {
    let status = |(state, generation)| Status { state, generation, wanted_generation: 0, waits_for: None };
    (0..).zip(states.map(status)).collect()
}

fn decide(ordinal: u8, generation: u64, pods: &Pods) -> Action {
    Controller::new(ordinal).decide(&Spec { replicas: 2, generation, ..World::new(0).config_map }, pods, 0)
}

fn waits(action: Action, phrase: &str) -> bool {
    matches!(action, Action::Wait(reason) if reason.contains(phrase))
}

#[test]
fn one_of_two_seeds_retires_before_the_other_starts() {
    for (generation, winner, loser) in [(1, 0, 1), (2, 1, 0)] {
        let pods = pods([(State::Seed, 1), (State::Seed, generation)]);
        assert!(waits(decide(winner, generation, &pods), "is starting"));
        assert_eq!(decide(loser, generation, &pods), Action::Retire(Retirement::Replaced));
    }
}

#[test]
fn a_survivor_and_its_former_cluster_are_two_clusters() {
    let pods = pods([(sole_leader(0), 1), (sole_leader(1), 0)]);
    assert!((0..2).all(|ordinal| waits(decide(ordinal, 0, &pods), "another cluster")));
}

#[test]
fn an_unmanaged_pod_prevents_founding_resizing_and_restoring() {
    let empty = State::Empty { candidate: 9, has_retired_data: false };
    let pods = pods([(empty, 0), (State::Unmanaged { members: vec![voter(0), voter(1)] }, 0)]);
    assert!(waits(decide(0, 0, &pods), "does not manage"));
    assert_eq!([1, 2, 3].map(|replicas| jobs::resize(replicas, &pods).is_ok()), [false, true, false]);
    assert!(jobs::restore(2, 1, &pods).is_err());
}
