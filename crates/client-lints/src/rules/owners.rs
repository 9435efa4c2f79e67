//! Finds keys that are taken from their owner: two holders of one lock, or a delete of another process's key.
//!
//! A process owns a key that it has attached to its lease, or created on condition that it was absent. Operators break
//! locks and caches invalidate entries on purpose. So a mistake needs a key that all processes use as a lock, an unlock
//! that removed the lock of another process unseen, and a second holder as the result.

use std::collections::BTreeMap;

use super::changes::{Changes, Version};
use super::holds::Hold;
use super::lifetime::Lifetime;
use super::running::RunningTime;
use super::{Rule, request};
use crate::record::{Call, Record, SECOND, Time, shown};
use crate::{Finding, Level};

pub const RULE: &str = "two-owners";
const ADVICE: &str = "Create the key in a transaction that requires it to be absent. Remove it by revoking your lease, \
    or in a transaction that compares its creation revision with yours. After an error or a pause, the key may belong \
    to another process.";

const UNFENCED: &str = "No lock with a lease can stop a holder that is paused or cut off. Pass the creation revision of \
    the lock's key to the resource, and let the resource refuse requests with an older revision.";

/// A former holder that releases its lock within this running time has not used it.
const RELEASE_DELAY: Time = SECOND / 4;

pub fn check(
    record: &Record,
    changes: &Changes<'_>,
    lifetimes: &BTreeMap<i64, Lifetime>,
    holds: &[Hold<'_>],
    running: &RunningTime,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (key, versions) in changes.keys() {
        let mut usage = None;
        for (index, pair) in versions.windows(2).enumerate() {
            let (owned, taken) = (&pair[0], &pair[1]);
            let is_owned = owned.lease() != 0 || owned.is_claim();
            if !is_owned || taken.write.is_guarded || taken.call.client == owned.call.client {
                continue;
            }
            if let Some(finding) = evicted(record, &versions[index..], lifetimes) {
                findings.push(finding);
                continue;
            }
            // A consumer or a janitor deletes keys that it never wrote.
            if taken.put.is_none() && versions.len() == 2 {
                continue;
            }
            let usage = usage.get_or_insert_with(|| Usage::of(record, key));
            findings.extend(match taken.put {
                None => usage.deleted(owned, taken, versions.get(index + 2), lifetimes),
                Some(_) => usage.overwritten(owned, taken, lifetimes),
            });
        }
    }
    findings.extend(holds.iter().filter_map(overlap));
    let locks = holds.chunk_by(|left, right| left.name == right.name);
    findings.extend(locks.filter_map(|lock| unfenced(record, lock, running)));
    findings
}

/// Finds a registration that is deleted unseen and for good, while its owner goes on renewing the lease.
fn evicted(
    record: &Record,
    versions: &[Version<'_>],
    lifetimes: &BTreeMap<i64, Lifetime>,
) -> Option<Finding> {
    let [owned, delete @ Version { put: None, .. }] = versions else { return None };
    if owned.is_claim() || !lifetimes.get(&owned.lease())?.is_renewed_after(delete.call.ended()) {
        return None;
    }
    let (key, client) = (owned.key, delete.call.client);
    let mut own = record.calls.iter().filter(|call| call.client == client && call.at < delete.call.at);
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

/// Finds a holder that carries on beside its successor, if the lock guards something that the record does not show.
fn unfenced(record: &Record, lock: &[Hold<'_>], running: &RunningTime) -> Option<Finding> {
    let (former, lost, next) = lock.iter().filter(|hold| hold.is_sure).find_map(|former| {
        let (client, lost, until) = (former.call.client, former.lost?, former.released.and(former.until)?);
        if running.between(client, former.from.max(lost), until) < RELEASE_DELAY {
            return None;
        }
        let next = lock.iter().find(|next| {
            let from = former.from.max(next.from);
            next.is_sure
                && next.call.client != client
                && next.succeeds(former)
                && next.until.is_none_or(|until| from < until)
                && from < until
        })?;
        Some((former, lost, next))
    })?;
    let guards_keys = record.calls.iter().any(|call| {
        call.edits().iter().any(|edit| !edit.span.key.starts_with(&former.name))
            && lock.iter().any(|hold| hold.is_believed_by(call))
    });
    if guards_keys {
        return None;
    }
    let text = format!(
        "The lock {} ended with its lease, and another process took it before the first holder released it. Its holders \
         write no keys. Is the resource outside etcd safe with two holders?",
        shown(&former.name)
    );
    let evidence = vec![request(former.call), former.expiry(lost), request(next.call)];
    Some(Rule(RULE, UNFENCED).found(Level::Question, &former.name, next.from, text, evidence))
}

/// Reports two holders whatever removed the first holder's key, such as a range delete or the Lock service.
fn overlap(hold: &Hold<'_>) -> Option<Finding> {
    let second = hold.second_holder?;
    let text = format!(
        "The lock {} got a second holder, though the first had neither released it nor lost its lease. Was the lock \
         broken on purpose?",
        shown(&hold.name)
    );
    let evidence = vec![request(hold.call), request(second)];
    Some(Rule(RULE, ADVICE).found(Level::Question, &hold.name, second.ended(), text, evidence))
}

/// The requests about one key.
struct Usage<'r> {
    key: &'r [u8],
    calls: Vec<&'r Call>,
    /// Whether processes compete for the key, and delete it only after their own attempt to create it.
    is_lock: bool,
}

impl<'r> Usage<'r> {
    fn of(record: &'r Record, key: &'r [u8]) -> Usage<'r> {
        let is_relevant = |call: &&Call| call.reads(key) || call.puts(key) || call.deletes(key);
        let calls: Vec<&Call> = record.calls.iter().filter(is_relevant).collect();
        let (mut may_unlock, mut is_contended, mut is_paired) = (BTreeMap::new(), false, true);
        let last_put = calls.iter().rposition(|call| call.puts(key)).unwrap_or(0);
        // Deletes before the first put and after the last put are setup and cleanup.
        for call in calls.iter().take(last_put + 1).skip_while(|call| !call.puts(key)) {
            if call.puts(key) {
                is_contended |= call.answer.as_ref().is_some_and(|answer| !answer.succeeded);
                may_unlock.insert(call.client, true);
            } else if call.deletes(key) {
                is_paired &= may_unlock.insert(call.client, call.received().is_none()) == Some(true);
            }
        }
        Usage { key, calls, is_lock: is_contended && is_paired }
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
            (Some(_), false) => (Level::Mistake, "The lock was taken again, and had two holders."),
            (Some(_), true) => (Level::Question, "The lock then had two holders. Was it broken on purpose?"),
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
        let check = self.before(put.call).next().filter(|call| call.misses(self.key));
        if check.map_or(!owned.is_claim(), |check| check.seen() >= Some(owned.revision)) {
            return None;
        }
        let text = format!(
            "A process put {} with its own lease, while the key belonged to the lease of another process. May both \
             believe that they own it?",
            shown(self.key)
        );
        let evidence = check.into_iter().chain([owned.call, put.call]).map(request).collect();
        Some(Rule(RULE, ADVICE).found(Level::Question, self.key, put.call.at, text, evidence))
    }
}
