//! The transport's `Wire`. It only records what the transport asks for: the transport runs inside the world's lock, and the
//! world carries out the commands afterwards.
use bytes::Bytes;
use detcd_core::{MemberId, Moment};
use detcd_driver::{
    PeerEvent,
    transport::{ConnectionId, Note, Stream, Wire},
};
use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct SimWire {
    /// The world's time. Faults of a member's clock do not reach its links.
    pub now: u64,
    pub commands: VecDeque<Command>,
}

pub(crate) enum Command {
    WakeAt(u64),
    Dial(ConnectionId, String, Stream),
    Post(ConnectionId, String, Bytes),
    Flush(ConnectionId),
    Finish(ConnectionId, Bytes),
    Close(ConnectionId),
    Deliver(PeerEvent),
    Dropped(MemberId, &'static str),
    Count(&'static str),
}

impl Wire for SimWire {
    fn now(&self) -> Moment {
        Moment(self.now)
    }

    fn wake_at(&mut self, at: Moment) {
        self.commands.push_back(Command::WakeAt(at.0));
    }

    fn dial(&mut self, id: ConnectionId, url: &str, stream: Stream) {
        self.commands.push_back(Command::Dial(id, url.to_owned(), stream));
    }

    fn post(&mut self, id: ConnectionId, url: &str, body: Bytes) {
        self.commands.push_back(Command::Post(id, url.to_owned(), body));
    }

    fn flush(&mut self, id: ConnectionId) {
        self.commands.push_back(Command::Flush(id));
    }

    fn finish(&mut self, id: ConnectionId, last_bytes: Bytes) {
        self.commands.push_back(Command::Finish(id, last_bytes));
    }

    fn close(&mut self, id: ConnectionId) {
        self.commands.push_back(Command::Close(id));
    }

    fn deliver(&mut self, arrival: PeerEvent) {
        self.commands.push_back(Command::Deliver(arrival));
    }

    fn note(&mut self, peer: MemberId, note: Note<'_>) {
        self.commands.push_back(match note {
            Note::Added { is_learned: true, .. } => {
                Command::Count("net: peer met that the log does not name yet")
            }
            Note::QueueFull { has_stream: true } => Command::Dropped(peer, "net: buffer full"),
            Note::QueueFull { has_stream: false } => Command::Dropped(peer, "net: too many posts"),
            Note::ReadTimeout => Command::Count("net: read timeout"),
            Note::WriteTimeout { .. } => Command::Count("net: write timeout"),
            Note::Added { .. }
            | Note::Removed
            | Note::StreamOpened { .. }
            | Note::StreamFailed { .. }
            | Note::Active
            | Note::Inactive => return,
        });
    }
}
