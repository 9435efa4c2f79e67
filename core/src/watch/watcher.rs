//! A single watcher: its key range, options and delivery state.
use crate::KeyRange;
use detcd_proto::etcdserverpb::{WatchCreateRequest, watch_create_request::FilterType};

/// The options that affect a watcher's events. Watchers with the same range and options receive the same events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Options {
    no_put: bool,
    no_delete: bool,
    pub prev_kv: bool,
}

impl Options {
    pub fn wants(self, is_delete: bool) -> bool {
        !(if is_delete { self.no_delete } else { self.no_put })
    }
}

#[derive(Debug)]
pub struct Watcher {
    pub range: KeyRange,
    pub options: Options,
    pub fragment: bool,
    pub progress_notify: bool,
    /// The start revision that the client requested; 0 means the next revision.
    pub start_revision: i64,
    pub state: State,
    /// The watcher got an event in the current progress interval, so it needs no progress notification.
    pub busy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The watcher receives events from each state update, except for revisions below `from_revision`.
    Synced { from: i64 },
    /// The watcher is catching up from a view, and needs the events from `next_revision` on.
    Lagging { next: i64 },
    /// A compaction cancelled the watcher. As in etcd, its ID stays in use until the client cancels it too.
    Compacted,
}

impl Watcher {
    pub fn new(request: &WatchCreateRequest, range: KeyRange, state: State) -> Watcher {
        let filters = |filter: FilterType| request.filters.contains(&(filter as i32));
        Watcher {
            range,
            options: Options {
                no_put: filters(FilterType::Noput),
                no_delete: filters(FilterType::Nodelete),
                prev_kv: request.prev_kv,
            },
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            start_revision: request.start_revision,
            state,
            busy: false,
        }
    }

    pub fn is_lagging(&self) -> bool {
        matches!(self.state, State::Lagging { .. })
    }

    /// Whether `self` and `other` receive the same events next, and so can share a reply.
    pub fn reads_like(&self, other: &Watcher) -> bool {
        (self.state, self.options, self.fragment, &self.range)
            == (other.state, other.options, other.fragment, &other.range)
    }

    /// Whether the watcher has seen everything up to `revision` and does not wait for a later start.
    pub fn is_current(&self, revision: i64) -> bool {
        matches!(self.state, State::Synced { .. }) && self.start_revision <= revision
    }
}
