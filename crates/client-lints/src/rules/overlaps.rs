//! Finds two processes that act as the holder of one lock at the same time. The record does not show whether that is
//! harmful, so all findings are questions.

use std::collections::BTreeMap;

use super::changes::{Changes, Version};
use super::holds::Hold;
use super::owners::{ADVICE, RULE};
use super::running::RunningTime;
use super::{Rule, request};
use crate::record::{Record, SECOND, Time, shown};
use crate::{Finding, Level};

const UNCHECKED: &str = "Check the result of the call that takes the lock. After an error or a timeout, another process may \
    hold it.";
const UNFENCED: &str = "No lock with a lease can stop a holder that is paused or cut off. Pass the creation revision of \
    the lock's key to the resource, and let the resource refuse requests with an older revision.";

/// A former holder that releases its lock within this running time has not used it.
const RELEASE_DELAY: Time = SECOND / 4;

pub fn check(
    record: &Record,
    changes: &Changes<'_>,
    holds: &[Hold<'_>],
    running: &RunningTime,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for lock in holds.chunk_by(|left, right| left.name == right.name) {
        // A single key that its creators never remove may be a mailbox or a cache entry.
        if lock.iter().any(|hold| hold.released.is_some() || hold.name != hold.key) {
            findings.extend(lock.iter().filter_map(overlap));
            findings.extend(unfenced(record, lock, running));
            findings.extend(lock.iter().find_map(|hold| intruder(record, changes, lock, hold)));
        }
    }
    findings
}

/// Finds a process that fails to take the lock, and then writes a key that the holder writes too.
fn intruder(record: &Record, changes: &Changes<'_>, lock: &[Hold<'_>], hold: &Hold<'_>) -> Option<Finding> {
    let until = hold.lost.or(hold.until).filter(|_| hold.is_sure)?;
    let later = &changes.all()[changes.all().partition_point(|version| version.revision <= hold.revision)..];
    let writes = later.iter().take_while(|version| version.call.at < until).filter(|version| {
        version.call.at >= hold.from && !version.write.is_guarded && !version.key.starts_with(&hold.name)
    });
    let (own, others): (Vec<&Version<'_>>, _) = writes.partition(|it| it.call.client == hold.call.client);
    let protected = BTreeMap::from_iter(own.into_iter().map(|version| (version.key, version.call)));
    others.into_iter().find_map(|&Version { key, call, .. }| {
        let by_holder = protected.get(key).filter(|_| !lock.iter().any(|other| other.is_believed_by(call)))?;
        let earlier = record.calls[..record.calls.partition_point(|other| other.at < call.at)].iter().rev();
        let mut recent = earlier.filter(|other| other.client == call.client).take_while(|other| !other.puts(key));
        let attempt = recent.find(|other| other.competes_for(&hold.name))?;
        if lock.iter().any(|other| std::ptr::eq(other.call, attempt)) {
            return None;
        }
        let text = format!(
            "A process did not get the lock {}, but wrote {} while the holder did. May the key be written without the lock?",
            shown(&hold.name),
            shown(key)
        );
        let evidence = [hold.call, by_holder, attempt, call].map(request).into();
        Some(Rule(RULE, UNCHECKED).found(Level::Question, key, call.at, text, evidence))
    })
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
