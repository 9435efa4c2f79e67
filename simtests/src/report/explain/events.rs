//! Finds the clues among the events of a run, and weighs them.
//!
//! Events that every run has weigh nothing: ordinary boots, messages, progress of watches, routine notes.
use super::{
    calls::{call_text, is_write, keys, lease, revision},
    causes::Causes,
    clue::{CAUSE, Clue, LINK, NEEDED, ORIGIN, PERHAPS_NEEDED, PROOF},
    last, leases,
    named::Named,
    needed::Relevance,
    phrases::{self, brief, count, member_names, milliseconds, with_names},
    rules::{self, Topic},
    topics, words,
};
use crate::{
    check::checkers::READER,
    run::recording::{Call, Evidence, Fault, Recording, Reply, blame},
};
use detcd_jepsen_like::history::Request;
use detcd_runtime_sim::{Event, Slot};
use std::collections::{BTreeMap, BTreeSet};

/// Prefixes of unusual log lines of members, with their weights.
const NOTES: [(&str, u32); 20] = [
    ("became leader", LINK),
    ("quorum lost", 4),
    ("disk stuck", 4),
    ("became candidate", 1),
    ("the log ends before the commit index", LINK),
    ("the log is whole again", 4),
    ("restored snapshot", 4),
    ("applied snapshot", LINK),
    ("leadership transfer", 3),
    ("removed member", 4),
    ("promote member", 4),
    ("updated member", 2),
    ("this member was removed", 4),
    ("alarm raised", 5),
    ("alarm cleared", 5),
    ("lease expired", 1),
    ("failed to revoke lease", 2),
    ("completed auto", 2),
    ("failed auto", 3),
    ("message refused", 4),
];

/// The weight of any other warning or error of a member.
const WARNING: u32 = 4;

/// Extra weight for events of a member that the violation names, and for those with a number that it names.
const OF_NAMED_MEMBER: u32 = 2;
const OF_NAMED_NUMBER: u32 = 5;

/// All clues up to the violation, in time order.
pub fn events(recording: &Recording, named: &Named, relevance: &Relevance) -> Vec<Clue> {
    let names = member_names(recording);
    let mut causes = Causes::of(recording, named);
    // A conclusion precedes the event that it explains.
    let mut clues: Vec<Clue> = std::mem::take(&mut causes.clues);
    for (i, fault) in recording.faults.iter().enumerate() {
        let Some(weight) = fault_weight(&recording.faults, i, relevance, &causes.members) else { continue };
        let weight = if causes.has_fault(fault) { CAUSE } else { weight };
        let text = words::recorded(recording, fault).unwrap_or_else(|| {
            let lasts = match fault.upto.saturating_sub(fault.from) {
                0 => String::new(),
                ns => format!(" for {}", milliseconds(ns)),
            };
            format!("{}{lasts}", brief(&fault.text))
        });
        clues.push(Clue { at: fault.from, weight, text: format!("fault: {text}") });
    }
    clues.extend(recording.calls.iter().filter_map(|call| call_clue(call, named, recording.verdict.at)));
    let violation = recording.verdict.event.unwrap_or(recording.events.len());
    let before = &recording.events[..violation];
    if named.breaks_lease {
        clues.extend(leases::renewals(before, named));
    }
    for kept in before {
        if let Some((member, weight, text)) = event_clue(&kept.event, named, &names) {
            if member.is_some_and(|member| relevance.is_from_superfluous(recording, member, kept)) {
                continue;
            }
            let of_named = member.is_some_and(|member| named.members.contains(&member));
            let weight =
                if causes.has(kept) { CAUSE } else { weight + if of_named { OF_NAMED_MEMBER } else { 0 } };
            clues.push(Clue { at: kept.at, weight, text });
        }
    }
    clues.extend(watcher_clues(recording, named));
    // Messages are added only if no request proves the violation.
    let has_proof = clues.iter().any(|clue| clue.weight >= PROOF);
    let topics = rules::topics(&recording.verdict.checker);
    let until = before.partition_point(|kept| kept.at <= recording.verdict.at);
    let of_topics = topics::clues(recording, &before[..until], named);
    // An event can be a clue for two reasons.
    clues.retain(|clue| !of_topics.iter().any(|other| (other.at, &other.text) == (clue.at, &clue.text)));
    clues.extend(of_topics);
    match recording.verdict.event {
        _ if has_proof => {}
        Some(violation) => {
            // Fewer steps are enough if the cause is known.
            let count = if clues.iter().any(|clue| clue.weight >= CAUSE) { 3 } else { 5 };
            clues.extend(last::steps(recording, violation, named, count));
        }
        None if topics.contains(&Topic::Traffic) => clues.extend(last::messages(before, named)),
        None => {}
    }
    clues.retain(|clue| clue.at <= recording.verdict.at);
    clues.sort_by_key(|clue| clue.at);
    clues
}

