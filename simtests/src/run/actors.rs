//! The actors of a run: clients, an operator, and the nemesis. To add a kind, write a function that starts it, and list
//! it.
use crate::{
    plan::heavy::PUTS_PER_TXN,
    run::harness::Harness,
    world::{
        client::{
            crowd::CrowdClient,
            heavy::HeavyClient,
            intruder::Intruder,
            lease_keeper::LeaseKeeper,
            lock_client::LockClient,
            restricted_user::{Administrator, RestrictedUser, Rules},
            status_poller::StatusPoller,
            watcher::Watcher,
        },
        membership::Operator,
        nemesis,
        workload::Workload,
    },
};
use detcd_runtime_sim::{Concern, Rng};

/// Each function starts one kind of actor, if the plan has it. Seeds depend on the order: add new kinds at the end.
const ACTORS: [fn(&Harness); 18] = [
    workload_clients,
    status_poller,
    lock_clients,
    restricted_users,
    administrator,
    watchers,
    queue_checker,
    faults,
    operator,
    collect_for_model,
    lease_keepers,
    intruder,
    crowd,
    archive_sampler,
    heavy_client,
    operations,
    space_keeper,
    lease_auditor,
];

/// Client numbers. Clients of the workload count from 0.
pub const FIRST_LOCK_CLIENT: u32 = 500;
const LEASE_AUDITOR: u32 = 536;
const SPACE_KEEPER: u32 = 538;
const FIRST_OPERATION: u32 = 540;
const CROWD: u32 = 560;
const HEAVY_CLIENT: u32 = 570;
const FIRST_LEASE_KEEPER: u32 = 590;
const STATUS_POLLER: u32 = 597;
pub const OPERATOR: u32 = 598;
const ADMINISTRATOR: u32 = 599;
const FIRST_RESTRICTED_USER: u32 = 600;
const INTRUDER: u32 = 650;
/// Watchers have numbers of their own.
pub const FIRST_WATCHER: usize = 100;

pub fn start(harness: &Harness) {
    ACTORS.iter().for_each(|start| start(harness));
}

fn workload_clients(harness: &Harness) {
    let plan = &harness.plan;
    for number in (0..plan.clients).filter(|number| !plan.idle_clients.contains(number)) {
        let mut workload = workload(harness, number);
        workload.reuses_lease_ids = plan.has_stale_handles;
        let client = harness.client(number);
        harness.cluster.handle().spawn(client.work(workload, harness.clients_stop.reader()));
    }
}

fn status_poller(harness: &Harness) {
    if harness.plan.polls_status {
        let has_election = !harness.plan.lock_clients.is_empty();
        let poller = StatusPoller { client: harness.client(STATUS_POLLER), has_election };
        harness.cluster.handle().spawn(poller.work(harness.clients_stop.reader()));
    }
}

fn lock_clients(harness: &Harness) {
    for (number, &contest) in (FIRST_LOCK_CLIENT..).zip(&harness.plan.lock_clients) {
        let client = LockClient::new(harness.client(number), contest, &harness.plan);
        harness.cluster.handle().spawn(client.work(harness.clients_stop.reader()));
    }
}

fn user_names(harness: &Harness) -> Vec<String> {
    (0..harness.plan.users).map(|number| format!("user{number}")).collect()
}

fn restricted_users(harness: &Harness) {
    for (number, name) in (FIRST_RESTRICTED_USER..).zip(user_names(harness)) {
        let user = RestrictedUser::new(harness.client(number), name, users_workload(harness, number));
        harness.cluster.handle().spawn(user.work(harness.clients_stop.reader()));
    }
}

fn administrator(harness: &Harness) {
    let users = user_names(harness);
    if !users.is_empty() {
        let rules = Rules::new(users, harness.plan.has_intruder, harness.plan.has_full_grammar);
        let administrator = Administrator { client: harness.client(ADMINISTRATOR), rules };
        harness.cluster.handle().spawn(administrator.work(harness.clients_stop.reader()));
    }
}

fn intruder(harness: &Harness) {
    if harness.plan.has_intruder && harness.plan.users > 0 {
        let intruder = Intruder::new(
            harness.client(INTRUDER),
            user_names(harness),
            users_workload(harness, INTRUDER + 1),
        );
        harness.cluster.handle().spawn(intruder.work(harness.clients_stop.reader()));
    }
}

