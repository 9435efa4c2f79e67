//! One running cluster, with everything that its actors and checkers share.
use crate::{
    check::checkers::{
        Chronicle, Expected, Leases, Membership, Modelled, Permits, Queues, Rebuilt, Retained, Statuses,
        Turns, Work, guarded_writes, watches::NoBrokenWatch,
    },
    check::pace::{CLIENT_LINK, Traffic},
    check::probes::ClientProbes,
    plan::{Plan, clients::ClientSettings},
    world::client::{Client, Recorder, events::ClientObservers, watcher::Watched},
    world::cluster::Cluster,
    world::flag::Flag,
    world::origin::{Beginning, Initial},
};
use detcd_runtime_sim::{Concern, Latency, Rng, Slot};
use std::sync::Arc;

/// The client under whose number requests from before the run are recorded.
const PREDECESSOR: u32 = 596;

pub struct Harness {
    pub plan: Plan,
    pub cluster: Cluster,
    /// The history of all requests.
    pub recorder: Recorder,
    pub chronicle: Chronicle,
    pub membership: Membership,
    pub leases: Leases,
    pub turns: Turns,
    pub statuses: Statuses,
    pub permits: Permits,
    pub queues: Queues,
    pub watched: Vec<Watched>,
    pub rebuilt: Rebuilt,
    pub retained: Retained,
    pub modelled: Modelled,
    /// The store before the first request.
    pub initial: Initial,
    /// Set at the end of the storm: clients send no more requests.
    pub clients_stop: Flag,
    /// Set after the last check: watchers and observers end.
    pub observers_stop: Flag,
    /// Set while the outcome of a membership change is not known.
    pub membership_unsure: Flag,
    pub traffic: Traffic,
}

impl Harness {
    /// `records`: requests and watch streams are kept with their simulated times.
    pub fn new(plan: Plan, cluster: Cluster, beginning: Option<&Beginning>, records: bool) -> Harness {
        let recorder = if records { Recorder::timed(cluster.handle().clone()) } else { Recorder::default() };
        for (request, outcome) in beginning.map_or(&[][..], |beginning| &beginning.pending) {
            recorder.witness(PREDECESSOR, request.clone(), outcome.clone());
        }
        let leases = Leases::default();
        leases.expect(
            plan.has_leadership_transfers() || !plan.membership_changes.is_empty(),
            plan.stops_clocks(),
            plan.fills_leaders() || plan.users > 0,
        );
        let watched: Vec<Watched> = plan.watchers.iter().cloned().map(Watched::new).collect();
        if records {
            watched.iter().for_each(Watched::keep_streams);
        }
        Harness {
            plan,
            cluster,
            chronicle: Chronicle::new(recorder.clone()),
            recorder,
            membership: Membership::default(),
            leases,
            turns: Turns::default(),
            statuses: Statuses::default(),
            permits: Permits::default(),
            queues: Queues::default(),
            watched,
            rebuilt: beginning.map(Rebuilt::behind).unwrap_or_default(),
            retained: Retained::default(),
            modelled: beginning.map(Modelled::behind).unwrap_or_default(),
            initial: beginning.map(|beginning| beginning.initial.clone()).unwrap_or_default(),
            clients_stop: Flag::default(),
            observers_stop: Flag::default(),
            membership_unsure: Flag::default(),
            traffic: Traffic::default(),
        }
    }

    /// A client with a generator of its own, at a random member.
    pub fn client(&self, number: u32) -> Client {
        let mut rng = Rng::split(self.plan.seed, Concern::Workload, u64::from(number));
        let member = rng.index(self.cluster.len());
        Client {
            number,
            cluster: self.cluster.clone(),
            recorder: self.recorder.clone(),
            observers: self.observers(self.leases.clone()),
            client_settings: self.plan.client_settings.clone(),
            rng,
            member,
            user: None,
        }
    }

    /// A client of the final checks, with a perfect link to one member. The run's lease checker does not see its calls.
    pub fn final_client(&self, number: u32, member: Slot, generator: u64, timeout_ns: u64) -> Client {
        let client_settings = ClientSettings {
            link: CLIENT_LINK,
            loss_permille: 0,
            timeout_ns,
            think: Latency::new(0, 0, 0, 0),
            stay_permille: 1000,
            speed_spread_permille: 0,
        };
        Client {
            number,
            cluster: self.cluster.clone(),
            recorder: self.recorder.clone(),
            observers: self.observers(Leases::default()),
            client_settings,
            rng: Rng::split(self.plan.seed, Concern::Workload, generator),
            member,
            user: None,
        }
    }

    /// The checkers that observe a client. If one event breaks several rules, the first of them gives the verdict.
    pub fn observers(&self, leases: Leases) -> ClientObservers {
        ClientObservers(Arc::new([
            Box::new(ClientProbes),
            Box::new(self.permits.clone()),
            Box::new(self.chronicle.clone()),
            Box::new(self.membership.clone()),
            Box::new(leases),
            Box::new(self.statuses.clone()),
            Box::new(self.turns.clone()),
            Box::new(self.queues.clone()),
            Box::new(NoBrokenWatch),
        ]))
    }

    pub fn changes_members(&self) -> bool {
        self.plan.settings.spares > 0
    }

    /// Which checkers the plan gives work to.
    pub fn expected(&self) -> Expected {
        let plan = &self.plan;
        Expected {
            several_members: plan.settings.members > 1,
            watches: !plan.watchers.is_empty(),
            leases: plan.mix.lease > 0 || !plan.lock_clients.is_empty(),
            turns: !plan.lock_clients.is_empty(),
            users: plan.users > 0,
            membership_changes: self.changes_members(),
        }
    }

    /// How much each checker had to check.
    pub fn work(&self) -> Work {
        let (lease_promises, lease_ends) = self.leases.checked();
        Work {
            revisions_compared: self.chronicle.compared(),
            watches: self.watched.iter().map(Watched::times_opened).sum(),
            watch_events: self.watched.iter().map(Watched::events).sum(),
            lease_promises,
            lease_ends,
            guarded_writes: guarded_writes(&self.chronicle.records()),
            lists: self.membership.compared(),
            turns_granted: self.turns.count(),
            permits: self.permits.checked(),
            statuses: self.statuses.checked(),
            queue_looks: self.queues.looks(),
            compactions: self.retained.checked(),
            ..Work::default()
        }
    }
}
