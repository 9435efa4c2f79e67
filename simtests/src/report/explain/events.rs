//! The events of a run that tell why it failed. Each has a weight, and the heaviest are shown.
//!
//! Events that every run has weigh nothing: ordinary boots, messages, progress of watches, routine notes.
use super::{
    causes::Causes,
    last, leases,
    named::{Named, keys},
    needed::Relevance,
    words,
};
use crate::{
    check::checkers::READER,
    run::recording::{Call, CallResult, Evidence, Fault, Recording, Reply, Watcher},
};
use detcd_jepsen_like::history::{Request, Response};
use detcd_runtime_sim::{Event, Slot};
use std::collections::{BTreeMap, BTreeSet};

/// An event as a line of text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    pub at: u64,
    pub weight: u32,
    pub text: String,
}

/// From this weight on, an event belongs to the violation itself.
pub const PROOF: u32 = 20;
/// A leader change or a fault between the proofs is shown with them.
pub const LINK: u32 = 10;
/// The grant of a lease that breaks a rule.
const ORIGIN: u32 = PROOF - 1;
/// An event that violations of this kind depend on. The steps begin with the first of these.
pub const CAUSE: u32 = ORIGIN - 1;

/// Notes of members that tell of something unusual, by their beginning, with their weights.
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

/// Added to events of members that the violation names, and to those that carry a number of it.
const OF_NAMED_MEMBER: u32 = 2;
const OF_NAMED_NUMBER: u32 = 5;
/// Faults that the failure needs, and faults of which that is not known. Neither displaces a cause.
const NEEDED: u32 = 15;
const PERHAPS_NEEDED: u32 = 6;

/// Everything of some weight up to the violation, in the order of time.
pub fn events(recording: &Recording, named: &Named, relevance: &Relevance) -> Vec<Told> {
    let names = member_names(recording);
    let mut causes = Causes::of(recording, named);
    // A conclusion precedes the event that it explains.
    let mut told: Vec<Told> = std::mem::take(&mut causes.told);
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
        told.push(Told { at: fault.from, weight, text: format!("fault: {text}") });
    }
    told.extend(recording.calls.iter().filter_map(|call| told_call(call, named)));
    let violation = recording.verdict.event.unwrap_or(recording.events.len());
    let before = &recording.events[..violation];
    if named.breaks_lease {
        told.extend(leases::renewals(before, named));
    }
    for kept in before {
        if let Some((member, weight, text)) = told_event(&kept.event, named, &names) {
            if member.is_some_and(|member| relevance.is_from_superfluous(recording, member, kept)) {
                continue;
            }
            let of_named = member.is_some_and(|member| named.members.contains(&member));
            let weight =
                if causes.has(kept) { CAUSE } else { weight + if of_named { OF_NAMED_MEMBER } else { 0 } };
            told.push(Told { at: kept.at, weight, text });
        }
    }
    told.extend(
        recording.watchers.iter().flat_map(|watcher| told_watcher(watcher, named, recording.verdict.at)),
    );
    // Requests tell more than messages.
    let has_proof = told.iter().any(|told| told.weight >= PROOF);
    match recording.verdict.event {
        _ if has_proof => {}
        // A lease ends by time, not by a message.
        Some(_) if named.breaks_lease => {}
        Some(violation) => {
            // Fewer are enough if the cause is known.
            let count = if told.iter().any(|told| told.weight >= CAUSE) { 3 } else { 5 };
            told.extend(last::steps(&recording.events, violation, named, count));
        }
        None => told.extend(last::messages(before, named)),
    }
    told.retain(|told| told.at <= recording.verdict.at);
    told.sort_by_key(|told| told.at);
    told
}

/// None for a fault that the failure does not need.
fn fault_weight(faults: &[Fault], i: usize, relevance: &Relevance, members: &BTreeSet<Slot>) -> Option<u32> {
    let hits = |fault: &Fault| fault.members.iter().any(|member| members.contains(member));
    let trigger = words::trigger(&faults[i]);
    let is_same = |fault: &&Fault| trigger.is_some() && words::trigger(fault) == trigger;
    match relevance.of_fault(i) {
        Some(false) => None,
        Some(true) if hits(&faults[i]) => Some(NEEDED + OF_NAMED_MEMBER),
        // A trigger can hit several members, and the failure hardly needs all of these faults.
        Some(true) if faults.iter().filter(is_same).any(hits) => Some(PERHAPS_NEEDED),
        Some(true) => Some(NEEDED),
        None if hits(&faults[i]) => Some(LINK),
        None => Some(PERHAPS_NEEDED),
    }
}

/// Splits off the events that belong to the violation: the proofs, the causes, the faults that it needs, and what links
/// them. Both parts hold at most `count` events, the heaviest, in the order of time.
pub fn split(told: Vec<Told>, count: usize) -> (Vec<Told>, Vec<Told>) {
    let first = told.iter().find(|told| told.weight >= CAUSE).map_or(u64::MAX, |told| told.at);
    let (steps, others) =
        told.into_iter().partition(|told| told.weight >= NEEDED || told.weight >= LINK && told.at >= first);
    (heaviest(merged(steps), count), heaviest(merged(others), count))
}

