//! Leaks: without clients, a member holds no more in memory or on disk than after a fresh start from the same log.
//!
//! Members do background work, such as comparing hashes, so one sample proves nothing. A collection or a file has
//! leaked only if it is in excess in every sample until a deadline. Requests and interrupted transfers may linger until
//! their timeouts, so the checker steps the clocks forward, which costs far fewer events than waiting.
mod collections;
mod folders;

pub use folders::Folders;

use super::checkers::WrittenLogs;
use crate::world::cluster::Cluster;
use collections::Bounds;
use detcd_core::saved::{CollectionSizes, collection_sizes};
use detcd_runtime_sim::{Event, Slot};
use std::collections::BTreeMap;

/// A step of the clocks that is longer than any timeout of a member.
const STEP_NS: u64 = 700_000_000_000;
/// One timeout can start another: a stalled stream leaves a partial snapshot, which is kept for a while.
const STEPS_MAX: usize = 4;
/// Limit on the collections and files that a violation lists.
const NAMED_MAX: usize = 3;

/// A collection or a file that a member should not have in one sample.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Surplus {
    name: String,
    text: String,
    /// The surplus is legal until a timeout expires.
    has_timeout: bool,
}

/// The surplus that each member had in all its samples.
#[derive(Default)]
struct Suspects(BTreeMap<Slot, Vec<Surplus>>);

impl Suspects {
    fn sampled(&mut self, member: Slot, mut surplus: Vec<Surplus>) {
        if let Some(known) = self.0.get(&member) {
            surplus.retain(|found| known.iter().any(|known| known.name == found.name));
        }
        self.0.insert(member, surplus);
    }

    fn is_cleared(&self, member: Slot) -> bool {
        self.0.get(&member).is_some_and(Vec::is_empty)
    }

    fn first(&self, has_timeout: bool) -> Option<String> {
        self.0.iter().find_map(|(member, surplus)| {
            let of_kind = surplus.iter().filter(|surplus| surplus.has_timeout == has_timeout);
            let texts: Vec<&str> = of_kind.map(|surplus| surplus.text.as_str()).take(NAMED_MAX).collect();
            (!texts.is_empty())
                .then(|| format!("without clients, m{} keeps {}", member + 1, texts.join("; ")))
        })
    }
}

pub struct Leaks<'a> {
    cluster: &'a Cluster,
    logs: &'a WrittenLogs,
    folders: &'a Folders,
    /// If set, also check that all budgets are released and all calls complete, except the calls of these clients.
    patient_clients: Option<[u32; 2]>,
    suspects: Suspects,
    /// The applied index, and the collection sizes after replaying the log up to it, if the whole log is known.
    fresh: Option<(u64, Option<CollectionSizes>)>,
}

