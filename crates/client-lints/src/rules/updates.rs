//! Finds lost updates: a value is read, changed and put without a comparison, and the put replaces a newer one.
//!
//! The record does not say from which read a put was made, since the threads of a process share its connections. So each put
//! takes the read that explains its value best, and a read explains one put only.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::changes::{Changes, Version};
use super::running::RunningTime;
use super::transfers::{Transfers, changes_total};
use super::values::{items, step, undoes};
use super::{Rule, request};
use crate::record::{Call, Record, Request, SECOND, Time, shown};
use crate::{Finding, Level};

pub const RULE: &str = "lost-update";
const ADVICE: &str = "Put the value in a transaction that compares the key's modification revision with the one that you \
    read. If the comparison fails, read again and repeat the change.";

/// A put is made from one of its process's latest reads of the key, within this running time. With more candidates,
/// unrelated reads would fit by chance. docs/testing/applications.md states both limits.
const READS_MAX: usize = 64;
const AGE_MAX: Time = 60 * SECOND;
/// A key is a counter if it has at least this many puts, and all add the same to the value that was read.
const HABIT: usize = 3;

struct Read<'r> {
    call: &'r Call,
    revision: i64,
    /// Empty if the key did not exist.
    value: &'r [u8],
}

/// A put without a comparison, whatever its outcome.
struct Attempt<'r> {
    call: &'r Call,
    value: &'r [u8],
}

/// The reads and puts of one key, in the order of their requests.
struct Uses<'r> {
    record: &'r Record,
    running: &'r RunningTime,
    reads: Vec<Read<'r>>,
    attempts: Vec<Attempt<'r>>,
}

/// The puts of a key with the reads that they were made from.
struct Pairing {
    /// Numbers of an attempt and of its read.
    pairs: Vec<(usize, usize)>,
    used: BTreeSet<usize>,
    /// Whether a process that reads the key never puts it without a read.
    is_habit: bool,
    is_counter: bool,
    /// Whether each put moves an amount between this key and other keys.
    is_account: bool,
}

pub fn check(record: &Record, changes: &Changes<'_>, running: &RunningTime) -> Vec<Finding> {
    let (mut paired, mut transfers) = (Vec::new(), Transfers::default());
    for (key, uses) in uses(record, running).into_iter().filter(|(_, uses)| !uses.reads.is_empty()) {
        let pairing = uses.pair(usual_step(changes.of_key(key)).as_deref());
        for &(attempt, read) in &pairing.pairs {
            transfers.note(uses.attempts[attempt].call, key, uses.reads[read].value);
        }
        paired.push((key, uses, pairing));
    }
    let mut findings = Vec::new();
    for (key, uses, mut pairing) in paired {
        let calls = pairing.pairs.iter().map(|(attempt, _)| uses.attempts[*attempt].call);
        let applied: Vec<&Call> = calls.filter(|call| call.applied().is_some()).collect();
        pairing.is_account = applied.len() >= HABIT && applied.iter().all(|call| transfers.keeps_total(call));
        findings.extend(pairing.pairs.iter().filter_map(|pair| uses.judge(key, *pair, &pairing, changes)));
    }
    findings
}

fn uses<'r>(record: &'r Record, running: &'r RunningTime) -> BTreeMap<&'r Bytes, Uses<'r>> {
    let unused = || Uses { record, running, reads: Vec::new(), attempts: Vec::new() };
    let mut all: BTreeMap<&Bytes, Uses<'_>> = BTreeMap::new();
    for call in &record.calls {
        let Request::Write(write) = &call.request else { continue };
        for edit in write.edits.iter().filter(|_| !write.is_guarded) {
            if let Some(put) = &edit.put {
                all.entry(&edit.span.key)
                    .or_insert_with(unused)
                    .attempts
                    .push(Attempt { call, value: &put.value });
            }
        }
    }
    for call in &record.calls {
        let (Some((_, answer)), Some(revision)) = (call.received(), call.seen()) else { continue };
        let missing = match &call.request {
            Request::Read { span, is_complete: true, .. }
                if span.end.is_empty() && answer.found.is_empty() =>
            {
                Some((&span.key, &[][..]))
            }
            _ => None,
        };
        for (key, value) in answer.found.iter().map(|pair| (&pair.key, &*pair.value)).chain(missing) {
            if let Some(uses) = all.get_mut(key) {
                uses.reads.push(Read { call, revision, value });
            }
        }
    }
    all
}

