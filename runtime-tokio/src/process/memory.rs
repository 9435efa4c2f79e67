//! Passes the memory limit to the program's allocator.
use std::sync::OnceLock;

static ON_LIMIT: OnceLock<fn(u64)> = OnceLock::new();

/// Registers the hook that tunes the binary's allocator. `tune` is called with the memory limit, if one is set.
pub fn on_limit(tune: fn(u64)) {
    ON_LIMIT.set(tune).expect("a program says this once");
}

/// Passes the memory limit to the registered allocator hook, if any.
pub fn conserve(limit: u64) {
    ON_LIMIT.get().inspect(|tune| tune(limit));
}
