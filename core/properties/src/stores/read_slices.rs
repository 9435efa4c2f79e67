//! Compares the metered work of a read with its budget, slice by slice, and in total with the size of its response.
use super::{fixture::Fixture, state::metered};
use detcd_core::{
    KeyRange, Limits,
    meter::Work,
    query::{self, EncodedRange, PageCache, ReadBudget, ReadProgress, cost},
};
use detcd_proto::etcdserverpb::{
    RangeRequest,
    range_request::{SortOrder, SortTarget},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Context, same};
use futures_util::FutureExt as _;
use std::{cell::Cell, sync::Arc};

pub const KEYS: usize = 300;
/// A read looks at its budget at least once in this many records.
const BATCH: usize = 32;
/// Bounds the encoding of a pair without its value.
const PAIR_BYTES: usize = 40;

thread_local! {
    /// `PageCache` takes a function, which can capture no counter.
    static RESIDENCY_CHECKS: Cell<usize> = const { Cell::new(0) };
}

fn check_residency<const IS_RESIDENT: bool>(_row: &[u8]) -> bool {
    RESIDENCY_CHECKS.set(RESIDENCY_CHECKS.get() + 1);
    IS_RESIDENT
}

/// Keys that were created in order. All values have one length and one place, so metered bytes count values.
pub struct Data {
    pub fixture: Fixture,
    pub value_len: usize,
    is_cold: bool,
}

impl Data {
    pub fn draw(Context { rng, bugs, .. }: &mut Context) -> Result<Data, String> {
        let (mut fixture, value_len, is_cold) =
            (Fixture::new(*bugs, 8)?, *rng.pick(&[100, 300, 2_100]), rng.permille(600));
        let hot = rng.index(KEYS - 3);
        fixture.write(0..KEYS, |it, key| it.put(key, value_len))?;
        fixture.write((0..KEYS).step_by(3), |it, key| it.put(key, value_len))?;
        // Neighbours get histories of 14 to 19 versions: a scan skips a history of 16 with a search.
        for round in 0..17 {
            fixture.write(hot..hot + (17 - round).min(5), |it, key| it.put(key, value_len))?;
        }
        if is_cold {
            fixture.make_cold(Into::into);
        }
        Ok(Data { fixture, value_len, is_cold })
    }

    /// Runs a read of this many operations with a random budget and page cache. Returns its total work too.
    pub fn read<T>(
        &self,
        rng: &mut Rng,
        operations: usize,
        read: impl AsyncFnOnce(&mut ReadBudget) -> T,
    ) -> Result<(T, Work), String> {
        let Data { value_len, is_cold, .. } = *self;
        // One limit at a time, so that neither hides the other.
        let [inline, pooled] = [(); 2]
            .map(|()| *rng.pick(&[(2, 1 << 40), (7, 1 << 40), (1 << 20, 3 * value_len), (1 << 20, 1 << 40)]));
        let mut limits = Limits::default().with(|it| it.reads.residency_checks = 1 + rng.index(4));
        (
            (limits.reads.inline_records, limits.reads.inline_bytes),
            (limits.reads.slice_pairs, limits.reads.slice_bytes),
        ) = (inline, pooled);
        let (mut is_inline, is_resident, is_presumed_resident) = (rng.permille(700), rng.coin(), rng.coin());
        let cache = PageCache {
            is_resident: if is_resident { check_residency::<true> } else { check_residency::<false> },
            is_presumed_resident,
        };
        let progress = Arc::new(ReadProgress::default());
        let mut budget = (if is_inline { ReadBudget::inline } else { ReadBudget::pooled })(
            &limits,
            cache,
            progress.clone(),
        );
        let mut read = Box::pin(async move { read(&mut budget).await });
        let (mut total, mut has_checked) = (Work::default(), false);
        let result = loop {
            let (visited_before, (records_max, bytes_max)) =
                (progress.records_visited(), if is_inline { inline } else { pooled });
            RESIDENCY_CHECKS.set(0);
            let (result, work) = metered(|| read.as_mut().now_or_never());
            let (visited, checks, bytes) =
                (progress.records_visited() - visited_before, RESIDENCY_CHECKS.get(), work.bytes as usize);
            let charged = visited.min(records_max);
            ensure!(
                work.records as usize <= 2 * charged + 8 * operations.min(charged + 1) + 2 * BATCH
                    && bytes <= bytes_max + 4 * value_len,
                "a slice of {records_max} records and {bytes_max} bytes does {work:?}, and reports {visited} records"
            );
            let checks_max = if is_inline && is_cold { limits.reads.residency_checks } else { 0 };
            ensure!(checks <= checks_max, "a slice makes {checks} residency checks");
            let may_block = checks_max > 0 && !(is_resident && is_presumed_resident);
            // A sort reads a value several times.
            let resident_bytes = if is_resident { 4 * checks * value_len } else { 0 };
            ensure!(
                !may_block || bytes <= resident_bytes,
                "a serving thread reads {bytes} bytes that may need the disk"
            );
            (total.records, total.bytes) = (total.records + work.records, total.bytes + work.bytes);
            has_checked |= checks > 0;
            if let Some(result) = result {
                break result;
            }
            let is_spent =
                visited >= records_max || bytes + value_len + (visited + BATCH) * PAIR_BYTES >= bytes_max;
            ensure!(
                is_spent || may_block && checks >= if is_resident { checks_max } else { 1 },
                "a read pauses needlessly after {work:?}"
            );
            is_inline = false;
        };
        same("a reported cache miss", progress.missed_cache(), has_checked && !is_resident)?;
        ensure!(!has_checked || total.bytes > 0, "a read without values checks their residency");
        // Possible page faults cost extra, which limits their number in a slice.
        let faults = if is_cold && !is_presumed_resident { total.bytes as usize / value_len } else { 0 };
        let (visited, records) = (progress.records_visited(), total.records as usize);
        let visited_min = if faults > 2 * BATCH && operations == 1 { records + faults / 2 } else { 0 };
        ensure!(
            (visited_min..=3 * (records + operations) + 20 * faults).contains(&visited),
            "{total:?} is reported as {visited} records"
        );
        Ok((result, total))
    }
}

