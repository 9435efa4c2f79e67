//! Watch responses, with only the revision in their header.
use super::{events::Events, fragment::event_groups};
use crate::{SeededBug, SeededBugs};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{ResponseHeader, WatchResponse},
};

/// The same events for several watchers of one stream: each gets a response of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedReply {
    pub watch_ids: Vec<i64>,
    /// The header's revision.
    pub revision: i64,
    pub events: Events,
    /// A response that is too large for one message may be split into fragments.
    pub fragment: bool,
}

impl SharedReply {
    /// The response to one of the watchers.
    pub fn response(&self, watch_id: i64) -> WatchResponse {
        let decoded = WatchResponse::decode(self.events.bytes().clone()).expect("it was encoded here");
        WatchResponse { events: decoded.events, ..response(watch_id, self.revision) }
    }
}

/// The events of one response, or those of its fragments: bytes that follow the other fields. Each comes with whether
/// more fragments follow. `head_len`: the length of the other fields.
pub fn fragments(events: &Events, head_len: usize, bytes_max: usize, bugs: SeededBugs) -> Vec<(Bytes, bool)> {
    let lens: Vec<usize> = events.each().map(|event| event.len()).collect();
    let mut rest = events.bytes().clone();
    let groups = event_groups(&lens, head_len, bytes_max);
    let mut fragments: Vec<_> = groups
        .into_iter()
        .map(|group| (rest.split_to(lens[group].iter().sum()), !bugs.has(SeededBug::SplitRevision)))
        .collect();
    if let Some((_, more)) = fragments.last_mut() {
        *more = false;
    }
    fragments
}

pub fn response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = ResponseHeader { revision, ..ResponseHeader::default() };
    WatchResponse { header: Some(header), watch_id, ..WatchResponse::default() }
}

/// The answer to a create request that creates no watcher.
pub fn rejected(revision: i64, cancel_reason: String) -> WatchResponse {
    WatchResponse { created: true, canceled: true, cancel_reason, ..response(-1, revision) }
}
