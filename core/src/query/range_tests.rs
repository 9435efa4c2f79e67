use super::*;
use crate::{
    Limits, SeededBugs,
    query::{
        Comparing, EncodedRange, PageCache, Pieces, Progress, Sliced, compare, cost, streamable, testing,
    },
    store::Store,
};
use alloc::{sync::Arc, vec};
use bytes::Bytes;
use detcd_proto::{Message as _, etcdserverpb::Compare};
use proptest::prelude::*;

/// A naive reference implementation of Range: fetch, filter, sort stably, truncate.
fn reference(keyspace: &Keyspace, request: &RangeRequest) -> RangeResponse {
    let keys = (0..KEYS).map(key).filter(|key| interval(request).contains(key));
    let all: Vec<&Record> = keys.filter_map(|key| keyspace.get(&key, request.revision)).collect();
    let (order, most) = (Order::of(request), limit(request).unwrap_or(usize::MAX));
    let fetched =
        if order.was_asked_for || has_filters(request) { usize::MAX } else { most.saturating_add(1) };
    let found = all.iter().take(fetched).filter(|record| !request.count_only && passes(request, record));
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
    let more = kvs.len() > most;
    kvs.truncate(most);
    kvs.iter_mut().filter(|_| request.keys_only).for_each(|kv| kv.value.clear());
    RangeResponse { header: header(keyspace.revision()), kvs, more, count: all.len() as i64 }
}

const KEYS: u8 = 80;
/// Edge cases for sorting: values that differ only after the sort key's 8-byte prefix, or by a trailing zero.
const VALUES: [&[u8]; 7] = [b"", b"\0", b"a", b"a\0", b"same prefix 1", b"same prefix 2", b"\xff"];

fn key(nth: u8) -> Bytes {
    vec![b'k', nth].into()
}

/// Generates keyspaces with several changes per revision, so that sort keys tie. One key has a long history.
fn keyspaces() -> impl Strategy<Value = Keyspace> {
    let change = (prop_oneof![1 => Just(7), 4 => 0..KEYS], 0..VALUES.len() + 2);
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
            if is_cold { testing::cold(store.keyspace()) } else { store.keyspace().clone() }
        },
    )
}

