//! Compactions of an MVCC history: which rows may be in the file, and what their removal costs.
use crate::{commits::settle, disk::Disk, for_seeds, judge::read, now, pick};
use detcd_backend::{Backend, Edit, KEY_BUCKET, RowId, Sweep};
use detcd_core::Rng;
use std::{collections::BTreeMap, io};

struct Version {
    row: RowId,
    bytes: u32,
    /// The compaction that has reported it.
    compacted_at: Option<i64>,
}

struct Store {
    disk: Disk,
    backend: Backend,
    sweep: Sweep,
    histories: BTreeMap<u64, Vec<Version>>,
    uncommitted: Vec<Edit>,
    revision: i64,
}

impl Store {
    fn new(keys: u64, value_bytes: u64) -> Store {
        let ((disk, backend), (sweep, histories, uncommitted)) = (Disk::create(), Default::default());
        let mut store = Store { disk, backend, sweep, histories, uncommitted, revision: 1 };
        (0..keys).for_each(|key| store.write(key, Some(value_bytes)));
        store.commit(0).expect("the disk works");
        store
    }

    fn write(&mut self, key: u64, value_bytes: Option<u64>) {
        self.revision += 1;
        let row = RowId { revision: self.revision, sub_revision: 0, is_tombstone: value_bytes.is_none() };
        let bytes = value_bytes.unwrap_or(0) as u32 + 10;
        self.histories.entry(key).or_default().push(Version { row, bytes, compacted_at: None });
        self.uncommitted.push(Edit { key: row.key(), value: Some(vec![key as u8; bytes as usize].into()) });
    }

    fn compact(&mut self, revision: i64) {
        for history in self.histories.values_mut() {
            let mut is_replaced = false;
            for version in history.iter_mut().rev().filter(|version| version.row.revision <= revision) {
                let is_dead = is_replaced || version.row.is_tombstone && version.row.revision < revision;
                if is_dead && version.compacted_at.is_none() {
                    version.compacted_at = Some(revision);
                    self.sweep.add_dead(version.row, version.bytes);
                }
                is_replaced = true;
            }
        }
        self.sweep.end_compaction(revision);
    }

    fn commit(&mut self, step_bytes: u64) -> io::Result<()> {
        let mut transaction = now(self.backend.begin(|_| false)).expect("the disk works");
        now(transaction.edit(KEY_BUCKET, &self.uncommitted))?;
        let step = now(self.sweep.step(&mut transaction, step_bytes))?;
        now(transaction.commit())?;
        self.sweep.confirm(step);
        self.uncommitted.clear();
        Ok(())
    }

    fn commit_without_dead_rows(&mut self, read_bytes: u64) -> io::Result<()> {
        let dead = self.histories.values().flatten().filter(|version| version.compacted_at.is_some());
        dead.for_each(|version| self.uncommitted.retain(|edit| edit.key != version.row.key()));
        let mut transaction = now(self.backend.begin(|_| false))?;
        now(transaction.edit(KEY_BUCKET, &std::mem::take(&mut self.uncommitted)))?;
        let step = now(self.sweep.complete(&mut transaction, read_bytes))?;
        now(transaction.commit()).map(|_| self.sweep.confirm(step))
    }

    fn sweep(&mut self, step_bytes: u64) {
        while self.sweep.has_work() {
            self.commit(step_bytes).expect("the disk has room");
        }
    }

    /// The file has the newest rows of each key without a gap, and none that a finished compaction removes.
    fn check(&self) {
        let buckets = read(&self.disk.file());
        let is_stored = |version: &Version| buckets.0[KEY_BUCKET].contains_key(&version.row.key());
        for history in self.histories.values() {
            assert!(
                history.iter().map(is_stored).is_sorted(),
                "a row has gone before an older one of its key"
            );
            for version in history {
                match version.compacted_at {
                    Some(at) => assert!(at > self.sweep.finished_revision() || !is_stored(version)),
                    None => assert!(is_stored(version)),
                }
            }
        }
    }
}