pub fn check(data: &Data, rng: &mut Rng) -> Result<(), String> {
    (0..40).try_for_each(|_| {
        let count = *rng.pick(&[1, 3, 30, KEYS, KEYS, KEYS]);
        let request = RangeRequest {
            limit: *rng.pick(&[0, 0, 1, 8]),
            revision: *rng.pick(&[0, 0, 0, 2, 18, data.fixture.keyspace().revision()]),
            sort_order: rng.below(3) as i32,
            sort_target: *rng.pick(&[0, 0, 0, 1, 2, 4, 4]),
            keys_only: rng.permille(300),
            count_only: rng.permille(150),
            min_mod_revision: *rng.pick(&[0, 0, 0, 0, 1, 4]),
            ..data.fixture.range(rng.index(KEYS - count + 1), count)
        };
        check_range(data, &request, count, rng).map_err(|error| format!("{error}: {request:?}"))
    })
}

fn check_range(data: &Data, request: &RangeRequest, keys: usize, rng: &mut Rng) -> Result<(), String> {
    let keyspace = data.fixture.keyspace();
    let (_, work) =
        data.read(rng, 1, async |budget| query::read::<EncodedRange>(keyspace, request, budget).await)?;
    let (target, is_descending) = (request.sort_target(), request.sort_order() == SortOrder::Descend);
    let later = if request.revision == 0 { 0 } else { keyspace.change_count_after(request.revision) };
    let versions =
        keyspace.history_entry_count(&KeyRange::new(request.key.clone(), request.range_end.clone()));
    let page = if request.count_only {
        0
    } else if request.limit == 0 {
        keys
    } else {
        keys.min(request.limit as usize)
    };
    let is_sorted = page > 0
        && (target != SortTarget::Key || is_descending && (later > 0 || request.min_mod_revision > 0));
    let is_full_scan =
        page > 0 && request.min_mod_revision > 0 || is_sorted && request.sort_order() != SortOrder::None;
    let scanned = if is_full_scan { keys } else { page + 1 };
    // A top-k sort takes O(n log k), and O(n + k log k) if its input is in order.
    let candidates =
        if target == SortTarget::Create && !is_descending { scanned.min(2 * page) } else { scanned };
    let kept = if target == SortTarget::Value && data.is_cold { scanned } else { page };
    let sorting = if is_sorted { 3 * candidates * ((kept + 1).ilog2() as usize + 2) } else { 0 };
    let old_versions = if later > 0 && page > 0 { versions.min(20 * scanned) } else { 0 };
    let records_max = 2 * scanned + old_versions + sorting + 4 * later.min(versions) + 20;
    ensure!(work.records as usize <= records_max, "{work:?} exceeds {records_max} records");
    let (visits, memory) = (
        cost::estimate_range_visits(keyspace, request),
        cost::range_memory(keyspace, request, usize::MAX) as usize,
    );
    ensure!(
        (scanned - 1..=if later > 0 { versions } else { scanned }).contains(&visits),
        "a scan of {scanned} keys is estimated at {visits}"
    );
    // A sort by value holds an entry for every key.
    let entries = if is_sorted && target == SortTarget::Value { keys } else { 0 };
    let memory_min = if request.min_mod_revision > 1 { 0 } else { 32 * entries };
    ensure!(
        (memory_min..=page * (data.value_len + 400) + 64 * entries).contains(&memory),
        "the memory is estimated at {memory} bytes"
    );
    Ok(())
}
