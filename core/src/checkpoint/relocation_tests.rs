//! Moving values between the heap and mmapped files must preserve them and leak no file.
use super::{Image, Loader, LogPosition, View, adopt::permissive_config, testing::walk};
use crate::{
    KeyRange, SeededBugs,
    state::State,
    store::{ColdRecords, Holder, Keyspace, Packer, Record, Relocating, Store},
};
use alloc::{sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use detcd_proto::etcdserverpb::Metadata;
use proptest::prelude::*;

/// A fake mmap whose reference count shows whether it is still in use.
struct Mapped {
    file: Vec<u8>,
    _in_use: Arc<()>,
}

impl AsRef<[u8]> for Mapped {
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
        back: i64,
    },
    CompactStep(usize),
    /// Captures the keyspace for a checkpoint.
    Take,
    /// Completes the checkpoint. With `all`, small values move to the file as well.
    Done {
        all: bool,
    },
    /// Captures the keyspace for a spill file.
    BeginSpill,
    Spilled,
    KeepLive(bool),
    MoveStep(Holder, usize),
    Restart {
        all: bool,
    },
    /// Puts enough consecutive records to fill blocks whose metadata is shared between checkpoints.
    Fill(u8),
    /// Overwrites a key often enough for its versions to be stored as runs.
    Overwrite(u8, usize),
    DeleteAll,
}

fn op() -> impl Strategy<Value = Op> {
    let len = prop_oneof![0..100usize, 2_000..2_100usize, Just(5_000)];
    prop_oneof![
        6 => (0..30u8, len).prop_map(|(key, len)| Op::Put { key, len }),
        1 => (0..30u8).prop_map(Op::Delete),
        1 => (0..20i64).prop_map(|back| Op::Compact { back }),
        1 => (1..9usize).prop_map(Op::CompactStep),
        1 => Just(Op::Take),
        1 => any::<bool>().prop_map(|all| Op::Done { all }),
        1 => Just(Op::BeginSpill),
        1 => Just(Op::Spilled),
        1 => any::<bool>().prop_map(Op::KeepLive),
        3 => (1..90usize).prop_map(|visits| Op::MoveStep(Holder::Checkpoint, visits)),
        2 => (1..90usize).prop_map(|visits| Op::MoveStep(Holder::Spill, visits)),
        1 => any::<bool>().prop_map(|all| Op::Restart { all }),
        1 => (1..80u8).prop_map(Op::Fill),
        2 => (8..14u8, 1..90usize).prop_map(|(key, times)| Op::Overwrite(key, times)),
        1 => Just(Op::DeleteAll),
    ]
}

/// Builds a test key. Some keys are long enough to be shared, and key 13 needs a separate length field in the record's
/// metadata.
fn name(key: u8) -> Vec<u8> {
    let padding = if key == 13 { 200 } else { 30 * usize::from((10..20).contains(&key)) };
    [vec![b'k', key], vec![b'-'; padding]].concat()
}

/// The results of reads and watches at some past revisions.
fn past(store: &Store) -> Vec<(usize, Vec<&Record>)> {
    let (keyspace, all) = (store.keyspace(), KeyRange::all());
    let revisions =
        [1, 9, 70].map(|back| (keyspace.revision() - back).max(keyspace.compact_revision()).max(1));
    let found = |at| {
        let changes = keyspace.versions_from(&KeyRange::new(name(10).into(), name(14).into()), at).1;
        let changes = changes.flat_map(|change| [Some(change), keyspace.prev(change)]).flatten();
        (keyspace.count(&all, at), keyspace.range(&all, at).chain(changes).collect())
    };
    revisions.map(found).into()
}

struct World {
    store: Store,
    /// A reference store that gets the same operations but never relocates values.
    copying: Store,
    taken: Option<Keyspace>,
    spilling: Option<Keyspace>,
    files: Vec<Arc<()>>,
    next_value: u32,
    keeps_live: bool,
}

