//! Derives messages, roles of members, the state of disks, and faults from the events of a run. Works for any
//! recording.
use super::{Fault, Recording};
use detcd_proto::raftpb::MessageType;
use detcd_runtime_sim::{Event, Recorded, Slot};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// A message and its arrival. A duplicated message is listed twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flight {
    pub from: Slot,
    pub to: Slot,
    pub sent: u64,
    /// The time of arrival; `None` for a lost message.
    pub arrived: Option<u64>,
    pub send_event: usize,
    pub deliver_event: Option<usize>,
    pub kind: i32,
}

/// Matches each delivery with the oldest message of the same content that is in flight. Messages of the same content
/// cannot be told apart.
pub fn flights(events: &[Recorded]) -> Vec<Flight> {
    type Name = (Slot, Slot, i32, u64);
    let mut flights: Vec<Flight> = Vec::new();
    let mut under_way: BTreeMap<Name, VecDeque<usize>> = BTreeMap::new();
    let mut newest: BTreeMap<Name, usize> = BTreeMap::new();
    let mut just_sent = None;
    for (i, kept) in events.iter().enumerate() {
        match kept.event {
            Event::Send { from, to, kind, sum, .. } => {
                let name = (from, to, kind, sum);
                just_sent = Some((name, flights.len()));
                newest.insert(name, flights.len());
                under_way.entry(name).or_default().push_back(flights.len());
                let sent = kept.at;
                flights.push(Flight {
                    from,
                    to,
                    sent,
                    arrived: None,
                    send_event: i,
                    deliver_event: None,
                    kind,
                });
                continue;
            }
            // A drop event follows the send event of its message.
            Event::Drop { from, to, ref why } if why == "cut" || why == "lost" => {
                if let Some((name, flight)) = just_sent.filter(|(name, _)| (name.0, name.1) == (from, to)) {
                    under_way.entry(name).or_default().retain(|&other| other != flight);
                    newest.remove(&name);
                }
            }
            Event::Deliver { from, to, kind, sum } => {
                let name = (from, to, kind, sum);
                let waiting = under_way.entry(name).or_default();
                // A message that was cut off in flight must not be matched with a later delivery.
                while waiting.len() > 1 && kept.at - flights[waiting[0]].sent > LONG_NS {
                    waiting.pop_front();
                }
                let arrived = |flight: &mut Flight| {
                    flight.arrived = Some(kept.at);
                    flight.deliver_event = Some(i);
                };
                if let Some(flight) = waiting.pop_front() {
                    arrived(&mut flights[flight]);
                } else if let Some(&first) = newest.get(&name) {
                    let mut again = flights[first];
                    arrived(&mut again);
                    flights.push(again);
                }
            }
            _ => {}
        }
        just_sent = None;
    }
    flights
}

/// A time longer than any message is in flight, except with extreme delays.
const LONG_NS: u64 = 25_000_000;

pub fn leads(kind: i32) -> bool {
    matches!(
        MessageType::try_from(kind),
        Ok(MessageType::MsgApp
            | MessageType::MsgHeartbeat
            | MessageType::MsgSnap
            | MessageType::MsgTimeoutNow)
    )
}

pub fn is_pre_vote(kind: i32) -> bool {
    matches!(MessageType::try_from(kind), Ok(MessageType::MsgPreVote | MessageType::MsgPreVoteResp))
}

/// A time span in which a member was in one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span<K> {
    pub from: u64,
    pub upto: u64,
    pub is: K,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// A real member at a time that is not recorded.
    Unknown,
    Down,
    Booting,
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    Unsynced,
    /// An fsync failed, and its data is lost.
    Failed,
}

/// The states of one member. Between spans it is up, synced and running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Track {
    pub roles: Vec<Span<Role>>,
    pub disk: Vec<Span<DiskState>>,
    pub paused: Vec<Span<()>>,
}

/// Builds a list of consecutive spans.
struct SpanList<K> {
    spans: Vec<Span<K>>,
    open: Option<(u64, K)>,
}

