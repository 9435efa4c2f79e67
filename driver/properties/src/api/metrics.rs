//! Each call changes exactly the metrics that describe it.
use super::rig::{Check, Node, Rig, Shared, ensure, ensure_eq, varied};
use detcd_core::{ClientError, Config, MemberId, Span, state::counters::OPERATIONS};
use detcd_driver::{
    RequestStep,
    observe::meters::{Direction, Histogram, Meters, SeenValues},
};
use detcd_proto::etcdserverpb::{self as pb, request_op::Request};
use detcd_runtime_sim::{Rng, observer, wall_nanos};
use detcd_testkit::{
    property::Property,
    requests::{compact, delete, get, get_all, grant, key, put, txn},
};
use futures_util::{FutureExt as _, future::join_all};
use std::{collections::BTreeMap, sync::Arc};

pub const PROPERTY: Property = Property {
    name: "metrics",
    rule: "counters, gauges, histograms and traces equal what a client did and saw",
    share: 25,
    expected: &[],
    play: |context| Rig::play(context, 1, play),
};

/// Makes each turn with a Raft step take this long.
struct SlowTurns(Arc<Shared<Span>>);

observer! {
    impl Observer for SlowTurns (&mut self, world) {
        Stepped { member, .. } => { world.set_clock(member, |clock, now| clock.step(now, self.0.lock().0)) }
    }
}

pub fn observations(histogram: &Histogram) -> u64 {
    histogram.buckets().iter().map(|(_, count)| count).sum()
}

/// Runs `work`, which must increase these metrics by these amounts and leave the rest unchanged.
pub async fn measure<T>(node: &Node, increases: &[(&str, u64)], work: impl Future<Output = T>) -> Check<T> {
    let before = scrape(node);
    let output = work.await;
    let after = scrape(node);
    let changes =
        after.iter().map(|(name, value)| (&name[..], value.wrapping_sub(*before.get(name).unwrap_or(&0))));
    let is_change = |(_, amount): &(&str, u64)| *amount > 0;
    let expected = BTreeMap::from_iter(increases.iter().copied().filter(is_change));
    ensure_eq("the changes of metrics", changes.filter(is_change).collect(), expected).map(|()| output)
}