impl<'a> Leaks<'a> {
    pub fn new(
        cluster: &'a Cluster,
        logs: &'a WrittenLogs,
        folders: &'a Folders,
        patient_clients: Option<[u32; 2]>,
    ) -> Leaks<'a> {
        Leaks { cluster, logs, folders, patient_clients, suspects: Suspects::default(), fresh: None }
    }

    /// Checks a cluster that has converged and has no clients. Members get `patience_ns` to finish their work.
    pub async fn check(mut self, patience_ns: u64) -> Option<String> {
        // Check before stepping the clocks: a step can depose the leader, which would hide leaks in leader-only state.
        self.sample_while(false, patience_ns).await;
        if let Some(text) = self.suspects.first(false) {
            return Some(text);
        }
        for step in 1..=STEPS_MAX {
            self.suspects.first(true)?;
            self.step_clocks();
            let heartbeats_ns = 4 * self.cluster.settings().heartbeat.as_nanos();
            self.sample_while(true, if step < STEPS_MAX { heartbeats_ns } else { patience_ns }).await;
        }
        self.suspects.first(true)
    }

    fn step_clocks(&self) {
        self.cluster.handle().enter(|world| {
            world.record(&Event::Harness { line: "all clocks step forward, so that timeouts pass" });
            world.count("judged: leaks after timeouts");
            for member in 0..world.len() {
                world.set_clock(member, |clock, now| {
                    clock.step(now, STEP_NS.max(self.cluster.settings().auto_compaction.patience_ns()))
                });
            }
        });
    }

    /// Samples at growing intervals, until no suspect with this `has_timeout` is left or `patience_ns` has passed.
    async fn sample_while(&mut self, has_timeout: bool, patience_ns: u64) {
        let handle = self.cluster.handle();
        let deadline = handle.now() + patience_ns;
        for pauses in 0.. {
            self.sample().await;
            if self.suspects.first(has_timeout).is_none()
                || handle.now() >= deadline
                || self.cluster.has_violation()
            {
                return;
            }
            // Shift the phase: samples at multiples of the heartbeat interval could all hit the same periodic work.
            let heartbeat_ns = self.cluster.settings().heartbeat.as_nanos();
            let shift_ns = self.patient_clients.map_or(0, |_| heartbeat_ns / 7);
            handle.sleep(pauses * heartbeat_ns + shift_ns).await;
        }
    }

    async fn sample(&mut self) {
        let (cluster, living) = (self.cluster, self.cluster.living());
        self.suspects.0.retain(|&member, _| living.contains(&member) && cluster.node(member).is_some());
        let members: Vec<Slot> = living.into_iter().filter(|&it| !self.suspects.is_cleared(it)).collect();
        for (node, _) in members.iter().filter_map(|&member| cluster.node(member)) {
            node.request_sizes();
        }
        // Every heartbeat causes a turn. A member that takes no turn in this time is left out of the sample.
        cluster.handle().sleep(2 * cluster.settings().heartbeat.as_nanos()).await;
        self.replay();
        for member in members {
            let Some((node, life)) = cluster.node(member) else { continue };
            let Some(sizes) = node.collection_sizes() else { continue };
            let fresh = self.fresh.as_ref().and_then(|(_, sizes)| sizes.as_ref());
            let mut surplus = Bounds::of(cluster, &node.latest().view, fresh).surplus(&sizes);
            if let Some(patient) = self.patient_clients {
                // A throttled compaction may take minutes. Its waiters count as a surplus once it has ended.
                let mut compactions = 0..sizes.get("compactions").copied().unwrap_or(0);
                let (excused, calls): (Vec<_>, Vec<_>) = cluster
                    .open_calls(member, life)
                    .into_iter()
                    .partition(|(client, _)| patient.contains(client) || compactions.next().is_some());
                let calls =
                    calls.iter().map(|(client, method)| format!("a call of c{client} ({method}) waiting"));
                let used = node.capacity_in_use().into_iter().filter(|(name, used)| {
                    *used > if name.ends_with("calls in flight") { excused.len() as u64 } else { 0 }
                });
                let texts = calls.chain(used.map(|(name, _)| format!("a part of {name} taken")));
                surplus.extend(texts.map(|text| Surplus { name: text.clone(), text, has_timeout: true }));
            }
            let catchup_entries = node.config().snapshot_catchup_entries;
            let is_first = !self.suspects.0.contains_key(&member);
            cluster.handle().enter(|world| {
                surplus.extend(self.folders.surplus(member, world.disk(member), catchup_entries));
                if is_first {
                    world.count("judged: members for leaks");
                }
            });
            self.suspects.sampled(member, surplus);
        }
    }

    /// Recomputes the collection sizes of a fresh start, if the log has grown.
    fn replay(&mut self) {
        let Some((_, update)) = self.cluster.updates().next() else { return };
        let applied = update.raft_status.applied;
        if self.fresh.as_ref().is_none_or(|(known, _)| *known != applied) {
            let sizes = self.logs.log(self.cluster).map(|log| {
                let mut state = self.logs.replay(self.cluster, &log);
                while !state.store.compact_step(usize::MAX) {}
                collection_sizes(&state)
            });
            self.fresh = Some((applied, sizes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn surplus(names: &[&str]) -> Vec<Surplus> {
        let one = |name: &&str| Surplus { name: (*name).into(), text: (*name).into(), has_timeout: false };
        names.iter().map(one).collect()
    }

    #[test]
    fn only_a_surplus_in_every_sample_is_a_leak() {
        let mut suspects = Suspects::default();
        assert!(!suspects.is_cleared(1));
        suspects.sampled(1, surplus(&["a", "b"]));
        suspects.sampled(1, surplus(&["c", "b"]));
        assert_eq!(suspects.first(false).as_deref(), Some("without clients, m2 keeps b"));
        assert_eq!(suspects.first(true), None);
        suspects.sampled(1, surplus(&["a", "c"]));
        assert!(suspects.is_cleared(1));
    }
}