/// Tells repeated events once, with their number. The order of the last steps matters, so these stay.
fn merged(told: Vec<Told>) -> Vec<Told> {
    let mut times: BTreeMap<String, usize> = BTreeMap::new();
    for told in &told {
        *times.entry(told.text.clone()).or_default() += 1;
    }
    let merge = |mut told: Told| {
        if told.weight >= PROOF {
            return Some(told);
        }
        let times = std::mem::take(times.get_mut(&told.text)?);
        if times > 1 {
            told.text = format!("{} ({times} times)", told.text);
        }
        (times > 0).then_some(told)
    };
    told.into_iter().filter_map(merge).collect()
}

/// Of equal events the later are nearer to the violation.
fn heaviest(told: Vec<Told>, count: usize) -> Vec<Told> {
    let mut order: Vec<usize> = (0..told.len()).collect();
    order.sort_by_key(|&i| std::cmp::Reverse((told[i].weight, told[i].at)));
    let kept: BTreeSet<usize> = order.into_iter().take(count).collect();
    let kept = told.into_iter().enumerate().filter(|(i, _)| kept.contains(i));
    kept.map(|(_, told)| told).collect()
}

fn told_event(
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
            let plural = |n: u64| if n == 1 { "" } else { "s" };
            let lost = [(*bytes, "byte"), (*names, "file name")].into_iter().filter(|&(n, _)| n > 0);
            let lost = lost.map(|(n, what)| format!("{n} {what}{}", plural(n)));
            let lost = lost.collect::<Vec<_>>().join(" and ");
            Some((Some(*member), 5, format!("m{} loses {lost} that were not synced", member + 1)))
        }
        Event::Halted { member, .. } | Event::Panicked { member, .. } => {
            // Advice for operators follows the first sentence.
            let text = event.to_string();
            let reason = text.split_once(". ").map_or(text.as_str(), |(reason, _)| reason);
            Some((Some(*member), LINK, reason.to_owned()))
        }
        Event::Sync { member, ok: false, .. } => {
            Some((Some(*member), 5, format!("m{} fails to sync", member + 1)))
        }
        Event::Note { member, line } => {
            let note = line.split_once(' ').map_or(line.as_str(), |(_, note)| note);
            let (_, weight) = NOTES.iter().find(|(beginning, _)| note.starts_with(beginning))?;
            let weight = weight + if carries_named(note, named) { OF_NAMED_NUMBER } else { 0 };
            let text = match leases::expired(note) {
                Some((_, text)) => format!("m{} {text}", member + 1),
                None => format!("m{} {}", member + 1, with_names(note, names)),
            };
            Some((Some(*member), weight, text))
        }
        Event::Harness { line } if line.starts_with("the operator: ") => Some((None, 4, line.clone())),
        Event::Harness { line } if line == "everything heals" => Some((None, 3, line.clone())),
        _ => None,
    }
}

/// The streams of a named watcher, its last replies and those with named revisions, up to the violation.
fn told_watcher(watcher: &Watcher, named: &Named, violation_ns: u64) -> Vec<Told> {
    if !named.watchers.contains(&watcher.number) {
        return Vec::new();
    }
    let name = format!("watcher {}", watcher.number);
    let opened = watcher.streams.iter().map(|stream| {
        let from = match stream.start_revision {
            0 => "now on".to_owned(),
            revision => format!("revision {revision} on"),
        };
        let text = format!("{name} watches at m{} from {from}", stream.member + 1);
        Told { at: stream.at, weight: LINK, text }
    });
    let replies = watcher.streams.iter().flat_map(|stream| &stream.replies);
    let replies: Vec<&Reply> = replies.filter(|reply| reply.at <= violation_ns).collect();
    let last = replies.len().saturating_sub(LAST_REPLIES);
    let heard = replies.iter().enumerate().filter_map(|(i, reply)| {
        let revisions: BTreeSet<i64> = reply.events.iter().map(|event| event.kv.mod_revision).collect();
        let what = match (reply.cancelled, revisions.first(), revisions.last()) {
            (true, ..) => format!("is cancelled, compacted up to {}", reply.compact_revision),
            (false, Some(first), Some(last)) if first < last => {
                format!("receives revisions {first} to {last}")
            }
            (false, Some(first), _) => format!("receives revision {first}"),
            (false, None, _) => format!("receives progress at revision {}", reply.revision),
        };
        let is_told = i >= last || reply.cancelled || !revisions.is_disjoint(&named.revisions);
        is_told.then(|| Told { at: reply.at, weight: PROOF, text: format!("{name} {what}") })
    });
    opened.chain(heard).collect()
}

/// How many replies to show of a watcher, besides those of named revisions.
const LAST_REPLIES: usize = 2;