/// The metrics that only requests change. A histogram appears as its number of observations.
fn scrape(node: &Node) -> BTreeMap<String, u64> {
    let (meters, tally, mut all) = (node.meters(), &node.latest().tally, BTreeMap::new());
    macro_rules! add {
        ($($counter:ident)*; $($applied:ident)*; $($histogram:ident)*) => {
            $(all.insert(stringify!($counter).to_owned(), meters.$counter.get());)*
            $(*all.entry(stringify!($applied).to_owned()).or_default() += tally.$applied;)*
            $(all.insert(stringify!($histogram).to_owned(), observations(&meters.$histogram));)*
        };
    }
    add! {
        ranges txns leases_renewed proposals_pending proposals_failed reads_failed reads_slow
        applies_slow memory_refusals;
        ranges txns puts put_bytes deletes leases_granted leases_revoked leases_expired lease_ttl_secs compactions;
        hash_duration hash_kv_duration
    }
    let mut add = |family: &str, label: &str, histograms: [&Histogram; 2]| {
        for (outcome, histogram) in ["", " failed"].into_iter().zip(histograms) {
            all.insert([family, label, outcome].concat(), observations(histogram));
        }
    };
    add("range_requests", "", [&meters.range_requests.succeeded, &meters.range_requests.failed]);
    add("range_duration", "", [&meters.range_duration.succeeded, &meters.range_duration.failed]);
    add("read_only_txns", "", [&meters.read_only_txns.succeeded, &meters.read_only_txns.failed]);
    for (at, operation) in OPERATIONS.iter().enumerate().take_while(|(_, name)| **name != "LeaseCheckpoint") {
        add(
            "request ",
            operation,
            [&meters.request_durations[at].succeeded, &meters.request_durations[at].failed],
        );
        add("apply ", operation, [&meters.apply_durations[at].succeeded, &meters.apply_durations[at].failed]);
    }
    all
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let turn = Arc::<Shared<Span>>::default();
    rig.enter(|world| world.traces_raft = true);
    let config = Config { slow_apply: Span::millis(rng.between(1, 200)), ..rig.config(1) };
    let node = rig.boot(0, &config).await?;
    let meters = node.meters();
    ensure_eq("leader changes", meters.leader_changes.get(), 1)?;
    let (id, term) = (config.me.id, node.latest().raft_status.term);
    rig.ensure_logged(0, &format!("raft.node: {id} elected leader {id} at term {term}"))?;
    rig.ensure_logged(0, "set initial cluster version")?;
    ensure_eq("the time of no compaction", meters.compacted_at_ns.get(), 0)?;
    check_writes(&node, rng).await?;
    check_reads(&node, rng).await?;
    rig.ensure_logged(0, "finished scheduled compaction")?;
    let times = [
        1,
        meters.leader_since_ns.get(),
        meters.compacted_at_ns.get(),
        rig.enter(|world| wall_nanos(world, 0)),
    ];
    ensure("the times of the election and the compaction are set", times.is_sorted())?;
    check_latency(rig, &node).await?;

    rig.enter(|world| world.add_observer(SlowTurns(turn.clone())));
    let mut slow_applies = 0;
    for took in [config.slow_apply, config.slow_apply + Span(1), config.heartbeat_interval.times(4)] {
        ensure_eq("late heartbeats of a punctual leader", meters.late_heartbeats.get(), 0)?;
        *turn.lock() = took;
        node.put(put(0, 1)).await?;
        *turn.lock() = Span::ZERO;
        slow_applies += usize::from(took > config.slow_apply);
        let reported =
            [meters.applies_slow.get() as usize, rig.logged(0, "Warn apply request took too long")];
        ensure_eq("slow applies in the metric and the log", reported, [slow_applies; 2])?;
        rig.settle().await;
    }
    rig.ensure_logged(0, "the previous turn of the consensus thread was slow")?;
    rig.skip(0, config.heartbeat_interval.times(20));
    rig.settle().await;
    ensure_eq("warnings of a paused process", rig.logged(0, "the consensus thread did not run"), 1)?;
    ensure_eq(
        "late heartbeats",
        meters.late_heartbeats.get() as usize,
        rig.logged(0, "Warn leader failed to send out heartbeat"),
    )?;
    check_size_probe(rig, &node).await?;
    let warnings = rig.logged(0, "Warn slow fdatasync took=");
    rig.enter(|world| world.disk_mut(0).knobs.slowness = 10_000);
    node.put(put(0, 1)).await?;
    ensure_eq("warnings of a slow fsync", rig.logged(0, "Warn slow fdatasync took="), warnings + 1)?;
    check_label_values(rng)?;
    check_histogram(rng)?;
    check_cardinality(rng)
}

