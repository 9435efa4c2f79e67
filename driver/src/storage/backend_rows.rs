//! Turns the difference between a view and the last commit into edits of the backend's buckets.

use bytes::Bytes;
use detcd_backend::{Edit, KEY_BUCKET, PlacedRow, ROW_HEAP_BYTES, RowId, Transaction};
use detcd_core::{
    Config, View,
    checkpoint::{BackendContents, Bucket, Row, RowSink, StateBuilder},
    lease,
    store::{Record, RecordRef},
};
use std::{collections::BTreeMap, io, iter};

/// A lease's ID, TTL and remaining TTL.
type LeaseRow = (i64, i64, i64);

pub fn lease_rows(leases: &lease::Table) -> Vec<LeaseRow> {
    leases.iter().map(|(id, lease)| (*id, lease.ttl, lease.remaining_ttl)).collect()
}

/// The content of the last commit, as far as the next needs it.
#[derive(Default)]
pub struct StoredRows {
    pub revision: i64,
    /// A copy of the table would keep the keys of revoked leases on the heap.
    pub leases: Vec<LeaseRow>,
    /// The existing buckets, with their rows unless these are keys or leases.
    buckets: BTreeMap<Bucket, BTreeMap<Bytes, Bytes>>,
}

impl StoredRows {
    /// Adds the new revisions in chunks. A sweep also needs those that are `removed` already.
    /// Returns the places of the rows, except for most tombstones of large deletes: these would take much memory.
    pub async fn write_keys(
        &self,
        transaction: &mut Transaction<'_>,
        view: &View,
        removed: &[Record],
        config: &Config,
    ) -> io::Result<Vec<PlacedRow>> {
        let (chunk_bytes, mut placed) = (config.commit_chunk_bytes(), Vec::new());
        // Each chunk copies the tree's right edge.
        let chunk_rows = (chunk_bytes / ROW_HEAP_BYTES as usize).max(128);
        let mut removed = Vec::from_iter(removed.iter().map(RecordRef::Borrowed));
        removed.sort_by_key(|record| record.revision());
        let mut removed = removed.into_iter().peekable();
        let mut kept = view.keyspace.stored_changes_from((self.revision + 1, 0)).peekable();
        loop {
            let records = iter::from_fn(|| {
                removed
                    .next_if(|removed| kept.peek().is_none_or(|kept| removed.revision() < kept.revision()))
                    .or_else(|| kept.next())
            });
            let mut needs_places = false;
            let records = records.inspect(|record| needs_places |= !record.is_packed_without_file());
            let edits = encode(records.map(Row::Change).take(chunk_rows), chunk_bytes);
            transaction.edit(KEY_BUCKET, &edits).await?;
            // Earlier rows of the last leaf may have moved.
            let first = edits.first().filter(|_| !needs_places).and_then(|edit| RowId::from_key(&edit.key));
            placed.extend(
                transaction.take_placed().into_iter().filter(|it| first.is_none_or(|first| it.row < first)),
            );
            if kept.peek().or(removed.peek()).is_none() {
                return Ok(placed);
            }
        }
    }

    /// Updates the other buckets. The result takes the place of `self` after the commit.
    pub async fn write_rest(
        &self,
        transaction: &mut Transaction<'_>,
        view: &View,
        contents: &BackendContents,
    ) -> io::Result<StoredRows> {
        let (mut buckets, mut leases) = (BTreeMap::new(), Vec::with_capacity(view.leases.len()));
        for bucket in Bucket::ALL {
            let (old, new) = (self.buckets.get(&bucket), buckets.entry(bucket).or_insert_with(BTreeMap::new));
            let mut edits = match bucket {
                Bucket::Key => continue,
                Bucket::Lease => lease_edits(&self.leases, &view.leases, &mut leases),
                _ => {
                    let mut edits = encode(contents.rows(bucket, 0).map(|(_, row)| row), usize::MAX);
                    // Not simulated: an edit without a value; `encode` gives each edit a value.
                    new.extend(edits.iter().cloned().filter_map(|edit| Some((edit.key, edit.value?))));
                    edits.retain(|edit| old.and_then(|old| old.get(&edit.key)) != edit.value.as_ref());
                    let gone = old.into_iter().flat_map(BTreeMap::keys).filter(|key| !new.contains_key(*key));
                    edits.extend(gone.map(|key| Edit { key: key.clone(), value: None }));
                    edits
                }
            };
            edits.sort_by(|one, other| one.key.cmp(&other.key));
            if old.is_none() || !edits.is_empty() {
                transaction.edit(bucket.name().as_bytes(), &edits).await?;
            }
        }
        Ok(StoredRows { revision: view.keyspace.revision(), leases, buckets })
    }
}

/// Encodes rows into one buffer, until that has `bytes_max`.
fn encode<'a>(mut rows: impl Iterator<Item = Row<'a>>, bytes_max: usize) -> Vec<Edit> {
    let (mut buffer, mut bounds) = (Vec::new(), Vec::new());
    while buffer.len() < bytes_max
        && let Some(row) = rows.next()
    {
        let start = buffer.len();
        row.write_key(&mut buffer);
        let middle = buffer.len();
        row.write_value(&mut buffer);
        bounds.push((start..middle, middle..buffer.len()));
    }
    let buffer = Bytes::from(buffer);
    Vec::from_iter(
        bounds
            .into_iter()
            .map(|(key, value)| Edit { key: buffer.slice(key), value: Some(buffer.slice(value)) }),
    )
}

/// Also adds the rows of `new` to `rows`.
fn lease_edits(old: &[LeaseRow], new: &lease::Table, rows: &mut Vec<LeaseRow>) -> Vec<Edit> {
    let deletion = |(id, ..): &LeaseRow| Edit { key: Bytes::copy_from_slice(&id.to_be_bytes()), value: None };
    let (mut old, mut edits) = (old.iter().peekable(), Vec::new());
    let changed = new.iter().filter(|(id, lease)| {
        edits.extend(iter::from_fn(|| old.next_if(|(old_id, ..)| old_id < *id)).map(deletion));
        rows.push((**id, lease.ttl, lease.remaining_ttl));
        old.next_if(|(old_id, ..)| old_id == *id) != rows.last()
    });
    let changed = encode(changed.map(|(id, lease)| Row::Lease(*id, lease)), usize::MAX);
    edits.extend(old.map(deletion).chain(changed));
    edits
}

/// Builds the state, and keeps the rows of the small buckets as they are: etcd encodes some differently.
pub struct LoadingSink {
    pub state: StateBuilder,
    pub stored: StoredRows,
    pub bucket: Option<Bucket>,
}

impl RowSink for LoadingSink {
    fn enter_bucket(&mut self, name: &[u8]) -> bool {
        self.bucket = Bucket::from_name(name);
        self.stored.buckets.extend(self.bucket.map(|bucket| (bucket, BTreeMap::new())));
        self.state.enter_bucket(name)
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        if let Some(bucket) = self.bucket.filter(|bucket| !matches!(bucket, Bucket::Key | Bucket::Lease)) {
            self.stored
                .buckets
                .entry(bucket)
                .or_default()
                .insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        }
        self.state.visit_row(key, value)
    }

    fn visit_row_at(&mut self, key: &[u8], value: &[u8], offset: u64) -> Result<(), &'static str> {
        if self.bucket == Some(Bucket::Key) {
            self.state.visit_row_at(key, value, offset)
        } else {
            self.visit_row(key, value)
        }
    }
}
