//! Large values that move between heap and files stay what they are, and leave nothing behind.
use super::{Image, Loader, LogPosition, View, adopt::permissive_config, testing::walk};
use crate::{
    KeyRange, SeededBugs,
    state::State,
    store::{Keyspace, Record, Store, StoredValue},
};
use alloc::{sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use detcd_proto::etcdserverpb::Metadata;
use proptest::prelude::*;

/// A mapped file that knows whether it is still in use.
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
    /// Freezes the state for a checkpoint.
    Take,
    /// The checkpoint is written.
    Done,
    MoveStep(usize),
    Restart,
}

fn op() -> impl Strategy<Value = Op> {
    let len = prop_oneof![0..100usize, 2_000..2_100usize, Just(5_000)];
    prop_oneof![
        6 => (0..30u8, len).prop_map(|(key, len)| Op::Put { key, len }),
        1 => (0..30u8).prop_map(Op::Delete),
        1 => (0..20i64).prop_map(|back| Op::Compact { back }),
        1 => (1..9usize).prop_map(Op::CompactStep),
        1 => Just(Op::Take),
        1 => Just(Op::Done),
        3 => (1..9usize).prop_map(Op::MoveStep),
        1 => Just(Op::Restart),
    ]
}

struct World {
    store: Store,
    /// The same without relocations.
    copying: Store,
    taken: Option<Keyspace>,
    files: Vec<Arc<()>>,
    next_value: u32,
}

impl World {
    fn new(bugs: SeededBugs) -> World {
        World {
            store: Store::new(bugs),
            copying: Store::default(),
            taken: None,
            files: Vec::new(),
            next_value: 0,
        }
    }

    fn run(&mut self, op: Op) {
        match op {
            Op::Put { key, len } => {
                self.next_value += 1;
                let value: Vec<u8> = self.next_value.to_le_bytes().into_iter().cycle().take(len).collect();
                for store in [&mut self.store, &mut self.copying] {
                    store.begin().put(&[b'k', key], &value, i64::from(key % 3));
                }
            }
            Op::Delete(key) => {
                for store in [&mut self.store, &mut self.copying] {
                    store.begin().delete(&[b'k', key]);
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
            Op::Done => {
                if let Some(keyspace) = self.taken.take() {
                    let (file, large_values) = self.file(keyspace);
                    self.store.relocate(file, large_values);
                }
            }
            Op::MoveStep(budget) => {
                self.store.relocate_step(budget, 0);
            }
            Op::Restart => {
                let (file, _) = self.file(self.store.keyspace().clone());
                let loader = Loader::new(file.len() as u64, SeededBugs::NONE).with_image(file.clone());
                let loaded = walk(loader, &file).and_then(Loader::finish).expect("our own file");
                self.store = Store::from_keyspace(loaded.view.keyspace, self.store.bugs);
                // A restart forgets the hashes of compactions, and what they had still to remove.
                while !self.copying.compact_step(usize::MAX) {}
                self.copying =
                    Store::from_keyspace(self.copying.keyspace().without_hashes(), SeededBugs::NONE);
                self.taken = None;
            }
        }
    }

    fn file(&mut self, keyspace: Keyspace) -> (Bytes, Vec<StoredValue>) {
        let view = View { keyspace, ..State::new(&permissive_config(&Metadata::default())).view() };
        let mut image = Image::new(view, &LogPosition::default());
        let mut file = Vec::new();
        while image.next(10_000, &mut file) {}
        let in_use = Arc::new(());
        self.files.push(in_use.clone());
        (Bytes::from_owner(Mapped { file, _in_use: in_use }), image.into_large_values())
    }

    fn differs(&self) -> bool {
        let records = |store: &Store| {
            store.keyspace().surviving(0).map(|(_, record)| record.clone()).collect::<Vec<Record>>()
        };
        let pairs =
            |store: &Store| store.keyspace().range(&KeyRange::all(), 0).cloned().collect::<Vec<Record>>();
        records(&self.store) != records(&self.copying)
            || pairs(&self.store) != pairs(&self.copying)
            || self.store.keyspace().hash_kv(0) != self.copying.keyspace().hash_kv(0)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn values_are_the_same_wherever_they_are(ops in prop::collection::vec(op(), 0..150)) {
        let mut world = World::new(SeededBugs::NONE);
        for op in ops {
            world.run(op);
            prop_assert!(!world.differs());
        }
        // Without readers and compactions, only the newest file is in use, and no large value is elsewhere.
        while !world.store.compact_step(usize::MAX) {}
        world.run(Op::Take);
        world.run(Op::Done);
        while !world.store.relocate_step(1, 0) {}
        let newest = world.files.pop().expect("written just now");
        prop_assert!(world.files.iter().all(|file| Arc::strong_count(file) == 1));
        let has_large = world.store.keyspace().surviving(0).any(|(_, record)| record.has_large_value());
        prop_assert_eq!(Arc::strong_count(&newest) > 1, has_large);
    }
}

/// Whether values change that move to a checkpoint of three, of which the first was compacted meanwhile.
fn compaction_confuses(bugs: SeededBugs) -> bool {
    let mut world = World::new(bugs);
    let put = |key| Op::Put { key, len: 3_000 };
    for op in [put(1), put(2), put(1), Op::Take, Op::Compact { back: 0 }, Op::CompactStep(100)] {
        world.run(op);
    }
    world.run(Op::Done);
    world.run(Op::MoveStep(100));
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

/// The value of a small part of an entry does not keep the entry in memory; that of most of it does.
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

/// A store whose only value has moved to a file in which a bit of it is flipped.
fn store_with_changed_value() -> Store {
    let mut world = World::new(SeededBugs::NONE);
    world.run(Op::Put { key: 1, len: 3_000 });
    let (file, large_values) = world.file(world.store.keyspace().clone());
    let mut changed = file.to_vec();
    changed[large_values[0].offset as usize + 2_999] ^= 1;
    world.store.relocate(changed.into(), large_values);
    assert!(world.store.relocate_step(1, 0));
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
    World::new(SeededBugs::NONE).file(store_with_changed_value().keyspace().clone());
}

#[test]
#[should_panic(expected = "the disk has changed a value")]
fn a_value_that_changes_after_the_start_is_not_served() {
    let mut world = World::new(SeededBugs::NONE);
    world.run(Op::Put { key: 1, len: 3_000 });
    let (file, large_values) = world.file(world.store.keyspace().clone());
    let mut changed = file.to_vec();
    changed[large_values[0].offset as usize] ^= 1;
    let loader = Loader::new(file.len() as u64, SeededBugs::NONE).with_image(changed.into());
    let loaded = walk(loader, &file).and_then(Loader::finish).expect("our own file");
    loaded.view.keyspace.get(b"k\x01", 0).expect("put above").value();
}

#[test]
fn a_changed_value_can_be_overwritten() {
    let mut store = store_with_changed_value();
    store.begin().put(b"k\x01", b"new", 0);
    assert_eq!(store.keyspace().get(b"k\x01", 0).map(Record::value), Some(&b"new"[..]));
}
