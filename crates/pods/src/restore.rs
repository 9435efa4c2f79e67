//! The change of generations: a seed appears, the old members retire, and only then the seed starts.
use crate::{Action, Pods, Retirement, Spec, State, Status, advice, jobs};
use std::cmp::Reverse;

/// The step of a running member, if a restore concerns it.
pub(crate) fn as_member(ordinal: u8, spec: &Spec, pods: &Pods) -> Option<Action> {
    let me = &pods[&ordinal];
    if me.generation >= spec.generation {
        return None;
    }
    // A running old claim may have any generation, so it counts only with the generation that the operator asks for.
    let is_restored = |pod: &Status| match pod.state {
        State::Seed => me.generation < pod.generation && pod.generation <= spec.generation,
        _ => pod.generation == spec.generation && pod.leading().is_some(),
    };
    if pods.values().any(is_restored) {
        return Some(Action::Retire(Retirement::Replaced));
    }
    // While the restore waits for a pod, the member keeps its other duties.
    let is_due =
        spec.survivor == Some(ordinal) && jobs::restore(spec.replicas, spec.generation, pods) == Ok(true);
    (is_due && !me.members().is_empty()).then_some(Action::Survive)
}

/// A seed starts only when no other cluster can acknowledge writes.
pub(crate) fn as_seed(ordinal: u8, spec: &Spec, pods: &Pods) -> Action {
    let generation = pods[&ordinal].generation;
    if let Some(silent) = advice::first_silent(spec.replicas, pods) {
        return Action::Wait(format!("a restore needs all pods, and {silent}"));
    }
    for (&other, pod) in pods.iter().filter(|(other, _)| **other != ordinal) {
        // Two seeds arise when the values change during a restore.
        let is_preferred = (pod.generation, Reverse(other)) > (generation, Reverse(ordinal));
        let is_retiring =
            pod.generation < generation && generation <= pod.wanted_generation.max(spec.generation);
        match pod.state {
            State::Seed if is_preferred => return Action::Retire(Retirement::Replaced),
            State::Seed | State::Starting => return Action::Wait(format!("pod {other} is starting")),
            State::Running(_) | State::Unmanaged { .. } if is_retiring => {
                return Action::Wait(format!("pod {other} still runs the state before the restore"));
            }
            _ => {}
        }
    }
    // The remaining members will not retire, because the values were rolled back. If they still work, the restore is
    // called off.
    let mut viable = pods.iter().filter(|(_, pod)| may_have_quorum(pod, pods));
    if viable.clone().any(|(_, pod)| pod.leading().is_some()) {
        return Action::Retire(Retirement::Removed);
    }
    viable.next().map_or(Action::Start, |(other, _)| Action::Wait(advice::two_clusters(*other)))
}

/// Whether a majority of the voters that `pod` knows is running.
fn may_have_quorum(pod: &Status, pods: &Pods) -> bool {
    let peers = pods.values().filter(|peer| peer.generation == pod.generation).filter_map(Status::running);
    let voters = pod.members().iter().filter(|member| !member.is_learner);
    let running = voters
        .clone()
        .filter(|voter| voter.ordinal.is_none() || peers.clone().any(|peer| peer.id == voter.id));
    running.count() > voters.count() / 2
}
