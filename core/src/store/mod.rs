//! The keyspace with its history (etcd's mvcc): every change that compaction has left, by key and by revision.
//!
//! [`Store`] is the only writer (`write`); [`Keyspace`] is an immutable state of it, cheap to clone, for all readers.
//! `compact` removes old revisions, `hash` answers HashKV, `restore` rebuilds a keyspace from etcd's backend rows,
//! `relocate` moves values from the heap into files, where `cold` finds them.
//! Each change of a key is one [`Record`], shared by history, log, watchers and responses.
//!
//! The store knows nothing of Raft, lease expiry or request validation: its callers have checked.
mod changes;
mod cold;
mod compact;
mod compactions;
mod encode;
mod footprint;
mod hash;
mod head;
mod keyspace;
mod order;
mod record;
mod relocate;
mod restore;
mod run;
mod saved;
mod shared_keys;
mod stored_pair;
pub mod tree;
mod write;

pub use cold::{ColdRecords, MappedFile, Packer};
pub use compactions::KeyspaceHash;
pub use encode::{EncodedKv, field_len};
pub use footprint::Heap;
pub use hash::Hashing;
pub use keyspace::{Counting, Keyspace, Pairs};
pub use record::{CHANGED_VALUE, Record};
pub use relocate::{Holder, Relocating};
pub use restore::{REVISION_MAX, Restoring, parse_revision, revision_key};
pub use write::{Store, Write, Written};

/// One change of one key, as a watch event tells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub record: Record,
    /// The pair as it was before the revision of this change.
    pub prev: Option<Record>,
}

impl Change {
    pub fn is_delete(&self) -> bool {
        self.record.is_tombstone()
    }
}
