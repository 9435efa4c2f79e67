//! Checks mutual exclusion with fencing tokens.
//!
//! As in etcd's lock and election services, each contender puts a key into a queue, and holds the lock while its key is
//! the oldest. The fencing token is that key's create revision, and the value of every guarded write starts with the
//! token. The order of revisions thus shows whether the lock was granted to the oldest key, and whether a contender
//! wrote without holding it.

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
    /// The fencing token of a put to the guarded key, or of a proclamation, which writes the holder's queue key.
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

/// A grant by the lock service. `key` must have been the oldest in the queue at some revision in `from..=to`.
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
    /// A holder wrote after a holder with a newer token had written.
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
