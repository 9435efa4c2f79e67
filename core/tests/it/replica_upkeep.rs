//! Background compaction keeps up with any number of writers.
use crate::one_member::ReplicaHarness;
use detcd_core::{
    Input, Rng, SeededBug, SeededBugs, Span, Ticket,
    store::{Keyspace, Store},
};
use detcd_proto::etcdserverpb::{CompactionRequest, InternalRaftRequest, PutRequest};

const KEY_COUNT: u64 = 50;

impl ReplicaHarness {
    fn apply_batch(&mut self, requests: impl Iterator<Item = InternalRaftRequest>) {
        let propose = |request| Input::Propose { ticket: Ticket(1), request: Box::new(request) };
        self.turn(requests.map(propose).collect());
        while self.replica.applied().0 < self.replica.status().commit {
            self.turn(Vec::new());
        }
        assert!(self.errors.is_empty(), "{:?}", self.errors);
        self.replies.clear();
    }

    fn compact_all(&mut self) -> i64 {
        let revision = self.latest_keyspace().revision();
        let compaction = Some(CompactionRequest { revision, physical: false });
        self.apply_batch([InternalRaftRequest { compaction, ..Default::default() }].into_iter());
        revision
    }

    fn latest_keyspace(&self) -> Keyspace {
        self.replica.last_update().view.keyspace.clone()
    }
}

fn put(key: u64, bytes: usize) -> InternalRaftRequest {
    let key = format!("key {}", key % KEY_COUNT).into();
    let put = PutRequest { key, value: vec![7; bytes].into(), ..Default::default() };
    InternalRaftRequest { put: Some(put), ..Default::default() }
}

/// Runs batches of `writers` puts, and compacts after every tenth batch. Returns the peak number of stored records, as
/// a multiple of the records readable just before a compaction.
fn peak_backlog_ratio(writers: u64, bugs: SeededBugs) -> u64 {
    let mut node = ReplicaHarness::boot_with(1, bugs);
    let mut records = 0;
    for round in 1..=100 {
        node.apply_batch((0..writers).map(|key| put(key, 10)));
        records = records.max(node.latest_keyspace().record_count() as u64);
        if round % 10 == 0 {
            node.compact_all();
        }
    }
    records / (KEY_COUNT + 10 * writers)
}

#[test]
fn the_backlog_of_compactions_does_not_grow_with_the_number_of_writers() {
    for writers in [1, 30, 100, 1000] {
        assert!(peak_backlog_ratio(writers, SeededBugs::NONE) < 2, "with {writers} writers");
    }
    if cfg!(feature = "seeded-bugs") {
        let bug = SeededBugs::only(SeededBug::WritersOutrunCompaction);
        assert!(peak_backlog_ratio(1000, bug) > 5);
    }
}

/// Compaction must keep up for any write rate, value size, compaction frequency and compaction pause.
#[test]
fn a_compaction_finishes_before_writes_double_the_store() {
    for seed in 0..12 {
        let mut rng = Rng::from_seed(seed);
        let mut pick = |choices: &[usize]| choices[rng.below(choices.len() as u64) as usize];
        let mut config = ReplicaHarness::boot_with(1, SeededBugs::NONE).config;
        config.compaction_batch = pick(&[1, 10, 1000]);
        config.compaction_pause = Span::secs(pick(&[0, 1, 1000]) as u64);
        config.limits.store.compaction_slice = pick(&[1, 32]);
        config.limits.store.upkeep = pick(&[2, 3]);
        let mut node = ReplicaHarness::start(config, Vec::new());
        let write_weight = |value: usize| 1 + value as u64 / 4096;
        // `deadlines` holds each unfinished compaction's revision, and the value of `written` by which it must finish.
        let (mut deadlines, mut written, mut stored_weight): (Vec<(i64, u64)>, u64, u64) = (Vec::new(), 0, 0);
        for _ in 0..150 {
            let (writers, value) = (pick(&[0, 1, 5, 40, 300]) as u64, pick(&[1, 1, 1, 10_000]));
            node.apply_batch((0..writers).map(|key| put(key * 7, value)));
            (written, stored_weight) =
                (written + writers * write_weight(value), stored_weight + writers * write_weight(value));
            let done = node.latest_keyspace().physical_compact_revision();
            deadlines.retain(|(compact_revision, _)| done < *compact_revision);
            for (compact_revision, written_max) in &deadlines {
                assert!(written <= *written_max, "seed {seed}: the compaction at {compact_revision} is late");
            }
            if deadlines.is_empty() {
                stored_weight = node.latest_keyspace().record_count() as u64
                    + node.latest_keyspace().bytes_total() / 4096;
            }
            if writers > 0 && pick(&[0, 0, 1]) == 1 {
                // At most one compaction is running; all queued compactions share the next pass.
                let compact_revision = node.compact_all();
                deadlines.push((compact_revision, written + stored_weight));
            }
        }
    }
}

