//! Tests of spilling values to disk, and of the NOSPACE alarm under memory pressure.
use crate::{one_member::OneMember, replica_space::compact};
use detcd_core::{ClientError, Input, MemoryBudget, Pressure, SeededBugs, Span, store::Packer};
use detcd_proto::etcdserverpb::{DeleteRangeRequest, InternalRaftRequest, PutRequest};

const PLENTY: MemoryBudget = MemoryBudget {
    limit: 1 << 40,
    state: 1 << 40,
    writes: 1 << 40,
    unread: 1 << 40,
    hot: 1 << 40,
    log: 1 << 40,
    checkpoint_entries: 1 << 40,
};

fn limited(members: u64, memory: Option<MemoryBudget>) -> OneMember {
    OneMember::with(members, SeededBugs::NONE, |config| {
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

impl OneMember {
    fn put_all(&mut self, numbers: std::ops::Range<u32>) {
        numbers.for_each(|number| self.ask(put(number)).unwrap());
    }

    /// Writes the requested spill file, and runs the replica while it moves the values off the heap.
    fn spill(&mut self) {
        let [keyspace] = &std::mem::take(&mut self.spills)[..] else { panic!("one spill at a time") };
        let (mut file, mut packer) = (Vec::new(), Packer::new(true));
        for record in keyspace.hot_records() {
            let start = file.len();
            record.stored_value(&mut file);
            packer.add(record, &file[start..], start as u64);
        }
        self.turn(vec![Input::Spilled { cold: Some(packer.finish(bytes::Bytes::from(file).into())) }]);
        self.rest(Span::millis(200));
    }
}

#[test]
fn values_beyond_their_budget_move_to_a_spill_file() {
    let mut one = limited(1, Some(MemoryBudget { hot: 10_000, ..PLENTY }));
    one.put_all(0..9);
    assert!(one.spills.is_empty());
    one.put_all(9..13);
    one.spill();
    assert_eq!(one.keyspace().hot_records().count(), 3, "those that came while the file was written");
    assert_eq!(one.keyspace().get(b"k0", 0).unwrap().value(), [7; 1_000]);
}

#[test]
fn a_failed_spill_is_repeated_after_a_pause() {
    let mut one = limited(1, Some(MemoryBudget { hot: 10_000, ..PLENTY }));
    one.put_all(0..10);
    one.spills.pop().unwrap();
    one.turn(vec![Input::Spilled { cold: None }]);
    one.rest(Span::secs(4));
    assert!(one.spills.is_empty());
    one.rest(Span::secs(2));
    one.spill();
    assert_eq!(one.keyspace().hot_records().count(), 0);
}

#[test]
fn without_a_limit_values_move_when_writes_slow_down() {
    let mut one = limited(1, None);
    for second in 0..20 {
        one.put_all(2 * second..2 * second + 2);
        one.rest(Span::secs(1));
    }
    assert!(one.spills.is_empty());
    one.rest(Span::secs(10));
    one.spill();
    assert_eq!(one.keyspace().hot_records().count(), 0);
    one.rest(Span::secs(30));
    assert!(one.spills.is_empty());
}

#[test]
fn a_checkpoint_under_steady_writes_is_not_followed_by_a_spill() {
    let mut one = OneMember::with(1, SeededBugs::NONE, |config| {
        (config.snapshot_count, config.cold_from_bytes) = (100, Some(8_000));
    });
    let mut checkpoints = 0;
    for second in 0..30 {
        one.put_all(10 * second..10 * second + 10);
        one.rest(Span::secs(1));
        if let Some(index) = one.checkpoints.pop() {
            one.turn(vec![Input::CheckpointDone { index, bytes: 100_000, cold: Some(Default::default()) }]);
            checkpoints += 1;
        }
    }
    assert!(
        checkpoints >= 2 && one.spills.is_empty(),
        "{checkpoints} checkpoints, {} spills",
        one.spills.len()
    );
}

#[test]
fn an_alarm_of_the_governor_stays_until_it_reports_room() {
    let mut one = limited(1, Some(PLENTY));
    one.put_all(0..3);
    one.turn(vec![Input::Pressure(Pressure { raises_alarm: true, lacks_room: true, ..Pressure::default() })]);
    one.rest(Span::secs(20));
    assert_eq!(one.ask(put(0)), Err(ClientError::NoSpace));
    one.ask(delete_all()).unwrap();
    one.ask(compact(one.keyspace().revision())).unwrap();
    one.turn(vec![Input::Pressure(Pressure::default())]);
    one.rest(Span::secs(6));
    assert_eq!(one.ask(put(0)), Ok(()));
}

#[test]
fn tight_memory_raises_no_alarm() {
    let mut one = limited(1, Some(PLENTY));
    one.turn(vec![Input::MemoryTight { is_tight: true }]);
    one.put_all(0..3);
    assert!(one.alarms().is_empty());
}

#[test]
fn under_a_limit_a_leader_keeps_few_entries_for_a_silent_member() {
    let kept = [None, Some(MemoryBudget { log: 3_000, ..PLENTY })].map(|memory| {
        let mut one = limited(3, memory);
        one.silent = Some(3);
        one.rest(Span::secs(3));
        one.put_all(0..20);
        one.replica.entries().count()
    });
    assert!(kept[0] > 20 && kept[1] <= 3, "{kept:?}");
}
