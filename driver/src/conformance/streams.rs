//! The contract of snapshot streams to a peer.
//!
//! - The Raft message arrives first, then the body in order, in chunks of any size. Both sides can tell a complete
//!   stream from a broken one.
//! - The prefix that a resumed stream skips is reported with the message.
//! - The peer's ack arrives unchanged. A peer that drops the stream has not accepted it.
//! - A stream to a non-peer, or to the sender itself, breaks.
//! - Any stream may break. Streams do not block other Raft messages.
use super::{POLL_INTERVAL, Participant, TIMEOUT, links::link_all};
use crate::{
    InboundSnapshot, Net as _, Runtime, StreamFailed,
    runtime::pipe::{BrokenPipe, pipe},
};
use bytes::{Bytes, BytesMut};
use detcd_core::{MemberId, checkpoint::ImagePrefix};
use detcd_proto::raftpb::{self, MessageType, Snapshot, SnapshotMetadata};
use std::sync::{Arc, Mutex, PoisonError};

/// The test scenarios. The sender puts one into the message's term, to tell the receiver how to react.
const RECEIVER_ACCEPTS: u64 = 1;
const RECEIVER_REJECTS: u64 = 2;
const RECEIVER_DROPS: u64 = 3;
const SENDER_ABORTS: u64 = 4;

fn skipped_prefix(scenario: u64) -> ImagePrefix {
    ImagePrefix {
        bytes: (scenario - RECEIVER_ACCEPTS) << 32,
        digest: u32::MAX * u32::from(scenario > RECEIVER_ACCEPTS),
    }
}

const CHUNK_COUNT: usize = 40;

/// The contents and outcome of a stream, as its receiver saw them.
#[derive(Debug)]
struct ReceivedStream {
    message: raftpb::Message,
    skipped: ImagePrefix,
    bytes: Bytes,
    outcome: Result<(), BrokenPipe>,
}

/// Checks the contract of snapshot streams. Needs at least two members whose peers are not set yet.
pub async fn streams<R: Runtime>(group: &[Participant<R>]) {
    link_all(group).await;
    let [one, two, ..] = group else { panic!("streams need two members") };
    let received = Arc::new(Mutex::new(Vec::new()));
    let (collector, receiver_rt) = (received.clone(), two.rt.clone());
    two.rt.spawn("conformance", async move {
        loop {
            let inbound = receiver_rt.net().next_stream().await;
            // Read each stream in a separate task: a broken stream may never report its end.
            let collector = collector.clone();
            receiver_rt.spawn("conformance", async move {
                if let Some(received) = receive_stream(inbound).await {
                    collector.lock().unwrap_or_else(PoisonError::into_inner).push(received);
                }
            });
        }
    });
    let chunks: Vec<Bytes> = (0..CHUNK_COUNT).map(|at| Bytes::from(vec![at as u8; 1 + at * 997])).collect();
    let full_body: Vec<u8> = chunks.concat();

    assert_eq!(send_with_retries(one, two.member.id, RECEIVER_ACCEPTS, &chunks).await, Ok(()));
    let refused = StreamFailed::Refused("it is full: \u{e4}".to_string());
    assert_eq!(send_with_retries(one, two.member.id, RECEIVER_REJECTS, &chunks).await, Err(refused));
    let gone = send_with_retries(one, two.member.id, RECEIVER_DROPS, &chunks).await;
    assert!(gone.is_err(), "a peer that went away has taken nothing");
    assert_eq!(send(one, two.member.id, SENDER_ABORTS, &chunks).await, Err(StreamFailed::Broken));
    assert_eq!(
        send_with_retries(one, two.member.id, RECEIVER_ACCEPTS, &[]).await,
        Ok(()),
        "a stream may be empty"
    );
    for non_peer in [MemberId(0), MemberId(0xdead), one.member.id] {
        assert_eq!(
            send(one, non_peer, RECEIVER_ACCEPTS, &chunks).await,
            Err(StreamFailed::Broken),
            "no peer"
        );
    }
    let received = received.lock().unwrap_or_else(PoisonError::into_inner);
    for ReceivedStream { message, skipped, bytes, outcome } in received.iter() {
        let sent = snapshot_message(one.member.id, two.member.id, message.term);
        assert_eq!(*message, sent, "the message comes ahead unchanged");
        assert_eq!(*skipped, skipped_prefix(message.term), "what is skipped is told");
        assert!(full_body.starts_with(bytes), "bytes come in order");
        if outcome.is_ok() {
            assert!(*bytes == full_body || bytes.is_empty(), "a stream that ends is whole");
            assert_ne!(message.term, SENDER_ABORTS, "a stream whose writer went away does not end");
        }
    }
    for term in [RECEIVER_ACCEPTS, RECEIVER_REJECTS] {
        let is_whole = |received: &&ReceivedStream| {
            received.message.term == term && received.outcome.is_ok() && received.bytes == full_body
        };
        assert!(received.iter().any(|received| is_whole(&received)), "what was pushed has arrived");
    }
}

