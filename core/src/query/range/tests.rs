use super::*;
use crate::{
    Limits, SeededBugs,
    query::{
        CompareCursor, EncodedRange, PageCache, RangePieces, ReadProgress, SlicedRead, check_streamable,
        compare, cost, testing,
    },
    store::Store,
};
use alloc::{sync::Arc, vec};
use bytes::Bytes;
use detcd_proto::{Message as _, etcdserverpb::Compare};
use proptest::prelude::*;

/// A naive reference implementation of Range: fetch, filter, sort stably, truncate.
fn reference_range(keyspace: &Keyspace, request: &RangeRequest) -> RangeResponse {
    let keys = (0..KEY_COUNT).map(key).filter(|key| key_range(request).contains(key));
    let all: Vec<_> = keys.filter_map(|key| keyspace.get(&key, request.revision)).collect();
    let (order, pairs_max) = (Order::from_request(request), limit(request).unwrap_or(usize::MAX));
    let fetched =
        if order.is_explicit || has_filters(request) { usize::MAX } else { pairs_max.saturating_add(1) };
    let found =
        all.iter().take(fetched).filter(|record| !request.count_only && passes_filters(request, record));
    let mut kvs: Vec<_> = found.map(|record| record.to_kv()).collect();
    kvs.sort_by(|a, b| {
        let ordering = match order.target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if order.descending { ordering.reverse() } else { ordering }
    });
    let more = kvs.len() > pairs_max;
    kvs.truncate(pairs_max);
    kvs.iter_mut().filter(|_| request.keys_only).for_each(|kv| kv.value.clear());
    RangeResponse { header: header(keyspace.revision()), kvs, more, count: all.len() as i64 }
}

const KEY_COUNT: u8 = 80;
/// Edge cases for sorting: values that differ only after the sort key's 8-byte prefix, or by a trailing zero.
const VALUES: [&[u8]; 7] = [b"", b"\0", b"a", b"a\0", b"same prefix 1", b"same prefix 2", b"\xff"];

fn key(nth: u8) -> Bytes {
    vec![b'k', nth].into()
}

/// Generates keyspaces with several changes per revision, so that sort keys tie. One key has a long history.
fn keyspaces() -> impl Strategy<Value = Keyspace> {
    let change = (prop_oneof![1 => Just(7), 4 => 0..KEY_COUNT], 0..VALUES.len() + 2);
    (prop::collection::vec(prop::collection::vec(change, 1..6), 0..90), any::<bool>()).prop_map(
        |(writes, is_cold)| {
            let mut store = Store::default();
            for changes in writes {
                let mut write = store.begin();
                for (nth, value) in changes {
                    match VALUES.get(value) {
                        Some(value) => drop(write.put(&key(nth), &Bytes::from_static(value), 0)),
                        None => drop(write.delete(&key(nth))),
                    }
                }
                write.finish();
            }
            if is_cold { testing::with_cold_values(store.keyspace()) } else { store.keyspace().clone() }
        },
    )
}

fn requests() -> impl Strategy<Value = RangeRequest> {
    let end =
        prop_oneof![1 => Just(Bytes::new()), 3 => Just(Bytes::from("\0")), 3 => (0..KEY_COUNT).prop_map(key)];
    let revision = |zeros| prop_oneof![zeros => Just(0), 1 => 1i64..90];
    let filters = [revision(12), revision(12), revision(12), revision(12)];
    let shape =
        (0..3, 0..5, prop_oneof![Just(0), -1i64..5, 0i64..70], any::<bool>(), prop::bool::weighted(0.1));
    (0..KEY_COUNT / 2, end, revision(1), filters, shape).prop_map(
        |(start, range_end, revision, filters, shape)| {
            let (sort_order, sort_target, limit, keys_only, count_only) = shape;
            let [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] = filters;
            RangeRequest {
                key: key(start),
                range_end,
                limit,
                revision,
                sort_order,
                sort_target,
                keys_only,
                count_only,
                min_mod_revision,
                max_mod_revision,
                min_create_revision,
                max_create_revision,
                serializable: false,
            }
        },
    )
}

fn inline_budget(records: usize, is_resident: fn(&[u8]) -> bool, progress: Arc<ReadProgress>) -> ReadBudget {
    let limits = Limits::default().with(|it| {
        it.reads.inline_records = records;
        it.reads.slice_pairs = records;
        it.reads.slice_bytes = 40 * records;
    });
    ReadBudget::inline(&limits, PageCache { is_resident, is_presumed_resident: true }, progress)
}

