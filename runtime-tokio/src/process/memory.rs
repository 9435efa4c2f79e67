//! Passes the memory limit to the program's allocator.
use std::sync::OnceLock;

static ON_LIMIT: OnceLock<fn(u64)> = OnceLock::new();

/// The program tunes its allocator in `tune`, which gets the memory limit if there is one.
pub fn on_limit(tune: fn(u64)) {
    ON_LIMIT.set(tune).expect("a program says this once");
}

/// Tells the allocator about the limit.
pub fn conserve(limit: u64) {
    ON_LIMIT.get().inspect(|tune| tune(limit));
}
