//! Serves the HashKV request: a hash of the keyspace up to a revision.
use super::header;
use crate::{ClientError, View, store};
use detcd_proto::etcdserverpb::HashKvResponse;

/// Hashes the keyspace up to a revision, in slices.
#[derive(Debug)]
pub struct HashKvJob {
    revision: i64,
    hashing: store::KeyspaceHasher,
}

impl HashKvJob {
    /// Starts to hash up to `revision`; 0 is the newest. Fails with [`ClientError::Compacted`] or [`ClientError::FutureRev`].
    pub fn new(view: &View, revision: i64) -> Result<HashKvJob, ClientError> {
        let hashing = store::KeyspaceHasher::new(view.keyspace.clone(), revision)?;
        Ok(HashKvJob { revision: view.keyspace.revision(), hashing })
    }

    /// Hashes at most `budget` records. Returns the response once all records are hashed.
    pub fn step(&mut self, budget: usize) -> Option<HashKvResponse> {
        let hash = self.hashing.step(budget)?;
        Some(HashKvResponse {
            header: header(self.revision),
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.hash_revision,
        })
    }
}
