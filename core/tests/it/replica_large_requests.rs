//! Large requests wait while they do not fit into the next WAL write.
use crate::one_member::OneMember;
use detcd_core::{ClientError, Config, Input, SeededBugs, Ticket};
use detcd_proto::etcdserverpb::{InternalRaftRequest, PutRequest};

/// A value size above the tests' `max_write_bytes`, so that one value fills a WAL write.
const LARGE: usize = 5_000;

fn put(bytes: usize) -> Input {
    let put = PutRequest { key: "k".into(), value: vec![7; bytes].into(), ..Default::default() };
    let request = Box::new(InternalRaftRequest { put: Some(put), ..Default::default() });
    Input::Propose { ticket: Ticket(1), request }
}

/// A leader with a WAL write in flight. `start_next_write` completes that write.
fn writing() -> OneMember {
    let config = OneMember::boot_with(1, SeededBugs::NONE).config;
    let config = Config { max_write_bytes: 4_096, max_uncommitted_bytes: 12_000, ..config };
    let mut one = OneMember::start(config, Vec::new());
    one.waits = Some(Vec::new());
    one.turn(vec![put(1)]);
    one
}

/// Completes the in-flight write and proposes a small put in the same turn. Returns the size of the next WAL write.
fn next_write(one: &mut OneMember) -> usize {
    let before = one.log.len();
    let upto = one.waits.as_mut().and_then(Vec::pop).expect("a write is under way");
    one.turn(vec![Input::Persisted { upto }, put(1)]);
    one.log.len() - before
}

#[test]
fn a_large_request_gets_in_while_small_ones_keep_coming() {
    let mut one = writing();
    one.turn(vec![put(1), put(LARGE)]);
    assert!(next_write(&mut one) < LARGE);
    one.turn(vec![put(1)]);
    assert!(next_write(&mut one) > LARGE);
}

#[test]
fn large_requests_that_wait_are_limited_in_bytes() {
    let mut one = writing();
    one.turn(vec![put(1), put(LARGE), put(LARGE)]);
    assert!(one.errors.is_empty(), "{:?}", one.errors);
    one.turn(vec![put(LARGE)]);
    assert_eq!(one.errors, [ClientError::ProposalDropped]);
}

#[test]
fn a_large_request_times_out_like_any_other() {
    let mut one = writing();
    one.turn(vec![put(1), put(LARGE)]);
    one.now = one.now + one.config.request_timeout();
    one.turn(Vec::new());
    assert_eq!(one.errors, vec![ClientError::Timeout; 3]);
}
