//! Checkers of a run for rules that no single response shows: watches, leases and locks. The rules are the library's
//! (`check::{watch, lease, lock}`); the modules here record the evidence and word the findings.

mod edn;
mod leases;
mod locks;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use tokio::task::JoinHandle;

use crate::util::Locked as _;

pub use self::edn::{Completion, EdnHistory, Sets};
pub use self::leases::Leases;
pub use self::locks::{GUARDED, Grants, QUEUE, lock_name};
pub use self::watches::{Watcher, Watches};
pub use detcd_jepsen_like::check::watch::Next;

/// Everything that clients record for the checkers.
#[derive(Clone, Default)]
pub struct Observations {
    pub lists: EdnHistory,
    pub sets: Sets,
    pub watches: Watches,
    pub leases: Leases,
    pub grants: Grants,
    findings: Arc<Mutex<Vec<Finding>>>,
    /// The watch events that are already recorded in the history.
    seen: Arc<Mutex<BTreeSet<Seen>>>,
    watchers: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

/// A revision and a key.
type Seen = (i64, Vec<u8>);

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub rule: &'static str,
    pub text: String,
}

impl Observations {
    /// Records an error as a violation of `rule`.
    pub fn note(&self, rule: &'static str, result: Result<(), String>) {
        if let Err(text) = result {
            self.findings.locked().push(Finding { rule, text });
        }
    }

    pub fn findings(&self) -> Vec<Finding> {
        self.findings.locked().clone()
    }

    /// Marks the change as seen. Returns whether this is the first watcher to report it.
    pub fn is_new_change(&self, revision: i64, key: &[u8]) -> bool {
        self.seen.locked().insert((revision, key.to_vec()))
    }

    pub fn keep(&self, watcher: JoinHandle<()>) {
        self.watchers.locked().push(watcher);
    }

    /// Aborts all watcher tasks.
    pub fn close(&self) {
        self.watchers.locked().drain(..).for_each(|task| task.abort());
    }
}
