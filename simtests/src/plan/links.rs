//! Small queues and short timeouts for the members' transport.
use detcd_core::Span;
use detcd_driver::transport::Settings;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Tight transport limits. In plans that have them, a stream can also stay half-open after a partition heals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TightLinks {
    pub stream_queue: usize,
    pub post_queue: usize,
    pub posts: usize,
    /// The read and the write timeout.
    pub timeout_ms: u64,
    /// The redial and the report interval.
    pub interval_ms: u64,
}

impl TightLinks {
    pub fn settings(self) -> Settings {
        let (timeout, interval) = (Span::millis(self.timeout_ms), Span::millis(self.interval_ms));
        Settings {
            stream_queue: self.stream_queue,
            post_queue: self.post_queue,
            posts_in_flight_max: self.posts,
            read_timeout: timeout,
            write_timeout: timeout,
            redial_interval: interval,
            report_interval: interval,
            ..Settings::default()
        }
    }
}

impl fmt::Display for TightLinks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TightLinks { stream_queue, post_queue, posts, timeout_ms, interval_ms } = self;
        write!(f, "queues of {stream_queue} for a stream and {post_queue} for {posts} posts, ")?;
        write!(f, "timeouts of {timeout_ms} ms, a dial every {interval_ms} ms")
    }
}