async fn check_writes(node: &Node, rng: &mut Rng) -> Check {
    let (n, len, prev_kv, lease) =
        (rng.between(1, 4), rng.index(50), rng.coin(), grant(rng.between(1, 99) as i64));
    let (id, bytes, lookups) = (lease.id, (key(0).len() + len) as u64, u64::from(prev_kv));
    let granted = [
        ("request LeaseGrant", 1),
        ("apply LeaseGrant", 1),
        ("leases_granted", 1),
        ("lease_ttl_secs", lease.ttl as u64),
    ];
    measure(node, &granted, node.lease_grant(lease)).await??;
    let ttls = node.latest().tally.lease_ttls;
    ensure_eq(
        "the bucket of a TTL",
        ttls.iter().position(|count| *count == 1),
        Some(lease.ttl.ilog2() as usize + 1),
    )?;
    let write = |number| pb::PutRequest { lease: id, prev_kv, ..put(number, len) };
    let puts = [("puts", n), ("put_bytes", n * bytes), ("ranges", n * lookups)];
    let single = [("request Put", n), ("apply Put", n), ("txns", n * lookups)];
    measure(node, &[puts, single].concat(), join_all((0..n).map(|number| node.put(write(number))))).await?;

    let mut nested = txn((0..n).map(write).map(Request::RequestPut));
    nested.compare.push(pb::Compare { key: key(9), ..Default::default() });
    let mixed = txn([
        Request::RequestTxn(nested),
        Request::RequestRange(get(0)),
        Request::RequestDeleteRange(delete(8, 9, false)),
    ]);
    let counted = [
        puts[0],
        puts[1],
        ("ranges", n * lookups + 2),
        ("deletes", 1),
        ("txns", 1),
        ("request Txn", 1),
        ("apply Txn", 1),
    ];
    measure(node, &counted, node.txn(mixed)).await??;
    let deleted = [
        ("request DeleteRange", 1),
        ("apply DeleteRange", 1),
        ("deletes", 1),
        ("ranges", lookups),
        ("txns", lookups),
    ];
    measure(node, &deleted, node.delete_range(delete(0, 1, prev_kv))).await??;

    let renew = || node.lease_keep_alive(pb::LeaseKeepAliveRequest { id });
    measure(node, &[("leases_renewed", 1)], renew()).await??;
    let revoked = [
        ("request LeaseRevoke", 1),
        ("apply LeaseRevoke", 1),
        ("leases_revoked", 1),
        ("deletes", n - 1),
        ("txns", u64::from(n > 2)),
    ];
    measure(node, &revoked, node.lease_revoke(pb::LeaseRevokeRequest { id })).await??;
    measure(node, &[], renew()).await??;
    let rejected = measure(node, &[("request Put", 1), ("apply Put failed", 1)], node.put(write(0))).await?;
    ensure_eq("a put with a revoked lease", rejected.err(), Some(ClientError::LeaseNotFound))?;

    let revision = node.put(put(9, 1)).await?.header.unwrap_or_default().revision;
    // etcd reads a key to learn the revision for its response.
    let compacted = [("ranges", 1), ("request Compaction", 1), ("apply Compaction", 1), ("compactions", 1)];
    measure(node, &compacted, node.compact(compact(revision))).await??;
    ensure_eq(
        "compacted records: two puts and a delete of each key",
        node.latest().tally.compacted_records,
        3 * n,
    )
}

async fn check_reads(node: &Node, rng: &mut Rng) -> Check {
    let (n, request) = (rng.between(1, 3), if rng.coin() { get(rng.between(8, 9)) } else { get_all() });
    let read = async {
        node.prefetch_keys(varied("prefetch_keys.keys", [&request.key[..]]).into_iter());
        node.range(request.clone()).await
    };
    measure(node, &[("ranges", 1), ("range_requests", 1), ("range_duration", 1)], read).await??;
    let reads = txn((0..n).map(|_| Request::RequestRange(request.clone())));
    measure(node, &[("ranges", n), ("txns", u64::from(n > 1)), ("read_only_txns", 1)], node.txn(reads))
        .await??;
    let old = pb::RangeRequest { revision: 1, ..request };
    let failed = [
        ("ranges", 1),
        ("range_requests failed", 1),
        ("range_duration failed", 1),
        ("read_only_txns failed", 1),
    ];
    let both = async {
        [node.range(old.clone()).await.err(), node.txn(txn([Request::RequestRange(old)])).await.err()]
    };
    ensure_eq(
        "reads of a compacted revision",
        measure(node, &failed, both).await?,
        [const { Some(ClientError::Compacted) }; 2],
    )?;
    measure(node, &[("hash_duration", 1)], node.hash()).await??;
    measure(node, &[("hash_kv_duration", 1)], node.hash_kv(Default::default())).await??;
    Ok(())
}

