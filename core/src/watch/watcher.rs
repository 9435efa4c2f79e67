//! A single watcher: its key range, options and delivery state.
use crate::KeyRange;
use detcd_proto::etcdserverpb::{WatchCreateRequest, watch_create_request::FilterType};

/// The options that affect a watcher's events. Watchers with the same range and options receive the same events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventOptions {
    no_put: bool,
    no_delete: bool,
    pub prev_kv: bool,
}

impl EventOptions {
    pub fn passes_filters(self, is_delete: bool) -> bool {
        !(if is_delete { self.no_delete } else { self.no_put })
    }
}

#[derive(Debug)]
pub struct Watcher {
    pub range: KeyRange,
    pub options: EventOptions,
    pub fragment: bool,
    pub progress_notify: bool,
    /// The start revision that the client requested; 0 means the next revision.
    pub start_revision: i64,
    pub state: WatcherState,
    /// The watcher got an event in the current progress interval, so it needs no progress notification.
    pub has_recent_events: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatcherState {
    /// The watcher receives events from each state update, except for revisions below `from_revision`.
    Synced { from_revision: i64 },
    /// The watcher is catching up from a view, and needs the events from `next_revision` on.
    Lagging { next_revision: i64 },
    /// A compaction cancelled the watcher. As in etcd, its ID stays in use until the client cancels it too.
    Compacted,
}

impl Watcher {
    pub fn new(request: &WatchCreateRequest, range: KeyRange, state: WatcherState) -> Watcher {
        let has_filter = |filter: FilterType| request.filters.contains(&(filter as i32));
        Watcher {
            range,
            options: EventOptions {
                no_put: has_filter(FilterType::Noput),
                no_delete: has_filter(FilterType::Nodelete),
                prev_kv: request.prev_kv,
            },
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            start_revision: request.start_revision,
            state,
            has_recent_events: false,
        }
    }

    pub fn is_lagging(&self) -> bool {
        matches!(self.state, WatcherState::Lagging { .. })
    }

    /// Whether `self` and `other` receive the same events next, and so can share a reply.
    pub fn can_share_reply_with(&self, other: &Watcher) -> bool {
        (self.state, self.options, self.fragment, &self.range)
            == (other.state, other.options, other.fragment, &other.range)
    }

    /// Whether the watcher has seen everything up to `revision` and does not wait for a later start.
    pub fn is_caught_up(&self, revision: i64) -> bool {
        matches!(self.state, WatcherState::Synced { .. }) && self.start_revision <= revision
    }
}