impl<K: Copy + PartialEq> SpanList<K> {
    fn new() -> SpanList<K> {
        SpanList { spans: Vec::new(), open: None }
    }

    fn set(&mut self, at: u64, is: Option<K>) {
        if self.open.map(|(_, is)| is) == is {
            return;
        }
        if let Some((from, is)) = self.open.take().filter(|&(from, _)| from < at) {
            self.spans.push(Span { from, upto: at, is });
        }
        self.open = is.map(|is| (at, is));
    }

    fn end(mut self, at: u64) -> Vec<Span<K>> {
        self.set(at, None);
        self.spans
    }
}

pub fn tracks(recording: &Recording) -> Vec<Track> {
    let first = |member: Slot| recording.origin.as_ref().and_then(|origin| origin.roles.get(member).copied());
    let member = |member| track(&recording.events, member, first(member), recording.simulated_ns);
    (0..recording.members).map(member).collect()
}

/// `first` is the first role of a real member. Its recording does not say what it did after its last event.
fn track(events: &[Recorded], of: Slot, first: Option<Role>, end: u64) -> Track {
    let (mut roles, mut disk, mut paused) = (SpanList::new(), SpanList::new(), SpanList::new());
    roles.set(0, first.or(Some(Role::Down)));
    let mut last = 0;
    let mut dirty: Vec<usize> = Vec::new();
    for Recorded { at, event } in events {
        match event {
            Event::Boot { member, .. } if *member == of => {
                if first.is_some() {
                    roles.set(last, Some(Role::Unknown));
                }
                roles.set(*at, Some(Role::Booting));
                disk.set(*at, None);
            }
            Event::Died { member, power } if *member == of => {
                roles.set(*at, Some(Role::Down));
                paused.set(*at, None);
                if *power {
                    dirty.clear();
                    disk.set(*at, None);
                }
            }
            Event::Note { member, line } if *member == of => {
                if let Some(role) = role_of(line) {
                    roles.set(*at, Some(role));
                }
            }
            Event::Paused { member } if *member == of => paused.set(*at, Some(())),
            Event::Resumed { member } if *member == of => paused.set(*at, None),
            Event::Append { member, file, .. } if *member == of => {
                if !dirty.contains(file) {
                    dirty.push(*file);
                }
                disk.set(*at, Some(DiskState::Unsynced));
            }
            Event::Sync { member, file, ok } if *member == of => {
                dirty.retain(|other| other != file);
                let left = (!dirty.is_empty()).then_some(DiskState::Unsynced);
                disk.set(*at, if *ok { left } else { Some(DiskState::Failed) });
            }
            _ => {}
        }
        if let Event::Note { member, .. }
        | Event::Append { member, .. }
        | Event::Sync { member, .. }
        | Event::Send { from: member, .. }
        | Event::Deliver { to: member, .. } = event
            && *member == of
        {
            last = *at;
        }
    }
    if first.is_some() {
        roles.set(last, Some(Role::Unknown));
        disk.set(last, None);
    }
    Track { roles: roles.end(end), disk: disk.end(end), paused: paused.end(end) }
}

/// The role in a note of the core, which follows the level.
pub fn role_of(line: &str) -> Option<Role> {
    let (_, note) = line.split_once(' ')?;
    if note.starts_with("booted ") {
        // A booted member is a follower, without another note.
        return Some(Role::Follower);
    }
    match note.strip_prefix("became ")?.split(' ').next()? {
        "follower" => Some(Role::Follower),
        "pre-candidate" => Some(Role::PreCandidate),
        "candidate" => Some(Role::Candidate),
        "leader" => Some(Role::Leader),
        _ => None,
    }
}

pub struct Asked {
    pub event: usize,
    pub member: Slot,
    pub answer_event: Option<usize>,
}

