//! A member's state, log and inputs as text.
use super::time;
use crate::run::recording::requests;
use detcd_core::{
    Effect, Input, MemberId, Replica,
    raft::{ProgressMode, RoleKind},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::InternalRaftRequest,
    raftpb::{ConfChange, Entry, EntryType, Message},
};
use detcd_runtime_sim::event::kind_name;
use std::fmt::Write as _;

/// The number of most recent log entries that are shown.
const ENTRIES: usize = 20;

fn message(message: &Message) -> String {
    let Message { term, log_term, index, commit, reject, entries, .. } = message;
    let kind = kind_name(message.r#type);
    let mut text = format!("{kind} term={term} index={index} log-term={log_term} commit={commit}");
    if !entries.is_empty() {
        write!(text, " entries={}", entries.len()).expect("a String takes everything");
    }
    if *reject {
        text += " reject";
    }
    text
}

fn entry(entry: &Entry) -> String {
    let data = entry.data.as_deref().unwrap_or_default();
    let content = if entry.r#type == EntryType::EntryConfChange as i32 {
        ConfChange::decode(data).map_or_else(
            |_| "a membership change".to_owned(),
            |change| format!("{} {:x}", change.r#type().as_str_name(), change.node_id),
        )
    } else if data.is_empty() {
        "nothing: a term begins".to_owned()
    } else {
        match InternalRaftRequest::decode(data) {
            Ok(request) => requests::text(&request),
            Err(_) => "an old request".to_owned(),
        }
    };
    format!("{} term={} {content}", entry.index, entry.term)
}

pub fn input(input: &Input) -> String {
    match input {
        Input::Propose { ticket, request } => format!("request #{}: {}", ticket.0, requests::text(request)),
        Input::ReadPoint { ticket } => format!("request #{}: a linearizable read", ticket.0),
        Input::KeepAlive { ticket, lease } => format!("request #{}: renew lease {lease:x}", ticket.0),
        Input::TimeToLive { ticket, lease, .. } => {
            format!("request #{}: remaining time of lease {lease:x}", ticket.0)
        }
        Input::Leases { ticket } => format!("request #{}: all leases", ticket.0),
        Input::Admin { ticket, order } => format!("request #{}: {order:?}", ticket.0),
        Input::Receive { from, message: received } => format!("from {from}: {}", message(received)),
        Input::Linked { peer } => format!("connected to {peer}"),
        Input::Lost { peer } => format!("lost the connection to {peer}"),
        Input::Gone { peer } => format!("{peer} has closed all connections, and accepts no new one"),
        Input::Withdraw { tickets } => format!("the callers of {} unsent requests have left", tickets.len()),
        Input::Expelled { by } => format!("{by} says that this member was removed"),
        Input::Persisted { upto } => format!("write {upto} is durable"),
        Input::Spilled { cold: Some(cold) } => format!("a spill file has {} records", cold),
        Input::Spilled { cold: None } => "a spill file has failed".to_owned(),
        Input::Pressure(pressure) => format!("the governor decides {pressure:?}"),
        Input::CheckpointTooLarge { draft, .. } => {
            format!("snapshot {draft} is saved, and does not fit into memory")
        }
        Input::MemoryTight { is_tight: true } => "the memory is tight".to_owned(),
        Input::MemoryTight { is_tight: false } => "the memory has room again".to_owned(),
        Input::Pace(pace) => {
            let parts = [
                (pace.compaction_visits > 0).then(|| format!("compact {} records", pace.compaction_visits)),
                (pace.relocation_visits > 0).then(|| format!("relocate {} records", pace.relocation_visits)),
                pace.checkpoint.then(|| "begin a checkpoint".to_owned()),
                pace.spill.then(|| "begin a spill file".to_owned()),
            ];
            format!("the pacer says: {}", parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
        }
        Input::DiskFull => "the disk is full".to_owned(),
        Input::CheckpointDone { index, bytes, .. } => format!("checkpoint {index} is durable, {bytes} bytes"),
        Input::WalRead { entries } => format!("{} entries were read from the log", entries.len()),
        Input::CheckpointFailed { index } => format!("checkpoint {index} failed"),
        Input::CheckpointSent { to, index, shipment } => format!("snapshot {index} to {to}: {shipment:?}"),
        Input::CheckpointArrived { from, draft, .. } => {
            format!("a snapshot arrived from {from}: draft {draft}")
        }
        Input::CheckpointStaged { draft, restored } => match restored {
            Some(restored) => format!("draft {draft} is checkpoint {}", restored.log_position.index),
            None => format!("draft {draft} is unusable"),
        },
    }
}

/// An effect as text. None for those that stay inside the member's process.
pub fn effect(effect: &Effect) -> Option<String> {
    Some(match effect {
        Effect::Persist { upto, bytes, .. } => format!("write {upto}: {} bytes", bytes.len()),
        Effect::WriteCheckpoint { log_position, .. } => format!("write checkpoint {}", log_position.index),
        Effect::ReadWal(read) => format!("read the log from {} for {}", read.first, read.peer),
        Effect::Forget { log_upto, .. } => format!("remove the log up to {log_upto}"),
        Effect::SendCheckpoint { to, message: sent, .. } | Effect::Send { to, message: sent } => {
            format!("to {to}: {}", message(sent))
        }
        Effect::StageCheckpoint { draft, snapshot } => {
            format!("install draft {draft}, index {}", snapshot.index)
        }
        Effect::DropCheckpoint { draft } => format!("drop draft {draft}"),
        Effect::Reply { ticket, outcome } => match outcome {
            Ok(_) => format!("answer #{}: ok", ticket.0),
            Err(error) => format!("answer #{}: {error}", ticket.0),
        },
        Effect::Expelled => "this member was removed".to_owned(),
        Effect::Spill { revision } => format!("write the hot values up to revision {revision}"),
        Effect::Released => "the others know that this member was removed".to_owned(),
        Effect::Halt { why } => format!("halt: {why}"),
        Effect::Note(note) => note.to_string(),
        Effect::Tokens(_) | Effect::Publish(_) | Effect::Peers { .. } => return None,
    })
}

pub fn role(role: RoleKind) -> &'static str {
    match role {
        RoleKind::Follower => "follower",
        RoleKind::PreCandidate => "pre-candidate",
        RoleKind::Candidate => "candidate",
        RoleKind::Leader => "leader",
    }
}

/// The state of the core and the end of its log, in lines.
pub fn state(at: u64, replica: &Replica) -> String {
    let (status, update) = (replica.status(), replica.last_update());
    let (view, keyspace) = (&update.view, &update.view.keyspace);
    let role = role(status.role);
    let id = |id: Option<MemberId>| id.map_or_else(|| "none".to_owned(), |id| id.to_string());
    let mut text = format!("member {} at {}\n", status.id, time::format(at));
    let mut line = |label: &str, content: String| {
        writeln!(text, "  {label:<10}{content}").expect("a String takes everything");
    };
    let (leader, vote) = (id(status.leader), id(status.vote));
    line("role", format!("{role} of term {}, leader {leader}, vote {vote}", status.term));
    line(
        "log",
        format!(
            "last entry {} of term {}, durable {}, committed {}, applied {}",
            status.last_index, status.last_term, status.durable, status.commit, status.applied
        ),
    );
    for peer in &status.peers {
        let mode = match peer.mode {
            ProgressMode::Probe { .. } => "probe".to_owned(),
            ProgressMode::Replicate => "replicate".to_owned(),
            ProgressMode::Snapshot { pending } => format!("snapshot {pending}"),
        };
        let heard = if peer.active { "" } else { ", silent" };
        let (matched, next) = (peer.matched, peer.next);
        line("peer", format!("{} matches up to {matched}, next {next}, {mode}{heard}", peer.id));
    }
    line(
        "keyspace",
        format!(
            "revision {}, compacted up to {}, {} keys, {} records, {} leases",
            keyspace.revision(),
            keyspace.compact_revision(),
            keyspace.len(),
            keyspace.record_count(),
            view.leases.len()
        ),
    );
    for member in view.members.iter() {
        let learner = if member.is_learner { ", learner" } else { "" };
        line("member", format!("{} {} {}{learner}", member.id, member.name, member.peer_urls.join(",")));
    }
    for alarm in view.alarms.iter() {
        line("alarm", format!("{} of {:x}", alarm.alarm().as_str_name(), alarm.member_id));
    }
    let mut last: Vec<&Entry> = replica.entries().rev().take(ENTRIES).collect();
    last.reverse();
    last.into_iter().for_each(|shown| line("entry", entry(shown)));
    text
}