impl World {
    fn new(bugs: SeededBugs) -> World {
        World {
            store: Store::new(bugs),
            copying: Store::default(),
            taken: None,
            spilling: None,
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
                for store in [&mut self.store, &mut self.copying] {
                    store.begin().put(&name(key), &value, i64::from(key % 3));
                }
            }
            Op::Delete(key) => {
                for store in [&mut self.store, &mut self.copying] {
                    store.begin().delete(&name(key));
                }
            }
            Op::Compact { back } => {
                let revision = self.store.keyspace().revision() - back;
                assert_eq!(self.store.compact(revision), self.copying.compact(revision));
            }
            Op::CompactStep(budget) => {
                assert_eq!(self.store.compact_step(budget), self.copying.compact_step(budget));
            }
            Op::Take => self.taken = Some(self.store.keyspace().clone()),
            Op::Done { all } => {
                if let Some(keyspace) = self.taken.take() {
                    let (file, packer) = self.file(keyspace, all);
                    self.relocate(Holder::Checkpoint, packer.finish(file.into()));
                }
            }
            Op::BeginSpill => self.spilling = Some(self.store.keyspace().clone()),
            Op::KeepLive(keeps) => self.keeps_live = keeps,
            Op::Spilled => {
                let Some(keyspace) = self.spilling.take() else { return };
                let (mut file, mut packer) =
                    (Vec::new(), Packer::new(true).sharing_keys_with(keyspace.clone()));
                for record in keyspace.hot_records() {
                    let start = file.len();
                    record.stored_value(&mut file);
                    packer.add(record, &file[start..], start as u64);
                }
                let file = self.map(file);
                self.relocate(Holder::Spill, packer.finish(file.into()));
            }
            Op::MoveStep(holder, visits) => {
                self.store.relocate_step(holder, visits, 0);
            }
            Op::Fill(keys) => (0..keys).for_each(|key| self.run(Op::Put { key, len: key.into() })),
            Op::Overwrite(key, times) => (0..times).for_each(|len| self.run(Op::Put { key, len })),
            Op::DeleteAll => assert_eq!(
                self.store.begin().delete_range(&KeyRange::all()),
                self.copying.begin().delete_range(&KeyRange::all())
            ),
            Op::Restart { all } => {
                let (file, _) = self.file(self.store.keyspace().clone(), all);
                let loader =
                    Loader::new(file.len() as u64, SeededBugs::NONE).with_image(file.clone().into(), all);
                let loaded = walk(loader, &file).and_then(Loader::finish).expect("our own file");
                self.store = Store::from_keyspace(loaded.view.keyspace, self.store.bugs);
                // A restart drops the compaction hashes and the records that compaction had yet to remove.
                while !self.copying.compact_step(usize::MAX) {}
                self.copying =
                    Store::from_keyspace(self.copying.keyspace().without_hashes(), SeededBugs::NONE);
                (self.taken, self.spilling) = (None, None);
            }
        }
    }

    fn relocate(&mut self, holder: Holder, cold: ColdRecords) {
        self.store.relocate(
            holder,
            cold,
            Relocating { visits: 2 * self.store.keyspace().records(), keeps_live: self.keeps_live },
        );
    }

    fn file(&mut self, keyspace: Keyspace, all: bool) -> (Bytes, Packer) {
        let packer = Packer::new(all).sharing_keys_with(keyspace.clone());
        let view = View { keyspace, ..State::new(&permissive_config(&Metadata::default())).view() };
        let mut image = Image::new(view, &LogPosition::default());
        let (mut file, mut packer) = (Vec::new(), packer);
        while image.next_packed(10_000, &mut file, Some(&mut packer)) {}
        (self.map(file), packer)
    }

    fn map(&mut self, file: Vec<u8>) -> Bytes {
        let in_use = Arc::new(());
        self.files.push(in_use.clone());
        Bytes::from_owner(Mapped { file, _in_use: in_use })
    }

    fn differs(&self) -> bool {
        let records = |store: &Store| {
            store.keyspace().surviving(0).map(|(_, record)| record.clone()).collect::<Vec<Record>>()
        };
        let pairs =
            |store: &Store| store.keyspace().range(&KeyRange::all(), 0).cloned().collect::<Vec<Record>>();
        records(&self.store) != records(&self.copying)
            || past(&self.store) != past(&self.copying)
            || pairs(&self.store) != pairs(&self.copying)
            || self.store.keyspace().hash_kv(0) != self.copying.keyspace().hash_kv(0)
            || self.store.keyspace().compaction_hashes() != self.copying.keyspace().compaction_hashes()
            || self.store.keyspace().live_bytes()
                != pairs(&self.store).iter().map(Record::stored_len).sum::<u64>()
            || !self.store.keyspace().has_exact_footprint()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn values_are_the_same_wherever_they_are(ops in prop::collection::vec(op(), 0..120), all: bool) {
        let mut world = World::new(SeededBugs::NONE);
        for op in ops {
            world.run(op);
            prop_assert!(!world.differs());
        }
        // With no readers or compactions left, only the newest file is in use, and it holds every value that should be
        // on disk.
        while !world.store.compact_step(usize::MAX) {}
        world.run(Op::MoveStep(Holder::Spill, usize::MAX));
        world.run(Op::Take);
        (world.spilling, world.keeps_live) = (None, false);
        world.run(Op::Done { all });
        while !world.store.relocate_step(Holder::Checkpoint, 7, 0) {}
        let newest = world.files.pop().expect("written just now");
        prop_assert!(world.files.iter().all(|file| Arc::strong_count(file) == 1));
        let keyspace = world.store.keyspace();
        let mut records = keyspace.surviving(0).map(|(_, record)| record).chain(keyspace.range(&KeyRange::all(), 0));
        prop_assert!(records.all(|record| record.is_cold() || (!all || keyspace.bytes_total() <= 1_024) && !record.has_large_value()));
        prop_assert_eq!(Arc::strong_count(&newest) > 1, keyspace.hot_records().count() < keyspace.records());
    }
}

