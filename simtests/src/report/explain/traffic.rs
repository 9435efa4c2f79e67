//! Summaries of peer traffic: each follower's acknowledgements, and the messages between members that make no progress.
use super::{
    clue::{CAUSE, Clue, PROOF, ROOT},
    named::Named,
    phrases::{count, member_names, milliseconds, note, with_names},
};
use crate::run::recording::{EntryKind, Recording, derive};
use detcd_proto::raftpb::MessageType;
use detcd_runtime_sim::{Event, Recorded, Slot, event::kind_name};
use std::collections::BTreeMap;

/// Each follower's last append response to the blamed member.
pub fn acknowledgements(recording: &Recording, before: &[Recorded], named: &Named) -> Vec<Clue> {
    let mut last: BTreeMap<Slot, Clue> = BTreeMap::new();
    let mut flights = derive::flights(before);
    flights.sort_by_key(|flight| flight.arrived);
    for flight in flights.iter().filter(|flight| named.blamed == Some(flight.to)) {
        let (Some(at), Event::Send { from, to, kind, term, index, .. }) =
            (flight.arrived, &before[flight.send_event].event)
        else {
            continue;
        };
        if *kind == MessageType::MsgAppResp as i32 {
            let is_rejection = recording.rejections.contains(&(flight.sent, *from, *to, *index));
            let what = if is_rejection { "rejects entries after" } else { "acknowledges entries up to" };
            let text =
                format!("the last answer of m{} to m{} {what} {index}, in term {term}", from + 1, to + 1);
            last.insert(*from, Clue { at, weight: PROOF, text });
        }
    }
    last.into_values().collect()
}

/// Each peer's last heartbeat response to the blamed member, and the last leader change.
pub fn heartbeats(recording: &Recording, before: &[Recorded], named: &Named) -> Vec<Clue> {
    let mut last: BTreeMap<Option<Slot>, Clue> = BTreeMap::new();
    for kept in before {
        let (peer, text) = match &kept.event {
            &Event::Deliver { from, to, kind, .. }
                if named.blamed == Some(to) && kind == MessageType::MsgHeartbeatResp as i32 =>
            {
                (Some(from), format!("m{} answers a heartbeat of m{} for the last time", from + 1, to + 1))
            }
            Event::Note { member, line } if note(line).starts_with("became leader") => {
                (None, format!("m{} {}", member + 1, note(line)))
            }
            _ => continue,
        };
        last.insert(peer, Clue { at: kept.at, weight: CAUSE, text });
    }
    let newest =
        last.iter_mut().filter_map(|(peer, clue)| Some(((*peer)?, clue))).max_by_key(|(_, clue)| clue.at);
    if let Some((peer, clue)) = newest
        && is_learner(recording, peer)
    {
        clue.weight = ROOT;
        clue.text = format!(
            "the newest answer to a heartbeat is from m{}, which is a learner and no voter",
            peer + 1
        );
    }
    last.into_values().collect()
}

/// Whether the last change that added or promoted this member made it a learner.
fn is_learner(recording: &Recording, member: Slot) -> bool {
    let (name, names) = (format!(" m{};", member + 1), member_names(recording));
    let changes = recording
        .log
        .iter()
        .filter(|entry| entry.kind == EntryKind::Members && entry.at <= recording.verdict.at);
    let mut texts = changes.map(|entry| with_names(&entry.text, &names));
    let last = texts.rfind(|text| text.contains(&name) && !text.contains("URLs"));
    last.is_some_and(|text| text.contains("add the learner"))
}

#[derive(Default)]
struct Sum {
    sent: usize,
    rejecting: usize,
    lost: usize,
}

/// Maximum number of pairs of members to show.
const PAIRS_MAX: usize = 4;

/// Sums up the elections since everything healed, and the messages from and to the blamed member.
pub fn sums(recording: &Recording, before: &[Recorded], named: &Named) -> Vec<Clue> {
    let is_healing =
        |kept: &Recorded| matches!(&kept.event, Event::Harness { line } if line == "everything heals");
    let healed = before.iter().position(is_healing);
    let since = &before[healed.unwrap_or(0)..];
    let mut pairs: BTreeMap<(Slot, Slot), BTreeMap<i32, Sum>> = BTreeMap::new();
    for (i, kept) in since.iter().enumerate() {
        let Event::Send { from, to, kind, index, .. } = kept.event else { continue };
        if named.blamed.is_none_or(|member| member == from || member == to) {
            let sum = pairs.entry((from, to)).or_default().entry(kind).or_default();
            sum.sent += 1;
            sum.rejecting += usize::from(recording.rejections.contains(&(kept.at, from, to, index)));
            // A drop event follows the send event of its message.
            sum.lost +=
                usize::from(since.get(i + 1).is_some_and(|next| matches!(next.event, Event::Drop { .. })));
        }
    }
    let mut pairs: Vec<_> = pairs.into_iter().collect();
    let oddity = |kinds: &BTreeMap<i32, Sum>| -> (usize, usize) {
        (kinds.values().map(|sum| sum.rejecting).sum(), kinds.values().map(|sum| sum.sent - sum.lost).sum())
    };
    pairs.sort_by_key(|(_, kinds)| std::cmp::Reverse(oddity(kinds)));
    let notes = |start: &str| {
        let is_meant = |kept: &&Recorded| matches!(&kept.event, Event::Note { line, .. } if note(line).starts_with(start));
        since.iter().filter(is_meant).count()
    };
    let at = recording.verdict.at;
    let lasted = milliseconds(at.saturating_sub(since.first().map_or(0, |kept| kept.at)));
    let (elections, leaders) =
        (count(notes("became candidate"), "candidacy").replace("ys", "ies"), notes("became leader"));
    let begun = if healed.is_some() { "everything healed" } else { "the run began" };
    let head = format!("in the {lasted} since {begun}: {elections}, {}", count(leaders, "new leader"));
    let lines = pairs
        .iter()
        .take(PAIRS_MAX)
        .map(|((from, to), kinds)| format!("m{} sent m{} {}", from + 1, to + 1, most_frequent(kinds)));
    [head].into_iter().chain(lines).map(|text| Clue { at, weight: CAUSE, text }).collect()
}

/// The three most frequent kinds, as in `40 MsgAppResp (38 reject), 12 MsgHeartbeatResp (12 lost)`.
fn most_frequent(kinds: &BTreeMap<i32, Sum>) -> String {
    let mut kinds: Vec<(&i32, &Sum)> = kinds.iter().collect();
    kinds.sort_by_key(|(_, sum)| std::cmp::Reverse((sum.rejecting, sum.sent)));
    let texts = kinds.into_iter().take(3).map(|(&kind, sum)| {
        let odd = [(sum.rejecting, "reject"), (sum.lost, "lost")].into_iter().filter(|&(n, _)| n > 0);
        let odd: Vec<String> = odd.map(|(n, what)| format!("{n} {what}")).collect();
        let odd = if odd.is_empty() { String::new() } else { format!(" ({})", odd.join(", ")) };
        format!("{} {}{odd}", sum.sent, kind_name(kind))
    });
    texts.collect::<Vec<_>>().join(", ")
}
