//! Limits and timeouts of peer links. The simulator picks small values, so that short runs hit the limits.
use detcd_core::{SeededBugs, Span};

// Not in `Limits`: relative to a setting or a measurement.
/// Timer ticks per [`Settings::TIMEOUT`]. Timeouts count ticks instead of elapsed time, so that after a process pause
/// the bytes buffered in sockets are read before any stream times out.
const TICKS_PER_TIMEOUT: u64 = 6;

// Not in `Limits`: relative to a setting or a measurement.
/// Timer ticks between two heartbeats of a stream: three heartbeats per timeout, as in etcd.
pub(super) const HEARTBEAT_TICKS: u64 = TICKS_PER_TIMEOUT / 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Maximum number of messages queued for a stream. Further messages are dropped.
    pub stream_queue: usize,
    /// Maximum number of messages queued for sending by POST. Further messages are dropped.
    pub post_queue: usize,
    /// Maximum number of POST requests in flight to one peer.
    pub posts_in_flight_max: usize,
    /// Maximum number of peers that were learned from their requests and are not in the membership.
    pub learned_peers: usize,
    /// Maximum number of queued bytes that a stream flushes when its peer link is closed.
    pub close_flush_bytes_max: usize,
    /// A stream that receives no byte for this long is dialled again.
    pub read_timeout: Span,
    /// A stream whose writes make no progress for this long is closed.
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
            posts_in_flight_max: 4,
            learned_peers: 64,
            close_flush_bytes_max: 1 << 20,
            read_timeout: Settings::TIMEOUT,
            write_timeout: Settings::TIMEOUT,
            redial_interval: Span::millis(100),
            report_interval: Span::millis(100),
            bugs: SeededBugs::NONE,
        }
    }
}

impl Settings {
    // Not in `Limits`: the default of a setting.
    /// etcd's default and minimum for the read and write timeouts.
    pub const TIMEOUT: Span = Span::secs(5);

    /// The interval between timer ticks. A longer read timeout does not slow the heartbeats, because a peer may use the
    /// default.
    pub(super) fn tick_interval(&self) -> Span {
        Span((self.read_timeout.min(Settings::TIMEOUT).0 / TICKS_PER_TIMEOUT).max(1))
    }

    /// Whether `ticks` consecutive timer ticks are sure to span `timeout`. The first tick may come right after the last
    /// progress.
    pub(super) fn has_timed_out(&self, timeout: Span, ticks: u64) -> bool {
        ticks > timeout.0 / self.tick_interval().0
    }
}
