//! Requests that are malformed, too large, or beyond the worker pool, the memory or the quota.
use super::{
    load::Client,
    rig::{Check, Node, Rig, Shared, ensure, ensure_eq, varied},
    setup::grant_leases,
};
use detcd_core::{ClientError, Config, MemoryBudget, Span};
use detcd_driver::{ArchiveSettings, ArchiveTarget};
use detcd_proto::{
    authpb::UserAddOptions,
    etcdserverpb::{self as pb, range_request::SortTarget, request_op::Request},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{delete, get, get_all, grant, key, message, put, txn},
};
use futures_util::{
    FutureExt as _,
    future::{join, join_all},
};
use std::sync::Arc;

pub const PROPERTY: Property = Property {
    name: "refusals",
    rule: "a request is refused if and only if it exceeds a limit, and a refused request has no effect",
    share: 20,
    expected: &["refusals: memory is tight"],
    play: |context| Rig::play(context, 1, play),
};

const KEYS: u64 = 12;
const VALUE_BYTES: usize = 2_000;
const LEASE: i64 = 1;

/// `expect!(error; calls)`: each call fails with this error, or succeeds if it is `None`.
macro_rules! expect {
    ($error:expr; $($call:expr),+ $(,)?) => {
        $(ensure_eq(stringify!($call), $call.await.err(), Option::<ClientError>::from($error))?;)+
    };
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let budget = MemoryBudget { unread: 16_000, writes: 8_000, ..MemoryBudget::from_limit(2_000_000) };
    let mut config = Config {
        max_request_bytes: rng.between(3_000, 6_000) as usize,
        max_txn_ops: rng.between(2, 6) as usize,
        memory: Some(budget),
        ..rig.config(1)
    };
    let limits = &mut config.limits;
    (limits.pool.jobs, limits.pool.jobs_waiting, limits.reads.inline_records) =
        (rng.between(1, 3) as usize, 64, 4);
    let node = rig.boot(0, &config).await?;
    grant_leases(&node, 5).await?;
    for number in 0..KEYS {
        node.put(pb::PutRequest { lease: LEASE, ..put(number, VALUE_BYTES) }).await?;
    }
    let applied = node.latest().raft_status.applied;
    check_malformed(&node, rng).await?;
    check_cancelled_stream(&node).await?;
    rig.sleep_ms(1).await;
    check_pool(rig, &node, rng).await?;
    check_unread_budget(rig, &node, budget, rng).await?;
    ensure_eq("the log index after refusals", node.latest().raft_status.applied, applied)?;

    // With room, one response of all keys fits, and two do not: a leaked reservation shows.
    let is_tight = rng.coin();
    let used = if is_tight { budget.limit } else { budget.admission_threshold() - 40_000 };
    rig.enter(|world| world.overrides.memory_used = Some(used));
    rig.settle().await;
    ensure_eq("the memory in use", node.memory_used(), Some(used))?;
    ensure_eq(
        "warnings of memory",
        rig.logged(0, "Warn memory is close to its limit"),
        usize::from(is_tight),
    )?;
    if !is_tight {
        check_small_requests(rig, &node, budget).await?;
    }
    check_large_responses(&node, is_tight).await?;
    check_incoming(&node, budget, used, rng)?;
    if is_tight {
        rig.count("refusals: memory is tight");
        check_waiting_writes(&node, rng).await?;
    }
    expect!(None; node.put(put(0, config.max_request_bytes - 40)), node.delete_range(delete(1, KEYS, false)));

    if is_tight && rng.coin() {
        return check_strangers(&node).await;
    }
    if is_tight && rng.permille(300) {
        return check_response_switch(rig, config, budget, rng.coin()).await;
    }
    check_no_space(rig, config, budget, rng).await
}

/// While memory is tight, a stalled stream is cancelled unless that protection is switched off.
async fn check_response_switch(rig: &Rig, config: Config, budget: MemoryBudget, is_on: bool) -> Check {
    let unread = if is_on { budget.unread } else { MemoryBudget::UNLIMITED };
    let node = rig.boot(0, &Config { memory: Some(MemoryBudget { unread, ..budget }), ..config }).await?;
    let account = node.unread_budget().open_account(0);
    account.on_cancel(|| {});
    account.set_transport_bytes(100);
    rig.sleep_ms(3 * node.config().election_timeout.as_millis()).await;
    ensure_eq("cancelled streams", node.meters().streams_cancelled.get(), is_on.into())
}

