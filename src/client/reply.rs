//! Responses in the form of etcd's Go client.

use detcd_proto::etcdserverpb::ResponseHeader;
use detcd_proto::mvccpb::Event;

/// A response to one watcher, in the form of etcd's Go client.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchReply {
    pub header: ResponseHeader,
    pub events: Vec<Event>,
    /// If the requested revision was compacted, the oldest one available; otherwise 0.
    pub compact_revision: i64,
    pub canceled: bool,
    /// Why the watcher was cancelled.
    pub error: Option<String>,
}

impl WatchReply {
    /// Whether this is a progress notification.
    pub fn is_progress(&self) -> bool {
        self.events.is_empty() && !self.canceled && self.compact_revision == 0 && self.header.revision != 0
    }
}
