//! Finds writes after the writer's lock was lost.
//!
//! The record does not say which keys a lock protects. A key counts as protected if only holders of the lock write it, once
//! the first has taken it. It may still be the holder's own key, so the mistake is certain only if another process has
//! taken the lock and written the key, and the former holder replaces that value.

use super::changes::{Changes, Version};
use super::holds::Hold;
use super::{Rule, request, seconds};
use crate::record::{SECOND, Time, shown};
use crate::{Finding, Level};

pub const RULE: &str = "write-after-lost-lock";
const ADVICE: &str = "Write in a transaction that compares the creation revision of the lock's key with the one that you \
    got. etcd then refuses the write of a former holder, however long it slept. A check of the lease before the write \
    is not enough.";

/// Clients notice the end of a lease by their own clocks, up to half a second late.
const MARGIN: Time = SECOND;

pub fn check(changes: &Changes<'_>, holds: &[Hold<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for hold in holds.iter().filter(|hold| hold.is_sure) {
        let Some(lost) = hold.lost else { continue };
        let rivals: Vec<&Hold<'_>> = holds.iter().filter(|other| other.name == hold.name).collect();
        let stale = changes.all().iter().filter(|version| {
            let call = version.call;
            !version.write.is_guarded
                && call.at >= lost
                && hold.is_believed_by(call)
                && *version.key != hold.key
                && version.put.is_none_or(|put| put.lease == 0)
                // Another thread of the process may hold the lock by now.
                && !rivals.iter().any(|other| other.is_valid_for(call))
        });
        let found = stale.filter_map(|version| judge(hold, lost, &rivals, version, changes));
        findings.extend(found.min_by_key(|finding| finding.level));
    }
    findings
}

fn judge(
    hold: &Hold<'_>,
    lost: Time,
    rivals: &[&Hold<'_>],
    stale: &Version<'_>,
    changes: &Changes<'_>,
) -> Option<Finding> {
    let versions = changes.of_key(stale.key);
    let first = rivals.iter().map(|other| other.call.at).min().unwrap_or(0);
    let is_under_lock = |version: &Version<'_>| rivals.iter().any(|other| other.is_believed_by(version.call));
    // A guarded write needs no lock, and the key may get its first value without one.
    let outside = versions.iter().filter(|version| !is_under_lock(version) && !version.write.is_guarded);
    if outside.enumerate().any(|(nth, version)| nth > 0 || version.call.at >= first) {
        return None;
    }
    let successor = changes.before(stale.key, stale.revision).and_then(|replaced| {
        let is_harmed =
            replaced.call.client != stale.call.client && replaced.is_confirmed() && replaced.put != stale.put;
        let mut later =
            rivals.iter().filter(|other| other.from > hold.call.at && replaced.call.at > hold.call.at);
        let next = later.find(|other| other.is_believed_by(replaced.call) && other.succeeds(hold));
        next.filter(|_| is_harmed).map(|next| (next.call, replaced.call))
    });
    let was_written = || versions.iter().any(|version| hold.is_valid_for(version.call));
    let (level, end) = match successor {
        Some(_) => (Level::Mistake, "Another process had taken the lock, and its value is replaced."),
        None if stale.call.at >= lost + MARGIN && (hold.released.is_some() || was_written()) => {
            (Level::Question, "May the key be written without the lock?")
        }
        None => return None,
    };
    let (key, late, name) = (shown(stale.key), seconds(stale.call.at - lost), shown(&hold.name));
    let text = format!("{key} was written {late} after the lock {name} had ended with its lease. {end}");
    let mut evidence = vec![request(hold.call), hold.expiry(lost), request(stale.call)];
    evidence.extend(successor.into_iter().flat_map(|(lock, write)| [request(lock), request(write)]));
    Some(Rule(RULE, ADVICE).found(level, stale.key, stale.call.at, text, evidence))
}
