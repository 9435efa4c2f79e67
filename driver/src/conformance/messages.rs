//! The contract of Raft message delivery.
//!
//! Messages may be lost, duplicated or reordered, but never altered, whatever their size. A message that is sent often
//! enough arrives. A forwarded proposal (`MsgProp`) is never duplicated: it would be proposed twice.
use super::links::{Arrivals, Participant, link_all};
use crate::{Net as _, Runtime};
use bytes::Bytes;
use detcd_core::Span;
use detcd_proto::raftpb::{self, Entry, Message, MessageType};

/// Size of the largest test payload. Exceeds the default request limit of 1.5 MiB and every batch limit.
const LARGE_PAYLOAD_BYTES: usize = 6 * 1024 * 1024;
/// Number of entries in the longest message.
const ENTRIES_PER_MESSAGE_MAX: u64 = 5_000;
/// Number of forwarded proposals, each sent once.
const PROPOSAL_COUNT: u64 = 40;
/// Pause before missing messages are sent again.
const RESEND_INTERVAL: Span = Span::millis(500);
const RESEND_ROUNDS_MAX: usize = 60;

/// Checks the contract of message delivery. Needs at least two members whose peers are not set yet.
pub async fn messages<R: Runtime>(group: &[Participant<R>]) {
    let arrivals = link_all(group).await;
    for (from, to) in [(0, 1), (1, 0), (group.len() - 1, 0)] {
        if from != to {
            messages_arrive_unchanged(&group[from], &group[to], &arrivals[to]).await;
        }
    }
    proposals_arrive_at_most_once(&group[0], &group[1], &arrivals[1]).await;
}

async fn messages_arrive_unchanged<R: Runtime>(
    sender: &Participant<R>,
    receiver: &Participant<R>,
    arrivals: &Arrivals,
) {
    let expected = sample_messages(sender.member.id.0, receiver.member.id.0);
    let earlier_count = arrivals.messages().len();
    for _ in 0..RESEND_ROUNDS_MAX {
        let arrived: Vec<Message> = arrivals.messages().split_off(earlier_count);
        for message in arrived.iter().filter(|message| message.from == sender.member.id.0) {
            assert!(expected.contains(message), "a message was altered: {}", summarize(message));
        }
        let missing: Vec<&Message> = expected.iter().filter(|message| !arrived.contains(message)).collect();
        if missing.is_empty() {
            return;
        }
        missing.into_iter().for_each(|message| sender.rt.net().send(Box::new(message.clone())));
        sender.rt.sleep_until(sender.rt.now() + RESEND_INTERVAL).await;
    }
    let arrived = arrivals.messages();
    let missing: Vec<String> =
        expected.iter().filter(|message| !arrived.contains(message)).map(summarize).collect();
    panic!("never arrived: {}", missing.join("; "));
}

/// Formats a message without its payload.
fn summarize(message: &Message) -> String {
    let bytes: usize = message.entries.iter().filter_map(|entry| Some(entry.data.as_ref()?.len())).sum();
    let entries = message.entries.len();
    let header = Message { entries: Vec::new(), snapshot: None, ..message.clone() };
    format!("{entries} entries of {bytes} bytes in {header:?}")
}