fn watchers(harness: &Harness) {
    let mut number = FIRST_WATCHER;
    for group in harness.watch_histories.chunk_by(|_, next| next.options().joins) {
        let rng = Rng::split(harness.plan.seed, Concern::Workload, 1_900 + number as u64);
        let (cluster, observers) = (harness.cluster.clone(), harness.observers(harness.leases.clone()));
        let closes_streams = harness.plan.checks_leaks;
        let watcher = Watcher { number, cluster, observers, rng, histories: group.to_vec(), closes_streams };
        number += group.len();
        harness.cluster.handle().spawn(watcher.work(harness.observers_stop.reader()));
    }
}

fn queue_checker(harness: &Harness) {
    let (queues, cluster) = (harness.queues.clone(), harness.cluster.clone());
    harness.cluster.handle().spawn(queues.watch(cluster, harness.observers_stop.reader()));
}

fn faults(harness: &Harness) {
    let faults = nemesis::inject(harness.cluster.clone(), harness.plan.faults.clone());
    harness.cluster.handle().spawn(faults);
}

fn operator(harness: &Harness) {
    if harness.changes_members() {
        let operator =
            Operator { client: harness.client(OPERATOR), unsure: harness.membership_unsure.clone() };
        let steps = harness.plan.membership_changes.clone();
        harness.cluster.handle().spawn(operator.work(steps, harness.clients_stop.reader()));
    }
}

fn collect_for_model(harness: &Harness) {
    if harness.plan.has_model {
        let (model_comparison, cluster) = (harness.model_comparison.clone(), harness.cluster.clone());
        let stopped = harness.clients_stop.reader();
        harness.cluster.handle().spawn(model_comparison.collect(cluster, harness.plan.storm_ns, stopped));
    }
}

fn lease_keepers(harness: &Harness) {
    for number in (FIRST_LEASE_KEEPER..).take(harness.plan.lease_keepers as usize) {
        let keeper = LeaseKeeper { client: harness.client(number) };
        harness.cluster.handle().spawn(keeper.work(harness.clients_stop.reader()));
    }
}

fn crowd(harness: &Harness) {
    if let Some(crowd) = harness.plan.crowd {
        let client = CrowdClient { client: harness.client(CROWD), crowd, keys: harness.plan.keys };
        harness.cluster.handle().spawn(client.work());
    }
}

fn archive_sampler(harness: &Harness) {
    if let Some(archive) = harness.archive.clone() {
        harness.cluster.handle().spawn(archive.sample(harness.cluster.clone(), harness.plan.storm_ns));
    }
}

fn heavy_client(harness: &Harness) {
    if let Some(heavy) = harness.plan.heavy {
        let client = HeavyClient::new(harness.client(HEAVY_CLIENT), heavy, harness.plan.record_ns.clone());
        harness.cluster.handle().spawn(client.work());
    }
}

fn operations(harness: &Harness) {
    // The bounds on the work of a turn allow for no larger request.
    let puts_per_txn = if harness.plan.heavy.is_some() { PUTS_PER_TXN as usize } else { 128 };
    for (number, &planned) in (FIRST_OPERATION..).zip(&harness.plan.operations) {
        let operation = harness.client(number).operate(planned, puts_per_txn);
        harness.cluster.handle().spawn(async { operation.await.unwrap_or_default() });
    }
}

fn workload(Harness { plan, .. }: &Harness, number: u32) -> Workload {
    Workload::new(number, plan.keys, plan.large_permille, plan.mix.clone())
}

fn users_workload(harness: &Harness, number: u32) -> Option<Workload> {
    harness.plan.has_full_grammar.then(|| workload(harness, number))
}

fn space_keeper(harness: &Harness) {
    if harness.plan.may_overfill {
        harness.cluster.handle().spawn(harness.client(SPACE_KEEPER).keep_space());
    }
}

fn lease_auditor(harness: &Harness) {
    if harness.plan.has_full_grammar && harness.expected().leases {
        harness.cluster.handle().spawn(harness.client(LEASE_AUDITOR).audit_leases());
    }
}
