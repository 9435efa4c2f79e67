//! The member that a failure blames. Some verdicts name none, and others name several, of which one is wrong.
use super::{EntryKind, Evidence, LoggedEntry, Recording, WatchStream, Watcher, derive::mentioned};
use detcd_runtime_sim::{Event, Slot};
use std::collections::BTreeSet;

/// Follows a member's name in a verdict that is true of all members.
pub const ALL_ALIKE: &str = "and all members that apply the log";

/// Checkers whose verdicts are about a member's state, or a response served from that state.
const STATE_CHECKERS: [&str; 5] =
    ["same-state", "equal-state", "state-of-log", "reference-model", "corruption"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blame {
    pub member: Slot,
    /// The reason, as the rest of a sentence that begins with the member's name. None if the verdict tells it.
    pub why: Option<String>,
}

/// The blamed member, if the verdict names only one and no recording could name another.
pub fn by_text_alone(checker: &str, text: &str) -> Option<Slot> {
    let line = text.lines().next()?;
    let named: BTreeSet<Slot> = mentioned(line).collect();
    named.first().copied().filter(|_| named.len() == 1 && !STATE_CHECKERS.contains(&checker))
}

/// None for a clean run, and for a failure of the whole cluster.
pub fn blame(recording: &Recording) -> Option<Blame> {
    let verdict = &recording.verdict;
    let line = verdict.text.lines().next().filter(|line| !line.contains(ALL_ALIKE))?;
    let because = |member, why: String| Some(Blame { member, why: Some(why) });
    if let Some(member) = by_text_alone(&verdict.checker, line) {
        return Some(Blame { member, why: None });
    }
    let named: Vec<Slot> = mentioned(line).collect();
    if let Some(divergence) = &recording.divergence
        && divergence.at <= verdict.at
        && (named.is_empty() || STATE_CHECKERS.contains(&verdict.checker.as_str()))
    {
        return because(divergence.member, "is the first whose state does not follow from the log".into());
    }
    if let Some(member) = reported(recording, line) {
        return because(member, "has another hash than the member that reports it".into());
    }
    if line.starts_with("no agreement on ") {
        return because(laggard(line)?, "is behind the others".into());
    }
    match named[..] {
        // Of two members that contradict each other, the second acted last.
        [first, second, ..] if line.starts_with(&format!("m{} and m{} ", first + 1, second + 1)) => {
            return Some(Blame { member: second, why: None });
        }
        [member, ..] => return Some(Blame { member, why: None }),
        [] => {}
    }
    if let Some(entry) = entry(recording) {
        let (_, proposer) = entry.text.rsplit_once("proposed by ")?;
        return because(mentioned(proposer).next()?, format!("proposed entry {}", entry.index));
    }
    if let Some((watcher, stream)) = stream(recording) {
        return because(stream.member, format!("served watcher {} then", watcher.number));
    }
    let impossible = recording.calls.iter().filter(|call| call.evidence == Evidence::Impossible);
    let impossible = impossible.filter(|_| verdict.checker == "linearizability");
    let numbered = line.split('#').skip(1).filter_map(|rest| recording.calls.get(number::<usize>(rest)?));
    impossible.chain(numbered).find_map(|call| because(call.member?, format!("answered #{}", call.id)))
}

/// The entry that the verdict is about: by its index, or the last membership change of the kind and member that it names.
pub fn entry(recording: &Recording) -> Option<&LoggedEntry> {
    const CHANGES: [(&str, &str); 3] = [("remov", "(remove "), ("add", "(add "), ("promot", "(promote ")];
    let line = recording.verdict.text.lines().next()?;
    let index = line
        .strip_prefix("entry ")
        .or_else(|| Some(line.split_once(" at entry ")?.1))
        .and_then(number::<u64>);
    // IDs of members have up to 16 hexadecimal digits.
    let ids: Vec<&str> =
        line.split(|c: char| !c.is_ascii_hexdigit()).filter(|word| word.len() > 12).collect();
    let is_change = |entry: &LoggedEntry| {
        entry.kind == EntryKind::Members
            && ids.iter().any(|id| entry.text.contains(id))
            && CHANGES.iter().any(|(noun, verb)| line.contains(noun) && entry.text.contains(verb))
    };
    recording.log.iter().rfind(|entry| Some(entry.index) == index || is_change(entry))
}

/// The first member in a report such as `found data inconsistency of peers members=9af2d564ddf99be9`.
fn reported(recording: &Recording, line: &str) -> Option<Slot> {
    let (_, members) = line.split_once("data inconsistency of peers members=")?;
    let booted = format!("booted member={} ", members.split(|c: char| !c.is_ascii_hexdigit()).next()?);
    recording.events.iter().find_map(|kept| match &kept.event {
        Event::Note { member, line } if line.contains(&booted) => Some(*member),
        _ => None,
    })
}

/// The number with which a text begins.
fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// The only member with the fewest applied entries, in a list such as `(m1: no leader, term 5, 9 committed, 9 applied; …`.
fn laggard(line: &str) -> Option<Slot> {
    let progress = |part: &str| {
        let applied: u64 = number(part.rsplit_once(", ")?.1)?;
        Some(((applied, !part.contains("no leader")), mentioned(part).next()?))
    };
    let mut members: Vec<_> = line.split_once('(')?.1.split("; ").filter_map(progress).collect();
    members.sort_unstable();
    match members[..] {
        [(last, member), (next, _), ..] if last < next => Some(member),
        _ => None,
    }
}

/// The stream that a watch verdict refers to: the stream that delivered or skipped the named revision.
pub fn stream(recording: &Recording) -> Option<(&Watcher, &WatchStream)> {
    let verdict = &recording.verdict;
    let named: usize = number(verdict.text.strip_prefix("watcher ")?)?;
    let watcher = recording.watchers.iter().find(|watcher| watcher.number == named)?;
    let mut streams = watcher.streams.iter().filter(|stream| stream.at <= verdict.at);
    let last = streams.clone().next_back();
    // A violation reported during the run always concerns the newest stream.
    let revision = verdict.text.split_once("revision ").filter(|_| verdict.event.is_none());
    let revision: Option<i64> = revision.and_then(|(_, rest)| number(rest));
    let passed = revision.and_then(|revision| streams.find(|stream| passing(stream, revision).is_some()));
    Some((watcher, passed.or(last)?))
}

/// The index of the stream's first reply that reaches `revision`.
pub fn passing(stream: &WatchStream, revision: i64) -> Option<usize> {
    stream.replies.iter().position(|reply| match reply.events.last() {
        Some(change) => change.kv.mod_revision >= revision,
        None => !reply.created && !reply.cancelled && reply.revision >= revision,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::recording::{Divergence, RecordedVerdict};

    fn blamed(checker: &str, text: &str, diverged: Option<Slot>) -> Option<Slot> {
        let verdict =
            RecordedVerdict { checker: checker.into(), text: text.into(), at: 9, ..Default::default() };
        let divergence = diverged.map(|member| Divergence { at: 5, member, text: String::new() });
        blame(&Recording { verdict, divergence, ..Recording::default() }).map(|blame| blame.member)
    }

    #[test]
    fn of_two_different_states_the_one_that_left_the_log_is_blamed() {
        let text = "with 9 entries applied m2 is at revision 4 and m1 at 3";
        assert_eq!(blamed("same-state", text, Some(0)), Some(0));
        assert_eq!(blamed("same-state", text, None), Some(1));
    }

    #[test]
    fn a_verdict_blames_the_member_that_acts() {
        assert_eq!(blamed("vote-durable", "m3 votes for m2 in term 2", Some(0)), Some(2));
        assert_eq!(blamed("one-leader-per-term", "m5 and m2 both lead in term 3", None), Some(1));
        let lagging = "no agreement on the entries to apply (m1: leader m1, term 2, 9 committed, 9 applied; \
                       m2: leader m1, term 2, 4 committed, 4 applied)";
        assert_eq!(blamed("convergence", lagging, None), Some(1));
    }

    #[test]
    fn a_failure_of_the_whole_cluster_blames_no_member() {
        assert_eq!(blamed("liveness", "the members cannot be changed any more", None), None);
        assert_eq!(blamed("reference-model", &format!("m1 {ALL_ALIKE} differ after entry 5"), None), None);
        assert_eq!(blamed("", "", None), None);
    }
}