fn budget(records: usize) -> ReadBudget {
    inline_budget(records, |_| true, Arc::default())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn sliced_encoded_and_streamed_ranges_match_the_reference(
        keyspace in keyspaces(),
        requests in prop::collection::vec(requests(), 20),
        records in 1usize..50,
    ) {
        for request in requests {
            let expected = reference_range(&keyspace, &request);
            prop_assert_eq!(&range_unchecked(&keyspace, &request), &expected, "{:?}", request);

            let progress = Arc::<ReadProgress>::default();
            let (state, owned_request) = (keyspace.clone(), request.clone());
            let mut paced = inline_budget(records, |_| true, progress.clone());
            let mut sliced = SlicedRead::new(async move { read::<EncodedRange>(&state, &owned_request, &mut paced).await });
            let encoded = loop {
                let before = progress.records_visited();
                let done = sliced.step();
                // A slice may overshoot its budget by one batch, or by one key with a long history.
                prop_assert!(progress.records_visited() - before < records + RECORD_BATCH + 1);
                if let Some(done) = done {
                    break done;
                }
            };
            let without_header = RangeResponse { header: None, ..expected.clone() }.encode_to_vec();
            prop_assert_eq!(&encoded.into_chunks().0.concat(), &without_header, "{:?}", request);

            if check_streamable(&request).is_ok() {
                let (mut pieces, mut kvs) = (RangePieces::new(keyspace.clone(), request.clone(), 3, 60), Vec::new());
                while let Some(piece) = run_to_completion(pieces.next_piece(&mut budget(records))) {
                    kvs.extend(piece.kvs.iter().cloned());
                    if pieces.is_done() {
                        prop_assert_eq!(&RangeResponse { kvs: kvs.clone(), ..piece }, &expected);
                    }
                }
            }
            if crate::query::check_divisible(&request).is_ok() && !request.count_only {
                let begun = run_to_completion(EncodedRange::read_prefix(keyspace.clone(), request.clone(), (90, 50), &mut budget(records)));
                prop_assert_eq!(begun.encoded_len(), without_header.len());
                let (mut chunks, mut unread) = begun.into_chunks();
                while let Some(rest) = unread {
                    let (more, left) = run_to_completion(rest.read(&mut budget(records)));
                    chunks.extend(more);
                    unread = left;
                }
                prop_assert_eq!(&chunks.concat(), &without_header);
            }
            let needed: usize = expected.kvs.iter().map(|kv| kv.encoded_len()).sum();
            prop_assert!(cost::range_memory(&keyspace, &request, usize::MAX) >= needed as u64);
        }
    }

    #[test]
    fn a_sliced_range_compare_matches_comparing_each_key(
        keyspace in keyspaces(),
        request in requests(),
        (target, result, slice) in (0..5, 0..4, 0usize..5),
    ) {
        let guard = Compare { key: request.key.clone(), range_end: request.range_end.clone(), target, result, target_union: None };
        let whole = |guard: &Compare| run_to_completion(compare::evaluate(&keyspace, guard, &mut budget(2)));
        let of_key = |key: &[u8]| whole(&Compare { key: key.to_vec().into(), range_end: Bytes::new(), ..guard.clone() });
        let each: Vec<bool> = keyspace.range(&key_range(&request), 0).map(|pair| of_key(pair.key())).collect();
        let expected = if each.is_empty() { of_key(b"missing") } else { !each.contains(&false) };
        let mut comparing = CompareCursor::new(&guard);
        let mut steps = core::iter::repeat_with(|| comparing.step(&keyspace, &guard, SeededBugs::NONE, &mut { slice }));
        prop_assert_eq!((steps.find_map(|verdict| verdict), whole(&guard)), (Some(expected), expected));
    }
}

fn keyspace_with_keys(keys: u32) -> Keyspace {
    let mut store = Store::default();
    let mut write = store.begin();
    for nth in 0..keys {
        write.put(&nth.to_be_bytes(), &Bytes::from_static(b"value"), 0);
    }
    write.finish();
    store.keyspace().clone()
}

fn all_keys_request() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

#[test]
fn paginated_and_thousand_key_ranges_finish_without_yielding() {
    for (keys, limit) in [(3000, 500), (1000, 0)] {
        let (keyspace, request) = (keyspace_with_keys(keys), RangeRequest { limit, ..all_keys_request() });
        let limits = Limits::default();
        assert!(cost::estimate_range_visits(&keyspace, &request) <= limits.reads.inline_records);
        let cache = PageCache { is_resident: |_| false, is_presumed_resident: false };
        let mut budget = ReadBudget::inline(&limits, cache, Arc::default());
        assert!(
            SlicedRead::new(async move { read::<EncodedRange>(&keyspace, &request, &mut budget).await })
                .step()
                .is_some()
        );
    }
}

#[test]
fn the_first_slice_ends_before_a_value_that_is_not_resident() {
    let keyspace = testing::with_cold_values(&keyspace_with_keys(5));
    for (sort_target, keys_only, is_inline) in
        [(0, false, false), (0, true, true), (3, true, true), (4, true, false)]
    {
        let (keyspace, request) =
            (keyspace.clone(), RangeRequest { sort_target, keys_only, ..all_keys_request() });
        let progress = Arc::<ReadProgress>::default();
        let mut budget = inline_budget(1000, |_| false, progress.clone());
        let mut sliced =
            SlicedRead::new(async move { read::<RangeResponse>(&keyspace, &request, &mut budget).await });
        assert_eq!((sliced.step().is_some(), progress.missed_cache()), (is_inline, !is_inline));
    }
}

#[test]
fn the_memory_of_a_large_range_is_extrapolated() {
    let keyspace = keyspace_with_keys(3000);
    assert_eq!(
        cost::range_memory(&keyspace, &all_keys_request(), 7),
        cost::range_memory(&keyspace, &all_keys_request(), 3000)
    );
}
