//! Everything that one watcher has received, on all its streams. It determines where the next stream resumes.
use crate::plan::watch::{Start, WatchOptions};
use detcd_jepsen_like::check::watch::{Filter, Heard, Next};
use detcd_proto::{Message as _, etcdserverpb::WatchResponse};
use detcd_runtime_sim::Slot;
use detcd_testkit::shared::Shared;
use std::sync::Arc;

/// A watcher and everything that it has received.
#[derive(Clone)]
pub struct WatchHistory {
    options: Arc<WatchOptions>,
    inner: Shared<Inner>,
}

/// One stream with all its replies, for reports.
#[derive(Clone, Debug)]
pub struct Stream {
    pub at_ns: u64,
    pub member: Slot,
    pub start_revision: i64,
    pub replies: Vec<(u64, WatchResponse)>,
}

struct Inner {
    heard: Heard,
    /// How many streams were opened.
    opened: u64,
    start_revision: i64,
    asks_progress: bool,
    /// When the last response to a progress request arrived.
    progress_ns: u64,
    /// Every stream, if they are kept.
    streams: Option<Vec<Stream>>,
}

impl WatchHistory {
    pub fn new(options: WatchOptions) -> WatchHistory {
        let filter = Filter {
            key: options.key.clone(),
            range_end: options.range_end.clone(),
            no_puts: options.no_puts,
            no_deletes: options.no_deletes,
            prev_kv: options.prev_kv,
            fragment: options.fragment,
        };
        let inner = Inner {
            heard: Heard::new(filter),
            opened: 0,
            start_revision: 0,
            asks_progress: false,
            progress_ns: 0,
            streams: None,
        };
        WatchHistory { options: Arc::new(options), inner: Shared::new(inner) }
    }

    /// Keeps every stream from now on.
    pub fn keep_streams(&self) {
        self.inner.with(|inner| inner.streams = Some(Vec::new()));
    }

    pub fn take_streams(&self) -> Vec<Stream> {
        self.inner.with(|inner| inner.streams.take().unwrap_or_default())
    }

    /// Records a new stream to a member, given that member's current and compacted revisions. Returns the start
    /// revision to request; 0 means from now on.
    pub fn opened(&self, at_ns: u64, member: Slot, revision: i64, compacted: i64) -> i64 {
        let first = match self.options.start {
            Start::Now => 0,
            Start::Past(back) => revision.saturating_sub(back).max(1),
            Start::Future(ahead) => revision + ahead,
        };
        self.inner.with(|inner| {
            inner.opened += 1;
            let start_revision = inner.heard.open(first, compacted);
            inner.start_revision = start_revision;
            if let Some(streams) = &mut inner.streams {
                streams.push(Stream { at_ns, member, start_revision, replies: Vec::new() });
            }
            start_revision
        })
    }

    /// Records a reply on the newest stream, if streams are kept.
    pub fn arrived(&self, at_ns: u64, reply: &WatchResponse) {
        self.inner.with(|inner| {
            if reply.watch_id == -1 {
                inner.progress_ns = at_ns;
            }
            if let Some(stream) = inner.streams.as_mut().and_then(|streams| streams.last_mut()) {
                // A clone would share the member's buffer, which counts against its budget until it is dropped.
                let copy =
                    WatchResponse::decode(reply.encode_to_vec().as_slice()).expect("it was encoded here");
                stream.replies.push((at_ns, copy));
            }
        });
    }

    pub fn set_asks_progress(&self, asks: bool) {
        self.inner.lock().asks_progress = asks;
    }

    /// Whether no progress request was answered since `since_ns`. As in etcd, a watch that starts after `revision` is
    /// owed no response.
    pub fn lacks_progress(&self, since_ns: u64, revision: i64) -> bool {
        self.inner.with(|inner| {
            inner.asks_progress && inner.progress_ns < since_ns && inner.start_revision <= revision
        })
    }

    pub fn options(&self) -> &WatchOptions {
        &self.options
    }

    /// The first revision that the watcher has not received yet; 0 before the first stream.
    pub fn next_revision(&self) -> i64 {
        self.inner.lock().heard.next_revision()
    }

    pub fn times_opened(&self) -> u64 {
        self.inner.lock().opened
    }

    pub fn events(&self) -> u64 {
        self.inner.with(|inner| inner.heard.events().values().map(|events| events.len() as u64).sum())
    }

    pub fn read<T>(&self, f: impl FnOnce(&Heard) -> T) -> T {
        self.inner.with(|inner| f(&inner.heard))
    }

    /// Processes the next reply. False if a compaction has cancelled the watch; an error if the reply is inconsistent
    /// with the earlier replies.
    pub fn hear(&self, reply: &WatchResponse) -> Result<bool, String> {
        let next = self.inner.with(|inner| inner.heard.hear(reply.into()));
        next.map(|next| next == Next::GoesOn).map_err(|error| error.to_string())
    }
}
