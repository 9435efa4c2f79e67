//! Mutual exclusion, by fencing tokens.
//!
//! A contender puts a key of its own into the queue, as etcd's lock and election services do, and holds the lock while
//! no older key stands there. Its token is the key's create revision, and every guarded write begins with it. So the
//! order of revisions shows whether a lock was granted to the oldest key, and whether a holder wrote outside its turn.

use std::collections::BTreeMap;

use super::watch::Made;
use crate::history::Change;

/// Where a lock's keys are.
#[derive(Clone, Copy, Debug)]
pub struct Keys<'k> {
    /// The prefix of the contenders' keys.
    pub queue: &'k [u8],
    /// The key that only the holder writes.
    pub guarded: &'k [u8],
}

impl Keys<'_> {
    /// The token of a guarded put: one to the guarded key, or a proclamation, which goes to the holder's own key.
    pub fn token(&self, key: &[u8], value: &[u8]) -> Option<i64> {
        let token = || std::str::from_utf8(value).ok()?.split('-').next()?.parse().ok();
        if key == self.guarded {
            Some(token().unwrap_or(0))
        } else if key.starts_with(self.queue) {
            token()
        } else {
            None
        }
    }
}

/// A lock as a member's service granted it: at one of these revisions the key was the oldest in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    pub key: Vec<u8>,
    pub from: i64,
    pub to: i64,
}

/// The keys in the queue, with their create revisions.
pub type Queue = BTreeMap<Vec<u8>, i64>;

/// The key that holds the lock.
pub fn oldest(queue: &Queue) -> Option<(&[u8], i64)> {
    queue.iter().min_by_key(|(_, created)| **created).map(|(key, created)| (key.as_slice(), *created))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A holder wrote after a newer one had written.
    Late { revision: i64, token: i64, newest: i64 },
    /// A contender wrote when its key was not the oldest in the queue.
    NotHeld { revision: i64, token: i64, queue: Queue },
    /// The lock was granted to a key that was not the oldest in the queue; `index` is the grant's.
    Granted { index: usize, queue: Queue },
}

/// Returns all violations in order, and the last revision before the first missing one. After a missing revision
/// the checker knows only of keys that it sees put, and grants are not checked.
pub fn check(made: &Made, keys: Keys<'_>, granted: &[Granted]) -> (Vec<Violation>, i64) {
    let mut violations = Vec::new();
    let mut queue = Queue::new();
    let mut open: Vec<(usize, &Granted)> = granted.iter().enumerate().collect();
    let mut check_grants = |revision: i64, queue: &Queue, violations: &mut Vec<Violation>| {
        let holder = oldest(queue).map(|(key, _)| key);
        open.retain(|(_, grant)| {
            !((grant.from..=grant.to).contains(&revision) && holder == Some(grant.key.as_slice()))
        });
        let wrong = open.extract_if(.., |(_, grant)| grant.to <= revision);
        violations.extend(wrong.map(|(index, _)| Violation::Granted { index, queue: queue.clone() }));
    };
    let (mut last, mut known, mut newest) = (1, 1, 0);
    check_grants(known, &queue, &mut violations);
    for (&revision, events) in made {
        if revision != last + 1 {
            queue.clear();
        }
        let is_known = revision == known + 1;
        last = revision;
        for event in events.iter().filter(|event| event.change != Change::Delete) {
            let Some(token) = keys.token(&event.kv.key, &event.kv.value) else { continue };
            if token < newest {
                violations.push(Violation::Late { revision, token, newest });
            }
            newest = token;
            let is_behind = queue.values().any(|&created| created < token);
            if is_behind || is_known && !queue.values().any(|&created| created == token) {
                violations.push(Violation::NotHeld { revision, token, queue: queue.clone() });
            }
        }
        for event in events.iter().filter(|event| event.kv.key.starts_with(keys.queue)) {
            if event.change == Change::Delete {
                queue.remove(&event.kv.key);
            } else {
                queue.insert(event.kv.key.clone(), event.kv.create_revision);
            }
        }
        if is_known {
            known = revision;
            check_grants(known, &queue, &mut violations);
        }
    }
    (violations, known)
}
