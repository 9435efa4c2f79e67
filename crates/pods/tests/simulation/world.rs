//! The simulated state, the StatefulSet and the kubelet.
use crate::{
    executor::Process,
    helm::{Hook, RestoreJob},
    raft::{Data, Group},
};
use detcd_pods::{Pods, Spec, Status};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng as _, SeedableRng as _},
};
use std::collections::BTreeSet;

pub const PODS_MAX: u8 = 5;
const TICK_MS: u64 = 500;
const POLL_TIMEOUT_MS: u64 = 2_000;

/// An ordinal's claim and pod.
#[derive(Default)]
pub struct Slot {
    pub data: Option<Data>,
    pub has_retired_data: bool,
    /// The mounted copy of the ConfigMap; `None` without a pod.
    pub mounted: Option<Spec>,
    pub mounted_until: u64,
    pub process: Option<Process>,
    pub down_until: u64,
    /// Until this time, the pod reaches only other partitioned pods.
    pub partitioned_until: u64,
}

/// Each pod responds to a poll at its own time.
pub struct Poll {
    pending: Vec<(u8, u64)>,
    pub pods: Pods,
}

pub struct World {
    rng: ChaCha8Rng,
    pub now: u64,
    pub events: Vec<String>,
    slots: [Slot; PODS_MAX as usize],
    /// The StatefulSet's size, which `kubectl scale` changes without the ConfigMap.
    pub replicas: u8,
    pub config_map: Spec,
    pub releases: Vec<Spec>,
    pub hook: Option<Hook>,
    pub job: Option<RestoreJob>,
    /// Oldest first.
    pub groups: Vec<Group>,
    pub started_ids: BTreeSet<u64>,
    last_id: u64,
    /// The last time at which a pod started, stopped or changed its side of a partition.
    pub disturbed_at: u64,
    /// For each ordinal, the last time at which a hook asked to remove its member.
    pub dismissed_at: [Option<u64>; PODS_MAX as usize],
    /// Bounds the delay of a response or an action.
    pub delay_ms: u64,
    config_lag_ms: u64,
    /// Whether peers tell a member of its removal. A member that knows no current peer is never told.
    pub reports_removals: bool,
}

impl World {
    pub fn new(seed: u64) -> World {
        let peer_url = "http://etcd-{ordinal}:2380".parse().expect("the URL has the placeholder");
        let mut world = World {
            rng: ChaCha8Rng::seed_from_u64(seed),
            now: 0,
            events: Vec::new(),
            slots: Default::default(),
            replicas: 0,
            config_map: Spec { peer_url, replicas: 0, generation: 0, survivor: None },
            releases: Vec::new(),
            hook: None,
            job: None,
            groups: Vec::new(),
            started_ids: BTreeSet::new(),
            last_id: 0,
            disturbed_at: 0,
            dismissed_at: Default::default(),
            delay_ms: 0,
            config_lag_ms: 0,
            reports_removals: false,
        };
        world.delay_ms = world.pick(&[1, 1_000, POLL_TIMEOUT_MS]);
        world.config_lag_ms = world.pick(&[2_000, 20_000, 120_000]);
        world.reports_removals = world.below(3) > 0;
        world
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }

    /// A time within the next `span_ms`.
    pub fn within(&mut self, span_ms: u64) -> u64 {
        self.now + self.below(span_ms)
    }

    pub fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub fn log(&mut self, event: String) {
        self.events.push(format!("{:>7} {event}", self.now));
    }

    pub fn slot(&self, pod: u8) -> &Slot {
        &self.slots[usize::from(pod)]
    }

    pub fn slot_mut(&mut self, pod: u8) -> &mut Slot {
        &mut self.slots[usize::from(pod)]
    }

    pub fn is_partitioned(&self, pod: u8) -> bool {
        self.now < self.slot(pod).partitioned_until
    }

    pub fn stop(&mut self, pod: u8, down_ms: u64) {
        self.slot_mut(pod).process = None;
        self.slot_mut(pod).down_until = self.within(down_ms);
        self.disturbed_at = self.now;
    }

    pub fn delete_claim(&mut self, pod: u8) {
        self.log(format!("claim {pod} is deleted"));
        *self.slot_mut(pod) = Slot::default();
        self.stop(pod, 10_000);
        // Scheduling a pod and provisioning its volume take longer than a poll.
        self.slot_mut(pod).down_until += POLL_TIMEOUT_MS;
    }

    pub fn scale(&mut self, replicas: u8) {
        for pod in replicas.min(self.replicas)..replicas.max(self.replicas) {
            self.stop(pod, 10_000);
            self.slot_mut(pod).mounted = None;
        }
        self.replicas = replicas;
    }

    pub fn tick(&mut self) {
        self.now += TICK_MS;
        for pod in 0..self.replicas {
            if self.slot(pod).mounted.is_none() || self.now >= self.slot(pod).mounted_until {
                self.slot_mut(pod).mounted = Some(self.config_map.clone());
                self.slot_mut(pod).mounted_until = self.within(self.config_lag_ms);
            }
            if self.now.abs_diff(self.slot(pod).partitioned_until) <= TICK_MS {
                self.disturbed_at = self.now;
            }
        }
        let first = self.below(PODS_MAX.into()) as u8;
        (first..PODS_MAX).chain(0..first).for_each(|pod| self.step_pod(pod));
        self.step_raft();
        self.step_hook();
        self.step_job();
    }

    pub fn begin_poll(&mut self, count: u8, me: Option<(u8, Status)>) -> Poll {
        let pods = Pods::from_iter(me);
        let others = (0..count.min(PODS_MAX)).filter(|pod| !pods.contains_key(pod));
        Poll { pending: others.map(|pod| (pod, self.within(self.delay_ms))).collect(), pods }
    }

    /// Collects the responses that are due. True once the poll is complete.
    pub fn advance_poll(&mut self, poll: &mut Poll, is_partitioned: bool, announces: Option<u8>) -> bool {
        let now = self.now;
        for (pod, _) in poll.pending.extract_if(.., |(_, due)| *due <= now) {
            if let Some(status) = self.status(pod).filter(|_| self.is_partitioned(pod) == is_partitioned) {
                poll.pods.insert(pod, status);
                if let Some(replicas @ 1..) = announces {
                    self.process(pod).controller.announce(replicas, now);
                }
            }
        }
        poll.pending.is_empty()
    }
}
