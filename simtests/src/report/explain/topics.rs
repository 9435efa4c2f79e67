//! Steps that a kind of violation depends on: entries of the log, a member's last start, the files and users that the
//! verdict names.
use super::{
    clue::{CAUSE, Clue, NEEDED, PROOF, ROOT},
    named::Named,
    phrases::{member_names, note, shortened, with_names},
    rules::{self, Topic},
    traffic, users,
};
use crate::run::recording::{EntryKind, LoggedEntry, Recording, blame};
use detcd_proto::raftpb::MessageType;
use detcd_runtime_sim::{Event, Recorded, Slot};
use std::collections::{BTreeMap, BTreeSet};

/// How many of the last entries or events of one kind to show.
const LAST: usize = 3;

/// `before` holds the events up to the violation.
pub fn clues(recording: &Recording, before: &[Recorded], named: &Named) -> Vec<Clue> {
    let mut clues = Vec::new();
    let divergence = recording.divergence.iter();
    clues.extend(divergence.map(|found| Clue { at: found.at, weight: ROOT, text: found.text.clone() }));
    clues.extend(lost_entries(recording, before));
    clues.extend(files(before, named));
    clues.extend(flips(before, named));
    let subject = blame::entry(recording).map(|entry| Clue { weight: ROOT, ..applied(entry) });
    let topics = rules::topics(&recording.verdict.checker);
    // For a rule of Raft, the request in an entry does not matter.
    if !topics.iter().any(|topic| matches!(topic, Topic::Messages | Topic::Writes | Topic::Members)) {
        clues.extend(entries(recording, |entry| named.indexes.contains(&entry.index)));
    }
    for topic in topics {
        match topic {
            Topic::Messages | Topic::Writes => {}
            Topic::Acknowledgements => clues.extend(traffic::acknowledgements(recording, before, named)),
            Topic::Heartbeats => clues.extend(traffic::heartbeats(recording, before, named)),
            Topic::Traffic => clues.extend(traffic::sums(recording, before, named)),
            Topic::Start => {
                clues.extend(named.blamed.into_iter().flat_map(|member| start(recording, before, member)))
            }
            Topic::Members => clues.extend(membership(recording, before)),
            Topic::Users => clues.extend(users::clues(recording, named)),
            Topic::Compaction => {
                clues.extend(entries(recording, |entry| entry.kind == EntryKind::Compaction).take(1))
            }
        }
    }
    clues.splice(..0, subject);
    // An event can belong to several topics.
    let (names, mut known) = (member_names(recording), BTreeSet::new());
    clues.retain(|clue| known.insert((clue.at, clue.text.clone())));
    clues.into_iter().map(|clue| Clue { text: with_names(&clue.text, &names), ..clue }).collect()
}

pub fn applied(entry: &LoggedEntry) -> Clue {
    let result = if entry.is_refused { "is applied, and ends with an error" } else { "is applied" };
    Clue { at: entry.at, weight: CAUSE, text: format!("{} {result}", entry.text) }
}

/// The last bit that flipped in a file of the blamed member.
fn flips(before: &[Recorded], named: &Named) -> Option<Clue> {
    let start = format!("m{}: bit ", named.blamed? + 1);
    before.iter().rev().find_map(|kept| match &kept.event {
        Event::Harness { line } if line.starts_with(&start) => {
            Some(Clue { at: kept.at, weight: NEEDED, text: line.clone() })
        }
        _ => None,
    })
}

/// The last entries of a kind that were applied before the violation, the newest first.
pub fn entries(recording: &Recording, is_meant: impl Fn(&LoggedEntry) -> bool) -> impl Iterator<Item = Clue> {
    // Entries after the one that the verdict names cannot have caused the violation.
    let last = blame::entry(recording).map_or(u64::MAX, |entry| entry.index);
    let is_before = move |entry: &&LoggedEntry| entry.at <= recording.verdict.at && entry.index <= last;
    recording.log.iter().rev().filter(is_before).filter(move |entry| is_meant(entry)).take(LAST).map(applied)
}

