//! The price list of the accounting, in estimated microseconds of a member's work. Jobs on the worker pool are timed
//! instead.

// Not in `Limits` (7 constants): an estimate, which is compared with a limit.
/// Decoding a request and sending its response.
pub const CALL: u64 = 5;
/// Logging, replicating and applying an entry.
pub const PROPOSAL: u64 = 12;
/// Deleting a key, or creating a watcher.
pub const RECORD_CHANGED: u64 = 5;
pub const WRITE_MIN: u64 = 20;
/// A write in flight takes this many bytes of memory for each microsecond of its cost.
pub const BYTES_PER_COST: u64 = 128;
/// The demand of a call that needs the worker pool, whose real cost is known only afterwards.
pub const HEAVY_READ: u64 = 1500;
/// The least that a slice of a job costs, because a simulated clock stands still during a slice.
pub const SLICE_MIN: u64 = 10;

/// Receiving or sending bytes.
pub fn transfer(bytes: u64) -> u64 {
    bytes / 1024
}

/// Adding a key or a lease. As memory, this is a multiple of what the state gains, because the writes in flight on all
/// members are still applied after the state is full.
pub fn record_added(key_bytes: usize, value_bytes: u64) -> u64 {
    (640 + 4 * key_bytes as u64 + value_bytes) / BYTES_PER_COST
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
