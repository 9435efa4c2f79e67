//! Tests of the log in memory, and of the NOSPACE alarm under memory pressure.
use crate::{one_member::ReplicaHarness, replica_space::compact};
use detcd_core::{ClientError, Input, MemoryBudget, Pressure, SeededBugs, Span};
use detcd_proto::etcdserverpb::{DeleteRangeRequest, InternalRaftRequest, PutRequest};

const UNLIMITED_BUDGET: MemoryBudget = MemoryBudget {
    limit: 1 << 40,
    state: 1 << 40,
    writes: 1 << 40,
    unread: 1 << 40,
    hot: 1 << 40,
    log: 1 << 40,
    checkpoint_entries: 1 << 40,
};

fn boot_with_memory_budget(members: u64, memory: Option<MemoryBudget>) -> ReplicaHarness {
    ReplicaHarness::boot_with_config(members, SeededBugs::NONE, |config| {
        (config.memory, config.cold_from_bytes) = (memory, Some(8_000))
    })
}

fn put(number: u32) -> InternalRaftRequest {
    let put =
        PutRequest { key: format!("k{number}").into(), value: vec![7; 1_000].into(), ..Default::default() };
    InternalRaftRequest { put: Some(put), ..Default::default() }
}

fn delete_all() -> InternalRaftRequest {
    let delete = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    InternalRaftRequest { delete_range: Some(delete), ..Default::default() }
}

impl ReplicaHarness {
    fn put_all(&mut self, numbers: std::ops::Range<u32>) {
        numbers.for_each(|number| self.propose(put(number)).unwrap());
    }
}

#[test]
fn a_nospace_alarm_stays_until_memory_pressure_clears() {
    let mut node = boot_with_memory_budget(1, Some(UNLIMITED_BUDGET));
    node.put_all(0..3);
    node.turn(vec![Input::Pressure(Pressure {
        raises_alarm: true,
        lacks_room: true,
        ..Pressure::default()
    })]);
    node.run_for(Span::secs(20));
    assert_eq!(node.propose(put(0)), Err(ClientError::NoSpace));
    node.propose(delete_all()).unwrap();
    node.propose(compact(node.keyspace().revision())).unwrap();
    node.turn(vec![Input::Pressure(Pressure::default())]);
    node.run_for(Span::secs(6));
    assert_eq!(node.propose(put(0)), Ok(()));
}

#[test]
fn tight_memory_raises_no_alarm() {
    let mut node = boot_with_memory_budget(1, Some(UNLIMITED_BUDGET));
    node.turn(vec![Input::MemoryTight { is_tight: true }]);
    node.put_all(0..3);
    assert!(node.alarms().is_empty());
}

#[test]
fn under_a_limit_a_leader_keeps_few_entries_for_a_silent_member() {
    let entries_in_memory = [None, Some(MemoryBudget { log: 3_000, ..UNLIMITED_BUDGET })].map(|memory| {
        let mut node = boot_with_memory_budget(3, memory);
        node.silent_peer = Some(3);
        node.run_for(Span::secs(3));
        node.put_all(0..20);
        node.replica.entries().count()
    });
    assert!(entries_in_memory[0] > 20 && entries_in_memory[1] <= 3, "{entries_in_memory:?}");
}
