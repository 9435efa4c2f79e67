//! Advances the compact revision. Records are removed later, incrementally: see [`Store::compact_step`].
use crate::{ClientError, query::header, store::Store};
use detcd_proto::etcdserverpb::{CompactionRequest, CompactionResponse};

/// Fails with [`ClientError::Compacted`] or [`ClientError::FutureRev`]. A request with `physical` set waits until
/// [`Store::physical_compact_revision`] reaches the revision.
pub fn apply(store: &mut Store, request: &CompactionRequest) -> Result<CompactionResponse, ClientError> {
    store.compact(request.revision)?;
    Ok(CompactionResponse { header: header(store.keyspace().revision()) })
}