/// The events of each request, by its number.
pub fn asked(events: &[Recorded]) -> BTreeMap<usize, Asked> {
    let mut asked: BTreeMap<usize, Asked> = BTreeMap::new();
    for (i, kept) in events.iter().enumerate() {
        let Event::Client { line, .. } = &kept.event else { continue };
        let Some((id, rest)) = line.strip_prefix('#').and_then(|line| line.split_once(' ')) else { continue };
        let Ok(id) = id.parse::<usize>() else { continue };
        if let Some(member) = rest.strip_prefix("> ").and_then(|rest| mentioned(rest).next()) {
            asked.insert(id, Asked { event: i, member, answer_event: None });
        } else if let Some(asked) = asked.get_mut(&id).filter(|_| rest.starts_with("< ")) {
            asked.answer_event = Some(i);
        }
    }
    asked
}

/// The members that a text names as m1, m2.
pub fn mentioned(text: &str) -> impl Iterator<Item = Slot> + '_ {
    text.split(|c: char| !c.is_ascii_alphanumeric())
        .filter_map(|word| word.strip_prefix('m')?.parse::<usize>().ok()?.checked_sub(1))
}

/// The injected faults, from the lines that the nemesis records: `crash for 20 ms: m1` and later `end of crash: m1`; or
/// `trap: m2 at Voting`, then `Crash of m2 for 300 us`.
pub fn faults(events: &[Recorded]) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    // Faults that have not ended, and triggered ones that have not begun.
    let mut open: Vec<usize> = Vec::new();
    let mut pending: Vec<(Slot, usize)> = Vec::new();
    for (event, Recorded { at, event: what }) in events.iter().enumerate() {
        let Event::Harness { line } = what else { continue };
        let at = *at;
        if line == "everything heals" {
            for fault in &mut faults {
                fault.upto = fault.upto.min(at);
            }
            open.clear();
            pending.clear();
        } else if let Some(text) = line.strip_prefix("end of ") {
            if let Some(i) = open.iter().position(|&fault| faults[fault].text == text) {
                faults[open.remove(i)].upto = at;
            }
        } else if let Some(text) = line.strip_prefix("trap: ") {
            let mut members: Vec<Slot> = mentioned(text).collect();
            members.dedup();
            pending.extend(members.first().map(|&member| (member, faults.len())));
            faults.push(Fault { from: at, upto: at, text: format!("triggered: {text}"), members, event });
        } else if let Some((text, lasting_ns)) = lasting(line) {
            let mut members: Vec<Slot> = mentioned(&text).collect();
            members.sort_unstable();
            members.dedup();
            // Match the newest trigger: a first step without an action leaves an older trigger pending.
            let begun = pending.iter().rposition(|&(member, _)| members == [member] && line.ends_with(" us"));
            if let Some(i) = begun {
                let fault = &mut faults[pending.remove(i).1];
                fault.text = format!("{text} ({})", fault.text);
                (fault.from, fault.upto, fault.event) = (at, at + lasting_ns, event);
            } else {
                open.push(faults.len());
                faults.push(Fault { from: at, upto: at + lasting_ns, text, members, event });
            }
        }
    }
    let end = events.last().map_or(0, |kept| kept.at);
    for fault in &mut faults {
        fault.upto = fault.upto.min(end);
    }
    faults
}

/// Splits `X for 12 ms: rest` into `X: rest` and its duration, and `X of m1 for 12 us` into `X of m1`. The lines of
/// checkers have an earlier colon.
fn lasting(line: &str) -> Option<(String, u64)> {
    line.match_indices(" for ").find_map(|(at, word)| {
        let (what, rest) = (&line[..at], &line[at + word.len()..]);
        let (number, rest) = rest.split_once(' ')?;
        let number: u64 = number.parse().ok()?;
        if what.contains(':') {
            return None;
        }
        match rest {
            "us" => Some((what.to_owned(), number * 1_000)),
            _ => Some((format!("{what}: {}", rest.strip_prefix("ms: ")?), number * 1_000_000)),
        }
    })
}

#[cfg(test)]
mod tests;