/// The latest membership changes since bootstrap, and the operator's last attempts.
fn membership(recording: &Recording, before: &[Recorded]) -> Vec<Clue> {
    let until = blame::entry(recording).map_or(u64::MAX, |entry| entry.at);
    let operator =
        before.iter().rev().skip_while(|kept| kept.at > until).find_map(|kept| match &kept.event {
            Event::Harness { line } if line.starts_with("the operator: ") => {
                Some(Clue { at: kept.at, weight: CAUSE, text: line.clone() })
            }
            _ => None,
        });
    let Some(operator) = operator else { return Vec::new() };
    let is_change =
        |entry: &LoggedEntry| entry.kind == EntryKind::Members && entry.text.contains("proposed by");
    entries(recording, is_change).chain([operator]).collect()
}

/// A member's last restart: how the previous process ended, what recovery found, and the warnings in between.
fn start(recording: &Recording, before: &[Recorded], of: Slot) -> Vec<Clue> {
    // Later restarts cannot have caused a wrong state.
    let until =
        recording.divergence.as_ref().filter(|found| found.member == of).map_or(u64::MAX, |found| found.at);
    let before = &before[..before.partition_point(|kept| kept.at <= until)];
    let is_death = |kept: &Recorded| matches!(kept.event, Event::Died { member, .. } if member == of);
    let Some(died) = before.iter().rposition(is_death) else { return Vec::new() };
    let (name, names) = (of + 1, member_names(recording));
    let mut clues = Vec::new();
    for kept in &before[died..] {
        let text = match &kept.event {
            Event::Died { member, power } if *member == of => {
                format!("m{name} {}", if *power { "loses power" } else { "ends" })
            }
            Event::Note { member, line } if *member == of && note(line).starts_with("booted ") => {
                let found = line.find("term=").map_or("", |at| &line[at..]);
                clues.push(Clue {
                    at: kept.at,
                    weight: CAUSE,
                    text: format!("m{name} starts again with {found}"),
                });
                break;
            }
            Event::Note { member, line } if *member == of => {
                format!("m{name} {}", with_names(note(line), &names))
            }
            _ => continue,
        };
        clues.push(Clue { at: kept.at, weight: CAUSE, text: shortened(&text, 200) });
    }
    clues
}

/// The first start of a member whose log lacks entries that it had acknowledged in the same term.
fn lost_entries(recording: &Recording, before: &[Recorded]) -> Option<Clue> {
    let mut acknowledged: BTreeMap<Slot, (u64, u64)> = BTreeMap::new();
    let field = |line: &str, name: &str| {
        line.split(' ').find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok())
    };
    for kept in before {
        match kept.event {
            Event::Send { from, to, kind, term, index, .. }
                if kind == MessageType::MsgAppResp as i32
                    && !recording.rejections.contains(&(kept.at, from, to, index)) =>
            {
                let newest = acknowledged.entry(from).or_default();
                *newest = (term, index).max(*newest);
            }
            Event::Disk { member, ref what, .. } if what == "wiped" => drop(acknowledged.remove(&member)),
            Event::Note { member, ref line } if note(line).starts_with("booted ") => {
                let Some(&(term, index)) = acknowledged.get(&member) else { continue };
                let last = field(line, "last-index=")?;
                if last < index && field(line, "term=")? <= term {
                    let name = member + 1;
                    let text = format!(
                        "m{name} starts with a log that ends at {last}, and had acknowledged entries up to {index}"
                    );
                    // If the verdict is not about the log, the loss proves nothing: the member may have caught up in
                    // time.
                    let is_of_log = !rules::topics(&recording.verdict.checker).contains(&Topic::Traffic);
                    return Some(Clue { at: kept.at, weight: if is_of_log { PROOF } else { CAUSE }, text });
                }
            }
            _ => {}
        }
    }
    None
}

/// The blamed member's last operations on the files that the verdict names.
fn files(before: &[Recorded], named: &Named) -> Vec<Clue> {
    let touches = |kept: &Recorded| match &kept.event {
        Event::Disk { member, what, name }
            if named.blamed == Some(*member)
                && named.files.iter().any(|file| name.ends_with(file.as_str())) =>
        {
            Some(Clue { at: kept.at, weight: CAUSE, text: format!("m{}: {what} {name}", member + 1) })
        }
        _ => None,
    };
    before.iter().rev().filter_map(touches).take(2).collect()
}