async fn receive_stream(inbound: InboundSnapshot) -> Option<ReceivedStream> {
    let InboundSnapshot { message, skipped, mut body, ack } = inbound;
    let mut bytes = BytesMut::new();
    let outcome = loop {
        match body.pull().await {
            Ok(Some(chunk)) => bytes.extend_from_slice(&chunk),
            Ok(None) => break Ok(()),
            Err(BrokenPipe) => break Err(BrokenPipe),
        }
        if message.term == RECEIVER_DROPS && bytes.len() > 1000 {
            return None;
        }
    };
    let result =
        if message.term == RECEIVER_REJECTS { Err("it is full: \u{e4}".to_string()) } else { Ok(()) };
    ack.send(result);
    Some(ReceivedStream { message, skipped, bytes: bytes.freeze(), outcome })
}

fn snapshot_message(from: MemberId, to: MemberId, scenario: u64) -> raftpb::Message {
    let metadata = SnapshotMetadata { index: scenario * 7, term: scenario, ..SnapshotMetadata::default() };
    let snapshot = Snapshot { data: Some(Bytes::from(vec![0, 255, 10])), metadata };
    raftpb::Message {
        r#type: MessageType::MsgSnap.into(),
        from: from.0,
        to: to.0,
        term: scenario,
        snapshot: Some(snapshot),
        ..raftpb::Message::default()
    }
}

async fn send<R: Runtime>(
    from: &Participant<R>,
    to: MemberId,
    scenario: u64,
    chunks: &[Bytes],
) -> Result<(), StreamFailed> {
    let (mut writer, body) = pipe(2);
    let chunks = chunks.to_vec();
    let breaks = scenario == SENDER_ABORTS;
    from.rt.spawn("conformance", async move {
        for chunk in chunks.iter().take(if breaks { CHUNK_COUNT / 2 } else { CHUNK_COUNT }) {
            if writer.push(chunk.clone()).await.is_err() {
                return;
            }
        }
        if !breaks {
            writer.finish();
        }
    });
    from.rt
        .net()
        .stream_to(snapshot_message(from.member.id, to, scenario), skipped_prefix(scenario), body)
        .await
}

/// Resends a stream until the peer responds, because any stream may break.
async fn send_with_retries<R: Runtime>(
    from: &Participant<R>,
    to: MemberId,
    scenario: u64,
    chunks: &[Bytes],
) -> Result<(), StreamFailed> {
    let deadline = from.rt.now() + TIMEOUT;
    loop {
        let result = send(from, to, scenario, chunks).await;
        if result != Err(StreamFailed::Broken) || scenario == RECEIVER_DROPS || from.rt.now() >= deadline {
            return result;
        }
        from.rt.sleep_until(from.rt.now() + POLL_INTERVAL).await;
    }
}
