//! Large values leave the heap: once a checkpoint holds them, they become slices of its mapped file.
//!
//! That happens in slices between requests, like a compaction. Values are found by their revision, so it does not
//! matter what was written or compacted since the checkpoint was taken. In the end no value is left in the file of an
//! older checkpoint, except in views that readers still hold, and in revisions that a compaction is about to remove.
use super::{
    Keyspace, Record, Store,
    record::{ByKey, ByRevision},
};
use crate::{
    SeededBug,
    saved::{Damaged, Reader, Saved, Writer},
};
use alloc::{
    vec,
    vec::{IntoIter, Vec},
};
use bytes::Bytes;

/// The place of a large value in the file of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// The revision of its change.
    pub main: i64,
    pub sub: u32,
    /// The length of the value, in bytes.
    pub len: u32,
    pub offset: u64,
}

impl StoredValue {
    /// The value of this record, if the file has it up to this offset.
    pub fn ending_at(end: u64, record: &Record) -> StoredValue {
        let (main, sub) = record.revision();
        let len = record.unverified_value().len();
        StoredValue {
            main,
            sub: u32::try_from(sub).expect("a record stores it in as many bits"),
            len: u32::try_from(len).expect("a request is far smaller than 4 GiB"),
            offset: end - len as u64,
        }
    }

    pub(super) fn revision(&self) -> (i64, i64) {
        (self.main, i64::from(self.sub))
    }

    /// Loads one placeholder for each saved value. No record has their revision, so none is moved.
    pub(crate) fn load_absent(from: &mut Reader<'_>) -> Result<Vec<StoredValue>, Damaged> {
        const MOST: u64 = 1 << 28;
        let absent = StoredValue { main: i64::MAX, sub: 0, len: 0, offset: 0 };
        match from.number()? {
            number if number <= MOST => Ok(vec![absent; number as usize]),
            _ => Err(Damaged),
        }
    }
}

/// Returns `None` if the file ends before the slice does.
pub(super) fn slice(image: &Bytes, offset: u64, len: usize) -> Option<Bytes> {
    let start = usize::try_from(offset).ok()?;
    let end = start.checked_add(len)?;
    (end <= image.len()).then(|| image.slice(start..end))
}

#[derive(Clone, Debug)]
pub(super) struct Relocation {
    image: Bytes,
    /// The values that are still to move, sorted by revision.
    values: IntoIter<StoredValue>,
    /// The revision of the last value that was moved.
    pub last: (i64, i64),
}

impl Store {
    /// Makes these large values slices of `image` from now on, a few with each [`Store::relocate_step`]. Ends an
    /// earlier relocation: the newer checkpoint has every value that the keyspace keeps.
    pub fn relocate(&mut self, image: Bytes, values: Vec<StoredValue>) {
        self.relocation = (!values.is_empty()).then(|| Relocation {
            image,
            values: values.into_iter(),
            last: (i64::MIN, i64::MIN),
        });
    }

    pub fn is_relocating(&self) -> bool {
        self.relocation.is_some()
    }

    /// Moves at least `values`, and more until they have `bytes`; true once none is left to move.
    pub fn relocate_step(&mut self, values: usize, bytes: usize) -> bool {
        let Some(relocation) = &mut self.relocation else { return true };
        let (mut moved_values, mut moved_bytes) = (0, 0);
        while (moved_values < values || moved_bytes < bytes)
            && let Some(stored) = relocation.values.next()
        {
            moved_values += 1;
            moved_bytes += stored.len as usize;
            let record = if self.bugs.has(SeededBug::ValuesMovedInOrder) {
                self.keyspace.large_value_after(relocation.last)
            } else {
                self.keyspace.change_at(stored.revision()).inspect(|record| {
                    assert_eq!(
                        record.unverified_value().len(),
                        stored.len as usize,
                        "a revision has one value"
                    );
                })
            };
            // A compaction may have removed the record since the checkpoint was taken.
            let Some(record) = record else { continue };
            let value = slice(&relocation.image, stored.offset, stored.len as usize);
            let is_trusted = self.bugs.has(SeededBug::MovedValuesUnverified)
                || self.bugs.has(SeededBug::ValuesMovedInOrder);
            let sum = (!is_trusted).then(|| record.sum());
            if let Some(moved) = value.and_then(|value| record.moved_to(value, sum)) {
                relocation.last = moved.revision();
                self.keyspace.replace(moved);
            }
        }
        if relocation.values.as_slice().is_empty() {
            self.relocation = None;
        }
        !self.is_relocating()
    }
}

impl Keyspace {
    pub(super) fn change_at(&self, revision: (i64, i64)) -> Option<&Record> {
        let (ByRevision(record), ()) =
            self.log.floor(|change: &ByRevision| change.0.revision() <= revision)?;
        (record.revision() == revision).then_some(record)
    }

    /// For [`SeededBug::ValuesMovedInOrder`]: the first large value of a later revision.
    fn large_value_after(&self, revision: (i64, i64)) -> Option<&Record> {
        let later =
            self.log.range(|change: &ByRevision| change.0.revision() <= revision, |_: &ByRevision| true);
        later.map(|(change, ())| &change.0).find(|record| record.has_large_value())
    }

    /// Replaces a record that is there by an equal one.
    fn replace(&mut self, record: Record) {
        self.history.replace_key(&ByKey(record.clone()));
        self.log.replace_key(&ByRevision(record));
    }
}

/// The number of values that are left: a loaded member keeps them in memory, and takes the same turns for them.
impl Saved for Relocation {
    fn save(&self, to: &mut Writer<'_>) {
        self.values.as_slice().len().save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        let values = StoredValue::load_absent(from)?;
        Ok(Relocation { image: Bytes::new(), values: values.into_iter(), last: (i64::MIN, i64::MIN) })
    }
}
