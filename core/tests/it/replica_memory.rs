//! Tests of spilling values to disk, and of the NOSPACE alarm under memory pressure.
use crate::{one_member::ReplicaHarness, replica_space::compact};
use detcd_core::{ClientError, Input, MemoryBudget, Pressure, SeededBugs, Span, store::BlockPacker};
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

    /// Writes the requested spill file, and runs the replica while it moves the values off the heap.
    fn complete_spill(&mut self) {
        let [keyspace] = &std::mem::take(&mut self.pending_spills)[..] else { panic!("one spill at a time") };
        let (mut file, mut packer) = (Vec::new(), BlockPacker::new(true));
        for record in keyspace.hot_records() {
            let start = file.len();
            record.write_backend_value(&mut file);
            packer.add(record, &file[start..], start as u64);
        }
        self.turn(vec![Input::Spilled { cold: Some(packer.finish(bytes::Bytes::from(file).into())) }]);
        self.run_for(Span::millis(200));
    }
}

#[test]
fn values_beyond_their_budget_move_to_a_spill_file() {
    let mut node = boot_with_memory_budget(1, Some(MemoryBudget { hot: 10_000, ..UNLIMITED_BUDGET }));
    node.put_all(0..9);
    assert!(node.pending_spills.is_empty());
    node.put_all(9..13);
    node.complete_spill();
    assert_eq!(node.keyspace().hot_records().count(), 3, "those that came while the file was written");
    assert_eq!(node.keyspace().get(b"k0", 0).unwrap().value(), [7; 1_000]);
}

#[test]
fn a_failed_spill_is_retried_after_a_backoff() {
    let mut node = boot_with_memory_budget(1, Some(MemoryBudget { hot: 10_000, ..UNLIMITED_BUDGET }));
    node.put_all(0..10);
    node.pending_spills.pop().unwrap();
    node.turn(vec![Input::Spilled { cold: None }]);
    node.run_for(Span::secs(4));
    assert!(node.pending_spills.is_empty());
    node.run_for(Span::secs(2));
    node.complete_spill();
    assert_eq!(node.keyspace().hot_records().count(), 0);
}

#[test]
fn without_a_memory_limit_values_spill_when_writes_slow_down() {
    let mut node = boot_with_memory_budget(1, None);
    for second in 0..20 {
        node.put_all(2 * second..2 * second + 2);
        node.run_for(Span::secs(1));
    }
    assert!(node.pending_spills.is_empty());
    node.run_for(Span::secs(10));
    node.complete_spill();
    assert_eq!(node.keyspace().hot_records().count(), 0);
    node.run_for(Span::secs(30));
    assert!(node.pending_spills.is_empty());
}

#[test]
fn a_checkpoint_under_steady_writes_is_not_followed_by_a_spill() {
    let mut node = ReplicaHarness::boot_with_config(1, SeededBugs::NONE, |config| {
        (config.snapshot_count, config.cold_from_bytes) = (100, Some(8_000));
    });
    let mut checkpoints = 0;
    for second in 0..30 {
        node.put_all(10 * second..10 * second + 10);
        node.run_for(Span::secs(1));
        if let Some(index) = node.pending_checkpoints.pop() {
            node.turn(vec![Input::CheckpointDone { index, bytes: 100_000, cold: Some(Default::default()) }]);
            checkpoints += 1;
        }
    }
    assert!(
        checkpoints >= 2 && node.pending_spills.is_empty(),
        "{checkpoints} checkpoints, {} spills",
        node.pending_spills.len()
    );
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
