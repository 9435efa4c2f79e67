use super::*;
use crate::{
    View,
    query::{self, run_to_completion, testing},
};
use proptest::prelude::*;

/// Keys with small and large values, several versions and deletions.
fn view() -> View {
    let mut state = testing::empty_state();
    for round in 0..3 {
        for key in 0..60 {
            let len = [0, 1, 200, 3_000, ZERO_COPY_BYTES_MIN][(key + round) % 5];
            let mut write = state.store.begin();
            write.put(alloc::format!("k{key:02}").as_bytes(), &alloc::vec![7; len], key as i64 - 5);
            write.finish();
        }
        let mut write = state.store.begin();
        write.delete(alloc::format!("k{round:02}").as_bytes());
        write.finish();
    }
    state.view()
}

#[test]
fn long_keys_do_not_pile_up_in_the_open_chunk() {
    let mut view = view();
    let mut store = crate::store::Store::from_keyspace(view.keyspace.clone(), crate::SeededBugs::NONE);
    let key = alloc::vec![b'k'; 3 * CHUNK_BYTES];
    let mut write = store.begin();
    write.put(&key, &Bytes::new(), 0);
    write.finish();
    view.keyspace = store.keyspace().clone();
    let mut response = EncodedRange::default();
    for _ in 0..3 {
        response.add_pair(view.keyspace.current(&key).expect("it was put"), true);
        assert!(response.current_chunk.len() < CHUNK_BYTES);
    }
    assert!(response.encoded_len() > 3 * key.len());
}

fn chunks(view: &View, request: &RangeRequest) -> Vec<Bytes> {
    run_to_completion(query::read::<EncodedRange>(&view.keyspace, request, &mut ReadBudget::unlimited()))
        .into_chunks()
        .0
}

fn request() -> impl Strategy<Value = RangeRequest> {
    let keys = prop_oneof![Just(("k", "l")), Just(("k10", "k30")), Just(("k05", "")), Just(("x", "\0"))];
    let revisions = || prop_oneof![3 => Just(0i64), 1 => 1i64..184];
    let filters = (revisions(), revisions(), revisions(), revisions());
    let order = (prop_oneof![3 => Just((0, 0)), 1 => (0i32..3, 0i32..5)], 0i64..70);
    (keys, order, revisions(), filters, any::<bool>(), any::<bool>()).prop_map(
        |((key, end), ((sort_order, sort_target), limit), revision, filters, keys_only, count)| {
            RangeRequest {
                key: key.into(),
                range_end: end.into(),
                limit,
                revision,
                sort_order,
                sort_target,
                keys_only,
                count_only: count && limit % 4 == 0,
                min_mod_revision: filters.0,
                max_mod_revision: filters.1,
                min_create_revision: filters.2,
                max_create_revision: filters.3,
                ..RangeRequest::default()
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn direct_encoding_equals_the_encoded_range_response(requests in proptest::collection::vec(request(), 8)) {
        let view = view();
        for request in requests {
            let message = query::range(&view, &request).expect("readable");
            let expected = RangeResponse { header: None, ..message.clone() }.encode_to_vec();
            prop_assert!(chunks(&view, &request).concat() == expected, "{request:?}");
        }
    }
}

#[test]
fn chunks_are_full_frames_and_large_values_are_not_copied() {
    let view = view();
    let request = RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() };
    let chunks = chunks(&view, &request);
    let shared =
        |chunk: &&Bytes| view.keyspace.current(b"k07").is_some_and(|record| record.value() == &chunk[..]);
    assert!(chunks.iter().any(|chunk| shared(&chunk)));
    assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES));
}
