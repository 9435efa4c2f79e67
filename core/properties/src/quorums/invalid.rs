//! Messages that break one rule of the protocol. Each must be logged, and must change nothing.
use super::{group::Group, model::IDS};
use detcd_core::{MemberId, Moment, Note, raft::Raft};
use detcd_proto::raftpb::{
    ConfState, Entry, EntryType, Message, MessageType as Type, Snapshot, SnapshotMetadata,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};

/// etcd's members send these types only to themselves.
const LOCAL: [Type; 6] = [
    Type::MsgHup,
    Type::MsgBeat,
    Type::MsgUnreachable,
    Type::MsgSnapStatus,
    Type::MsgCheckQuorum,
    Type::MsgForgetLeader,
];

pub fn check(group: &mut Group, leader: u64, follower: u64, rng: &mut Rng) -> Checked {
    let now = group.now;
    for (from, to) in [(leader, follower), (follower, leader)] {
        let raft = group.raft(to);
        let (term, index) = (raft.term(), raft.last_index());
        let valid = |kind: Type| Message {
            r#type: kind.into(),
            from,
            to,
            term,
            index,
            log_term: term,
            ..Message::default()
        };
        let with = |kind, entry| Message { entries: vec![entry], ..valid(kind) };
        let append = |index, term| with(Type::MsgApp, Entry { index, term, ..Entry::default() });
        let proposal = |kind| {
            with(Type::MsgProp, Entry { r#type: kind, data: Some(vec![0xff].into()), ..Entry::default() })
        };
        let snapshot = |index, term, voters: &[u64], learners: &[u64]| {
            let conf_state =
                ConfState { voters: voters.to_vec(), learners: learners.to_vec(), ..ConfState::default() };
            let metadata = SnapshotMetadata { index, term, conf_state };
            Message { snapshot: Some(Snapshot { data: None, metadata }), ..valid(Type::MsgSnap) }
        };
        // If a member accepted this message, its term would show it.
        let newer = Message {
            term: term + 1,
            ..valid(*rng.pick(&[Type::MsgApp, Type::MsgHeartbeat, Type::MsgAppResp]))
        };
        let (stranger, too_high, later) = (IDS.end() + 1, u64::MAX / 2 + 1, index + rng.between(2, 9));
        let mut refused = vec![
            Message { to: stranger, ..newer.clone() },
            Message { from: stranger, ..newer.clone() },
            Message { r#type: rng.between(30, 99) as i32, ..newer.clone() },
            Message { r#type: (*rng.pick(&LOCAL)).into(), ..newer.clone() },
            Message { term: *rng.pick(&[0, too_high]), ..newer.clone() },
            Message { log_term: term + 1, ..valid(Type::MsgApp) },
            append(later, term),
            append(index + 1, term + 1),
            append(index + 1, term - 1),
            proposal(rng.between(3, 99) as i32),
            proposal((*rng.pick(&[EntryType::EntryConfChange, EntryType::EntryConfChangeV2])).into()),
            valid(Type::MsgReadIndex),
            valid(Type::MsgSnap),
            snapshot(index, 0, &[to], &[]),
            snapshot(later, term + 1, &[to], &[]),
            snapshot(later, term - 1, &[to], &[]),
            snapshot(too_high, term, &[to], &[]),
            snapshot(later, term, &[], &[to]),
            snapshot(later, term, &[from], &[]),
        ];
        let context = Entry { data: Some("foreign".into()), ..Entry::default() };
        refused.extend(if to == leader {
            [valid(Type::MsgHeartbeat), Message { index: index + 1, ..valid(Type::MsgAppResp) }]
        } else {
            [valid(Type::MsgTransferLeader), with(Type::MsgReadIndex, context.clone())]
        });
        refused.into_iter().try_for_each(|message| has_no_effect(raft, now, from, message, 1))?;
        has_no_effect(raft, now, to, Message { from: to, ..newer }, 1)?;
        // Responses to requests that this member never sent are ignored silently.
        for message in [
            Message { from: stranger, ..valid(Type::MsgAppResp) },
            Message { from: stranger, ..valid(Type::MsgHeartbeatResp) },
            Message { context: context.data.clone(), ..valid(Type::MsgHeartbeatResp) },
            with(Type::MsgReadIndexResp, context),
        ] {
            has_no_effect(raft, now, message.from, message, 0)?;
        }
    }
    Ok(())
}

fn has_no_effect(raft: &mut Raft, now: Moment, from: u64, message: Message, refusals: usize) -> Checked {
    raft.take_notes();
    raft.take_read_states();
    let before = raft.status();
    raft.step(now, MemberId(from), Box::new(message.clone()));
    raft.flush(now);
    let logged = raft.take_notes().iter().filter(|note| matches!(note, Note::MessageRefused { .. })).count();
    let outputs = raft.take_messages().count()
        + raft.take_read_states().len()
        + raft.take_received_snapshot().iter().count();
    same("refusals, outputs and status", (logged, outputs, raft.status()), (refusals, 0, before))
        .map_err(|why| format!("{why}, after {message:?}"))
}
