//! Background compaction keeps up with any number of writers.
use crate::one_member::OneMember;
use detcd_core::{
    Input, Rng, SeededBug, SeededBugs, Span, Ticket,
    store::{Keyspace, Store},
};
use detcd_proto::etcdserverpb::{CompactionRequest, InternalRaftRequest, PutRequest};

const KEYS: u64 = 50;

impl OneMember {
    fn all_at_once(&mut self, requests: impl Iterator<Item = InternalRaftRequest>) {
        let propose = |request| Input::Propose { ticket: Ticket(1), request: Box::new(request) };
        self.turn(requests.map(propose).collect());
        while self.replica.applied().0 < self.replica.status().commit {
            self.turn(Vec::new());
        }
        assert!(self.errors.is_empty(), "{:?}", self.errors);
        self.replies.clear();
    }

    fn compact_all(&mut self) -> i64 {
        let revision = self.records().revision();
        let compaction = Some(CompactionRequest { revision, physical: false });
        self.all_at_once([InternalRaftRequest { compaction, ..Default::default() }].into_iter());
        revision
    }

    fn records(&self) -> Keyspace {
        self.replica.update().view.keyspace.clone()
    }
}

fn put(key: u64, bytes: usize) -> InternalRaftRequest {
    let key = format!("key {}", key % KEYS).into();
    let put = PutRequest { key, value: vec![7; bytes].into(), ..Default::default() };
    InternalRaftRequest { put: Some(put), ..Default::default() }
}

/// Runs batches of `writers` puts, and compacts after every tenth batch. Returns the peak number of stored records, as
/// a multiple of the records readable just before a compaction.
fn backlog(writers: u64, bugs: SeededBugs) -> u64 {
    let mut one = OneMember::boot_with(1, bugs);
    let mut records = 0;
    for round in 1..=100 {
        one.all_at_once((0..writers).map(|key| put(key, 10)));
        records = records.max(one.records().records() as u64);
        if round % 10 == 0 {
            one.compact_all();
        }
    }
    records / (KEYS + 10 * writers)
}

#[test]
fn the_backlog_of_compactions_does_not_grow_with_the_number_of_writers() {
    for writers in [1, 30, 100, 1000] {
        assert!(backlog(writers, SeededBugs::NONE) < 2, "with {writers} writers");
    }
    if cfg!(feature = "seeded-bugs") {
        let bug = SeededBugs::only(SeededBug::WritersOutrunCompaction);
        assert!(backlog(1000, bug) > 5);
    }
}

/// Compaction must keep up for any write rate, value size, compaction frequency and compaction pause.
#[test]
fn a_compaction_ends_before_clients_have_written_as_much_again() {
    for seed in 0..12 {
        let mut rng = Rng::from_seed(seed);
        let mut pick = |of: &[usize]| of[rng.below(of.len() as u64) as usize];
        let mut config = OneMember::boot_with(1, SeededBugs::NONE).config;
        config.compaction_batch = pick(&[1, 10, 1000]);
        config.compaction_pause = Span::secs(pick(&[0, 1, 1000]) as u64);
        config.limits.compaction_slice = pick(&[1, 32]);
        config.limits.upkeep = pick(&[2, 3]);
        let mut one = OneMember::start(config, Vec::new());
        let visits = |value: usize| 1 + value as u64 / 4096;
        // `deadlines` holds each unfinished compaction's revision, and the value of `written` by which it must finish.
        let (mut due, mut written, mut held): (Vec<(i64, u64)>, u64, u64) = (Vec::new(), 0, 0);
        for _ in 0..150 {
            let (writers, value) = (pick(&[0, 1, 5, 40, 300]) as u64, pick(&[1, 1, 1, 10_000]));
            one.all_at_once((0..writers).map(|key| put(key * 7, value)));
            (written, held) = (written + writers * visits(value), held + writers * visits(value));
            let done = one.records().compacted_physically();
            due.retain(|(bound, _)| done < *bound);
            for (bound, written_max) in &due {
                assert!(written <= *written_max, "seed {seed}: the compaction at {bound} is late");
            }
            if due.is_empty() {
                held = one.records().records() as u64 + one.records().bytes_total() / 4096;
            }
            if writers > 0 && pick(&[0, 0, 1]) == 1 {
                // At most one compaction is running; all queued compactions share the next pass.
                let bound = one.compact_all();
                due.push((bound, written + held));
            }
        }
    }
}

#[test]
fn slices_pause_while_clients_write() {
    let mut one = OneMember::boot_with(1, SeededBugs::NONE);
    one.all_at_once((0..1000).map(|number| put(number % 2, 10)));
    one.compact_all();
    let mut removed_after = |span| {
        let before = one.replica.tally().compacted_records;
        one.now = one.now + span;
        one.turn(Vec::new());
        one.replica.tally().compacted_records - before
    };
    let pauses = [0, 1, 0, 1, 0, 0].map(Span::millis);
    assert_eq!(pauses.map(&mut removed_after), [0, 32, 0, 32, 32, 32]);
}

#[test]
fn compactions_that_share_a_walk_leave_and_hash_the_same() {
    for seed in 0..100 {
        let mut rng = Rng::from_seed(seed);
        let mut stores = [Store::new(SeededBugs::NONE), Store::new(SeededBugs::NONE)];
        for _ in 0..200 {
            let (what, key, budget) = (rng.below(10), [rng.below(8) as u8], 1 + rng.below(9) as usize);
            for (store, joined_max) in stores.iter_mut().zip([1, usize::MAX]) {
                let revision = store.keyspace().revision();
                match what {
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
                        store.compact_jointly(budget, joined_max);
                    }
                }
            }
            let [apart, joined] = &stores;
            let (apart, joined) = (apart.keyspace(), joined.keyspace());
            let bound = apart.compact_revision();
            assert_eq!(apart.hash_kv(bound), joined.hash_kv(bound), "seed {seed}");
            assert_eq!(apart.hash_kv(0), joined.hash_kv(0), "seed {seed}");
        }
        for (store, joined_max) in stores.iter_mut().zip([1, usize::MAX]) {
            while store.is_compacting() {
                store.compact_jointly(3, joined_max);
            }
        }
        let [apart, joined] = stores.each_ref().map(Store::keyspace);
        assert_eq!(apart.compaction_hashes(), joined.compaction_hashes(), "seed {seed}");
        assert_eq!(apart.records(), joined.records(), "seed {seed}");
    }
}
