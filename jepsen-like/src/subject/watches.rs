//! Histories of Jepsen's etcd test `watch`: `write` changes one key again and again, and `watch` and `final-watch`
//! return its changes.
//!
//! A response like `{:revision 17, :log [0 1 3]}` has the values since the process's last response, and the revision
//! that it has reached. Watchers at the same revision must have seen the same values, and one that is behind must have
//! seen a prefix.

use std::collections::BTreeMap;

use super::{Bar, Chart, Checked};
use crate::{
    check::{Stats, Verdict, Violation, ViolationKind},
    formats::{
        ReadError, Value,
        jepsen::{End, Op},
    },
};

pub(super) fn is_watch(op: &Op) -> bool {
    matches!(op.f.as_str(), "watch" | "final-watch")
}

/// All responses to one process, in order.
#[derive(Default)]
struct Received<'o> {
    revision: i64,
    /// The values, each with the operation that returned it.
    log: Vec<(&'o Value, usize)>,
    last: usize,
}

pub(super) fn check(ops: &[Op]) -> Result<Checked, ReadError> {
    let mut by_process: BTreeMap<&Value, Received<'_>> = BTreeMap::new();
    let mut violation = None;
    for (id, op) in ops.iter().enumerate().filter(|(_, op)| is_watch(op)) {
        match &op.end {
            End::Refused => {
                violation = violation.or_else(|| {
                    Some((format!("#{id} received a revision that it had already seen"), vec![id]))
                });
            }
            End::Ok(answer) if *answer != Value::Nil => {
                let why =
                    || ReadError::Line { line: op.line, why: format!("{answer} has no :revision and :log") };
                let (Some(Value::Int(revision)), Some(log)) =
                    (answer.get("revision"), answer.get("log").and_then(Value::items))
                else {
                    return Err(why());
                };
                let seen = by_process.entry(&op.process).or_default();
                seen.revision = seen.revision.max(*revision);
                seen.log.extend(log.iter().map(|value| (value, id)));
                seen.last = id;
            }
            End::Ok(_) | End::Failed | End::Unknown => {}
        }
    }
    let mut all: Vec<Received<'_>> = by_process.into_values().collect();
    all.sort_by_key(|seen| (seen.revision, seen.log.len()));
    let violation = violation
        .or_else(|| all.windows(2).find_map(|pair| difference(&pair[0], &pair[1])))
        .or_else(|| unwritten(ops, &all))
        .or_else(|| all.last().and_then(|seen| against_writes(ops, seen)));
    let evidence = violation.as_ref().map_or(&[][..], |(_, ops)| ops);
    let chart = chart(ops, evidence);
    let verdict = match violation {
        Some((text, ops)) => Verdict::Illegal(Violation { kind: ViolationKind::Watch, text, ops }),
        None => Verdict::Ok {
            stats: Stats {
                ops: ops.len() as u64,
                checked: ops.iter().filter(|op| op.answer().is_some()).count() as u64,
                events: all.iter().map(|seen| seen.log.len() as u64).sum(),
                revision_max: all.last().map_or(0, |seen| seen.revision),
                ..Stats::default()
            },
        },
    };
    Ok(Checked { verdict, chart })
}

/// How two watchers contradict each other, if they do.
fn difference(behind: &Received<'_>, ahead: &Received<'_>) -> Option<(String, Vec<usize>)> {
    let pairs = behind.log.iter().zip(&ahead.log).enumerate();
    if let Some((n, (one, other))) = pairs.into_iter().find(|(_, (one, other))| one.0 != other.0) {
        let why = format!("event {} was {} for #{}, and {} for #{}", n + 1, one.0, one.1, other.0, other.1);
        return Some((why, vec![one.1, other.1]));
    }
    let (short, long) = if behind.log.len() < ahead.log.len() { (behind, ahead) } else { (ahead, behind) };
    let &(value, by) = long.log.get(short.log.len())?;
    // The longer log may have more events only at a higher revision.
    let is_missing = short.revision >= long.revision;
    is_missing.then(|| {
        let why = format!(
            "#{} saw up to revision {}, and not {value}, which #{by} saw",
            short.last, short.revision
        );
        (why, vec![short.last, by])
    })
}