/// The weight of fault `i`. None if the failure does not need it.
fn fault_weight(faults: &[Fault], i: usize, relevance: &Relevance, members: &BTreeSet<Slot>) -> Option<u32> {
    let hits = |fault: &Fault| fault.members.iter().any(|member| members.contains(member));
    let trigger = words::trigger(&faults[i]);
    let is_same = |fault: &&Fault| trigger.is_some() && words::trigger(fault) == trigger;
    match relevance.of_fault(i) {
        Some(false) => None,
        Some(true) if hits(&faults[i]) => Some(NEEDED + OF_NAMED_MEMBER),
        // A trigger can hit several members, and the failure is unlikely to need every hit.
        Some(true) if faults.iter().filter(is_same).any(hits) => Some(PERHAPS_NEEDED),
        Some(true) => Some(NEEDED),
        None if hits(&faults[i]) => Some(LINK),
        None => Some(PERHAPS_NEEDED),
    }
}

fn event_clue(
    event: &Event<String>,
    named: &Named,
    names: &BTreeMap<String, String>,
) -> Option<(Option<Slot>, u32, String)> {
    match event {
        Event::Boot { member, life } if *life > 1 => {
            Some((Some(*member), 1, format!("m{} starts again", member + 1)))
        }
        Event::Died { member, power } => {
            let how = if *power { "loses power" } else { "crashes" };
            Some((Some(*member), 2, format!("m{} {how}", member + 1)))
        }
        Event::PowerLoss { member, bytes, names, .. } if bytes + names > 0 => {
            let lost = [(*bytes, "byte"), (*names, "file name")].into_iter().filter(|&(n, _)| n > 0);
            let lost = lost.map(|(n, what)| count(n as usize, what));
            let lost = lost.collect::<Vec<_>>().join(" and ");
            Some((Some(*member), 5, format!("m{} loses {lost} that were not synced", member + 1)))
        }
        Event::Halted { member, .. } | Event::Panicked { member, .. } => {
            // Keep only the first sentence: the rest is advice for operators.
            let text = event.to_string();
            let reason = text.split_once(". ").map_or(text.as_str(), |(reason, _)| reason);
            Some((Some(*member), LINK, reason.to_owned()))
        }
        Event::Sync { member, ok: false, .. } => {
            Some((Some(*member), 5, format!("m{} fails to sync", member + 1)))
        }
        Event::Note { member, line } => {
            let note = phrases::note(line);
            let known = NOTES.iter().find(|(beginning, _)| note.starts_with(beginning));
            let is_warning = line.starts_with("Warn ") || line.starts_with("Error ");
            let weight = known.map(|&(_, weight)| weight).or(is_warning.then_some(WARNING))?;
            let weight = weight + if carries_named(note, named) { OF_NAMED_NUMBER } else { 0 };
            let text = match leases::expired(note) {
                Some((_, text)) => format!("m{} {text}", member + 1),
                None => format!("m{} {}", member + 1, phrases::shortened(&with_names(note, names), 200)),
            };
            Some((Some(*member), weight, text))
        }
        Event::Harness { line } if line.starts_with("the operator: ") => Some((None, 4, line.clone())),
        Event::Harness { line } if line == "everything heals" => Some((None, 3, line.clone())),
        _ => None,
    }
}

