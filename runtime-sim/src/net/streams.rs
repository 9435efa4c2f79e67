//! Long streams between members, for snapshots. Pieces travel over the same links as messages. As on a TCP connection,
//! lost pieces are sent again until the link is cut, one of the two members dies, or the connection is reset.
use super::{HELD_CHECK_NS, SimNet};
use crate::{
    chance::Choice,
    event::{Event, WorldEvent},
    slot::Slot,
    transcript::StableHasher,
    world::World,
};
use bytes::Bytes;
use detcd_core::{MemberId, checkpoint::ImagePrefix};
use detcd_driver::{
    InboundSnapshot, StreamFailed,
    runtime::pipe::{PipeReader, PipeWriter, ack, pipe},
};
use detcd_proto::{Message as _, raftpb};
use std::future::pending;

/// Unread pieces that a connection buffers.
const PIECES_MAX: usize = 4;
const PIECE_BYTES_MAX: usize = 64 * 1024;
const RETRANSMIT_NS: u64 = 200_000_000;
/// A connection that makes no progress for this long is lost.
const STALL_TIMEOUT_NS: u64 = 5_000_000_000;
/// Probability that a piece resets its connection, in thousandths. Never in a calm world.
const RESET_PERMILLE: u64 = 15;

struct Lost;

impl World {
    fn stream_broke(&mut self, from: Slot, to: Slot, why: &'static str) {
        self.record(&Event::Drop { from, to, why });
        self.count("net: stream broken");
    }
}

impl SimNet {
    pub(crate) async fn send_stream(
        &self,
        message: raftpb::Message,
        skipped: ImagePrefix,
        mut body: PipeReader,
    ) -> Result<(), StreamFailed> {
        let from = self.life.member;
        let Some(to) = self.handle.enter(|world| {
            let to = world.is_alive(&self.life).then(|| world.peer_of(from, MemberId(message.to)));
            if let Some(Some(to)) = to {
                world.observe(&WorldEvent::Sending { from, to, message: &message });
            }
            to
        }) else {
            return pending().await;
        };
        let to = to.ok_or(StreamFailed::Broken)?;
        let broken = |Lost| StreamFailed::Broken;
        let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
        let head = Bytes::from(message.encode_to_vec());
        self.carry(from, to, message.term, index, &head).await.map_err(broken)?;
        let Some(life) = self.handle.enter(|world| world.is_up(to).then(|| world.life_of(to))) else {
            return Err(StreamFailed::Broken);
        };
        let message = raftpb::Message::decode(head).expect("it was encoded just now");
        let (mut writer, inbound_body) = pipe(PIECES_MAX);
        let (ack, receiver) = ack();
        let delay = self.handle.enter(|world| {
            world.observe(&WorldEvent::Delivering { from, to, message: &message });
            world.count("net: stream begun");
            if skipped.bytes > 0 {
                world.count("net: stream went on where one broke");
            }
            world.delay_ns.take()
        });
        if let Some(delay) = delay {
            self.handle.sleep(delay).await;
        }
        self.handle.enter(|world| {
            let inbound = InboundSnapshot { message, skipped, body: inbound_body, ack };
            world.members[to].streams.push(inbound);
        });
        let mut at = 0;
        loop {
            match body.pull().await {
                Ok(Some(mut piece)) => {
                    while !piece.is_empty() {
                        let bytes_max = self.handle.enter(|world| world.links.of(from, to).stream_bytes_max);
                        let left = usize::try_from(bytes_max.saturating_sub(at)).unwrap_or(usize::MAX);
                        let part = piece.split_to(piece.len().min(PIECE_BYTES_MAX).min(left));
                        let carried = self.carry(from, to, index, at, &part).await;
                        at += part.len() as u64;
                        let is_same_life =
                            self.handle.enter(|world| world.is_up(to) && world.life_of(to) == life);
                        if carried.is_err() || !is_same_life {
                            self.leave_half_open(from, to, writer);
                            return Err(StreamFailed::Broken);
                        }
                        if writer.push(part).await.is_err() {
                            return Err(StreamFailed::Broken);
                        }
                        if at >= bytes_max {
                            self.handle.enter(|world| world.stream_broke(from, to, "connection reset"));
                            return Err(StreamFailed::Broken);
                        }
                    }
                }
                Ok(None) => break,
                Err(_) => return Err(StreamFailed::Broken),
            }
        }
        if self.carry(from, to, index, at, &[]).await.is_err() {
            self.leave_half_open(from, to, writer);
            return Err(StreamFailed::Broken);
        }
        writer.finish();
        self.handle.enter(|world| world.count("net: stream arrived"));
        let answer = receiver.await;
        self.carry(to, from, index, at, &[]).await.map_err(broken)?;
        answer.map_err(StreamFailed::Refused)
    }

    /// Carries one piece over a link.
    async fn carry(&self, from: Slot, to: Slot, term: u64, index: u64, piece: &[u8]) -> Result<(), Lost> {
        let (begun, resets) = self.handle.enter(|world| {
            let kind = raftpb::MessageType::MsgSnap as i32;
            let (bytes, sum) = (piece.len() as u64, StableHasher::of(piece));
            world.record(&Event::Send { from, to, kind, term, index, bytes, sum });
            let resets = !world.is_calm
                && world.generators.link(Choice::StreamReset, from, to).permille(RESET_PERMILLE);
            (world.now(), resets)
        });
        let deadline = begun + STALL_TIMEOUT_NS;
        loop {
            let arrival = self.handle.enter(|world| world.draw_arrival(from, to));
            if let Some(at) = arrival {
                self.handle.sleep_until(at).await;
            }
            let is_held = || self.handle.enter(|world| world.links.of(from, to).is_clogged());
            while is_held() {
                self.handle.sleep(HELD_CHECK_NS).await;
            }
            let (passed, late) = self.handle.enter(|world| {
                let passed = arrival.is_some() && !world.links.is_cut(from, to);
                (passed, world.now() >= deadline)
            });
            if passed && !resets {
                return Ok(());
            }
            if passed || late {
                let why = if passed { "connection reset" } else { "connection lost" };
                self.handle.enter(|world| world.stream_broke(from, to, why));
                return Err(Lost);
            }
            self.handle.sleep(RETRANSMIT_NS).await;
        }
    }

    /// Keeps the connection half-open if the link is cut: its reader must not notice.
    fn leave_half_open(&self, from: Slot, to: Slot, writer: PipeWriter) {
        self.handle.enter(|world| {
            if world.links.is_cut(from, to) {
                world.count("net: stream left hanging");
                world.hanging.push(writer);
            }
        });
    }
}