/// An event that no write can have caused.
fn unwritten(ops: &[Op], all: &[Received<'_>]) -> Option<(String, Vec<usize>)> {
    // For each value, the earliest write, preferring those that did not fail.
    let mut first = BTreeMap::new();
    for (id, op) in ops.iter().enumerate().filter(|(_, op)| op.f == "write") {
        let write = (matches!(op.end, End::Failed | End::Refused), op.call, id);
        let known = first.entry(&op.asked).or_insert(write);
        *known = write.min(*known);
    }
    // A client that is called with nil chooses the value itself.
    if first.contains_key(&Value::Nil) {
        return None;
    }
    all.iter().rev().flat_map(|seen| &seen.log).find_map(|&(value, by)| {
        let (why, evidence) = match first.get(value) {
            None => ("which was never written", vec![by]),
            Some(&(true, _, write)) => ("whose write failed", vec![by, write]),
            Some(&(_, call, write)) if ops[by].ret? < call => {
                ("which was written only later", vec![by, write])
            }
            Some(_) => return None,
        };
        Some((format!("#{by} saw {value}, {why}"), evidence))
    })
}

/// How the longest log contradicts the writes, if it does. A client may retry a write, so only its first event counts.
fn against_writes(ops: &[Op], seen: &Received<'_>) -> Option<(String, Vec<usize>)> {
    let mut writes: BTreeMap<&Value, Option<usize>> = BTreeMap::new();
    for (id, op) in ops.iter().enumerate().filter(|(_, op)| op.f == "write") {
        if op.asked == Value::Nil {
            return None;
        }
        // A repeated value does not identify its write.
        writes.entry(&op.asked).and_modify(|write| *write = None).or_insert(Some(id));
    }
    let ended = |id: usize| ops[id].ret.filter(|_| ops[id].answer().is_some()).unwrap_or(u64::MAX);
    // The latest call among the writes seen so far.
    let mut newest: Option<usize> = None;
    for &(value, by) in &seen.log {
        let Some(write) = writes.remove(value).flatten() else { continue };
        if let Some(newest) = newest.filter(|&newest| ended(write) < ops[newest].call) {
            let why = format!("#{by} saw {value} after {}, which was written later", ops[newest].asked);
            return Some((why, vec![by, write, newest]));
        }
        newest = newest.filter(|&newest| ops[newest].call > ops[write].call).or(Some(write));
    }
    let newest = newest?;
    let lost = writes.into_values().flatten().find(|&write| ended(write) < ops[newest].call)?;
    let why = format!(
        "#{} saw {}, and not {}, which was written before",
        seen.last, ops[newest].asked, ops[lost].asked
    );
    Some((why, vec![seen.last, lost, newest]))
}

/// Draws the evidence of a violation, or else the beginning of the history.
fn chart(ops: &[Op], evidence: &[usize]) -> Chart {
    const BARS_MAX: usize = 200;
    let mut shown: Vec<usize> =
        if evidence.is_empty() { (0..ops.len().min(BARS_MAX)).collect() } else { evidence.to_vec() };
    shown.sort_unstable();
    shown.dedup();
    let bar = |&id: &usize| {
        let label = match ops[id].answer().and_then(|answer| answer.get("log")) {
            Some(log) => format!("{} -> {log}", ops[id].f),
            None => format!("{} {}", ops[id].f, ops[id].asked),
        };
        Bar::of_op(id, &ops[id], label, evidence)
    };
    let first = shown.first().copied().unwrap_or(0);
    let left_out = (first, ops.len() - first - shown.len());
    Chart { bars: shown.iter().map(bar).collect(), orders: Vec::new(), left_out }
}

#[cfg(test)]
mod tests;
