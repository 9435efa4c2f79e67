//! An order to restore is about the state that the operator saw, and is used once.
//!
//! An order that arrives while a quorum works is a *rollback*, and may replace that cluster for a limited time. Any other
//! order is a *recovery*. A working quorum *spends* all orders but a current rollback, for good.
use crate::{Pods, Position, Source, Spec, State, Status, advice, archive::Archived, controller::Action};
use std::{cmp::Reverse, collections::BTreeMap};

/// The time for a job to start, read a large backup and upload it.
pub const ROLLBACK_WINDOW_MS: u64 = 3_600_000;

/// One process's knowledge of the orders in its spec.
#[derive(Debug)]
pub(crate) struct Orders {
    /// The generation at the last poll.
    pub wanted: u64,
    highest: u64,
    /// Set if `wanted` is known to be a rollback.
    rollback_until: Option<u64>,
    window_ms: u64,
}

impl Orders {
    pub fn new(spec: &Spec, window_ms: u64) -> Orders {
        Orders { wanted: spec.generation, highest: spec.generation, rollback_until: None, window_ms }
    }

    pub fn rollback_ms(&self, now: u64) -> u64 {
        self.rollback_until.map_or(0, |until| until.saturating_sub(now))
    }

    /// Takes a poll. Returns the highest generation that this pod's cluster has spent.
    pub fn observe(&mut self, spec: &Spec, me: &Status, pods: &Pods, now: u64) -> u64 {
        let (works, peers) = (has_quorum(me, pods), pods.values().filter(|pod| pod.is_peer_of(me)));
        if spec.generation != self.wanted || spec.survivor.is_some() {
            let is_rollback = works && spec.generation > self.highest && spec.survivor.is_none();
            self.rollback_until = is_rollback.then_some(now + self.window_ms);
        }
        (self.wanted, self.highest) = (spec.generation, self.highest.max(spec.generation));
        let is_withdrawn = self.wanted < self.highest;
        let may_be_rollback = spec.survivor.is_none() && !is_withdrawn;
        // A pod that has just started has not seen the order arrive.
        if may_be_rollback && self.rollback_until.is_none() {
            let informed =
                peers.clone().filter(|pod| pod.wanted_generation == self.wanted && pod.rollback_ms > 0);
            self.rollback_until = informed.map(|pod| now + pod.rollback_ms).min();
        }
        let is_arriving = peers.clone().any(|pod| pod.wanted_generation < self.wanted);
        let is_open = may_be_rollback && self.rollback_until.map_or(is_arriving, |until| now < until);
        let is_carried_out = pods.values().any(|pod| pod.leading().is_some() && replaces(pod, me, spec));
        let spends = works && self.highest > me.generation && !is_open && !is_carried_out;
        peers.map(|pod| pod.origin.spent).fold(me.origin.spent, u64::max).max(if spends {
            self.highest
        } else {
            0
        })
    }
}

/// Whether a majority of the voters of `pod`'s cluster runs.
fn has_quorum(pod: &Status, pods: &Pods) -> bool {
    let peers = pods.values().filter(|peer| peer.is_peer_of(pod)).filter_map(Status::running);
    peers.clone().max_by_key(|peer| peer.applied).is_some_and(|newest| {
        let voters = newest.members.iter().filter(|member| !member.is_learner);
        let running = voters.clone().filter(|voter| {
            voter.ordinal.is_none() && newest.leader.is_some()
                || peers.clone().any(|peer| peer.id == voter.id)
        });
        running.count() > voters.count() / 2
    })
}

/// Whether `pod` has a restored state to which `old` must give way.
fn replaces(pod: &Status, old: &Status, spec: &Spec) -> bool {
    (pod.state == State::Seed || pod.leading().is_some())
        && pod.generation == spec.generation
        && pod.generation > old.last_order()
        && pod.origin.founded_at >= old.origin.founded_at
}