/// Test messages of every shape that members send, plus edge cases.
fn sample_messages(from: u64, to: u64) -> Vec<Message> {
    let make = |kind: MessageType, rest: Message| Message { r#type: kind.into(), from, to, ..rest };
    let entry = |term, index, data: Option<Bytes>| Entry { r#type: 0, term, index, data };
    let pattern = |len: usize| Bytes::from_iter((0..len).map(|i| (i % 253) as u8));
    let mut sample_messages = Vec::new();

    // One minimal message of every kind.
    for number in 0..64 {
        if let Ok(kind) = MessageType::try_from(number)
            && kind != MessageType::MsgProp
        {
            sample_messages.push(make(kind, Message { commit: 77, ..Message::default() }));
        }
    }
    // The transport must distinguish absent from empty fields, and preserve extreme values.
    for context in [None, Some(Bytes::new()), Some(Bytes::from_static(&[0, 255, 10]))] {
        sample_messages.push(make(MessageType::MsgVote, Message { term: 1, context, ..Message::default() }));
    }
    let extreme = u64::MAX;
    sample_messages.push(make(
        MessageType::MsgAppResp,
        Message {
            term: extreme,
            log_term: extreme,
            index: extreme,
            commit: extreme,
            vote: extreme,
            reject: true,
            reject_hint: extreme,
            ..Message::default()
        },
    ));
    // Consecutive appends: a transport may leave out fields that the receiver can derive.
    for index in (10..100).step_by(3) {
        let data = [None, Some(Bytes::new()), Some(pattern(100))];
        let entries = data.into_iter().zip(index + 1..).map(|(data, index)| entry(5, index, data)).collect();
        let append = Message { term: 5, log_term: 5, index, commit: index, entries, ..Message::default() };
        // Some appends also set fields that the receiver cannot derive from the previous append.
        let append = match index % 5 {
            0 => Message { context: Some(Bytes::from_static(b"with a context")), ..append },
            1 => Message { vote: 3, ..append },
            2 => Message { reject: true, reject_hint: 1, ..append },
            _ => append,
        };
        sample_messages.push(make(MessageType::MsgApp, append));
    }
    // Messages with one large entry, and a message with many small entries.
    let large = |kind| {
        let entries = vec![entry(6, 101, Some(pattern(LARGE_PAYLOAD_BYTES)))];
        make(kind, Message { term: 6, log_term: 5, index: 100, entries, ..Message::default() })
    };
    sample_messages.extend([large(MessageType::MsgApp), large(MessageType::MsgReadIndexResp)]);
    let entries = (1..=ENTRIES_PER_MESSAGE_MAX)
        .map(|index| entry(7, index, Some(pattern((index % 90) as usize))))
        .collect();
    sample_messages.push(make(MessageType::MsgApp, Message { term: 7, entries, ..Message::default() }));
    let metadata = raftpb::SnapshotMetadata {
        conf_state: raftpb::ConfState { voters: vec![1, 2, u64::MAX], ..raftpb::ConfState::default() },
        index: 900,
        term: 7,
    };
    for data in [None, Some(Bytes::new()), Some(pattern(LARGE_PAYLOAD_BYTES / 2))] {
        let snapshot = Some(raftpb::Snapshot { data, metadata: metadata.clone() });
        sample_messages.push(make(MessageType::MsgSnap, Message { term: 8, snapshot, ..Message::default() }));
    }
    let responses = vec![make(MessageType::MsgAppResp, Message { index: 3, ..Message::default() })];
    sample_messages.push(make(MessageType::MsgStorageAppend, Message { responses, ..Message::default() }));
    sample_messages
}

async fn proposals_arrive_at_most_once<R: Runtime>(
    sender: &Participant<R>,
    receiver: &Participant<R>,
    arrivals: &Arrivals,
) {
    let (from, to) = (sender.member.id.0, receiver.member.id.0);
    for index in 0..PROPOSAL_COUNT {
        let entries =
            vec![Entry { data: Some(Bytes::from(index.to_be_bytes().to_vec())), ..Entry::default() }];
        let kind = MessageType::MsgProp.into();
        let message = Message { r#type: kind, from, to, index, entries, ..Message::default() };
        sender.rt.net().send(Box::new(message));
    }
    sender.rt.sleep_until(sender.rt.now() + Span::secs(1)).await;
    let mut arrived: Vec<u64> = arrivals
        .messages()
        .into_iter()
        .filter(|message| message.r#type() == MessageType::MsgProp)
        .map(|message| message.index)
        .collect();
    let arrived_count = arrived.len();
    arrived.sort_unstable();
    arrived.dedup();
    assert_eq!(arrived.len(), arrived_count, "a forwarded proposal was repeated");
    assert!(arrived_count > 0, "all of {PROPOSAL_COUNT} forwarded proposals were lost");
}
