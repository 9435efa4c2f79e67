//! Builds watch responses. Only the revision is set in their header; the driver fills in the other fields.
use super::events::Events;
use alloc::{string::String, vec::Vec};
use detcd_proto::etcdserverpb::{ResponseHeader, WatchResponse};

/// The same events for several watchers of one stream. Each watcher gets a separate response.
#[derive(Clone, Debug)]
pub struct SharedReply {
    pub watch_ids: Vec<i64>,
    /// The revision for the response header.
    pub revision: i64,
    pub events: Events,
    /// A response that is too large for one message may be split into fragments.
    pub fragment: bool,
}

pub fn response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = ResponseHeader { revision, ..ResponseHeader::default() };
    WatchResponse { header: Some(header), watch_id, ..WatchResponse::default() }
}

/// The response to a rejected create request.
pub fn rejection_response(revision: i64, cancel_reason: String) -> WatchResponse {
    WatchResponse { created: true, canceled: true, cancel_reason, ..response(-1, revision) }
}
