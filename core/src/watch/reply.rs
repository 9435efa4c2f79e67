//! Watch responses, with only the revision in their header.
use super::events::Events;
use alloc::{string::String, vec::Vec};
use detcd_proto::etcdserverpb::{ResponseHeader, WatchResponse};

/// The same events for several watchers of one stream: each gets a response of its own.
#[derive(Clone, Debug)]
pub struct SharedReply {
    pub watch_ids: Vec<i64>,
    /// The header's revision.
    pub revision: i64,
    pub events: Events,
    /// A response that is too large for one message may be split into fragments.
    pub fragment: bool,
}

pub fn response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = ResponseHeader { revision, ..ResponseHeader::default() };
    WatchResponse { header: Some(header), watch_id, ..WatchResponse::default() }
}

/// The answer to a create request that creates no watcher.
pub fn rejected(revision: i64, cancel_reason: String) -> WatchResponse {
    WatchResponse { created: true, canceled: true, cancel_reason, ..response(-1, revision) }
}
