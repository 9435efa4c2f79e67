//! A stream that this member dials. It carries the peer's messages to this member.
use super::{
    ConnectionId, LinkContext, LinkMeters, Note, Stream, Wire,
    frame::{Decoder, FrameError},
};
use crate::PeerEvent;
use detcd_core::{MemberId, Moment, seeded};
use detcd_proto::raftpb::MessageType;

pub struct Reader {
    stream: Stream,
    connection: Option<Connection>,
    /// The earliest moment for the next dial.
    next_dial: Moment,
    /// The last failure reported since the stream was last open, to suppress repeated log lines.
    last_failure: String,
}

pub struct Connection {
    id: ConnectionId,
    pub url: String,
    /// The stream's decoder; `None` until the peer has accepted the stream.
    decoder: Option<Decoder>,
    idle_ticks: u64,
}

impl Connection {
    pub fn is_open(&self) -> bool {
        self.decoder.is_some()
    }
}

impl Reader {
    pub fn new(stream: Stream) -> Reader {
        Reader { stream, connection: None, next_dial: Moment(0), last_failure: String::new() }
    }

    pub fn id(&self) -> Option<ConnectionId> {
        self.connection.as_ref().map(|connection| connection.id)
    }

    pub fn is_open(&self) -> bool {
        self.connection.as_ref().is_some_and(Connection::is_open)
    }

    /// Dials unless there is a connection, now or as soon as the redial interval permits.
    pub fn dial<W: Wire>(&mut self, local: &mut LinkContext<W>, peer: MemberId, url: &str) {
        if self.connection.is_some() {
            return;
        }
        let now = local.wire.now();
        if now < self.next_dial {
            return local.wake_by(self.next_dial);
        }
        self.next_dial = now + local.settings.redial_interval;
        let id = local.new_connection(peer);
        self.connection = Some(Connection { id, url: url.to_owned(), decoder: None, idle_ticks: 0 });
        local.wire.dial(id, url, self.stream);
    }

    pub fn open<W: Wire>(&mut self, local: &mut LinkContext<W>) {
        // Not simulated: a missing connection; the caller has found this reader by its connection's ID.
        let Some(Connection { id, url, decoder, .. }) = &mut self.connection else { return };
        *decoder = Some(Decoder::new(self.stream, id.peer, local.me));
        self.last_failure.clear();
        local.wire.note(id.peer, Note::StreamOpened { stream: self.stream, url });
    }

    pub fn receive<W: Wire>(
        &mut self,
        local: &mut LinkContext<W>,
        meters: &LinkMeters,
        bytes: &[u8],
    ) -> Result<(), FrameError> {
        let Some(Connection { decoder: Some(decoder), idle_ticks, .. }) = &mut self.connection else {
            return Ok(());
        };
        *idle_ticks = 0;
        meters.received_bytes.add(bytes.len() as u64);
        decoder.feed(bytes);
        while let Some(message) = decoder.next()? {
            if message.to == local.me.0 {
                meters.received_appends.add(u64::from(message.r#type() == MessageType::MsgApp));
                local.wire.deliver(PeerEvent::Message(Box::new(message)));
            }
        }
        Ok(())
    }

    /// Counts a timer tick. Returns the connection's ID if its read timeout has expired.
    pub fn on_timer_tick<W>(&mut self, local: &LinkContext<W>) -> Option<ConnectionId> {
        let connection = self.connection.as_mut().filter(|connection| connection.is_open())?;
        connection.idle_ticks += 1;
        let settings = &local.settings;
        let is_silent = settings.has_timed_out(settings.read_timeout, connection.idle_ticks);
        seeded!(is_silent, settings.bugs, SilentStreamStays = false).then_some(connection.id)
    }

    /// Closes the connection and returns it.
    pub fn fail<W: Wire>(&mut self, local: &mut LinkContext<W>, reason: &str) -> Option<Connection> {
        // Not simulated: a missing connection; the caller has found this reader by its connection's ID.
        let connection = self.connection.take()?;
        local.wire.close(connection.id);
        if self.last_failure != reason {
            reason.clone_into(&mut self.last_failure);
            let note = Note::StreamFailed { stream: self.stream, url: &connection.url, why: reason };
            local.wire.note(connection.id.peer, note);
        }
        Some(connection)
    }
}