/// Checkpoints three records and compacts the first before the values move to the file. Returns whether that corrupted
/// any value.
fn compaction_confuses(bugs: SeededBugs) -> bool {
    let mut world = World::new(bugs);
    let put = |key| Op::Put { key, len: 3_000 };
    for op in [put(1), put(2), put(1), Op::Take, Op::Compact { back: 0 }, Op::CompactStep(100)] {
        world.run(op);
    }
    world.run(Op::Done { all: false });
    world.run(Op::MoveStep(Holder::Checkpoint, 100));
    world.differs()
}

#[test]
fn a_compaction_meanwhile_confuses_no_values() {
    assert!(!compaction_confuses(SeededBugs::NONE));
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn values_moved_in_order_are_confused() {
    assert!(compaction_confuses(SeededBugs::only(crate::SeededBug::ValuesMovedInOrder)));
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
        let value = store.keyspace().get(key, 0).expect("put above").value().as_ptr();
        entry.as_ptr_range().contains(&value)
    };
    assert_eq!((is_within(b"most"), is_within(b"part")), (true, false));
}

/// A test world with a small value, and two copies of its checkpoint: intact, and with a bit flipped in that value.
fn world_with_changed_file() -> (World, Packer, Bytes, Bytes) {
    let mut world = World::new(SeededBugs::NONE);
    world.store.begin().put(b"k\x01", b"sound", 0);
    // Adds enough data that the key bucket is not stored inline.
    world.store.begin().put(b"other", &[7; 1_500], 0);
    let (file, packer) = world.file(world.store.keyspace().clone(), true);
    let mut changed = file.to_vec();
    changed[file.windows(5).position(|bytes| bytes == b"sound").expect("written above")] ^= 1;
    (world, packer, file, changed.into())
}

fn store_with_changed_value() -> Store {
    let (mut world, packer, _, changed) = world_with_changed_file();
    world.relocate(Holder::Checkpoint, packer.finish(changed.into()));
    assert!(world.store.relocate_step(Holder::Checkpoint, 4, 0));
    world.store
}

#[test]
#[should_panic(expected = "the disk has changed a value")]
fn a_changed_value_is_not_served() {
    store_with_changed_value().keyspace().get(b"k\x01", 0).expect("put above").to_kv();
}

