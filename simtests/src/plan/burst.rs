//! A burst of requests that measures how fast the healed cluster serves.
use serde::{Deserialize, Serialize};
use std::fmt;

/// Requests that are sent concurrently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Burst {
    /// The number of requests; 0 if the pace is not checked.
    pub requests: u64,
    pub value_bytes: u64,
}

impl fmt::Display for Burst {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} writes of {} bytes at once, then as many reads", self.requests, self.value_bytes)
    }
}

/// The overhead of a put beyond its value: field tags, key, request header and log entry.
pub const PUT_BYTES: u64 = 64;

impl Burst {
    pub fn request_bytes(self) -> u64 {
        self.value_bytes + PUT_BYTES
    }

    /// The number of messages or writes that the burst needs if none may have more than `limit` bytes.
    pub fn parts(self, limit: u64) -> u64 {
        self.requests.div_ceil((limit / self.request_bytes()).max(1))
    }
}
