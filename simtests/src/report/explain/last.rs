//! The last steps before a violation that is not visible in any client request.
use super::{
    clue::{Clue, PROOF},
    named::Named,
    rules::{self, Topic},
};
use crate::run::recording::Recording;
use detcd_proto::raftpb::MessageType;
use detcd_runtime_sim::{Event, Recorded, Slot, event::kind_name};

/// The last `count` messages and writes of the named members before an invariant was broken, and the message that broke
/// it.
pub fn steps(recording: &Recording, violation: usize, named: &Named, count: usize) -> Vec<Clue> {
    let (events, topics) = (&recording.events, rules::topics(&recording.verdict.checker));
    let (has_messages, has_writes) = (topics.contains(&Topic::Messages), topics.contains(&Topic::Writes));
    let is_meant =
        |member: &Slot| named.blamed.map_or(named.members.contains(member), |blamed| blamed == *member);
    let of_named = |event: &Event<String>| match event {
        Event::Send { from: member, .. } | Event::Deliver { to: member, .. } => {
            has_messages && is_meant(member)
        }
        Event::Disk { member, what, .. } => has_writes && is_meant(member) && !READS.contains(&what.as_str()),
        Event::Append { member, .. } | Event::Sync { member, .. } => has_writes && is_meant(member),
        _ => false,
    };
    // The event just before the violation may have caused it, whatever it is.
    let is_step = |(i, kept): &(usize, &Recorded)| {
        of_named(&kept.event) && (i + 1 == violation || !is_routine(&kept.event))
    };
    let steps = events[..violation].iter().enumerate().rev().filter(is_step).take(count);
    let mut steps: Vec<&Recorded> = steps.map(|(_, kept)| kept).collect();
    steps.reverse();
    // Invariants look at a message before it is sent.
    let next = events[violation..].iter().find(|kept| !matches!(kept.event, Event::Harness { .. }));
    let breaks = next.filter(|kept| {
        (has_messages || has_writes)
            && kept.at == events[violation].at
            && matches!(kept.event, Event::Send { from, .. } if is_meant(&from))
    });
    steps.extend(breaks);
    steps.iter().map(|kept| Clue { at: kept.at, weight: PROOF, text: step(recording, kept) }).collect()
}

/// Messages that neither write to a log nor elect a leader.
fn is_routine(event: &Event<String>) -> bool {
    let (Event::Send { kind, .. } | Event::Deliver { kind, .. }) = event else { return false };
    matches!(
        MessageType::try_from(*kind),
        Ok(MessageType::MsgHeartbeat
            | MessageType::MsgHeartbeatResp
            | MessageType::MsgReadIndex
            | MessageType::MsgReadIndexResp
            | MessageType::MsgProp
            | MessageType::MsgBoundProp)
    )
}

/// Disk events that change nothing.
const READS: [&str; 2] = ["open", "list"];

/// The last entries that reached each named member, and the last that were lost on the way: a member that lags waits
/// for them.
pub fn messages<'a>(before: &'a [Recorded], named: &'a Named) -> impl Iterator<Item = Clue> + 'a {
    let append = i32::from(MessageType::MsgApp);
    let meant = named.members.iter().filter(|&&member| named.blamed.is_none_or(|blamed| blamed == member));
    meant.flat_map(move |&member| {
        let reached = before.iter().rev().find_map(|kept| match kept.event {
            Event::Deliver { from, to, kind, .. } if to == member && kind == append => {
                let text = format!("the last entries reach m{} (MsgApp from m{})", member + 1, from + 1);
                Some(Clue { at: kept.at, weight: PROOF, text })
            }
            _ => None,
        });
        let lost = before.windows(2).rev().find_map(|pair| match (&pair[0].event, &pair[1].event) {
            (Event::Send { from, to, kind, .. }, Event::Drop { from: by, to: of, why })
                if *to == member && *kind == append && (from, to) == (by, of) =>
            {
                let text =
                    format!("the last MsgApp from m{} to m{} that does not arrive ({why})", from + 1, to + 1);
                Some(Clue { at: pair[1].at, weight: PROOF, text })
            }
            _ => None,
        });
        reached.into_iter().chain(lost)
    })
}

/// A message or a write, without its checksum.
fn step(recording: &Recording, kept: &Recorded) -> String {
    match &kept.event {
        Event::Send { from, to, kind, .. } => {
            format!("m{} sends m{} {}{}", from + 1, to + 1, kind_name(*kind), content(recording, kept))
        }
        Event::Deliver { from, to, kind, sum } => {
            let is_same = |sent: &&Recorded| {
                sent.at <= kept.at
                    && matches!(&sent.event, Event::Send { from: by, sum: same, .. } if (by, same) == (from, sum))
            };
            let sent = recording.events.iter().rfind(is_same);
            let content = sent.map_or(String::new(), |sent| content(recording, sent));
            format!("m{} receives {} from m{}{content}", to + 1, kind_name(*kind), from + 1)
        }
        Event::Append { member, bytes, .. } => {
            format!("m{} writes {bytes} bytes, which are not synced", member + 1)
        }
        Event::Sync { member, ok: true, .. } => format!("m{} has synced a file", member + 1),
        Event::Sync { member, ok: false, .. } => format!("m{} fails to sync", member + 1),
        Event::Disk { member, what, name } => format!("m{}: {what} {name}", member + 1),
        other => other.to_string(),
    }
}

/// The term and the index of a message that is sent, and whether it rejects.
fn content(recording: &Recording, sent: &Recorded) -> String {
    let Event::Send { from, to, term, index, .. } = sent.event else { return String::new() };
    let rejects =
        if recording.rejections.contains(&(sent.at, from, to, index)) { ", a rejection" } else { "" };
    format!(", term {term}, index {index}{rejects}")
}
