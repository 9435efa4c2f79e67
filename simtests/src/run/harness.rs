//! One running cluster, with everything that its actors and checkers share.
use crate::{
    check::checkers::{
        Chronicle, Expected, Leases, Modelled, Permits, Queues, Rebuilt, Retained, Statuses, Turns, Watched,
        Work, guarded_writes,
    },
    check::pace::Traffic,
    plan::Plan,
    world::client::{Client, Recorder},
    world::cluster::Cluster,
    world::flag::Flag,
    world::origin::{Beginning, Initial},
};
use detcd_runtime_sim::{Concern, Rng};

/// The client under whose number requests from before the run are recorded.
const PREDECESSOR: u32 = 596;

pub struct Harness {
    pub plan: Plan,
    pub cluster: Cluster,
    /// The history of all requests.
    pub recorder: Recorder,
    pub chronicle: Chronicle,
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
            recorder,
            chronicle: Chronicle::default(),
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
            chronicle: self.chronicle.clone(),
            leases: self.leases.clone(),
            client_settings: self.plan.client_settings.clone(),
            rng,
            member,
            user: None,
        }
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
            lists: self.cluster.roster().compared(),
            turns_granted: self.turns.count(),
            permits: self.permits.checked(),
            statuses: self.statuses.checked(),
            queue_looks: self.queues.looks(),
            compactions: self.retained.checked(),
            ..Work::default()
        }
    }
}