#[test]
fn compaction_steps_pause_while_clients_write() {
    // The last slice of a batch is shorter, unless the batch is a multiple of it.
    let mut node =
        ReplicaHarness::boot_with_config(1, SeededBugs::NONE, |config| config.compaction_batch = 1024);
    node.apply_batch((0..5000).map(|number| put(number % 2, 10)));
    node.compact_all();
    let slices_in_a_row = |node: &mut ReplicaHarness| {
        (0..20)
            .take_while(|_| {
                let before = node.replica.counters().compacted_records;
                node.turn(Vec::new());
                let removed = node.replica.counters().compacted_records - before;
                assert!(removed == 0 || removed == 32, "a slice removes {removed} records");
                removed > 0
            })
            .count()
    };
    assert_eq!(slices_in_a_row(&mut node), 0);
    // Writes during a pause shorten the next run of slices. Five pauses after the last write, the member is idle.
    for (puts, expected) in [(16, 1), (1, 15), (0, 16), (0, 16), (0, 16), (0, 20)] {
        node.apply_batch((0..puts).map(|number| put(number % 2, 10)));
        node.turn(Vec::new());
        node.now = node.now + Span::millis(1);
        assert_eq!(slices_in_a_row(&mut node), expected, "after {puts} puts");
    }
}

#[test]
fn merged_and_separate_compactions_give_the_same_records_and_hashes() {
    for seed in 0..100 {
        let mut rng = Rng::from_seed(seed);
        let mut stores = [Store::new(SeededBugs::NONE), Store::new(SeededBugs::NONE)];
        for _ in 0..200 {
            let (operation, key, budget) = (rng.below(10), [rng.below(8) as u8], 1 + rng.below(9) as usize);
            for (store, joined_max) in stores.iter_mut().zip([1, usize::MAX]) {
                let revision = store.keyspace().revision();
                match operation {
                    0..5 => {
                        store.begin().put(&key, b"value", 0);
                    }
                    5..7 => {
                        store.begin().delete(&key);
                    }
                    7..9 => {
                        // Fails harmlessly if the revision is already compacted.
                        store.compact(revision - i64::from(key[0] % 3)).ok();
                    }
                    _ => {
                        store.compact_merged(budget, joined_max);
                    }
                }
            }
            let [separate, joined] = &stores;
            let (separate, joined) = (separate.keyspace(), joined.keyspace());
            let compact_revision = separate.compact_revision();
            assert_eq!(separate.hash_kv(compact_revision), joined.hash_kv(compact_revision), "seed {seed}");
            assert_eq!(separate.hash_kv(0), joined.hash_kv(0), "seed {seed}");
        }
        for (store, joined_max) in stores.iter_mut().zip([1, usize::MAX]) {
            while store.is_compacting() {
                store.compact_merged(3, joined_max);
            }
        }
        let [separate, joined] = stores.each_ref().map(Store::keyspace);
        assert_eq!(separate.compaction_hashes(), joined.compaction_hashes(), "seed {seed}");
        assert_eq!(separate.record_count(), joined.record_count(), "seed {seed}");
    }
}
