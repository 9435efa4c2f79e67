//! The price list of the accounting, in estimated microseconds of a member's work. Jobs on the worker pool are timed
//! instead.

/// Decoding a request and sending its response.
pub const CALL: u64 = 5;
/// Logging, replicating and applying an entry.
const PROPOSAL: u64 = 15;
/// Deleting a key, or creating a watcher.
pub const RECORD_CHANGED: u64 = 5;
pub const WRITE_MIN: u64 = CALL + PROPOSAL;
/// The demand of a call that needs the worker pool, whose real cost is known only afterwards.
pub const HEAVY_READ: u64 = 1500;
/// The least that a slice of a job costs, because a simulated clock stands still during a slice.
pub const SLICE_MIN: u64 = 10;

/// Receiving or sending bytes.
pub fn transfer(bytes: u64) -> u64 {
    bytes / 1024
}

/// A proposal with this quota cost, which counts both keys and bytes.
pub fn proposal(quota_bytes: u64) -> u64 {
    PROPOSAL + quota_bytes / 128
}

pub fn records_read(records: usize) -> u64 {
    records as u64 / 8
}

pub fn bcrypt(bcrypt_cost: u32) -> u64 {
    60 << bcrypt_cost
}

/// Holding watchers and unread bytes for one tick. They take no CPU, but their owner must rank above an idle client.
/// The bytes are capped, because streams share the events of a large revision, whose writer must rank first.
pub fn holding(watchers: u64, unread_bytes: u64) -> u64 {
    watchers + transfer(unread_bytes.min(2 << 20))
}
