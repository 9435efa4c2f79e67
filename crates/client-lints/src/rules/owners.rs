//! Finds keys that are taken from their owner: two holders of one lock, or a delete of another process's key.
//!
//! A process owns a key that it has attached to its lease, or created on condition that it was absent. Operators break
//! locks and caches invalidate entries on purpose. So a mistake needs a key that all processes use as a lock, an unlock
//! that removed the lock of another process unseen, and a second holder as the result.

use std::collections::BTreeMap;

use super::calls::CallIndex;
use super::changes::{Changes, Version};
use super::lifetime::Lifetime;
use super::{Rule, request};
use crate::record::{Call, Record, shown};
use crate::{Finding, Level};

pub const RULE: &str = "two-owners";
pub const ADVICE: &str = "Create the key in a transaction that requires it to be absent. Remove it by revoking your lease, \
    or in a transaction that compares its creation revision with yours. After an error or a pause, the key may belong \
    to another process.";

pub fn check(
    record: &Record,
    calls: &CallIndex<'_>,
    changes: &Changes<'_>,
    lifetimes: &BTreeMap<i64, Lifetime>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (key, versions) in changes.keys() {
        let mut usage = None;
        for (index, pair) in versions.windows(2).enumerate() {
            let (owned, taken) = (&pair[0], &pair[1]);
            let is_owned = owned.lease() != 0 || owned.is_claim();
            // Within a process, only another lease shows another owner.
            let is_rival =
                taken.call.client != owned.call.client || ![0, owned.lease()].contains(&taken.lease());
            if !is_owned || taken.write.is_guarded || !is_rival {
                continue;
            }
            if let Some(finding) = evicted(record, calls, &versions[index..], lifetimes) {
                findings.push(finding);
                continue;
            }
            // A consumer or a janitor deletes keys that it never wrote.
            if taken.put.is_none() && versions.len() == 2 {
                continue;
            }
            let usage = usage.get_or_insert_with(|| Usage::of(calls.about(key), key));
            findings.extend(match taken.put {
                None => usage.deleted(owned, taken, versions.get(index + 2), lifetimes),
                Some(_) => usage.overwritten(owned, taken, lifetimes),
            });
        }
    }
    findings
}

/// Finds a registration that is deleted unseen and for good, while its owner goes on renewing the lease.
fn evicted(
    record: &Record,
    calls: &CallIndex<'_>,
    versions: &[Version<'_>],
    lifetimes: &BTreeMap<i64, Lifetime>,
) -> Option<Finding> {
    let [owned, delete @ Version { put: None, .. }] = versions else { return None };
    if owned.is_claim() || !lifetimes.get(&owned.lease())?.is_renewed_after(delete.call.ended()) {
        return None;
    }
    let (key, client) = (owned.key, delete.call.client);
    let mut own =
        calls.about(key).into_iter().filter(|call| call.client == client && call.at < delete.call.at);
    if own.any(|call| call.reads(key) && call.seen() >= Some(owned.revision))
        || record
            .watches
            .iter()
            .any(|watch| record.owner(watch.connection) == client && watch.span.contains(key))
    {
        return None;
    }
    let text = format!(
        "A process deleted {} without reading it. Its owner went on renewing the lease, and never put the key again. May \
         it delete the key of another process?",
        shown(key)
    );
    let evidence = vec![request(owned.call), request(delete.call)];
    Some(Rule(RULE, ADVICE).found(Level::Question, key, delete.call.at, text, evidence))
}

/// The requests about one key.
struct Usage<'r> {
    key: &'r [u8],
    calls: Vec<&'r Call>,
    /// Whether processes compete for the key, and delete it only after their own attempt to create it.
    is_lock: bool,
    /// Whether only winners delete the key, and do so before they claim it again. A flag or a cache entry is used freely.
    is_disciplined: bool,
}

