//! Sizes and timeouts of peer links. The simulator draws small values, so that short runs reach them.
use detcd_core::{SeededBugs, Span};

/// Beats per [`Settings::TIMEOUT`]. Timeouts count beats instead of time: after a pause of the process, the bytes that wait
/// in its sockets are read before any stream counts as silent.
const BEATS: u64 = 6;

/// Beats between two heartbeats of a stream: three per timeout, as in etcd.
pub(super) const HEARTBEAT_BEATS: u64 = BEATS / 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Messages queued for a stream. More are dropped.
    pub stream_queue: usize,
    /// Messages queued for posts. More are dropped.
    pub post_queue: usize,
    /// Posts in flight to one peer.
    pub posts: usize,
    /// Peers that the membership does not name.
    pub learned_peers: usize,
    /// Queued bytes that a stream still sends when its peer is closed.
    pub last_bytes: usize,
    /// A stream that receives no byte for this long is dialled again.
    pub read_timeout: Span,
    /// A stream whose connection takes no byte for this long is closed.
    pub write_timeout: Span,
    /// Minimum time between two dials of a stream.
    pub redial_interval: Span,
    /// Minimum time between two reports of lost messages to the core.
    pub report_interval: Span,
    pub bugs: SeededBugs,
}

/// The queues, timeouts and the redial interval are etcd's.
impl Default for Settings {
    fn default() -> Settings {
        Settings {
            stream_queue: 4096,
            post_queue: 64,
            posts: 4,
            learned_peers: 64,
            last_bytes: 1 << 20,
            read_timeout: Settings::TIMEOUT,
            write_timeout: Settings::TIMEOUT,
            redial_interval: Span::millis(100),
            report_interval: Span::millis(100),
            bugs: SeededBugs::NONE,
        }
    }
}

impl Settings {
    /// etcd's default and minimum for the read and write timeouts.
    pub const TIMEOUT: Span = Span::secs(5);

    /// A longer read timeout does not slow the heartbeats, because a peer may use the default.
    pub(super) fn beat(&self) -> Span {
        Span((self.read_timeout.min(Settings::TIMEOUT).0 / BEATS).max(1))
    }

    /// Whether this many beats in a row surely span the timeout. The first may come right after the last progress.
    pub(super) fn has_passed(&self, timeout: Span, beats: u64) -> bool {
        beats > timeout.0 / self.beat().0
    }
}
