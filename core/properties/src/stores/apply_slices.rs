//! Compares the metered work of large entries, and of the reads in transactions, with their budgets.
use super::{
    fixture::LEASE,
    read_slices::{Data, KEYS},
    state::{entries, metered},
};
use detcd_core::{KeyRange, Reply, command::check::is_read_only, query, state::ApplyBudget};
use detcd_proto::etcdserverpb::{
    self as pb, InternalRaftRequest,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::reference::responses::all_of;

/// Bounds the tree operations for one key, including those of its lease.
const RECORDS_PER_KEY: usize = 12;
/// A value can be on disk, so it costs at least this much of the budget.
const VALUE_COST_MIN: usize = 8;

/// Each entry has one kind of work, so that no other kind pauses in its place.
pub fn check(data: &Data, rng: &mut Rng) -> Result<(), String> {
    for kind in 0..8 {
        // One wide operation, or many: on single keys, or on ranges without keys.
        let (operations, first, width) =
            *rng.pick(&[(1, 0, KEYS), (1, 0, KEYS), (120, 0, 1), (120, 0, 1), (120, 2 * KEYS, 2)]);
        let (mut compare, mut requests) = (Vec::new(), Vec::new());
        for number in first..first + operations {
            let range = data.fixture.range(number, width);
            match kind {
                0 | 1 => compare.push(pb::Compare {
                    target: [CompareTarget::Version, CompareTarget::Value][kind].into(),
                    result: CompareResult::NotEqual.into(),
                    target_union: Some(TargetUnion::Version(-1)),
                    key: range.key,
                    range_end: range.range_end,
                }),
                2 => requests.push(Request::RequestPut(pb::PutRequest {
                    key: range.key,
                    ignore_value: true,
                    ..Default::default()
                })),
                3 => requests.push(data.fixture.put(number, 1)),
                4 | 5 => requests.push(Request::RequestRange(range)),
                6 => requests.push(data.fixture.delete(number, width)),
                _ => {}
            }
        }
        while requests.len() > 3 && rng.permille(700) && kind != 4 {
            requests = requests.chunks(3).map(|nested| Request::RequestTxn(all_of(nested))).collect();
        }
        let mut request = InternalRaftRequest::default();
        match &requests[..] {
            [] if compare.is_empty() => request.lease_revoke = Some(pb::LeaseRevokeRequest { id: LEASE }),
            [Request::RequestPut(put)] => request.put = Some(put.clone()),
            [Request::RequestDeleteRange(delete)] if rng.coin() => {
                request.delete_range = Some(delete.clone())
            }
            _ => request.txn = Some(pb::TxnRequest { compare, ..all_of(&requests) }),
        }
        check_entry(data, &request, operations, matches!(kind, 1 | 2), rng)
            .map_err(|error| format!("{error}: {:.600}", format!("{request:?}")))?;
    }
    check_many_deletes(data, rng)
}

/// Many deletes in one transaction cause no quadratic work in a turn.
fn check_many_deletes(Data { fixture, .. }: &Data, rng: &mut Rng) -> Result<(), String> {
    let (count, slice) = (30 + rng.index(30), 20 + rng.index(40));
    // A put that keeps its lease is checked against every earlier delete.
    let put = |number| pb::PutRequest { key: fixture.key(number), ignore_lease: true, ..Default::default() };
    let deletes = (0..count).map(|number| fixture.delete(2 * KEYS + number, 1));
    let requests = Vec::from_iter(deletes.chain((0..count).map(put).map(Request::RequestPut)));
    let entry =
        entries::of_request(1, &InternalRaftRequest { txn: Some(all_of(&requests)), ..Default::default() });
    let (mut state, mut changes, mut turns) = (fixture.pair.state.clone(), Vec::new(), 1);
    while state.apply_with_budget(&entry, &mut changes, &mut ApplyBudget::new(slice), &|_| true).is_none() {
        turns += 1;
    }
    let comparisons = count * changes.len();
    ensure!(
        comparisons <= turns * (slice + count),
        "{comparisons} comparisons take {turns} turns of {slice}"
    );

    let (mut changes, mut reallocations) = (Vec::new(), 0);
    for number in 0..count {
        let (capacity, mut write) = (changes.capacity(), state.store.resume(changes));
        write.delete_range(&KeyRange::new(fixture.key(number), fixture.key(number + 1)));
        changes = write.finish();
        reallocations += u32::from(changes.capacity() != capacity);
    }
    ensure!(reallocations <= count.ilog2() + 2, "{count} deletes move their changes {reallocations} times");
    Ok(())
}

fn check_entry(
    data: &Data,
    request: &InternalRaftRequest,
    operations: usize,
    reads_values: bool,
    rng: &mut Rng,
) -> Result<(), String> {
    let (mut state, entry) = (data.fixture.pair.state.clone(), entries::of_request(1, request));
    let (slice, mut total_spent, mut records) = (*rng.pick(&[1, 4, 6, 50]), 0, 0);
    let mut changes = Vec::new();
    let result = loop {
        let mut budget = ApplyBudget::new(slice);
        let (result, work) =
            metered(|| state.apply_with_budget(&entry, &mut changes, &mut budget, &|_| true));
        let spent = slice - budget.visits_left();
        ensure!(
            work.records as usize <= RECORDS_PER_KEY * (spent + 1)
                && work.bytes as usize <= data.value_len * spent.div_ceil(VALUE_COST_MIN),
            "a turn does {work:?} for {spent} of its budget of {slice}"
        );
        (total_spent, records) = (total_spent + spent, records + work.records as usize);
        match result {
            Some(result) => break result,
            None => ensure!(spent == slice, "an entry pauses after {spent} of its budget of {slice}"),
        }
    };
    ensure!(
        reads_values || total_spent <= records + 4 * operations,
        "{records} records cost {total_spent} of the budget"
    );
    // The memory budget for a large delete has no room for a vector that doubles.
    ensure!(
        operations > 1 && request.txn.is_some() || changes.capacity() <= changes.len() + 4,
        "the changes have spare capacity"
    );
    let deferred = if let Ok(Reply::Deferred(deferred)) = &result.outcome { Some(&**deferred) } else { None };
    let expected = result.outcome.clone().map(Reply::complete);
    for _ in 0..2 {
        if let Some(deferred) = deferred {
            let (reply, _) = data
                .read(rng, operations, async |budget| query::read_deferred(deferred.clone(), budget).await)?;
            ensure!(Ok(reply) == expected, "slices change the response of a write");
        }
        if let Some(txn) = request.txn.as_ref().filter(|txn| is_read_only(txn)) {
            let (reply, _) = data.read(rng, operations, async |budget| {
                query::read_txn(data.fixture.keyspace(), txn, budget).await
            })?;
            ensure!(reply.map(Reply::Txn) == expected, "a read-only transaction differs from its entry");
        }
    }
    Ok(())
}