#[test]
#[should_panic(expected = "the disk has changed a value")]
fn a_changed_value_gets_into_no_image() {
    World::new(SeededBugs::NONE).file(store_with_changed_value().keyspace().clone(), true);
}

#[test]
#[should_panic(expected = "the disk has changed a value")]
fn a_value_that_changes_after_the_start_is_not_served() {
    let (_, _, file, changed) = world_with_changed_file();
    let loader = Loader::new(file.len() as u64, SeededBugs::NONE).with_image(changed.into(), true);
    let loaded = walk(loader, &file).and_then(Loader::finish).expect("our own file");
    loaded.view.keyspace.get(b"k\x01", 0).expect("put above").value();
}

#[test]
fn a_changed_value_can_be_overwritten() {
    let mut store = store_with_changed_value();
    store.begin().put(b"k\x01", b"new", 0);
    assert_eq!(store.keyspace().get(b"k\x01", 0).map(Record::value), Some(&b"new"[..]));
}

/// Hashing must not read values from disk, which would block the core during compaction and stall corruption checks.
#[test]
fn hashes_read_no_cold_value() {
    let (mut cold, mut hot) = (store_with_changed_value(), world_with_changed_file().0.store);
    assert_eq!(cold.keyspace().hash_kv(0), hot.keyspace().hash_kv(0));
    for store in [&mut cold, &mut hot] {
        store.begin().put(b"k\x01", b"new", 0);
        store.compact(4).expect("the newest revision");
        assert!(store.compact_step(10));
    }
    assert_eq!(cold.keyspace().compaction_hashes(), hot.keyspace().compaction_hashes());
}

#[test]
fn the_next_checkpoint_shares_the_heads_of_the_last() {
    let mut world = World::new(SeededBugs::NONE);
    let mut key_after_checkpoint = |ops: &[Op]| {
        let end = [Op::Take, Op::Done { all: true }, Op::MoveStep(Holder::Checkpoint, 1_000)];
        ops.iter().chain(&end).for_each(|op| world.run(op.clone()));
        world.store.keyspace().get(b"k\x63", 0).expect("filled").clone()
    };
    let first = key_after_checkpoint(&[Op::Fill(100)]);
    let compact = [Op::Compact { back: 0 }, Op::CompactStep(1_000)];
    let few_gone = key_after_checkpoint(&[&[Op::Fill(10)][..], &compact].concat());
    let most_gone = key_after_checkpoint(&[&[Op::Fill(60)][..], &compact].concat());
    assert_eq!(first.key().as_ptr(), few_gone.key().as_ptr());
    assert_ne!(first.key().as_ptr(), most_gone.key().as_ptr(), "the heads of removed records would stay");
}

#[test]
fn current_small_values_can_stay_on_the_heap() {
    let mut world = World::new(SeededBugs::NONE);
    let puts = [(1, 10), (1, 10), (2, 3_000)].map(|(key, len)| Op::Put { key, len });
    let moves = [Op::KeepLive(true), Op::Take, Op::Done { all: true }, Op::MoveStep(Holder::Checkpoint, 6)];
    puts.into_iter().chain(moves).for_each(|op| world.run(op));
    let is_cold = |key, at| world.store.keyspace().get(&[b'k', key], at).expect("put above").is_cold();
    assert_eq!([is_cold(1, 2), is_cold(1, 0), is_cold(2, 0)], [true, false, true]);
}

#[test]
fn the_last_few_values_keep_no_old_file() {
    let mut world = World::new(SeededBugs::NONE);
    let checkpoint = [Op::Take, Op::Done { all: true }, Op::MoveStep(Holder::Checkpoint, 1_000)];
    let shrink =
        (2..100).map(Op::Delete).chain([Op::Fill(1), Op::Compact { back: 0 }, Op::CompactStep(1_000)]);
    [Op::Fill(100)]
        .into_iter()
        .chain(checkpoint.clone())
        .chain(shrink)
        .chain(checkpoint)
        .for_each(|op| world.run(op));
    assert!(!world.differs());
    assert!(world.files.iter().all(|file| Arc::strong_count(file) == 1));
}
