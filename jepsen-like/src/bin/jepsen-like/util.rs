//! Helpers that subcommands share: errors about files, lists in flags, and mutexes.

use std::fmt::Display;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// For `map_err`: puts the path before the error.
pub fn at_path<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Parses a flag's list of faults: `all`, `none`, or names with commas between them.
pub fn fault_list<T: clap::ValueEnum>(text: &str) -> Result<Vec<T>, String> {
    let one = |name: &str| T::from_str(name, false).map_err(|_| format!("{name:?} is not a fault"));
    match text {
        "all" => Ok(T::value_variants().to_vec()),
        "none" => Ok(Vec::new()),
        _ => text.split(',').map(one).collect(),
    }
}

pub trait Locked<T> {
    /// Locks the mutex even if a task panicked while holding it, so that the history so far can still be checked.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> Locked<T> for Mutex<T> {
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
