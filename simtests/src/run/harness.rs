//! One running cluster, with everything that its actors and checkers share.
use crate::{
    check::{
        archive::ArchiveCheck,
        checkers::{
            Access, Countdown, Expected, Leases, LockGrants, Membership, ModelComparison, Permissions,
            Queues, Retention, ReusedLeases, ShownRevisions, Statuses, Work, WrittenLogs, guarded_writes,
            watches::NoBrokenWatch,
        },
        invariants::NoVoteWithoutTail,
        leaks::Folders,
        pace::{CLIENT_LINK, Traffic},
        probes::ClientProbes,
        stalls::NoLostLease,
    },
    plan::{Plan, clients::ClientSettings},
    world::{
        client::{Client, HistoryRecorder, events::ClientObservers, watcher::WatchHistory},
        cluster::Cluster,
    },
};
use detcd_runtime_sim::{Concern, Latency, Rng, Slot};
use detcd_testkit::{
    flag::Flag,
    origin::{InitialData, InitialStore},
};
use std::sync::Arc;

/// The client under whose number requests from before the run are recorded.
const PREDECESSOR: u32 = 596;

pub struct Harness {
    pub plan: Plan,
    pub cluster: Cluster,
    /// The history of all requests.
    pub recorder: HistoryRecorder,
    pub revisions: ShownRevisions,
    pub membership: Membership,
    pub leases: Leases,
    pub reused_leases: ReusedLeases,
    pub lock_grants: LockGrants,
    pub statuses: Statuses,
    pub permissions: Permissions,
    pub access: Access,
    pub queues: Queues,
    pub watch_histories: Vec<WatchHistory>,
    pub written_logs: WrittenLogs,
    pub retention: Retention,
    pub lost_tails: NoVoteWithoutTail,
    pub model_comparison: ModelComparison,
    /// The store before the first request.
    pub initial: InitialStore,
    /// Set at the end of the storm: clients send no more requests.
    pub clients_stop: Flag,
    /// Set after the last check: watchers and observers end.
    pub observers_stop: Flag,
    /// Set while the outcome of a membership change is not known.
    pub membership_unsure: Flag,
    pub traffic: Traffic,
    pub folders: Folders,
    pub archive: Option<ArchiveCheck>,
}

impl Harness {
    /// With `records`, requests and watch streams are kept with their simulated times.
    pub fn new(plan: Plan, cluster: Cluster, initial_data: Option<&InitialData>, records: bool) -> Harness {
        let recorder = if records {
            HistoryRecorder::timed(cluster.handle().clone())
        } else {
            HistoryRecorder::default()
        };
        for (request, outcome) in initial_data.map_or(&[][..], |initial_data| &initial_data.pending) {
            recorder.witness(PREDECESSOR, request.clone(), outcome.clone());
        }
        let leases = Leases::default();
        leases.expect(
            plan.has_leadership_transfers() || !plan.membership_changes.is_empty(),
            plan.stops_clocks(),
            plan.fills_leaders() || plan.users > 0,
        );
        let watch_histories: Vec<WatchHistory> =
            plan.watchers.iter().cloned().map(WatchHistory::new).collect();
        if records {
            watch_histories.iter().for_each(WatchHistory::keep_streams);
        }
        Harness {
            archive: plan.archive.as_ref().map(|archive| ArchiveCheck::new(plan.seed, archive, &cluster)),
            plan,
            cluster,
            revisions: ShownRevisions::new(recorder.clone()),
            recorder,
            membership: Membership::default(),
            leases,
            reused_leases: ReusedLeases::default(),
            lock_grants: LockGrants::default(),
            statuses: Statuses::default(),
            permissions: Permissions::default(),
            access: Access::default(),
            queues: Queues::default(),
            watch_histories,
            written_logs: initial_data.map(WrittenLogs::starting_from).unwrap_or_default(),
            retention: Retention::default(),
            lost_tails: NoVoteWithoutTail::default(),
            model_comparison: initial_data.map(ModelComparison::starting_from).unwrap_or_default(),
            initial: initial_data.map(|initial_data| initial_data.initial.clone()).unwrap_or_default(),
            clients_stop: Flag::default(),
            observers_stop: Flag::default(),
            membership_unsure: Flag::default(),
            traffic: Traffic::default(),
            folders: Folders::default(),
        }
    }

    /// A client with a dedicated generator, at a random member.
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
            cancels: false,
            wave_ns: 0,
        };
        Client {
            number,
            cluster: self.cluster.clone(),
            recorder: self.recorder.clone(),
            observers: self.observers(Leases::without_renewals()),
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
            Box::new(self.permissions.clone()),
            Box::new(self.access.clone()),
            Box::new(self.revisions.clone()),
            Box::new(self.membership.clone()),
            Box::new(leases),
            Box::new(self.reused_leases.clone()),
            Box::new(self.statuses.clone()),
            Box::new(self.lock_grants.clone()),
            Box::new(self.queues.clone()),
            Box::new(self.model_comparison.clone()),
            Box::new(NoBrokenWatch),
            Box::new(Countdown::default()),
            Box::new(NoLostLease { is_fault_free: self.plan.is_fault_free() }),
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

    /// Whether the checkers have had less to check than the plan requires.
    pub fn lacks_work(&self) -> bool {
        let writes = || self.revisions.records().range(self.initial.revision + 1..).count() as u64;
        self.plan.answers_min > 0
            && (self.recorder.acked() < self.plan.answers_min
                || !Work { writes: writes(), ..self.work() }.idle(&self.expected()).is_empty())
    }

    /// How much each checker had to check.
    pub fn work(&self) -> Work {
        let (lease_promises, lease_ends) = self.leases.checked();
        Work {
            revisions_compared: self.revisions.compared(),
            watches: self.watch_histories.iter().map(WatchHistory::times_opened).sum(),
            watch_events: self.watch_histories.iter().map(WatchHistory::events).sum(),
            lease_promises,
            lease_ends,
            guarded_writes: guarded_writes(&self.revisions.records()),
            lists: self.membership.compared(),
            turns_granted: self.lock_grants.count(),
            permits: self.permissions.checked(),
            statuses: self.statuses.checked(),
            queue_looks: self.queues.samples(),
            compactions: self.retention.checked(),
            ..Work::default()
        }
    }
}