/// A caller without a login learns nothing about sizes, and causes no estimate, charge or entry.
async fn check_strangers(node: &Node) -> Check {
    for number in 0..KEYS {
        node.put(put(number, VALUE_BYTES)).await?;
    }
    let (name, options) = (String::from("root"), Some(UserAddOptions { no_password: true }));
    node.user_add(message!(pb::AuthUserAddRequest { name: name.clone(), options })).await?;
    node.user_grant_role(pb::AuthUserGrantRoleRequest { user: name.clone(), role: name }).await?;
    node.auth_enable(Default::default()).await?;
    let state = || (node.latest().raft_status.applied, node.meters().memory_refusals.get());
    let before = state();
    expect! {
        ClientError::UserEmpty;
        node.delete_range(delete(0, KEYS, true)), node.delete_range(delete(98, 99, true)), node.range(get_all()),
        node.txn(txn([Request::RequestRange(get_all())])), node.txn(txn([Request::RequestDeleteRange(delete(0, KEYS, true))])),
        node.range_stream(get_all()), node.put(put(0, 1)), node.lease_revoke(pb::LeaseRevokeRequest { id: LEASE }),
    }
    ensure_eq("the log and the refusals for memory", state(), before)
}

/// The state exceeds the quota or its part of the memory. Only the alarm may take space in the log.
async fn check_no_space(rig: &Rig, config: Config, budget: MemoryBudget, rng: &mut Rng) -> Check {
    rig.enter(|world| world.overrides.memory_used = None);
    let (is_quota, stays_alone) = (rng.coin(), rng.permille(200));
    if stays_alone {
        let settings = ArchiveSettings { stays_alone, ..Default::default() };
        let target = move |_| ArchiveTarget {
            store: Arc::new(detcd_archive::Memory::default()),
            settings,
            directory: 0,
        };
        rig.enter(|world| world.archive = Some(Arc::new(target)));
    }
    let memory = (!is_quota).then_some(MemoryBudget { state: 1, ..budget });
    let node = rig.boot(0, &Config { quota_backend_bytes: is_quota.into(), memory, ..config }).await?;
    if is_quota {
        node.admit_incoming_request(u64::MAX)?;
    } else {
        // Only a growing state raises the alarm.
        write(&node, 60).await;
        rig.until("the alarm is raised", || !node.latest().view.alarms.is_empty()).await?;
    }
    let applied = node.latest().raft_status.applied;
    for number in rng.shuffled(vec![50, 51, 52]) {
        ensure_eq("a write without space", write(&node, number).await, Some(ClientError::NoSpace))?;
        ensure_eq(
            "the entries of refused writes",
            node.latest().raft_status.applied - applied,
            is_quota.into(),
        )?;
    }
    expect!(None; node.range(get(0)), node.txn(txn([Request::RequestRange(get(0))])), node.delete_range(delete(0, 1, true)));
    let learner = pb::MemberAddRequest { peer_urls: vec![detcd_runtime_sim::peer_url(1)], is_learner: true };
    ensure(
        "a member that restores itself stays alone",
        !stays_alone || matches!(node.member_add(learner).await, Err(ClientError::NotBuilt(_))),
    )
}

/// One of the three kinds of writes that take space.
async fn write(node: &Node, number: u64) -> Option<ClientError> {
    match number % 3 {
        0 => node.put(put(number, 100)).await.err(),
        1 => node.txn(txn([Request::RequestPut(put(number, 100))])).await.err(),
        _ => node.lease_grant(grant(number as i64)).await.err(),
    }
}

/// Memory runs out while a large response is being read.
async fn check_small_requests(rig: &Rig, node: &Node, budget: MemoryBudget) -> Check {
    let mut large = Box::pin(node.range(get_all()));
    let is_charged = (&mut large).now_or_never().is_none() && node.unread_budget().used_bytes() > 0;
    ensure("a running range counts as unread", is_charged)?;
    let used = rig.enter(|world| world.overrides.memory_used.replace(budget.limit));
    let small = node.range(pb::RangeRequest { count_only: true, ..get_all() }).await;
    rig.enter(|world| world.overrides.memory_used = used);
    Ok(small.and(large.await).map(drop)?)
}