fn told_call(call: &Call, named: &Named) -> Option<Told> {
    let request = &call.operation.request;
    let made = call.point.map(|point| point.revision).or_else(|| revision(call));
    let is_write = is_write(request);
    let compacts_named =
        matches!(request, Request::Compact { revision } if named.revisions.contains(revision));
    let weight = if call.evidence == Evidence::Impossible {
        PROOF + 2
    } else if is_write && made.is_some_and(|revision| named.revisions.contains(&revision)) {
        PROOF + 1
    } else if compacts_named {
        PROOF
    } else if call.client >= READER {
        // A read of the checkers shows a write that is listed itself.
        return None;
    } else if call.evidence == Evidence::Witness || named.operations.contains(&call.id) {
        PROOF
    } else if lease(request).is_some_and(|lease| named.leases.contains(&lease)) {
        let is_of_lease = matches!(request, Request::LeaseGrant { .. } | Request::LeaseRevoke { .. });
        match named.breaks_lease {
            true if is_grant(call, named) => ORIGIN,
            true if !is_of_lease && !named.breaks_lease_keys => 3,
            _ => LINK,
        }
    } else if is_write && !keys(request).is_disjoint(&named.keys) {
        3
    } else {
        return None;
    };
    Some(Told { at: call.ret.unwrap_or(call.call), weight, text: call_text(call) })
}

/// Whether the call granted a lease that the violation names.
pub fn is_grant(call: &Call, named: &Named) -> bool {
    call.result == CallResult::Ok
        && matches!(&call.operation.request, Request::LeaseGrant { id, .. } if named.leases.contains(id))
}

/// `#27 c1 at m2: get k3 → ok revision=41 (after 3.1 ms)`.
pub fn call_text(call: &Call) -> String {
    let member = call.member.map_or(String::new(), |member| format!(" at m{}", member + 1));
    let (answer, took) = match call.ret {
        Some(ret) => {
            (call.response.as_str(), format!(" (after {})", milliseconds(ret.saturating_sub(call.call))))
        }
        None => ("no answer", String::new()),
    };
    // Nested transactions can be very long.
    let request = shortened(&call.request, 100);
    let text = format!("#{} {}{member}: {request} → {answer}{took}", call.id, client(call));
    without_padding(&text)
}

pub fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{} …", &text[..end]),
        None => text.to_owned(),
    }
}

/// Large values are padded with dots.
pub fn without_padding(text: &str) -> String {
    let mut text = text.to_owned();
    while let Some(at) = text.find("....") {
        let dots = text[at..].bytes().take_while(|&byte| byte == b'.').count();
        text.replace_range(at..at + dots, "…");
    }
    text
}

pub fn client(call: &Call) -> String {
    if call.client >= READER { "the checker".to_owned() } else { format!("c{}", call.client) }
}

pub fn revision(call: &Call) -> Option<i64> {
    (call.result == CallResult::Ok).then(|| call.operation.response().map(Response::revision)).flatten()
}

pub fn is_write(request: &Request) -> bool {
    match request {
        Request::Put(_) | Request::Delete(_) | Request::LeaseRevoke { .. } => true,
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).any(is_write),
        _ => false,
    }
}

fn lease(request: &Request) -> Option<i64> {
    match request {
        Request::Put(put) => Some(put.lease).filter(|&lease| lease != 0),
        Request::LeaseGrant { id, .. } | Request::LeaseRevoke { id } => Some(*id),
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).find_map(lease),
        _ => None,
    }
}

/// Whether a note such as `became leader term=5` has a number of the violation.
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

/// The names of members by the ids that they boot with.
pub fn member_names(recording: &Recording) -> BTreeMap<String, String> {
    let booted = recording.events.iter().filter_map(|kept| {
        let Event::Note { member, line } = &kept.event else { return None };
        let (_, rest) = line.split_once("booted member=")?;
        Some((rest.split(' ').next()?.to_owned(), format!("m{}", member + 1)))
    });
    booted.collect()
}

/// Replaces the ids of members by their names.
pub fn with_names(text: &str, names: &BTreeMap<String, String>) -> String {
    let mut out = String::new();
    let mut word = String::new();
    for c in text.chars().chain(['\0']) {
        if c.is_alphanumeric() {
            word.push(c);
            continue;
        }
        out.push_str(names.get(&word).unwrap_or(&word));
        word.clear();
        out.extend(Some(c).filter(|&c| c != '\0'));
    }
    out
}

/// Long lists of numbers, such as the times of a restart storm, without their end.
pub fn brief(text: &str) -> String {
    const NUMBERS_MAX: usize = 3;
    let mut words: Vec<&str> = Vec::new();
    let mut numbers = 0;
    for word in text.split(' ') {
        numbers = if word.parse::<u64>().is_ok() { numbers + 1 } else { 0 };
        match numbers.cmp(&(NUMBERS_MAX + 1)) {
            std::cmp::Ordering::Less => words.push(word),
            std::cmp::Ordering::Equal => words.push("…"),
            std::cmp::Ordering::Greater => {}
        }
    }
    words.join(" ")
}

pub fn milliseconds(ns: u64) -> String {
    format!("{:.1} ms", ns as f64 / 1e6)
}

#[cfg(test)]
#[path = "events_tests.rs"]
mod tests;
