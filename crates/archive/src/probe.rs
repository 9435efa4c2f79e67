//! Tries each operation that a member needs, so that a missing permission shows before the member becomes leader.
use crate::{Listing, Store};
use bytes::Bytes;
use detcd_core::{ClusterId, MemberId};
use std::fmt;

// Not in `Limits`: simulated inputs fall on both sides.
/// The objects of earlier probes that one probe deletes.
const LEFTOVERS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The operation, and its error.
    Unusable(&'static str, String),
    /// Only deletion fails, as in a locked bucket.
    Undeletable(String),
}

/// Writes, reads, lists and deletes a small object. `time` makes its name unique, for write-once buckets.
pub async fn probe(
    store: &dyn Store,
    cluster: ClusterId,
    member: MemberId,
    time: u64,
) -> Result<(), Failure> {
    let directory = format!("probes/{cluster}/{member}");
    let (name, content) = (format!("{directory}/{time:013}"), Bytes::from_static(b"probe\n"));
    let failed = |operation| move |error: crate::StoreError| Failure::Unusable(operation, error.to_string());
    store.put(&name, content.clone()).await.map_err(failed("write"))?;
    let read = store.get(&name).await;
    let listed = store.list(&Listing { limit: Some(LEFTOVERS_MAX), ..Listing::all(directory) }).await;
    let deleted = store.delete(&name).await;
    if read.map_err(failed("read"))? != content {
        // Not simulated: a store that returns a changed probe.
        return Err(Failure::Unusable("read", "the object has other bytes than were written".to_owned()));
    }
    for leftover in listed.map_err(failed("list"))? {
        if leftover.name != name && store.delete(&leftover.name).await.is_err() {
            break;
        }
    }
    deleted.map_err(|error| Failure::Undeletable(error.to_string()))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Unusable(operation, why) => write!(f, "cannot {operation}: {why}"),
            Failure::Undeletable(why) => write!(f, "cannot delete: {why}"),
        }
    }
}
