//! A stream that a peer has dialled. It carries this member's messages to the peer.
use super::{ConnectionId, Settings, Stream, frame::Encoder};
use bytes::{Bytes, BytesMut};
use detcd_proto::raftpb::Message;
use std::collections::VecDeque;

pub struct Writer {
    pub id: ConnectionId,
    encoder: Encoder,
    queue: VecDeque<Box<Message>>,
    /// Encoded frames that are not written to the connection yet.
    encoded: BytesMut,
    /// Timer ticks during which data was pending but the connection accepted none.
    stalled_ticks: u64,
}

impl Writer {
    pub fn new(id: ConnectionId, stream: Stream) -> Writer {
        let encoder = Encoder::new(stream);
        Writer { id, encoder, queue: VecDeque::new(), encoded: BytesMut::new(), stalled_ticks: 0 }
    }

    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.encoded.is_empty()
    }

    pub fn queue_len(&self) -> usize {
        self.queue.len()
    }

    /// Queues a message. It is encoded only when the connection is writable, so a turn of the core never pays for the
    /// copy.
    pub fn push(&mut self, message: Box<Message>) {
        self.queue.push_back(message);
    }

    pub fn push_heartbeat(&mut self) {
        self.encoder.heartbeat(&mut self.encoded);
    }

    /// Batches small messages into one chunk, and splits large messages.
    pub fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        self.stalled_ticks = 0;
        while self.encoded.len() < bytes_max
            && let Some(message) = self.queue.pop_front()
        {
            self.encoder.message(&message, &mut self.encoded);
        }
        let len = self.encoded.len().min(bytes_max);
        (len > 0).then(|| self.encoded.split_to(len).freeze())
    }

    /// Counts a timer tick. Returns true if the write timeout has expired.
    pub fn on_timer_tick(&mut self, settings: &Settings) -> bool {
        self.stalled_ticks += u64::from(!self.is_idle());
        settings.has_timed_out(settings.write_timeout, self.stalled_ticks)
    }
}