async fn check_malformed(node: &Node, rng: &mut Rng) -> Check {
    let (config, unknown) = (node.config(), rng.between(5, 99) as i32);
    let ranges = [
        (pb::RangeRequest::default(), ClientError::EmptyKey),
        (pb::RangeRequest { sort_order: unknown, ..get_all() }, ClientError::InvalidSortOption),
        (pb::RangeRequest { sort_target: unknown, ..get_all() }, ClientError::InvalidSortOption),
        (pb::RangeRequest { revision: 999, ..get_all() }, ClientError::FutureRev),
    ];
    for (range, error) in ranges {
        expect!(error.clone(); node.range(range.clone()), node.range_stream(range.clone()));
        expect!(error; node.txn(txn([Request::RequestRange(range)])));
    }
    let puts = [
        (pb::PutRequest::default(), ClientError::EmptyKey),
        (pb::PutRequest { ignore_value: true, ..put(0, 1) }, ClientError::ValueProvided),
        (pb::PutRequest { ignore_lease: true, lease: LEASE, ..put(0, 1) }, ClientError::LeaseProvided),
        (put(0, config.max_request_bytes - rng.index(8)), ClientError::RequestTooLarge),
    ];
    for (put, error) in puts {
        expect!(error.clone(); node.put(put.clone()), node.txn(txn([Request::RequestPut(put)])));
    }
    let reads = |count| txn(vec![Request::RequestRange(get(KEYS)); count]);
    expect!(None; node.txn(reads(config.max_txn_ops)));
    expect!(ClientError::TooManyOps; node.txn(reads(config.max_txn_ops + 1)));
    expect!(ClientError::TooManyOps; node.txn(txn([Request::RequestTxn(reads(config.max_txn_ops))])));
    expect!(ClientError::EmptyKey; node.delete_range(Default::default()));
    expect!(ClientError::StreamSorted; node.range_stream(pb::RangeRequest { sort_order: 2, ..get_all() }));
    expect!(ClientError::StreamFiltered; node.range_stream(pb::RangeRequest { min_mod_revision: 2, ..get_all() }));
    expect!(ClientError::MissingLeaderKey; node.proclaim(Default::default()), node.resign(Default::default()));
    expect!(ClientError::UnknownMethod; node.downgrade(message!(pb::DowngradeRequest { action: unknown })));
    for peer_urls in [vec![], vec!["http://m2:2380".into(), "m2".into()]] {
        expect!(ClientError::MemberBadURLs; node.member_add(message!(pb::MemberAddRequest { peer_urls })));
    }
    ensure(
        "an unknown alarm action fails",
        node.alarm(message!(pb::AlarmRequest { action: unknown })).await.is_err(),
    )
}

/// A cancelled read loses its pairs, so the stream must not go on without them.
async fn check_cancelled_stream(node: &Node) -> Check {
    let mut stream = node.range_stream(get_all()).await?;
    stream.next_piece().await?;
    ensure("a later piece is read on the pool", stream.next_piece().now_or_never().is_none())?;
    ensure("a stream fails after a cancelled read", stream.next_piece().await.is_err())
}

/// Fills the slots and the queue of long jobs. Cancelled jobs never start, and the rest start in order.
async fn check_pool(rig: &Rig, node: &Node, rng: &mut Rng) -> Check {
    let (limits, started, mut jobs) =
        (node.config().limits, Arc::<Shared<Vec<usize>>>::default(), Vec::new());
    for number in 0..limits.pool.jobs + limits.pool.jobs_waiting {
        let (started, busy) = (started.clone(), rig.handle.sleep(Span::secs(1).0 + number as u64));
        let mut job = Box::pin(node.offload(async move {
            started.lock().push(number);
            busy.await;
        }));
        ensure("the pool accepts a job", (&mut job).now_or_never().is_none())?;
        jobs.push((number, job));
    }
    expect! {
        ClientError::TooManyRequests;
        node.hash(), node.hash_kv(Default::default()), node.snapshot(), node.range(get_all()),
        node.range_stream(get_all()), node.txn(txn([Request::RequestRange(get_all())])), node.lease_leases(),
    }
    expect!(None; node.range(get(0)), node.range(pb::RangeRequest { limit: 4, ..get_all() }));
    rig.sleep_ms(1).await;
    ensure_eq("running jobs", started.lock().len(), limits.pool.jobs)?;
    jobs.retain(|(number, _)| *number < limits.pool.jobs || rng.permille(100));
    let numbers = Vec::from_iter(jobs.iter().map(|(number, _)| *number));
    // A job whose slot went to a later job would hang here.
    for (_, job) in jobs {
        job.await?;
    }
    started.lock().sort_unstable();
    ensure_eq("the jobs that ran", started.lock().clone(), numbers)
}

