//! Serialization of the keyspace, its history and its pending compactions. See [`crate::saved`].
use super::{
    Keyspace, KeyspaceHash, Record, Store,
    change_log::ChangeLog,
    compactions::{BucketChecksum, CompactionJob, Compactions},
    header::RecordMeta,
    tree::Tree,
};
use crate::saved::{Reader, Saved, SavedStateError, Writer, saved, values::save_list};
use alloc::vec::Vec;
use bytes::Bytes;

saved!(struct Store { keyspace, checkpoint_relocation, entry_bytes, bugs; scratch, write_stats, removed } since 3 { spill_relocation } since 8 { stable_runs });
saved!(struct Compactions { pending, hashes, hashes_max });
saved!(struct CompactionJob { bound, previous_bound, next_revision, checksum, has_valid_hash });

impl Saved for Record {
    fn save(&self, to: &mut Writer<'_>) {
        let (main, sub) = self.revision();
        to.bytes(self.key());
        for number in [main, sub, self.create_revision(), self.version(), self.lease()] {
            number.save(to);
        }
        // Skip verifying large values: computing a state checksum must not read them from disk.
        let is_large = self.has_large_value();
        to.write_value(if is_large { self.unverified_value() } else { self.value() }, is_large);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let key = from.read_bytes()?;
        let [main, sub, create_revision, version, lease] = <[i64; 5]>::load(from)?;
        if u32::try_from(key.len()).is_err() || u32::try_from(sub).is_err() {
            return Err(SavedStateError);
        }
        let meta = RecordMeta { main, sub, create_revision, version, lease };
        Ok(Record::new(meta, key, &Bytes::load(from)?, &mut Vec::new()))
    }
}

/// Only the change log is saved. The history tree is rebuilt from it on load.
impl Saved for Keyspace {
    fn save(&self, to: &mut Writer<'_>) {
        let Keyspace {
            history,
            change_log,
            revision,
            compact_revision,
            bytes,
            footprint: _,
            live_bytes: _,
            compactions,
            bugs,
        } = self;
        to.record_field_len("history", history.len());
        to.write_field("change_log", change_log);
        revision.save(to);
        compact_revision.save(to);
        bytes.save(to);
        to.write_field("compactions", compactions);
        bugs.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let mut keyspace = Keyspace {
            history: Tree::new(),
            change_log: Saved::load(from)?,
            revision: Saved::load(from)?,
            compact_revision: Saved::load(from)?,
            bytes: Saved::load(from)?,
            footprint: Default::default(),
            live_bytes: 0,
            compactions: Saved::load(from)?,
            bugs: Saved::load(from)?,
        };
        keyspace.rebuild_history();
        Ok(keyspace)
    }
}

/// Saved like a tree of single records without values.
impl Saved for ChangeLog {
    fn save(&self, to: &mut Writer<'_>) {
        save_list::<(Record, ())>(self.iter().map(|record| (record.into_owned(), ())), to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let records: Vec<(Record, ())> = Saved::load(from)?;
        let is_sorted = records.is_sorted_by(|(a, ()), (b, ())| a.revision() < b.revision());
        let records = records.into_iter().map(|(record, ())| record);
        is_sorted.then(|| ChangeLog::from_sorted(records)).ok_or(SavedStateError)
    }
}

/// A hash leaks information about client values, so it is saved as 0 when values are redacted.
fn save_hash(hash: u32, to: &mut Writer<'_>) {
    let hash = if to.has_real_values() { hash } else { 0 };
    hash.save(to);
}

impl Saved for BucketChecksum {
    fn save(&self, to: &mut Writer<'_>) {
        save_hash(self.0, to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Saved::load(from).map(BucketChecksum)
    }
}

impl Saved for KeyspaceHash {
    fn save(&self, to: &mut Writer<'_>) {
        save_hash(self.hash, to);
        self.compact_revision.save(to);
        self.hash_revision.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Ok(KeyspaceHash {
            hash: Saved::load(from)?,
            compact_revision: Saved::load(from)?,
            hash_revision: Saved::load(from)?,
        })
    }
}
