use super::*;
use crate::{
    View,
    query::{self, run_to_completion, testing},
};
use alloc::vec::Vec;

/// Keys `k00` to `k49`, each put three times; every fifth is deleted.
fn view() -> View {
    let mut state = testing::empty_state();
    for round in 0..3 {
        for key in 0..50 {
            let mut write = state.store.begin();
            write.put(alloc::format!("k{key:02}").as_bytes(), alloc::format!("{round}").as_bytes(), 0);
            write.finish();
        }
    }
    for key in (0..50).step_by(5) {
        let mut write = state.store.begin();
        write.delete(alloc::format!("k{key:02}").as_bytes());
        write.finish();
    }
    state.view()
}

fn join_pieces(
    view: &View,
    request: &RangeRequest,
    pairs_max: usize,
    bytes: usize,
) -> (RangeResponse, Vec<usize>) {
    let mut pieces = RangePieces::new(view.keyspace.clone(), request.clone(), pairs_max, bytes);
    let mut whole = RangeResponse::default();
    let mut sizes = Vec::new();
    while let Some(piece) = run_to_completion(pieces.next_piece(&mut ReadBudget::unlimited())) {
        assert_eq!(pieces.is_done(), piece.header.is_some(), "the last piece has the header");
        sizes.push(piece.kvs.len());
        whole.header = piece.header;
        whole.more |= piece.more;
        whole.count += piece.count;
        whole.kvs.extend(piece.kvs);
    }
    (whole, sizes)
}

#[test]
fn all_pieces_together_are_the_range() {
    let view = view();
    let bounds =
        [("k", "l"), ("k10", "k20"), ("k11", ""), ("k00", ""), ("k", "\0"), ("x", "y"), ("k2", "k1")];
    for (key, range_end) in bounds {
        for limit in [-1, 0, 1, 7, 40, 41, 1000] {
            for revision in [-5, 0, 60, 152] {
                for (keys_only, count_only) in [(false, false), (true, false), (false, true)] {
                    let request = RangeRequest {
                        key: key.into(),
                        range_end: range_end.into(),
                        limit,
                        revision,
                        keys_only,
                        count_only,
                        ..RangeRequest::default()
                    };
                    let expected = query::range(&view, &request).expect("readable");
                    for (pairs_max, bytes) in [(1, 1 << 20), (3, 60), (1000, 1), (1000, 1 << 20)] {
                        let (whole, _) = join_pieces(&view, &request, pairs_max, bytes);
                        assert_eq!(whole, expected, "{request:?} in pieces of {pairs_max} or {bytes} bytes");
                    }
                }
            }
        }
    }
}

#[test]
fn small_pieces_grow_and_large_pairs_end_a_piece() {
    let view = view();
    let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() };
    assert_eq!(join_pieces(&view, &all, 10, 1 << 20).1, [10, 20, 10]);
    assert_eq!(join_pieces(&view, &all, 10, 1).1, alloc::vec![1; 40]);
}

#[test]
fn a_sorted_range_is_sorted_as_a_whole() {
    let view = view();
    for sort_target in 0..5 {
        for (limit, keys_only, count_only) in [(0, false, false), (7, true, false), (0, false, true)] {
            let (key, range_end) = ("k".into(), "l".into());
            let request = RangeRequest {
                key,
                range_end,
                limit,
                keys_only,
                count_only,
                sort_target,
                ..Default::default()
            };
            assert_eq!(check_streamable(&request), Ok(()));
            let expected = query::range(&view, &request).expect("readable");
            for bytes in [1, 60, 1 << 20] {
                assert_eq!(
                    join_pieces(&view, &request, 1000, bytes).0,
                    expected,
                    "{request:?} by {bytes} bytes"
                );
            }
        }
    }
}

#[test]
fn sorted_and_filtered_ranges_are_rejected() {
    let plain = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    assert_eq!(check_divisible(&plain), Ok(()));
    assert_eq!(check_divisible(&RangeRequest { sort_order: 1, ..plain.clone() }), Ok(()));
    for (sort_order, sort_target) in [(2, 0), (0, 1), (1, 4)] {
        let request = RangeRequest { sort_order, sort_target, ..plain.clone() };
        assert_eq!(check_divisible(&request), Err(ClientError::StreamSorted));
    }
    for (sort_order, sort_target) in [(2, 0), (1, 4), (2, 3)] {
        let request = RangeRequest { sort_order, sort_target, ..plain.clone() };
        assert_eq!(check_streamable(&request), Err(ClientError::StreamSorted));
    }
    let filtered = RangeRequest { min_mod_revision: 1, ..plain };
    assert_eq!(check_divisible(&filtered), Err(ClientError::StreamFiltered));
    assert_eq!(check_streamable(&filtered), Err(ClientError::StreamFiltered));
}
