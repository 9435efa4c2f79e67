//! Passes the memory limit to the program's allocator.
use std::sync::OnceLock;

static LIMIT_HOOK: OnceLock<fn(u64)> = OnceLock::new();

/// Registers the hook that tunes the binary's allocator. `tune` is called with the memory limit, if one is set.
pub fn set_limit_hook(tune: fn(u64)) {
    LIMIT_HOOK.set(tune).expect("a program says this once");
}

/// Passes the memory limit to the registered allocator hook, if any.
pub fn apply_limit(limit: u64) {
    LIMIT_HOOK.get().inspect(|tune| tune(limit));
}