fn requests() -> impl Strategy<Value = RangeRequest> {
    let end =
        prop_oneof![1 => Just(Bytes::new()), 3 => Just(Bytes::from("\0")), 3 => (0..KEYS).prop_map(key)];
    let revision = |zeros| prop_oneof![zeros => Just(0), 1 => 1i64..90];
    let filters = [revision(12), revision(12), revision(12), revision(12)];
    let shape =
        (0..3, 0..5, prop_oneof![Just(0), -1i64..5, 0i64..70], any::<bool>(), prop::bool::weighted(0.1));
    (0..KEYS / 2, end, revision(1), filters, shape).prop_map(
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

fn inline_pace(records: usize, is_resident: fn(&[u8]) -> bool, progress: Arc<Progress>) -> Pace {
    let limits = Limits {
        read_inline_records: records,
        range_slice_pairs: records,
        range_slice_bytes: 40 * records,
        ..Limits::default()
    };
    Pace::inline(&limits, PageCache { is_resident, is_trusted: true }, progress)
}

fn pace(records: usize) -> Pace {
    inline_pace(records, |_| true, Arc::default())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn every_form_of_a_sliced_range_equals_the_definition(
        keyspace in keyspaces(),
        requests in prop::collection::vec(requests(), 20),
        records in 1usize..50,
    ) {
        for request in requests {
            let expected = reference(&keyspace, &request);
            prop_assert_eq!(&range_in(&keyspace, &request), &expected, "{:?}", request);

            let progress = Arc::<Progress>::default();
            let (state, asked) = (keyspace.clone(), request.clone());
            let mut paced = inline_pace(records, |_| true, progress.clone());
            let mut sliced = Sliced::new(async move { read::<EncodedRange>(&state, &asked, &mut paced).await });
            let encoded = loop {
                let before = progress.visited();
                let done = sliced.step();
                // A slice may overshoot its budget by one batch, or by one key with a long history.
                prop_assert!(progress.visited() - before < records + BATCH + 1);
                if let Some(done) = done {
                    break done;
                }
            };
            let headless = RangeResponse { header: None, ..expected.clone() }.encode_to_vec();
            prop_assert_eq!(&encoded.into_chunks().0.concat(), &headless, "{:?}", request);

            if streamable(&request).is_ok() {
                let (mut pieces, mut kvs) = (Pieces::new(keyspace.clone(), request.clone(), 3, 60), Vec::new());
                while let Some(piece) = at_once(pieces.next_piece(&mut pace(records))) {
                    kvs.extend(piece.kvs.iter().cloned());
                    if pieces.is_done() {
                        prop_assert_eq!(&RangeResponse { kvs: kvs.clone(), ..piece }, &expected);
                    }
                }
            }
            if crate::query::divisible(&request).is_ok() && !request.count_only {
                let begun = at_once(EncodedRange::begin(keyspace.clone(), request.clone(), (90, 50), &mut pace(records)));
                prop_assert_eq!(begun.encoded_len(), headless.len());
                let (mut chunks, mut unread) = begun.into_chunks();
                while let Some(rest) = unread {
                    let (more, left) = at_once(rest.read(&mut pace(records)));
                    chunks.extend(more);
                    unread = left;
                }
                prop_assert_eq!(&chunks.concat(), &headless);
            }
            let needed: usize = expected.kvs.iter().map(|kv| kv.encoded_len()).sum();
            prop_assert!(cost::of_range(&keyspace, &request, usize::MAX) >= needed as u64);
        }
    }

    #[test]
    fn a_compare_in_slices_equals_that_of_each_key(
        keyspace in keyspaces(),
        request in requests(),
        (target, result, slice) in (0..5, 0..4, 0usize..5),
    ) {
        let guard = Compare { key: request.key.clone(), range_end: request.range_end.clone(), target, result, target_union: None };
        let whole = |guard: &Compare| at_once(compare::evaluate(&keyspace, guard, &mut pace(2)));
        let of_key = |key: &[u8]| whole(&Compare { key: key.to_vec().into(), range_end: Bytes::new(), ..guard.clone() });
        let each: Vec<bool> = keyspace.range(&interval(&request), 0).map(|pair| of_key(pair.key())).collect();
        let expected = if each.is_empty() { of_key(b"missing") } else { !each.contains(&false) };
        let mut comparing = Comparing::new(&guard);
        let mut steps = core::iter::repeat_with(|| comparing.step(&keyspace, &guard, SeededBugs::NONE, &mut { slice }));
        prop_assert_eq!((steps.find_map(|verdict| verdict), whole(&guard)), (Some(expected), expected));
    }
}

fn filled(keys: u32) -> Keyspace {
    let mut store = Store::default();
    let mut write = store.begin();
    for nth in 0..keys {
        write.put(&nth.to_be_bytes(), &Bytes::from_static(b"value"), 0);
    }
    write.finish();
    store.keyspace().clone()
}

fn everything() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

#[test]
fn a_page_and_a_thousand_keys_take_one_slice() {
    for (keys, limit) in [(3000, 500), (1000, 0)] {
        let (keyspace, request) = (filled(keys), RangeRequest { limit, ..everything() });
        let limits = Limits::default();
        assert!(cost::visits_of_range(&keyspace, &request) <= limits.read_inline_records);
        let cache = PageCache { is_resident: |_| false, is_trusted: false };
        let mut pace = Pace::inline(&limits, cache, Arc::default());
        assert!(
            Sliced::new(async move { read::<EncodedRange>(&keyspace, &request, &mut pace).await })
                .step()
                .is_some()
        );
    }
}

#[test]
fn the_first_slice_ends_before_a_value_that_is_not_resident() {
    let keyspace = testing::cold(&filled(5));
    for (sort_target, keys_only, is_inline) in
        [(0, false, false), (0, true, true), (3, true, true), (4, true, false)]
    {
        let (keyspace, request) = (keyspace.clone(), RangeRequest { sort_target, keys_only, ..everything() });
        let progress = Arc::<Progress>::default();
        let mut pace = inline_pace(1000, |_| false, progress.clone());
        let mut sliced =
            Sliced::new(async move { read::<RangeResponse>(&keyspace, &request, &mut pace).await });
        assert_eq!((sliced.step().is_some(), progress.missed_cache()), (is_inline, !is_inline));
    }
}

#[test]
fn the_memory_of_a_large_range_is_extrapolated() {
    let keyspace = filled(3000);
    assert_eq!(cost::of_range(&keyspace, &everything(), 7), cost::of_range(&keyspace, &everything(), 3000));
}