/// Whether this pod's data must make room for a restored state now.
pub(crate) fn is_replaced(me: &Status, spec: &Spec, pods: &Pods) -> bool {
    let may_spend = || me.rollback_ms == 0 && has_quorum(me, pods);
    pods.values().any(|pod| replaces(pod, me, spec) && !(pod.state == State::Seed && may_spend()))
}

pub(crate) fn check_unused(generation: u64, used: impl IntoIterator<Item = u64>) -> Result<(), String> {
    used.into_iter()
        .max()
        .filter(|last| *last >= generation)
        .map_or(Ok(()), |last| Err(advice::used(generation, last)))
}

fn check_responding(replicas: u8, pods: &Pods) -> Result<(), String> {
    advice::first_silent(replicas, pods)
        .map_or(Ok(()), |silent| Err(format!("a restore needs all pods, and {silent}")))
}

/// Fails until all pods have read the order, and have told what they hold.
pub(crate) fn await_pods(replicas: u8, generation: u64, pods: &Pods) -> Result<(), String> {
    check_responding(replicas, pods)?;
    pods.range(..replicas).try_for_each(|(ordinal, pod)| match pod.state {
        State::Starting => Err(format!("pod {ordinal} is starting")),
        _ if pod.wanted_generation == generation => Ok(()),
        _ => Err(format!("pod {ordinal} has not read restore.generation={generation} yet")),
    })
}

/// The part of [`check`] that needs no archive. Returns whether the order is a rollback.
pub(crate) fn check_pods(spec: &Spec, pods: &Pods) -> Result<bool, String> {
    check_unused(spec.generation, pods.values().map(Status::last_order))?;
    await_pods(spec.replicas, spec.generation, pods)?;
    let is_rollback = |pod: &Status| pod.rollback_ms > 0 && pod.wanted_generation == spec.generation;
    match spec.survivor.is_none() && pods.values().any(is_rollback) {
        false if pods.values().any(|pod| has_quorum(pod, pods)) => {
            Err(advice::used(spec.generation, spec.generation))
        }
        is_rollback => Ok(is_rollback),
    }
}

/// The state that an order would restore.
pub(crate) struct Candidate {
    pub source: Source,
    pub revision: i64,
    /// The IDs of its present and former members, which tell its cluster.
    pub members: Vec<u64>,
}

/// Whether the spec's order may replace the present.
pub(crate) fn check(
    spec: &Spec,
    pods: &Pods,
    archived: &Result<Archived, String>,
    candidate: &Candidate,
) -> Result<(), String> {
    let (is_rollback, &Candidate { source, revision, .. }) = (check_pods(spec, pods)?, candidate);
    check_unused(spec.generation, archived.iter().map(|archived| archived.last_order))?;
    if source == Source::Moment || source == Source::Backup && is_rollback {
        return Ok(());
    }
    let in_pods = pods.iter().filter_map(|(ordinal, pod)| {
        // A higher revision of another cluster says nothing.
        let is_unrelated =
            pod.running().is_some() && pod.members().iter().all(|it| !candidate.members.contains(&it.id));
        Some((
            pod.position().filter(|it| it.revision > if is_unrelated { 1 } else { revision })?,
            format!("pod {ordinal}"),
        ))
    });
    let in_archive = archived
        .iter()
        .filter_map(|it| Some((it.last.filter(|it| it.revision > revision)?, "the archive".to_owned())));
    let mut losses = Vec::from_iter(in_archive.chain(in_pods).map(|(position, holder)| {
        (position, format!(
            "{holder} has writes up to revision {} that the source, at revision {revision}, lacks: restore from there, or name a revision in the archive",
            position.revision
        ))
    }));
    // This stands for an unreadable archive, and is void for later orders.
    let unknown = Position { cluster: 0, revision: spec.generation.cast_signed() };
    losses.extend(archived.as_ref().err().map(|reason| {
        (unknown, format!("the archive may have newer data, and cannot be read ({reason}): repair it"))
    }));
    if losses.iter().all(|(position, _)| spec.discards(*position)) {
        return Ok(());
    }
    losses.sort_by_key(|(position, _)| position.revision);
    let newest: BTreeMap<_, _> =
        losses.into_iter().map(|(it, why)| (it.cluster, (it.to_string(), why))).collect();
    let (names, reasons): (Vec<_>, Vec<_>) = newest.into_values().unzip();
    Err(format!("{}. To give that data up, set restore.discard={}", reasons.join("; "), names.join("+")))
}

