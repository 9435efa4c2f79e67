//! A state with numbered keys of one length, beside the reference model.
use super::state::{Pair, cold_copies};
use bytes::Bytes;
use detcd_core::{
    SeededBugs, crc32c,
    store::{Keyspace, MappedFile},
};
use detcd_proto::etcdserverpb::{self as pb, InternalRaftRequest, request_op::Request};
use detcd_testkit::reference::responses::all_of;

/// The lease of every second key.
pub const LEASE: i64 = 1;

pub struct Fixture {
    pub pair: Pair,
    pub key_len: usize,
    /// Whether all keys have the same CRC-32C, by which they are interned.
    pub has_collisions: bool,
}

impl Fixture {
    pub fn new(bugs: SeededBugs, key_len: usize) -> Result<Fixture, String> {
        let (mut pair, lease_grant) =
            (Pair::new(bugs, -1), Some(pb::LeaseGrantRequest { id: LEASE, ttl: 60 }));
        pair.apply(&InternalRaftRequest { lease_grant, ..Default::default() })?;
        Ok(Fixture { pair, key_len, has_collisions: false })
    }

    pub fn keyspace(&self) -> &Keyspace {
        self.pair.state.store.keyspace()
    }

    pub fn key(&self, number: usize) -> Bytes {
        let stem = format!("{}{number:04}", "k".repeat(self.key_len - 8));
        let suffix = if self.has_collisions { crc32c::checksum(stem.as_bytes()) } else { 0 };
        [stem.as_bytes(), &suffix.to_le_bytes()].concat().into()
    }

    pub fn range(&self, first: usize, count: usize) -> pb::RangeRequest {
        let range_end = if count == 1 { Bytes::new() } else { self.key(first + count) };
        pb::RangeRequest { key: self.key(first), range_end, ..Default::default() }
    }

    /// Many values are equal, so a sort compares all their bytes.
    pub fn put(&self, number: usize, value_len: usize) -> Request {
        let (value, lease) = (vec![1 + (number % 3) as u8; value_len].into(), number as i64 % 2 * LEASE);
        Request::RequestPut(pb::PutRequest { key: self.key(number), value, lease, ..Default::default() })
    }

    pub fn delete(&self, first: usize, count: usize) -> Request {
        let pb::RangeRequest { key, range_end, .. } = self.range(first, count);
        Request::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv: true })
    }

    /// Writes one revision, with an operation for each number.
    pub fn write(
        &mut self,
        numbers: impl IntoIterator<Item = usize>,
        mut operation: impl FnMut(&Fixture, usize) -> Request,
    ) -> Result<(), String> {
        let txn = Some(all_of(&Vec::from_iter(numbers.into_iter().map(|number| operation(self, number)))));
        self.pair.apply(&InternalRaftRequest { txn, ..Default::default() }).map(drop)
    }

    /// Compacts all but the last `kept` revisions. Their records stay stored.
    pub fn compact(&mut self, kept: i64) -> Result<(), String> {
        let compaction = Some(pb::CompactionRequest {
            revision: (self.pair.model.revision - kept).max(1),
            physical: false,
        });
        self.pair.apply(&InternalRaftRequest { compaction, ..Default::default() }).map(drop)
    }

    pub fn finish_compaction(&mut self) {
        while !self.pair.state.store.compact_step(100) {}
    }

    /// Moves all values into a file.
    pub fn make_cold(&mut self, mmap: impl FnOnce(Bytes) -> MappedFile) {
        let mut cold = cold_copies(self.keyspace(), mmap);
        self.pair.state.store.relocate(&mut cold, usize::MAX, false);
    }
}
