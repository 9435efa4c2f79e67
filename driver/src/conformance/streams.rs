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
    Inbound, Net as _, Runtime, StreamFailed,
    runtime::pipe::{Broken, pipe},
};
use bytes::{Bytes, BytesMut};
use detcd_core::{MemberId, checkpoint::Beginning};
use detcd_proto::raftpb::{self, MessageType, Snapshot, SnapshotMetadata};
use std::sync::{Arc, Mutex, PoisonError};

/// The test scenarios. The sender puts one into the message's term, to tell the receiver how to react.
const ACCEPT: u64 = 1;
const REJECT: u64 = 2;
const DROP: u64 = 3;
const BREAK: u64 = 4;

fn skip(mark: u64) -> Beginning {
    Beginning { bytes: (mark - ACCEPT) << 32, digest: u32::MAX * u32::from(mark > ACCEPT) }
}

const PIECES: usize = 40;

/// The contents and outcome of a stream, as its receiver saw them.
#[derive(Debug)]
struct Read {
    message: raftpb::Message,
    skipped: Beginning,
    bytes: Bytes,
    end: Result<(), Broken>,
}

/// Checks the contract of snapshot streams. Needs at least two members whose peers are not set yet.
pub async fn streams<R: Runtime>(group: &[Participant<R>]) {
    link_all(group).await;
    let [one, two, ..] = group else { panic!("streams need two members") };
    let read = Arc::new(Mutex::new(Vec::new()));
    let (reading, ear) = (read.clone(), two.rt.clone());
    two.rt.spawn("conformance", async move {
        loop {
            let inbound = ear.net().next_stream().await;
            // Read each stream in a separate task: a broken stream may never report its end.
            let reading = reading.clone();
            ear.spawn("conformance", async move {
                if let Some(read) = take(inbound).await {
                    reading.lock().unwrap_or_else(PoisonError::into_inner).push(read);
                }
            });
        }
    });
    let pieces: Vec<Bytes> = (0..PIECES).map(|at| Bytes::from(vec![at as u8; 1 + at * 997])).collect();
    let whole: Vec<u8> = pieces.concat();

    assert_eq!(retry(one, two.member.id, ACCEPT, &pieces).await, Ok(()));
    let refused = StreamFailed::Refused("it is full: \u{e4}".to_string());
    assert_eq!(retry(one, two.member.id, REJECT, &pieces).await, Err(refused));
    let gone = retry(one, two.member.id, DROP, &pieces).await;
    assert!(gone.is_err(), "a peer that went away has taken nothing");
    assert_eq!(send(one, two.member.id, BREAK, &pieces).await, Err(StreamFailed::Broken));
    assert_eq!(retry(one, two.member.id, ACCEPT, &[]).await, Ok(()), "a stream may be empty");
    for stranger in [MemberId(0), MemberId(0xdead), one.member.id] {
        assert_eq!(send(one, stranger, ACCEPT, &pieces).await, Err(StreamFailed::Broken), "no peer");
    }
    let read = read.lock().unwrap_or_else(PoisonError::into_inner);
    for Read { message, skipped, bytes, end } in read.iter() {
        let sent = head(one.member.id, two.member.id, message.term);
        assert_eq!(*message, sent, "the message comes ahead unchanged");
        assert_eq!(*skipped, skip(message.term), "what is skipped is told");
        assert!(whole.starts_with(bytes), "bytes come in order");
        if end.is_ok() {
            assert!(*bytes == whole || bytes.is_empty(), "a stream that ends is whole");
            assert_ne!(message.term, BREAK, "a stream whose writer went away does not end");
        }
    }
    for term in [ACCEPT, REJECT] {
        let is_whole = |read: &&Read| read.message.term == term && read.end.is_ok() && read.bytes == whole;
        assert!(read.iter().any(|read| is_whole(&read)), "what was pushed has arrived");
    }
}

async fn take(inbound: Inbound) -> Option<Read> {
    let Inbound { message, skipped, mut body, ack } = inbound;
    let mut bytes = BytesMut::new();
    let end = loop {
        match body.pull().await {
            Ok(Some(piece)) => bytes.extend_from_slice(&piece),
            Ok(None) => break Ok(()),
            Err(Broken) => break Err(Broken),
        }
        if message.term == DROP && bytes.len() > 1000 {
            return None;
        }
    };
    let said = if message.term == REJECT { Err("it is full: \u{e4}".to_string()) } else { Ok(()) };
    ack.send(said).await;
    Some(Read { message, skipped, bytes: bytes.freeze(), end })
}

fn head(from: MemberId, to: MemberId, mark: u64) -> raftpb::Message {
    let metadata = SnapshotMetadata { index: mark * 7, term: mark, ..SnapshotMetadata::default() };
    let snapshot = Snapshot { data: Some(Bytes::from(vec![0, 255, 10])), metadata };
    raftpb::Message {
        r#type: MessageType::MsgSnap.into(),
        from: from.0,
        to: to.0,
        term: mark,
        snapshot: Some(snapshot),
        ..raftpb::Message::default()
    }
}

async fn send<R: Runtime>(
    from: &Participant<R>,
    to: MemberId,
    mark: u64,
    pieces: &[Bytes],
) -> Result<(), StreamFailed> {
    let (tell, body) = pipe(2);
    let pieces = pieces.to_vec();
    let breaks = mark == BREAK;
    from.rt.spawn("conformance", async move {
        for piece in pieces.iter().take(if breaks { PIECES / 2 } else { PIECES }) {
            if tell.push(piece.clone()).await.is_err() {
                return;
            }
        }
        if !breaks {
            tell.end();
        }
    });
    from.rt.net().stream_to(head(from.member.id, to, mark), skip(mark), body).await
}

/// Resends a stream until the peer responds, because any stream may break.
async fn retry<R: Runtime>(
    from: &Participant<R>,
    to: MemberId,
    mark: u64,
    pieces: &[Bytes],
) -> Result<(), StreamFailed> {
    let deadline = from.rt.now() + TIMEOUT;
    loop {
        let said = send(from, to, mark, pieces).await;
        if said != Err(StreamFailed::Broken) || mark == DROP || from.rt.now() >= deadline {
            return said;
        }
        from.rt.sleep_until(from.rt.now() + POLL_INTERVAL).await;
    }
}
