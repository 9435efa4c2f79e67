//! Locks: [`lock::check`] on the revisions that the watchers of all keys saw.

use std::sync::{Arc, Mutex};

use detcd_jepsen_like::check::{
    lock::{self, Keys, Queue, Violation},
    watch::Made,
};

use crate::util::Locked as _;

/// The key that only the holder writes.
pub const GUARDED: &str = "lock/guarded";
/// The prefix of the contenders' keys.
pub const QUEUE: &str = "lock/turn/";

const KEYS: Keys<'static> = Keys { queue: QUEUE.as_bytes(), guarded: GUARDED.as_bytes() };

#[derive(Clone, Default)]
pub struct Grants(Arc<Mutex<Vec<lock::Granted>>>);

impl Grants {
    /// Records that a member's service granted the lock to `key` in a response with this revision.
    pub fn grant(&self, key: Vec<u8>, revision: i64) {
        let granted = lock::Granted { key, from: revision, to: revision };
        self.0.locked().push(granted);
    }

    pub fn count(&self) -> usize {
        self.0.locked().len()
    }

    pub fn count_upto(&self, revision: i64) -> usize {
        self.0.locked().iter().filter(|granted| granted.to <= revision).count()
    }

    /// Checks all grants up to the first revision that no watcher saw. Returns the last revision before it.
    pub fn check(&self, made: &Made) -> Result<i64, String> {
        let granted = self.0.locked();
        let (violations, known) = lock::check(made, KEYS, &granted);
        match violations.into_iter().next() {
            None => Ok(known),
            Some(Violation::Late { revision, token, newest }) => Err(format!(
                "revision {revision} was written in turn {token}, and turn {newest} had written before"
            )),
            Some(Violation::NotHeld { revision, token, queue }) => {
                Err(format!("revision {revision} was written in turn {token}, and it was {}", holder(&queue)))
            }
            Some(Violation::Granted { index, queue }) => Err(format!(
                "the lock was granted to {} at revision {}, and it was {}",
                granted[index].key.escape_ascii(),
                granted[index].to,
                holder(&queue)
            )),
        }
    }
}

fn holder(queue: &Queue) -> String {
    match lock::oldest(queue) {
        Some((key, created)) => format!("the turn of {}, created at {created}", key.escape_ascii()),
        None => "nobody's turn".to_owned(),
    }
}

/// The lock's name for the service, which appends a slash.
pub fn lock_name() -> &'static str {
    QUEUE.trim_end_matches('/')
}