/// The most frequent difference between the numbers of two versions in a row.
fn usual_step(versions: &[Version<'_>]) -> Option<Vec<i128>> {
    let mut counts: BTreeMap<Vec<i128>, usize> = BTreeMap::new();
    for step in versions.windows(2).filter_map(|two| step(two[0].value()?, two[1].value()?)) {
        *counts.entry(step).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(step, _)| step)
}

impl<'r> Uses<'r> {
    fn pair(&self, usual: Option<&[i128]>) -> Pairing {
        let mut pairing = Pairing {
            pairs: Vec::new(),
            used: BTreeSet::new(),
            is_habit: true,
            is_counter: true,
            is_account: false,
        };
        let mut failed = BTreeSet::new();
        for (number, attempt) in self.attempts.iter().enumerate() {
            let mut reads = self.reads_before(attempt.call).peekable();
            let is_reader = reads.peek().is_some();
            let free = reads.filter(|(read, _)| !pairing.used.contains(read));
            let best = free.map(|(read, found)| (distance(found.value, attempt.value, usual), read));
            // The first of equals is the newest.
            let best = best.min_by_key(|(distance, _)| *distance);
            let is_retry = failed.remove(&(attempt.call.client, attempt.value));
            match best {
                Some((distance, read)) if distance == 0 || !is_retry => {
                    pairing.is_counter &= distance == 0;
                    pairing.pairs.push((number, read));
                    pairing.used.insert(read);
                }
                _ => pairing.is_habit &= is_retry || !is_reader,
            }
            if attempt.call.received().is_none() {
                failed.insert((attempt.call.client, attempt.value));
            }
        }
        pairing.is_counter &= pairing.is_habit && pairing.pairs.len() >= HABIT;
        pairing
    }

    /// The reads whose answers the process had when it made the call, newest first.
    fn reads_before(&self, call: &'r Call) -> impl Iterator<Item = (usize, &Read<'r>)> {
        let earlier = &self.reads[..self.reads.partition_point(|read| read.call.at <= call.at)];
        let recent = earlier
            .iter()
            .enumerate()
            .rev()
            .take_while(|(_, read)| self.running.between(call.client, read.call.at, call.at) < AGE_MAX);
        recent
            .filter(|(_, read)| read.call.client == call.client && read.call.ended() <= call.at)
            .take(READS_MAX)
    }

    /// Whether the process has several requests about the key in flight at some time.
    fn has_threads(&self, client: usize) -> bool {
        let calls = self.reads.iter().map(|read| read.call).chain(self.attempts.iter().map(|put| put.call));
        let mut times: Vec<(Time, Time)> =
            calls.filter(|call| call.client == client).map(|call| (call.at, call.ended())).collect();
        times.sort_unstable();
        times.dedup();
        times.windows(2).any(|two| two[1].0 < two[0].1)
    }

    /// Whether the read only filled a cache, whose watch has delivered the newer version.
    fn may_know_from_watch(&self, key: &[u8], read: &Read<'_>, newer: &Version<'_>) -> bool {
        self.record.watches.iter().any(|watch| {
            self.record.owner(watch.connection) == read.call.client
                && watch.at > read.call.at
                && watch.span.contains(key)
                && watch.first().is_some_and(|first| (first..=watch.received).contains(&newer.revision))
        })
    }

    fn judge(
        &self,
        key: &Bytes,
        (attempt, read): (usize, usize),
        pairing: &Pairing,
        changes: &Changes<'_>,
    ) -> Option<Finding> {
        let (mine, base) = (&self.attempts[attempt], &self.reads[read]);
        let lost = changes.before(key, mine.call.applied()?.1.revision)?;
        let theirs = &**lost.value()?;
        if lost.revision <= base.revision || !lost.is_confirmed() || theirs == base.value {
            return None;
        }
        // A read that explains no other put may be the true origin of this one.
        let mut reads = self.reads_before(mine.call);
        if reads.any(|(read, newer)| newer.revision >= lost.revision && !pairing.used.contains(&read)) {
            return None;
        }
        let is_edit = pairing.is_habit && undoes(base.value, theirs, mine.value);
        let is_unbalanced = pairing.is_account && changes_total(mine.call, changes);
        let is_own = lost.call.client == mine.call.client;
        if is_own && !((pairing.is_counter || is_edit || is_unbalanced) && self.has_threads(mine.call.client))
        {
            return None;
        }
        let [name, old, newer, new] = [&key[..], base.value, theirs, mine.value].map(shown);
        let old = if base.value.is_empty() { "missing".to_owned() } else { old };
        let story =
            format!("{name} was read as {old}, changed to {newer} by another write, and then put as {new}.");
        let (level, end) = if is_unbalanced {
            (
                Level::Mistake,
                "Each write moves an amount between keys, but this write has changed their total.",
            )
        } else if theirs == mine.value {
            // Two processes may have come to the same result.
            pairing
                .is_counter
                .then_some((Level::Question, "Two steps count as one. Were both meant to be the same?"))?
        } else if pairing.is_counter {
            (
                Level::Mistake,
                "Each put makes one step from the value that was read, so the steps in between are lost.",
            )
        } else if is_edit {
            (Level::Mistake, "The put changes another part of the value, and undoes that write.")
        } else {
            (pairing.is_habit && !self.may_know_from_watch(key, base, lost))
                .then_some((Level::Question, "May the put replace a value that it has not seen?"))?
        };
        let evidence = vec![request(base.call), request(lost.call), request(mine.call)];
        Some(Rule(RULE, ADVICE).found(level, key, mine.call.at, format!("{story} {end}"), evidence))
    }
}

/// How much a put changes in a value that was read: 0 for the usual step of a counter.
fn distance(read: &[u8], put: &[u8], usual: Option<&[i128]>) -> usize {
    if usual.is_some() && step(read, put).as_deref() == usual {
        return 0;
    }
    match items(read).symmetric_difference(&items(put)).count() {
        0 => usize::MAX,
        changed => changed,
    }
}
