//! Serialization of the keyspace, its history and its pending compactions. See [`crate::saved`].
use super::{
    Keyspace, KeyspaceHash, Record, Store,
    compactions::{Compactions, Job, Sum},
    head::Meta,
    order::ByRevision,
    tree::Tree,
};
use crate::saved::{Damaged, Reader, Saved, Writer, saved};
use alloc::vec::Vec;
use bytes::Bytes;

saved!(struct Store { keyspace, to_checkpoint, entry_bytes, bugs; scratch, written } since 3 { to_spill });
saved!(struct Compactions { pending, hashes, hashes_max });
saved!(struct Job { bound, previous, next, sum, is_whole });

impl Saved for Record {
    fn save(&self, to: &mut Writer<'_>) {
        let (main, sub) = self.revision();
        to.bytes(self.key());
        for number in [main, sub, self.create_revision(), self.version(), self.lease()] {
            number.save(to);
        }
        // Skip verifying large values: computing a state checksum must not read them from disk.
        let is_large = self.has_large_value();
        to.value(if is_large { self.unverified_value() } else { self.value() }, is_large);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        let key = from.bytes()?;
        let [main, sub, create_revision, version, lease] = <[i64; 5]>::load(from)?;
        if u32::try_from(key.len()).is_err() || u32::try_from(sub).is_err() {
            return Err(Damaged);
        }
        let meta = Meta { main, sub, create_revision, version, lease };
        Ok(Record::new(meta, key, &Bytes::load(from)?, &mut Vec::new()))
    }
}

/// Only the change log is saved. The history tree is rebuilt from it on load.
impl Saved for Keyspace {
    fn save(&self, to: &mut Writer<'_>) {
        let Keyspace {
            history,
            log,
            revision,
            compacted,
            bytes,
            footprint: _,
            live_bytes: _,
            compactions,
            bugs,
        } = self;
        to.length_of("history", history.len());
        to.field("log", log);
        revision.save(to);
        compacted.save(to);
        bytes.save(to);
        to.field("compactions", compactions);
        bugs.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        let mut keyspace = Keyspace {
            history: Tree::new(),
            log: Saved::load(from)?,
            revision: Saved::load(from)?,
            compacted: Saved::load(from)?,
            bytes: Saved::load(from)?,
            footprint: Default::default(),
            live_bytes: 0,
            compactions: Saved::load(from)?,
            bugs: Saved::load(from)?,
        };
        keyspace.complete_from_log();
        Ok(keyspace)
    }
}

saved!(tuple ByRevision(record));

/// A hash leaks information about client values, so it is saved as 0 when values are redacted.
fn save_hash(hash: u32, to: &mut Writer<'_>) {
    let hash = if to.has_real_values() { hash } else { 0 };
    hash.save(to);
}

impl Saved for Sum {
    fn save(&self, to: &mut Writer<'_>) {
        save_hash(self.0, to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        Saved::load(from).map(Sum)
    }
}

impl Saved for KeyspaceHash {
    fn save(&self, to: &mut Writer<'_>) {
        save_hash(self.hash, to);
        self.compact_revision.save(to);
        self.hash_revision.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        Ok(KeyspaceHash {
            hash: Saved::load(from)?,
            compact_revision: Saved::load(from)?,
            hash_revision: Saved::load(from)?,
        })
    }
}
