//! Moving values between the heap and mmapped files must preserve them and leak no file.
use crate::checkpoint::{Image, Loader, LogPosition, View, import::permissive_config, testing::walk};
use crate::{
    KeyRange, SeededBugs,
    state::State,
    store::{BlockPacker, ColdRecords, Keyspace, Record, RecordRef, Store},
};
use alloc::{sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use detcd_proto::etcdserverpb::Metadata;
use proptest::prelude::*;

/// A fake mmap whose reference count shows whether it is still in use.
struct FakeMmap {
    file: Vec<u8>,
    _in_use: Arc<()>,
}

impl AsRef<[u8]> for FakeMmap {
    fn as_ref(&self) -> &[u8] {
        &self.file
    }
}

#[derive(Clone, Debug)]
enum Op {
    Put {
        key: u8,
        len: usize,
    },
    Delete(u8),
    Compact {
        revisions_back: i64,
    },
    CompactStep(usize),
    /// Captures the keyspace for a checkpoint.
    BeginCheckpoint,
    /// Completes the checkpoint. With `all`, small values move to the file as well.
    FinishCheckpoint {
        all: bool,
    },

    KeepLiveOnHeap(bool),
    RelocateStep(usize),
    Restart {
        all: bool,
    },
    /// Puts enough consecutive records to fill blocks.
    PutMany(u8),
    /// Overwrites a key often enough for its versions to be stored as runs.
    Overwrite(u8, usize),
    DeleteAll,
}

fn op() -> impl Strategy<Value = Op> {
    let len = prop_oneof![0..100usize, 2_000..2_100usize, Just(5_000)];
    prop_oneof![
        6 => (0..30u8, len).prop_map(|(key, len)| Op::Put { key, len }),
        1 => (0..30u8).prop_map(Op::Delete),
        1 => (0..20i64).prop_map(|revisions_back| Op::Compact { revisions_back }),
        1 => (1..9usize).prop_map(Op::CompactStep),
        1 => Just(Op::BeginCheckpoint),
        1 => any::<bool>().prop_map(|all| Op::FinishCheckpoint { all }),
        1 => any::<bool>().prop_map(Op::KeepLiveOnHeap),
        3 => (1..90usize).prop_map(Op::RelocateStep),
        1 => any::<bool>().prop_map(|all| Op::Restart { all }),
        1 => (1..80u8).prop_map(Op::PutMany),
        2 => (8..14u8, 1..90usize).prop_map(|(key, times)| Op::Overwrite(key, times)),
        1 => Just(Op::DeleteAll),
    ]
}

/// Builds a test key. Some keys are long enough to be shared, and key 13 needs a separate length field in the record's
/// metadata.
fn key_bytes(key: u8) -> Vec<u8> {
    let padding = if key == 13 { 200 } else { 30 * usize::from((10..20).contains(&key)) };
    [vec![b'k', key], vec![b'-'; padding]].concat()
}

/// The results of reads and watches at some past revisions.
fn historical_reads(store: &Store) -> Vec<(usize, Vec<RecordRef<'_>>)> {
    let (keyspace, all) = (store.keyspace(), KeyRange::all());
    let revisions = [1, 9, 70]
        .map(|revisions_back| (keyspace.revision() - revisions_back).max(keyspace.compact_revision()).max(1));
    let read_at = |at| {
        let changes =
            keyspace.versions_from(&KeyRange::new(key_bytes(10).into(), key_bytes(14).into()), at).1;
        let changes = changes.flat_map(|change| [Some(change.clone()), keyspace.prev(&change)]).flatten();
        (keyspace.count(&all, at), keyspace.range(&all, at).chain(changes).collect())
    };
    revisions.map(read_at).into()
}

fn write_rows(keyspace: &Keyspace, all: bool) -> (Vec<u8>, BlockPacker) {
    let (mut file, mut packer) = (Vec::new(), BlockPacker::new(all).sharing_keys_with(keyspace.clone()));
    for record in keyspace.stored_changes_from((0, 0)) {
        let start = file.len();
        record.write_backend_value(&mut file);
        packer.add(&record, &file[start..], start as u64);
    }
    (file, packer)
}

struct World {
    store: Store,
    /// A reference store that gets the same operations but never relocates values.
    reference: Store,
    checkpoint_keyspace: Option<Keyspace>,
    cold: ColdRecords,
    files: Vec<Arc<()>>,
    next_value: u32,
    keeps_live: bool,
}

impl World {
    fn new(bugs: SeededBugs) -> World {
        World {
            store: Store::new(bugs),
            reference: Store::default(),
            checkpoint_keyspace: None,
            cold: ColdRecords::default(),
            files: Vec::new(),
            next_value: 0,
            keeps_live: false,
        }
    }

    fn run(&mut self, op: Op) {
        match op {
            Op::Put { key, len } => {
                self.next_value += 1;
                let value: Vec<u8> = self.next_value.to_le_bytes().into_iter().cycle().take(len).collect();
                for store in [&mut self.store, &mut self.reference] {
                    store.begin().put(&key_bytes(key), &value, i64::from(key % 3));
                }
            }
            Op::Delete(key) => {
                for store in [&mut self.store, &mut self.reference] {
                    store.begin().delete(&key_bytes(key));
                }
            }
            Op::Compact { revisions_back } => {
                let revision = self.store.keyspace().revision() - revisions_back;
                assert_eq!(self.store.compact(revision), self.reference.compact(revision));
            }
            Op::CompactStep(budget) => {
                assert_eq!(self.store.compact_step(budget), self.reference.compact_step(budget));
            }
            Op::BeginCheckpoint => self.checkpoint_keyspace = Some(self.store.keyspace().clone()),
            Op::FinishCheckpoint { all } => {
                if let Some(keyspace) = self.checkpoint_keyspace.take() {
                    let (file, packer) = write_rows(&keyspace, all);
                    self.cold = packer.finish(self.fake_mmap(file).into());
                }
            }
            Op::KeepLiveOnHeap(keeps) => self.keeps_live = keeps,
            Op::RelocateStep(count) => self.store.relocate(&mut self.cold, count, self.keeps_live),
            Op::PutMany(keys) => (0..keys).for_each(|key| self.run(Op::Put { key, len: key.into() })),
            Op::Overwrite(key, times) => (0..times).for_each(|len| self.run(Op::Put { key, len })),
            Op::DeleteAll => assert_eq!(
                self.store.begin().delete_range(&KeyRange::all()),
                self.reference.begin().delete_range(&KeyRange::all())
            ),
            Op::Restart { all } => {
                let file = self.write_image(self.store.keyspace().clone());
                let loader =
                    Loader::new(file.len() as u64, SeededBugs::NONE).with_image(file.clone().into(), all);
                let loaded = walk(loader, &file).and_then(Loader::finish).expect("our own file");
                self.store = Store::from_keyspace(loaded.view.keyspace, self.store.bugs);
                // A restart drops the compaction hashes and the records that compaction had yet to remove.
                while !self.reference.compact_step(usize::MAX) {}
                self.reference =
                    Store::from_keyspace(self.reference.keyspace().without_hashes(), SeededBugs::NONE);
                (self.checkpoint_keyspace, self.cold) = Default::default();
            }
        }
    }

    fn write_image(&mut self, keyspace: Keyspace) -> Bytes {
        let view = View { keyspace, ..State::new(&permissive_config(&Metadata::default())).view() };
        let mut image = Image::new(view, &LogPosition::default());
        let mut file = Vec::new();
        while image.write_next(10_000, &mut file) {}
        self.fake_mmap(file)
    }

    fn fake_mmap(&mut self, file: Vec<u8>) -> Bytes {
        let in_use = Arc::new(());
        self.files.push(in_use.clone());
        Bytes::from_owner(FakeMmap { file, _in_use: in_use })
    }

    fn differs_from_reference(&self) -> bool {
        let records = |store: &Store| {
            store
                .keyspace()
                .surviving_records(0)
                .map(|(_, record)| record.into_owned())
                .collect::<Vec<Record>>()
        };
        let pairs = |store: &Store| {
            store.keyspace().range(&KeyRange::all(), 0).map(RecordRef::into_owned).collect::<Vec<Record>>()
        };
        records(&self.store) != records(&self.reference)
            || historical_reads(&self.store) != historical_reads(&self.reference)
            || pairs(&self.store) != pairs(&self.reference)
            || self.store.keyspace().hash_kv(0) != self.reference.keyspace().hash_kv(0)
            || self.store.keyspace().compaction_hashes() != self.reference.keyspace().compaction_hashes()
            || self.store.keyspace().live_bytes()
                != pairs(&self.store).iter().map(Record::stored_len).sum::<u64>()
            || !self.store.keyspace().has_exact_footprint()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn relocation_preserves_values(ops in prop::collection::vec(op(), 0..120), all: bool) {
        let mut world = World::new(SeededBugs::NONE);
        for op in ops {
            world.run(op);
            prop_assert!(!world.differs_from_reference());
        }
        // With no readers or compactions left, only the newest file is in use, and it holds every value that should be
        // on disk.
        while !world.store.compact_step(usize::MAX) {}
        world.run(Op::BeginCheckpoint);
        world.keeps_live = false;
        world.run(Op::FinishCheckpoint { all });
        world.run(Op::RelocateStep(usize::MAX));
        let newest = world.files.pop().expect("written just now");
        prop_assert!(world.files.iter().all(|file| Arc::strong_count(file) == 1));
        let keyspace = world.store.keyspace();
        let mut records = keyspace.surviving_records(0).map(|(_, record)| record).chain(keyspace.range(&KeyRange::all(), 0));
        prop_assert!(records.all(|record| record.is_cold() || !all && !record.has_large_value()));
        prop_assert_eq!(Arc::strong_count(&newest) > 1, keyspace.hot_records().count() < keyspace.record_count());
    }
}

/// Checkpoints three records and compacts the first before the values move to the file. Returns whether that corrupted
/// any value.
fn compaction_corrupts_values(bugs: SeededBugs) -> bool {
    let mut world = World::new(bugs);
    let put = |key| Op::Put { key, len: 3_000 };
    for op in
        [put(1), put(2), put(1), Op::BeginCheckpoint, Op::Compact { revisions_back: 0 }, Op::CompactStep(100)]
    {
        world.run(op);
    }
    world.run(Op::FinishCheckpoint { all: false });
    world.run(Op::RelocateStep(100));
    world.differs_from_reference()
}

#[test]
fn compaction_during_a_checkpoint_preserves_values() {
    assert!(!compaction_corrupts_values(SeededBugs::NONE));
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn the_values_moved_in_order_bug_corrupts_values() {
    assert!(compaction_corrupts_values(SeededBugs::only(crate::SeededBug::ValuesMovedInOrder)));
}

/// A value shares its log entry's buffer only if it makes up most of the entry, so that a small value cannot pin a
/// large entry.
#[test]
fn values_share_the_buffer_of_their_entry_if_they_are_most_of_it() {
    let entry = Bytes::from(vec![7; 10_000]);
    let mut store = Store::default();
    store.entry_bytes = entry.len();
    let mut write = store.begin();
    write.put_shared(b"most", &entry.slice(1_000..9_000), 0);
    write.put_shared(b"part", &entry.slice(1_000..4_000), 0);
    let is_within = |key: &[u8]| {
        let value = store.keyspace().current(key).expect("put above").value().as_ptr();
        entry.as_ptr_range().contains(&value)
    };
    assert_eq!((is_within(b"most"), is_within(b"part")), (true, false));
}

fn world_with_sound_value() -> World {
    let mut world = World::new(SeededBugs::NONE);
    world.store.begin().put(b"k\x01", b"sound", 0);
    // Adds enough data that the key bucket is not stored inline.
    world.store.begin().put(b"other", &[7; 1_500], 0);
    world
}

fn corrupt(file: &[u8]) -> Bytes {
    let mut corrupted = file.to_vec();
    corrupted[file.windows(5).position(|bytes| bytes == b"sound").expect("written above")] ^= 1;
    corrupted.into()
}

fn store_with_corrupt_value() -> Store {
    let mut world = world_with_sound_value();
    let (file, packer) = write_rows(world.store.keyspace(), true);
    world.store.relocate(&mut packer.finish(corrupt(&file).into()), 4, false);
    world.store
}

#[test]
#[should_panic(expected = "the disk has changed a value")]
fn a_corrupt_value_is_not_served() {
    store_with_corrupt_value().keyspace().current(b"k\x01").expect("put above").to_kv();
}

#[test]
#[should_panic(expected = "the disk has changed a value")]
fn a_corrupt_value_is_not_checkpointed() {
    World::new(SeededBugs::NONE).write_image(store_with_corrupt_value().keyspace().clone());
}

#[test]
#[should_panic(expected = "the disk has changed a value")]
fn a_value_corrupted_after_startup_is_not_served() {
    let mut world = world_with_sound_value();
    let file = world.write_image(world.store.keyspace().clone());
    let corrupted = corrupt(&file);
    let loader = Loader::new(file.len() as u64, SeededBugs::NONE).with_image(corrupted.into(), true);
    let loaded = walk(loader, &file).and_then(Loader::finish).expect("our own file");
    loaded.view.keyspace.current(b"k\x01").expect("put above").value();
}

#[test]
fn a_corrupt_value_can_be_overwritten() {
    let mut store = store_with_corrupt_value();
    store.begin().put(b"k\x01", b"new", 0);
    assert_eq!(store.keyspace().current(b"k\x01").map(Record::value), Some(&b"new"[..]));
}

/// Hashing must not read values from disk, which would block the core during compaction and stall corruption checks.
#[test]
fn hashes_read_no_cold_value() {
    let (mut cold, mut hot) = (store_with_corrupt_value(), world_with_sound_value().store);
    assert_eq!(cold.keyspace().hash_kv(0), hot.keyspace().hash_kv(0));
    for store in [&mut cold, &mut hot] {
        store.begin().put(b"k\x01", b"new", 0);
        store.compact(4).expect("the newest revision");
        assert!(store.compact_step(10));
    }
    assert_eq!(cold.keyspace().compaction_hashes(), hot.keyspace().compaction_hashes());
}

#[test]
fn current_small_values_can_stay_on_the_heap() {
    let mut world = World::new(SeededBugs::NONE);
    let puts = [(1, 10), (1, 10), (2, 3_000)].map(|(key, len)| Op::Put { key, len });
    let moves = [
        Op::KeepLiveOnHeap(true),
        Op::BeginCheckpoint,
        Op::FinishCheckpoint { all: true },
        Op::RelocateStep(6),
    ];
    puts.into_iter().chain(moves).for_each(|op| world.run(op));
    let is_cold = |key, at| world.store.keyspace().get(&[b'k', key], at).expect("put above").is_cold();
    assert_eq!([is_cold(1, 2), is_cold(1, 0), is_cold(2, 0)], [true, false, true]);
}