/// The stream that the violation is about: its replies with named revisions, and the two where it went wrong.
fn watcher_clues(recording: &Recording, named: &Named) -> Vec<Clue> {
    let Some((watcher, stream)) = blame::stream(recording) else { return Vec::new() };
    let name = format!("watcher {}", watcher.number);
    let from = match stream.start_revision {
        0 => "now on".to_owned(),
        revision => format!("revision {revision} on"),
    };
    let text = format!("{name} watches at m{} from {from}", stream.member + 1);
    let opened = Clue { at: stream.at, weight: PROOF, text };
    let replies: Vec<&Reply> =
        stream.replies.iter().filter(|reply| reply.at <= recording.verdict.at).collect();
    let revision = named.revisions.last().filter(|_| recording.verdict.event.is_none());
    let passed = revision.and_then(|&revision| blame::passing(stream, revision));
    let end = passed.map_or(replies.len(), |passed| passed + 1);
    let last = end.saturating_sub(LAST_REPLIES)..end;
    let heard = replies.iter().enumerate().filter_map(|(i, reply)| {
        let revisions: BTreeSet<i64> = reply.events.iter().map(|event| event.kv.mod_revision).collect();
        let what = match (reply.cancelled, revisions.first(), revisions.last()) {
            (true, ..) => format!("is cancelled, compacted up to {}", reply.compact_revision),
            (false, Some(first), Some(last)) if first < last => {
                format!("receives revisions {first} to {last}")
            }
            (false, Some(first), _) => format!("receives revision {first}"),
            (false, None, _) if reply.created => format!("is created at revision {}", reply.revision),
            (false, None, _) => format!("receives progress at revision {}", reply.revision),
        };
        let is_shown = last.contains(&i) || reply.cancelled || !revisions.is_disjoint(&named.revisions);
        is_shown.then(|| Clue { at: reply.at, weight: PROOF, text: format!("{name} {what}") })
    });
    [opened].into_iter().chain(heard).collect()
}

/// How many replies to show of a watcher, besides those of named revisions.
const LAST_REPLIES: usize = 2;

fn call_clue(call: &Call, named: &Named, violation_ns: u64) -> Option<Clue> {
    let request = &call.operation.request;
    let made = call.point.map(|point| point.revision).or_else(|| revision(call));
    let is_write = is_write(request);
    let compacts_named =
        matches!(request, Request::Compact { revision } if named.revisions.contains(revision));
    let is_named = named.operations.contains(&call.id);
    let weight = if is_named && call.evidence == Evidence::Impossible {
        PROOF + 2
    } else if is_write && made.is_some_and(|revision| named.revisions.contains(&revision)) {
        PROOF + 1
    } else if compacts_named {
        PROOF
    } else if call.client >= READER {
        // A checker's read only witnesses a write, which is a clue itself.
        return None;
    } else if is_named {
        PROOF
    } else if lease(request).is_some_and(|lease| named.leases.contains(&lease)) {
        let is_of_lease = matches!(request, Request::LeaseGrant { .. } | Request::LeaseRevoke { .. });
        match named.breaks_lease {
            true if named.is_granted_by(call) => ORIGIN,
            true if !is_of_lease && !named.breaks_lease_keys => 3,
            _ => LINK,
        }
    } else if is_write && !keys(request).is_disjoint(&named.keys) {
        3
    } else {
        return None;
    };
    // A named request may have been in flight at the violation.
    let at = call.ret.filter(|&ret| !is_named || ret <= violation_ns).unwrap_or(call.call);
    Some(Clue { at, weight, text: call_text(call) })
}

/// Whether a note such as `became leader term=5` contains a number that the verdict names.
fn carries_named(note: &str, named: &Named) -> bool {
    note.split(' ').filter_map(|word| word.split_once('=')).any(|(name, value)| {
        let of = |numbers: &BTreeSet<u64>| value.parse().is_ok_and(|number| numbers.contains(&number));
        match name {
            "term" | "snapshot-term" => of(&named.terms),
            "index" | "commit" | "last-index" | "snapshot-index" => of(&named.indexes),
            "revision" => value.parse().is_ok_and(|revision| named.revisions.contains(&revision)),
            "id" => u64::from_str_radix(value, 16).is_ok_and(|id| named.leases.contains(&id.cast_signed())),
            _ => false,
        }
    })
}

#[cfg(test)]
mod tests;