/// The member's clock is true, so its durations equal the client's.
async fn check_latency(rig: &Rig, node: &Node) -> Check {
    use RequestStep::{Apply, Confirm, Queue, Read, Receive, Replicate};
    rig.settle().await;
    let meters = node.meters();
    let sums = || {
        [&*meters.request_durations[0].succeeded, &meters.wal_write, &meters.wal_fsync]
            .map(Histogram::sum_seconds)
    };
    let (before, started_at) = (sums(), rig.handle.now());
    rig.enter(|world| world.overrides.request_steps = Some(Vec::new()));
    let mut write = Box::pin(node.put(put(0, 1)));
    ensure(
        "a proposal is pending",
        (&mut write).now_or_never().is_none() && meters.proposals_pending.get() == 1,
    )?;
    write.await?;
    let [request, append, fsync] = [0, 1, 2].map(|at| ((sums()[at] - before[at]) * 1e9).round() as u64);
    ensure_eq("the latency of a put", request, rig.handle.now() - started_at)?;
    ensure("a put includes a WAL write and an fsync", append > 0 && fsync > 0 && append + fsync <= request)?;
    node.range(get(0)).await?;
    node.txn(txn([])).await?;
    node.member_list(pb::MemberListRequest { linearizable: true }).await?;
    let (steps, ends): (Vec<_>, Vec<_>) =
        rig.enter(|world| world.overrides.request_steps.take()).into_iter().flatten().unzip();
    ensure_eq(
        "the phases of requests",
        steps,
        vec![Receive, Queue, Replicate, Apply, Receive, Read, Read, Queue, Confirm],
    )?;
    ensure("the phases of requests end in order", ends.is_sorted())?;
    rig.settle().await;
    let on_disk = rig.enter(|world| {
        let segments = world.disk(0).cached("member/wal").filter(|(name, _)| name.ends_with(".wal"));
        segments.map(|(_, bytes)| bytes.len() as u64).sum()
    });
    ensure_eq("the WAL's bytes", [meters.wal_bytes.get(), meters.wal_durable_bytes.get()], [on_disk; 2])
}

/// The leak check relies on this probe. A measurement visits the whole state, so it must happen only on request.
async fn check_size_probe(rig: &Rig, node: &Node) -> Check {
    for id in [100, 101] {
        let before = node.collection_sizes();
        node.lease_grant(grant(id)).await?;
        ensure_eq("the sizes without a request", &node.collection_sizes(), &before)?;
        node.request_sizes();
        node.put(put(0, 1)).await?;
        rig.settle().await;
        ensure("a request measures the sizes", node.collection_sizes() != before)?;
    }
    Ok(())
}

/// A series stays once a scrape has seen it.
fn check_label_values(rng: &mut Rng) -> Check {
    let (values, mut series) = (SeenValues::default(), BTreeMap::new());
    (0..4).try_for_each(|_| {
        let current = rng.subset(6, 2);
        series.values_mut().for_each(|is_current| *is_current = false);
        series.extend(current.iter().map(|value| (*value, true)));
        ensure_eq("the series of a label", values.merge_current(current), Vec::from_iter(series.clone()))
    })
}

/// Prometheus' upper bounds are inclusive.
fn check_histogram(rng: &mut Rng) -> Check {
    let (first, len) = (rng.between(2, 1_000_000), rng.between(1, 8));
    let bounds = (0..len).map(|at| (first << at) as f64 / 1e9).chain([f64::INFINITY]);
    let (histogram, mut expected) =
        (Histogram::new(Span(first), len as usize), Vec::from_iter(bounds.map(|bound| (bound, 0))));
    for _ in 0..20 {
        let (nanos, times) = ((first << rng.below(len + 1)) + rng.below(3) - 1, rng.between(1, 3));
        histogram.observe_many(Span(nanos), times);
        let bucket = expected.partition_point(|(bound, _)| *bound < nanos as f64 / 1e9);
        expected[bucket].1 += times;
    }
    ensure_eq("the buckets of a histogram", histogram.buckets(), expected)
}

/// Peers beyond the limit share the series of member 0.
fn check_cardinality(rng: &mut Rng) -> Check {
    const PEERS_MAX: u64 = 1024;
    let (meters, peers) = (Meters::default(), rng.between(PEERS_MAX - 2, PEERS_MAX + 3));
    (1..=peers)
        .chain([1])
        .for_each(|peer| meters.snapshots(Direction::Incoming, MemberId(peer)).failed.add(1));
    let series = meters
        .all_snapshots(Direction::Incoming)
        .into_iter()
        .map(|(peer, series)| (peer.0, series.failed.get()));
    let shared = (peers > PEERS_MAX).then(|| (0, peers - PEERS_MAX));
    let separate = (1..=peers.min(PEERS_MAX)).map(|peer| (peer, 1 + u64::from(peer == 1)));
    ensure(
        format_args!("the snapshots of {peers} peers have their series"),
        series.eq(shared.into_iter().chain(separate)),
    )
}