/// Slow readers hold the whole budget of unread responses, either briefly or beyond the request timeout. Only their own
/// connection waits, and only while memory is short.
async fn check_unread_budget(rig: &Rig, node: &Node, budget: MemoryBudget, rng: &mut Rng) -> Check {
    let (accounts, times_out) = ([(); 4].map(|()| node.unread_budget().open_account(0)), rng.coin());
    accounts.iter().for_each(|account| account.set_transport_bytes(u64::MAX));
    expect!(None; node.range(get_all()));
    rig.enter(|world| world.overrides.memory_used = Some(budget.admission_threshold() + budget.unread));
    rig.sleep_ms(100).await;
    let bystander = Client::new(node, "bystander", 1);
    let read = bystander.call("Range", async |node| node.range(get(0)).await);
    ensure("another connection does not wait", rig.within(10, read).await.is_some_and(|read| read.is_ok()))?;
    expect!(None; node.range(pb::RangeRequest { count_only: true, ..get_all() }));
    let hold = async move {
        for _ in 0..=if times_out { node.config().request_timeout().as_secs() } else { 0 } {
            accounts.iter().for_each(|account| account.note_progress());
            rig.sleep_ms(1_000).await;
        }
        rig.enter(|world| world.overrides.memory_used = None);
    };
    let reads = join_all([
        node.range(get(0)).map(Result::err).boxed_local(),
        node.range_stream(get_all()).map(Result::err).boxed_local(),
        node.txn(txn([Request::RequestRange(get_all())])).map(Result::err).boxed_local(),
    ]);
    ensure_eq(
        "reads behind slow readers",
        join(reads, hold).await.0,
        vec![times_out.then_some(ClientError::MemoryBusy); 3],
    )?;
    ensure_eq("the metric of refusals", node.meters().memory_refusals.get(), 3 * u64::from(times_out))
}

async fn check_large_responses(node: &Node, is_tight: bool) -> Check {
    let refusals = node.meters().memory_refusals.get();
    let sorted = || pb::RangeRequest { sort_target: SortTarget::Mod.into(), ..get_all() };
    expect! {
        None;
        node.range(get(0)), node.range(pb::RangeRequest { range_end: key(2), ..get(0) }), node.range_encoded(get_all()),
        node.range(pb::RangeRequest { keys_only: true, ..get_all() }), node.range_stream(get_all()),
    }
    expect! {
        is_tight.then_some(ClientError::NoMemory);
        node.range(get_all()), node.range_encoded(sorted()), node.range_stream(sorted()),
        node.txn(txn([Request::RequestRange(get_all())])), node.delete_range(delete(0, KEYS, true)),
    }
    ensure_eq("a key outlives its delete", node.range(get(0)).await?.count, is_tight.into())?;
    ensure_eq(
        "the metric of refusals",
        node.meters().memory_refusals.get() - refusals,
        5 * u64::from(is_tight),
    )
}

/// Small and large requests each have the share `writes`. Beyond it they need twice their size in free memory.
fn check_incoming(node: &Node, budget: MemoryBudget, used: u64, rng: &mut Rng) -> Check {
    let mut held = Vec::new();
    for _ in 0..60 {
        held.retain(|_| rng.permille(900));
        let bytes = varied("admit_incoming_request.bytes", *rng.pick(&[4_000, 4_000, 4_000, 16_000]));
        let others = bytes * held.iter().filter(|(size, _)| *size == bytes).count() as u64;
        let fits = others <= budget.writes || used + 2 * (others + bytes) <= budget.admission_threshold();
        let reservation = node.admit_incoming_request(bytes).ok();
        ensure_eq(format_args!("admission of {bytes} bytes after {others}"), reservation.is_some(), fits)?;
        held.extend(reservation.map(|reservation| (bytes, reservation)));
    }
    Ok(())
}

/// A burst fills the budget of writes in flight, then the share of waiting requests.
async fn check_waiting_writes(node: &Node, rng: &mut Rng) -> Check {
    let (applied, first) = (node.latest().raft_status.applied, rng.between(20, 22));
    let burst = join_all((first..first + 15).map(|number| write(node, number)));
    let (errors, deleted) =
        join(burst, node.txn(txn([Request::RequestDeleteRange(delete(98, 99, false))]))).await;
    ensure_eq("a delete after a burst", deleted.err(), None)?;
    let accepted = errors.iter().take_while(|error| error.is_none()).count();
    let is_split = (4..=12).contains(&accepted)
        && errors[accepted..].iter().all(|error| *error == Some(ClientError::MemoryBusy));
    ensure(format_args!("only the tail of a burst is refused: {errors:?}"), is_split)?;
    ensure_eq("the entries of a burst", node.latest().raft_status.applied - applied, accepted as u64 + 1)?;
    let _waiting = node.admit_incoming_request(9_000)?;
    ensure_eq("a write that need not wait", write(node, 42).await, None)
}