#[test]
fn the_rows_of_a_key_go_oldest_first() {
    for_seeds(12, |rng| {
        let (keys, value_bytes) = (pick(rng, &[5, 60, 300]), pick(rng, &[50, 600, 6_000]));
        let (mut store, mut compacted) = (Store::new(keys, value_bytes), 1);
        for _ in 0..40 {
            for _ in 0..rng.below(30) {
                let keys = pick(rng, &[3, keys]);
                store.write(rng.below(keys), (rng.below(6) > 0).then(|| rng.below(value_bytes)));
            }
            let revision = store.revision - pick(rng, &[0, 0, 1, 20, 1_000]);
            if revision > compacted {
                compacted = revision;
                store.compact(revision);
            }
            match rng.below(16) {
                0 | 1 => store.sweep.force(),
                2 => store.commit_without_dead_rows(pick(rng, &[1, 100_000])).unwrap(),
                _ => {}
            }
            store.commit(0).unwrap();
            store.disk.state().calls_left = (rng.below(3) == 0).then(|| rng.below(12));
            let is_committed = store.commit(pick(rng, &[1, 10_000, u64::MAX])).is_ok();
            store.disk.state().calls_left = None;
            if !is_committed {
                // The step is repeated, although it may have taken effect.
                store.disk.lose_power(rng);
                store.backend = store.disk.open().unwrap();
            }
            store.check();
        }
        store.sweep.force();
        store.sweep(10_000);
        assert_eq!(store.sweep.finished_revision(), compacted);
        store.check();
    });
}

#[test]
fn writes_and_garbage_do_not_grow_with_the_data() {
    for keys in [1_000, 6_000] {
        let (mut store, mut rng) = (Store::new(keys, 500), Rng::from_seed(0));
        let filled = std::mem::take(&mut store.disk.state().written_bytes);
        for _ in 0..keys / 100 {
            (0..100).for_each(|_| store.write(rng.below(keys), Some(500)));
            store.compact(store.revision);
            store.sweep(u64::MAX);
        }
        settle(&mut store.backend);
        assert!(store.disk.state().written_bytes < 6 * filled);
        assert!(store.backend.used_bytes() < filled as u64 * 4 / 3);
    }
}

#[test]
fn a_step_reads_little_even_if_few_bytes_survive() {
    let mut store = Store::new(0, 0);
    for key in 1..50 {
        store.write(0, Some(100_000));
        store.write(key, Some(10));
    }
    store.commit(0).unwrap();
    store.compact(store.revision);
    store.disk.state().read_bytes = 0;
    store.commit(100_000).unwrap();
    assert!((1..1_000_000).contains(&store.disk.state().read_bytes));
}

#[test]
fn dead_leaves_are_dropped_unread() {
    let mut store = Store::new(500, 4_000);
    (0..500).for_each(|_| store.write(0, Some(4_000)));
    store.commit(0).unwrap();
    store.compact(store.revision);
    let moved_bytes = |disk: &Disk| {
        let state = disk.state();
        state.read_bytes + state.written_bytes
    };
    let before = moved_bytes(&store.disk);
    store.sweep(u64::MAX);
    assert_eq!(store.sweep.finished_revision(), store.revision);
    assert!(moved_bytes(&store.disk) - before < 200_000);
}

#[test]
fn a_nearly_full_disk_gets_back_the_space_of_deleted_keys() {
    for (value_bytes, is_scattered) in
        [(400, true), (400, false), (4_200, true), (30_000, true), (30_000, false)]
    {
        let keys = 4_000_000 / value_bytes;
        let mut store = Store::new(keys, value_bytes);
        (0..keys / 2).for_each(|number| store.write(if is_scattered { 2 * number } else { number }, None));
        store.commit(0).unwrap();
        let full = store.disk.file().len();
        store.disk.state().capacity = Some(full + 400_000);
        store.compact(store.revision);
        store.sweep(50_000);
        settle(&mut store.backend);
        assert!(
            store.disk.file().len() < full / 10 * 6,
            "{value_bytes}: {} of {full}",
            store.disk.file().len()
        );
        store.check();
    }
}