impl<'r> Usage<'r> {
    fn of(calls: Vec<&'r Call>, key: &'r [u8]) -> Usage<'r> {
        let (mut may_unlock, mut is_contended, mut is_paired) = (BTreeMap::new(), false, true);
        // Deletes before the first put and after the last put are setup and cleanup.
        let is_put = |call: &&Call| call.puts(key);
        let used = calls.iter().position(is_put).unwrap_or(0)
            ..calls.iter().rposition(is_put).map_or(0, |last| last + 1);
        for call in &calls[used.clone()] {
            if call.puts(key) {
                is_contended |= call.answer.as_ref().is_some_and(|answer| !answer.succeeded);
                may_unlock.insert(call.client, true);
            } else if call.deletes(key) {
                is_paired &= may_unlock.insert(call.client, call.received().is_none()) == Some(true);
            }
        }
        let is_disciplined = is_disciplined(&calls[used], key);
        Usage { key, calls, is_lock: is_contended && is_paired, is_disciplined }
    }

    /// The earlier requests of the same process, newest first.
    fn before(&self, call: &Call) -> impl Iterator<Item = &'r Call> {
        let earlier = &self.calls[..self.calls.partition_point(|other| other.at < call.at)];
        earlier.iter().rev().copied().filter(|other| other.client == call.client)
    }

    fn deleted(
        &self,
        owned: &Version<'_>,
        delete: &Version<'_>,
        next: Option<&Version<'_>>,
        lifetimes: &BTreeMap<i64, Lifetime>,
    ) -> Option<Finding> {
        let own_put = self.before(delete.call).find(|call| call.puts(self.key))?;
        let is_lock = self.is_lock && owned.is_claim();
        if !is_lock && owned.lease() == 0 {
            return None;
        }
        let has_seen = self.before(delete.call).any(|call| call.seen() >= Some(owned.revision));
        let second = next.filter(|next| {
            let until = next.call.ended();
            let later = self.calls[self.calls.partition_point(|call| call.at <= owned.call.at)..].iter();
            let is_released = later
                .take_while(|call| call.at <= until)
                .any(|call| call.client == owned.call.client && call.deletes(self.key));
            let is_revoked = lifetimes.get(&owned.lease()).is_some_and(|lease| lease.is_revoked_by(until));
            next.is_claim() && next.call.client != owned.call.client && !is_released && !is_revoked
        });
        let second = second.filter(|next| is_lock && self.is_known(owned) && self.is_known(next));
        let (level, end) = match (second, has_seen) {
            (Some(_), false) if self.is_disciplined => {
                (Level::Mistake, "The lock was taken again, and had two holders.")
            }
            (Some(_), _) => (Level::Question, "The lock then had two holders. Was it broken on purpose?"),
            (None, false) => (Level::Question, "May it delete the key of another process?"),
            (None, true) => return None,
        };
        let text = format!(
            "A process deleted {} without a comparison, while the key belonged to another process. {end}",
            shown(self.key)
        );
        let calls = [own_put, owned.call, delete.call].into_iter().chain(second.map(|next| next.call));
        Some(Rule(RULE, ADVICE).found(level, self.key, delete.call.at, text, calls.map(request).collect()))
    }

    /// Whether the writer learned that it owns the key, from the response or by reading its value back.
    fn is_known(&self, claim: &Version<'_>) -> bool {
        let later =
            self.calls.iter().filter(|call| call.client == claim.call.client && call.at > claim.call.at);
        let mut found =
            later.filter_map(|call| call.received()).take(2).flat_map(|(_, answer)| &answer.found);
        claim.is_confirmed() || found.any(|pair| pair.key == self.key && Some(&pair.value) == claim.value())
    }

    /// Finds a lock that is taken with a plain put. Two processes that fill a cache make the same requests.
    fn overwritten(
        &self,
        owned: &Version<'_>,
        put: &Version<'_>,
        lifetimes: &BTreeMap<i64, Lifetime>,
    ) -> Option<Finding> {
        let is_alive = lifetimes.get(&owned.lease())?.is_surely_alive(put.call.ended());
        if !is_alive || put.lease() == 0 || put.lease() == owned.lease() {
            return None;
        }
        let is_outdated = |check: &&Call| check.misses(self.key) && check.seen() < Some(owned.revision);
        let check = if put.call.client == owned.call.client {
            // Each of two threads has found the key absent.
            let recent = self.before(put.call).filter(|call| !std::ptr::eq(*call, owned.call));
            let mut checks = recent.take_while(|call| call.reads(self.key)).filter(is_outdated);
            Some(checks.nth(1).filter(|_| owned.is_confirmed())?)
        } else {
            self.before(put.call).next().filter(|call| call.misses(self.key))
        };
        if !check.as_ref().map_or(owned.is_claim(), is_outdated) {
            return None;
        }
        let text = format!(
            "A process put {} with its own lease, while the key belonged to another lease. May two owners \
             believe that they own it?",
            shown(self.key)
        );
        let evidence = check.into_iter().chain([owned.call, put.call]).map(request).collect();
        Some(Rule(RULE, ADVICE).found(Level::Question, self.key, put.call.at, text, evidence))
    }
}

fn is_disciplined(calls: &[&Call], key: &[u8]) -> bool {
    // The clients that may hold the key, and whether they know it.
    let mut winners = BTreeMap::new();
    calls.iter().all(|call| {
        let (before, result) = (winners.get(&call.client).copied(), call.received());
        if call.puts(key) {
            if result.is_none_or(|(_, answer)| answer.succeeded) {
                winners.insert(call.client, result.is_some());
            }
            return before != Some(true);
        }
        if !call.deletes(key) {
            return true;
        }
        if result.is_some() { winners.remove(&call.client) } else { winners.insert(call.client, false) }
            .is_some()
    })
}
