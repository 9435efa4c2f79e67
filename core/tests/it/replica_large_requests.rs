//! Large requests wait while they do not fit into the next WAL write.
use crate::one_member::ReplicaHarness;
use detcd_core::{ClientError, Config, Input, SeededBugs, Ticket};
use detcd_proto::etcdserverpb::{InternalRaftRequest, PutRequest};

/// A value size above the tests' `max_write_bytes`, so that one value fills a WAL write.
const LARGE_VALUE_BYTES: usize = 5_000;

fn put(bytes: usize) -> Input {
    let put = PutRequest { key: "k".into(), value: vec![7; bytes].into(), ..Default::default() };
    let request = Box::new(InternalRaftRequest { put: Some(put), ..Default::default() });
    Input::Propose { ticket: Ticket(1), request }
}

/// A leader with a WAL write in flight. `start_next_write` completes that write.
fn leader_with_write_in_flight() -> ReplicaHarness {
    let config = ReplicaHarness::boot_with(1, SeededBugs::NONE).config;
    let config = Config { max_write_bytes: 4_096, max_uncommitted_bytes: 12_000, ..config };
    let mut node = ReplicaHarness::start(config, Vec::new());
    node.held_writes = Some(Vec::new());
    node.turn(vec![put(1)]);
    node
}

/// Completes the in-flight write and proposes a small put in the same turn. Returns the size of the next WAL write.
fn start_next_write(node: &mut ReplicaHarness) -> usize {
    let before = node.wal.len();
    let upto = node.held_writes.as_mut().and_then(Vec::pop).expect("a write is under way");
    node.turn(vec![Input::Persisted { upto }, put(1)]);
    node.wal.len() - before
}

#[test]
fn small_requests_do_not_starve_a_large_request() {
    let mut node = leader_with_write_in_flight();
    node.turn(vec![put(1), put(LARGE_VALUE_BYTES)]);
    assert!(start_next_write(&mut node) < LARGE_VALUE_BYTES);
    node.turn(vec![put(1)]);
    assert!(start_next_write(&mut node) > LARGE_VALUE_BYTES);
}

#[test]
fn large_requests_that_wait_are_limited_in_bytes() {
    let mut node = leader_with_write_in_flight();
    node.turn(vec![put(1), put(LARGE_VALUE_BYTES), put(LARGE_VALUE_BYTES)]);
    assert!(node.errors.is_empty(), "{:?}", node.errors);
    node.turn(vec![put(LARGE_VALUE_BYTES)]);
    assert_eq!(node.errors, [ClientError::ProposalDropped]);
}

#[test]
fn a_large_request_times_out_like_any_other() {
    let mut node = leader_with_write_in_flight();
    node.turn(vec![put(1), put(LARGE_VALUE_BYTES)]);
    node.now = node.now + node.config.request_timeout();
    node.turn(Vec::new());
    assert_eq!(node.errors, vec![ClientError::Timeout; 3]);
}
