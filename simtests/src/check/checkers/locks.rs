//! Locks and elections: [`lock::check`] on the revisions that members showed.
use super::revisions::{RevisionRecords, event};
use crate::world::{
    client::{
        events::{ClientEvent, ClientObserver, Finding},
        lock_client::{GUARDED, PREFIX},
    },
    cluster::Cluster,
};
use detcd_core::store::Record;
use detcd_jepsen_like::check::{
    lock::{self, Granted, Keys, Violation},
    watch,
};
use detcd_testkit::shared::Shared;

const KEYS: Keys<'static> = Keys { queue: PREFIX, guarded: GUARDED };

pub fn guarded_writes(records: &RevisionRecords) -> u64 {
    let is_guarded =
        |record: &&Record| !record.is_tombstone() && KEYS.token(record.key(), record.value()).is_some();
    records.values().flatten().filter(is_guarded).count() as u64
}

/// The first guarded write by a client that did not hold the lock.
pub fn fenced(records: &RevisionRecords) -> Option<String> {
    let (violations, _) = lock::check(&made(records), KEYS, &[]);
    violations.into_iter().find_map(|violation| match violation {
        Violation::Late { revision, token, newest } => Some(format!(
            "revision {revision} was written in turn {token}, and turn {newest} had written before"
        )),
        Violation::NotHeld { revision, token, queue } => {
            let older = queue.iter().find(|(_, created)| **created < token);
            let why = older.map_or("its key was gone".to_owned(), |(key, created)| {
                format!("{}, created at {created}, stood before it", key.escape_ascii())
            });
            Some(format!("revision {revision} was written in turn {token}, and {why}"))
        }
        Violation::Granted { .. } => None,
    })
}

/// The events of every revision, reduced to the keys that the lock checker reads.
fn made(records: &RevisionRecords) -> watch::Made {
    let is_lock = |record: &&Record| record.key() == GUARDED || record.key().starts_with(PREFIX);
    records.iter().map(|(&at, records)| (at, records.iter().filter(is_lock).map(event).collect())).collect()
}

/// The locks that members' services have granted in a run.
#[derive(Clone, Default)]
pub struct LockGrants(Shared<Vec<Granted>>);

impl LockGrants {
    fn grant(&self, granted: Granted) {
        self.0.lock().push(granted);
    }

    pub fn count(&self) -> u64 {
        self.0.lock().len() as u64
    }

    /// The first lock that was granted to a key that was not the oldest.
    pub fn granted(&self, records: &RevisionRecords) -> Option<String> {
        let granted = self.0.lock();
        let (violations, _) = lock::check(&made(records), KEYS, &granted);
        let index = |violation: &Violation| match violation {
            Violation::Granted { index, .. } => Some(*index),
            Violation::Late { .. } | Violation::NotHeld { .. } => None,
        };
        let wrong = &granted[violations.iter().filter_map(index).min()?];
        Some(format!(
            "a service said between revisions {} and {} that it is the turn of {}, and that key was not the oldest there",
            wrong.from,
            wrong.to,
            wrong.key.escape_ascii()
        ))
    }
}

impl ClientObserver for LockGrants {
    fn observe(&self, event: ClientEvent<'_>, _: &Cluster) -> Option<Finding> {
        if let ClientEvent::TurnGranted(granted) | ClientEvent::LeaderNamed(granted) = event {
            self.grant(granted.clone());
        }
        let ClientEvent::RefusedKeyFound { member, key, error } = event else { return None };
        Some((
            "turns",
            format!(
                "m{} refuses a call ({error}), and leaves its key {} in the queue",
                member + 1,
                key.escape_ascii()
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::{SeededBugs, store::Store};

    /// Two clients queue for a lock at revisions 2 and 3; the first leaves at 4, the second at 5.
    fn queue() -> RevisionRecords {
        let mut store = Store::new(SeededBugs::NONE);
        let mut made = RevisionRecords::new();
        for (key, is_put) in [(b"turn/a", true), (b"turn/b", true), (b"turn/a", false), (b"turn/b", false)] {
            let mut write = store.begin();
            if is_put {
                write.put(key, b"", 7);
            } else {
                write.delete(key);
            }
            let revision = write.revision();
            made.insert(revision, write.finish().into_iter().map(|change| change.record).collect());
        }
        made
    }

    fn is_right(key: &[u8], from: i64, to: i64) -> bool {
        let grants = LockGrants::default();
        grants.grant(Granted { key: key.to_vec(), from, to });
        grants.granted(&queue()).is_none()
    }

    #[test]
    fn a_lock_is_granted_to_the_oldest_key() {
        assert!(is_right(b"turn/a", 2, 2) && is_right(b"turn/b", 4, 4) && is_right(b"turn/b", 2, 5));
        assert!(!is_right(b"turn/b", 3, 3), "another key is older");
        assert!(!is_right(b"turn/b", 5, 5), "the key was deleted");
        assert!(is_right(b"turn/b", 6, 6), "this revision is not known");
    }
}