/// Whether a new, empty cluster would hide no data in the archive.
pub(crate) fn check_founding(spec: &Spec, archived: Result<Archived, String>) -> Result<(), String> {
    let Archived { last, last_order } =
        archived.map_err(|reason| format!("no pod has data, and the archive cannot be read: {reason}"))?;
    last.filter(|last| !spec.discards(*last)).map_or(Ok(()), |last| {
        Err(format!(
            "no pod has data, but the archive has revision {}: restore a backup with restore.generation={} and restore.archive.url, or start empty with restore.discard={last}",
            last.revision,
            last_order.saturating_add(1)
        ))
    })
}

/// A restored state starts only when no other cluster can acknowledge writes.
pub(crate) fn as_seed(ordinal: u8, spec: &Spec, pods: &Pods) -> Action {
    let (me, others) = (&pods[&ordinal], pods.iter().filter(|(other, _)| **other != ordinal));
    let prevails = |(other, pod): (&u8, &Status)| match pod.state {
        // Two seeds arise when the values change during a restore.
        State::Seed => (pod.generation, Reverse(*other)) > (me.generation, Reverse(ordinal)),
        State::Running(_) => !replaces(me, pod, spec),
        _ => false,
    };
    // Only a pod that has retired for this state obliges it to start without its order.
    let has_retired = |(_, pod): (_, &Status)| matches!(pod.state, State::Empty { replaced_by, .. } if replaced_by == me.generation);
    if others.clone().any(prevails) || me.generation != spec.generation && !others.clone().any(has_retired) {
        return Action::CallOff;
    }
    if let Err(reason) = check_responding(spec.replicas, pods) {
        return Action::Wait(reason);
    }
    match others.clone().find(|(_, pod)| !matches!(pod.state, State::Empty { .. } | State::Foreign(_))) {
        Some((other, _)) => Action::Wait(format!("pod {other} still has the state before the restore")),
        None => Action::Start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(generation: u64, discard: &str) -> Spec {
        let spec = serde_json::json!({"peerURL": "http://e-{ordinal}:1", "replicas": 2, "generation": generation, "discard": discard});
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn a_discard_must_name_each_loss() {
        let pod = |cluster, revision| Status {
            state: State::Stopped(Position { cluster, revision }),
            wanted_generation: 3,
            ..Status::default()
        };
        let pods = Pods::from([(0, pod(0xa, 20)), (1, pod(0xb, 10))]);
        let candidate = Candidate { source: Source::Backup, revision: 5, members: Vec::new() };
        let check = |discard| check(&spec(3, discard), &pods, &Err("down".to_owned()), &candidate);
        for discard in ["", "a@20", "a@20+b@10", "0@2+a@20+b@10", "0@3+a@20+b@9"] {
            assert!(check(discard).unwrap_err().ends_with("restore.discard=0@3+a@20+b@10"), "{discard}");
        }
        assert_eq!(check("0@3+a@20+b@10"), Ok(()));
    }

    #[test]
    fn a_withdrawn_order_starts_only_if_a_pod_has_retired_for_it() {
        for (replaced_by, expected) in [(1, Action::CallOff), (2, Action::Start)] {
            let seed = Status { state: State::Seed, generation: 2, ..Status::default() };
            let state = State::Empty { candidate: 1, has_retired_data: true, replaced_by };
            let pods = Pods::from([(0, seed), (1, Status { state, ..Status::default() })]);
            assert_eq!(as_seed(0, &spec(0, ""), &pods), expected);
        }
    }
}
