//! The multi-version keyspace (etcd's mvcc): every uncompacted change, indexed by key (the history) and by revision
//! (the change log).
//!
//! [`Store`] is the only writer (`write`); [`Keyspace`] is an immutable snapshot for readers, cheap to clone. `compact`
//! removes old revisions, `hash` implements HashKV, `restore` rebuilds a keyspace from etcd's backend rows, and
//! `relocate` moves values from the heap into mmapped files, which `cold` reads. Each change of a key is one
//! [`Record`], whose data both indexes, watchers and responses share.
//!
//! The store knows nothing of Raft, lease expiry or request validation: callers validate first.
mod block_slice;
mod change_log;
mod changes;
mod cold;
mod compact;
mod compactions;
mod encode;
mod footprint;
mod hash;
mod header;
mod key_table;
mod keyspace;
mod order;
mod rebuild;
mod record;
mod relocate;
mod restore;
mod row_map;
mod saved;
mod shared_keys;
mod stable_runs;
mod stored_pair;
pub mod tree;
mod version_run;
mod write;

pub use block_slice::RecordList;
pub use cold::{BlockPacker, ColdRecords, MappedFile};
pub use compactions::KeyspaceHash;
pub use encode::{EncodedKv, field_len};
pub use footprint::HeapUsage;
pub use hash::KeyspaceHasher;
pub use keyspace::{Keyspace, RangeCounter, RangeIter};
pub use record::{CORRUPT_VALUE_MESSAGE, LARGE_VALUE_BYTES, Record, RecordRef};
pub use restore::{KeyspaceLoader, REVISION_MAX, parse_revision, revision_key};
pub use row_map::{RowMap, RowMove};
pub use write::{Store, WriteStats, WriteTxn};

/// A main revision and a sub-revision.
type Revision = (i64, i64);

/// The first possible revision after this one.
fn after((main, sub): Revision) -> Revision {
    (main, sub + 1)
}

/// One change of one key, as reported in a watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub record: Record,
    /// The key's value before this change's revision (`prev_kv`).
    pub prev: Option<Record>,
}

impl Change {
    pub fn is_delete(&self) -> bool {
        self.record.is_tombstone()
    }
}
