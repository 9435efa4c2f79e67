//! Finds the leader that a linearizable read relied on. The serving member must request a read index after the read was
//! sent, and the leader must have its leadership confirmed after that time too.
use super::{calls::is_write, phrases::milliseconds};
use crate::run::recording::{
    Call, Recording,
    derive::{self, Role},
};
use detcd_proto::raftpb::MessageType;
use detcd_runtime_sim::{Event, Recorded, Slot};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub leader: Slot,
    /// When the leader that the read relied on was elected.
    pub led_from: u64,
    pub text: String,
}

/// Describes how a read was confirmed. None for a write, a read that needs no confirmation, and one without a response.
pub fn answer(recording: &Recording, read: &Call) -> Option<Answer> {
    let (member, until) = (read.member?, read.ret?);
    let request = &read.operation.request;
    if is_write(request) || request.is_serializable() || recording.members == 1 {
        return None;
    }
    let events = &recording.events[..recording.events.partition_point(|kept| kept.at <= until)];
    let tracks = derive::tracks(recording);
    let led = |leader: Slot, from: u64, upto: u64| {
        let mut roles = tracks.get(leader)?.roles.iter();
        let leads = roles.rfind(|span| span.is == Role::Leader && span.from <= upto && span.upto >= from)?;
        Some(leads.from)
    };
    let (name, id) = (member + 1, read.id);
    if let Some(led_from) = led(member, read.call, until) {
        let confirmed = confirmed(events, member, read);
        let text = format!("m{name} answers #{id} as the leader, and {confirmed}");
        return Some(Answer { leader: member, led_from, text });
    }
    let ReadIndex { leader, asked, answered } = newest_read_index(events, member)?;
    let led_from = led(leader, 0, answered)?;
    let text = match read.call.checked_sub(asked) {
        Some(before) if before > 0 => format!(
            "the newest read index at m{name} is of m{}, asked for {} before #{id} was sent",
            leader + 1,
            milliseconds(before)
        ),
        _ => {
            let confirmed = confirmed(events, leader, read);
            format!("m{name} answers #{id} with a read index of m{}, and {confirmed}", leader + 1)
        }
    };
    Some(Answer { leader, led_from, text })
}

struct ReadIndex {
    leader: Slot,
    asked: u64,
    answered: u64,
}

/// The last read index that reached `member`.
fn newest_read_index(events: &[Recorded], member: Slot) -> Option<ReadIndex> {
    let (request, response) =
        (i32::from(MessageType::MsgReadIndex), i32::from(MessageType::MsgReadIndexResp));
    let (leader, content) = events.iter().rev().find_map(|kept| match kept.event {
        Event::Deliver { from, to, kind, sum } if to == member && kind == response => Some((from, sum)),
        _ => None,
    })?;
    let is_answer = |kept: &Recorded| {
        matches!(kept.event, Event::Send { from, to, kind, sum, .. }
            if (from, to, kind, sum) == (leader, member, response, content))
    };
    let answer = events.iter().position(is_answer)?;
    // The checksum identifies a request, since each has its own context.
    let content = events[..answer].iter().rev().find_map(|kept| match kept.event {
        Event::Deliver { from, to, kind, sum } if (from, to, kind) == (member, leader, request) => Some(sum),
        _ => None,
    })?;
    let asked = events.iter().find(|kept| {
        matches!(kept.event, Event::Send { from, to, kind, sum, .. }
            if (from, to, kind, sum) == (member, leader, request, content))
    })?;
    Some(ReadIndex { leader, asked: asked.at, answered: events[answer].at })
}

/// Tells which members have answered a round of heartbeats that `leader` began after `read` was sent.
fn confirmed(events: &[Recorded], leader: Slot, read: &Call) -> String {
    let since = events.partition_point(|kept| kept.at < read.call);
    let (request, response) =
        (i32::from(MessageType::MsgHeartbeat), i32::from(MessageType::MsgHeartbeatResp));
    // A heartbeat of an earlier round has the same content each time.
    let earlier: BTreeSet<(Slot, Slot, u64)> = events[..since]
        .iter()
        .filter_map(|kept| match kept.event {
            Event::Send { from, to, kind, sum, .. } if kind == request || kind == response => {
                Some((from, to, sum))
            }
            _ => None,
        })
        .collect();
    let (mut reached, mut confirmed) = (BTreeSet::new(), BTreeSet::new());
    for kept in &events[since..] {
        let Event::Deliver { from, to, kind, sum } = kept.event else { continue };
        if earlier.contains(&(from, to, sum)) {
            continue;
        }
        if from == leader && kind == request {
            reached.insert(to);
        } else if to == leader && kind == response && reached.contains(&from) {
            confirmed.insert(from);
        }
    }
    let names: Vec<String> = confirmed.iter().map(|member| format!("m{}", member + 1)).collect();
    let (who, have) = match &names[..] {
        [] => ("no other member".to_owned(), "has"),
        [one] => (format!("only {one}"), "has"),
        [others @ .., last] => (format!("{} and {last}", others.join(", ")), "have"),
    };
    format!("{who} {have} confirmed since #{} was sent that m{} leads", read.id, leader + 1)
}

#[cfg(test)]
mod tests;
