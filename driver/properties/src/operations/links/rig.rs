//! A transport with one peer, on a wire that only records.
use bytes::Bytes;
use detcd_core::{Member, MemberId, Moment, SeededBugs, Span};
use detcd_driver::{
    PeerEvent,
    observe::meters::LinkMeters,
    transport::{ConnectionId, Failure, Note, Sender, Settings, Stream, Transport, Wire},
};
use detcd_proto::raftpb::Message;
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::property::{Checked, same};
use std::{mem::take, sync::Arc};

pub const ME: MemberId = MemberId(1);
pub const PEER: MemberId = MemberId(2);
pub const URLS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tape {
    pub now: u64,
    wake: Option<u64>,
    pub dials: Vec<(ConnectionId, String, Stream)>,
    pub posts: Vec<(ConnectionId, String, Bytes)>,
    pub flushes: Vec<ConnectionId>,
    pub opened: Vec<ConnectionId>,
    pub closed: Vec<ConnectionId>,
    pub last_bytes: Vec<u8>,
    pub messages: Vec<Message>,
    /// The link events for the core, and the notes for the log.
    pub news: Vec<&'static str>,
    pub last_failure: String,
}

impl Wire for Tape {
    fn now(&self) -> Moment {
        Moment(self.now)
    }

    fn wake_at(&mut self, at: Moment) {
        if self.wake.replace(at.0).is_some_and(|pending| pending < at.0) {
            self.news.push("timer postponed");
        }
    }

    fn dial(&mut self, id: ConnectionId, url: &str, stream: Stream) {
        self.opened.push(id);
        self.dials.push((id, url.into(), stream));
    }

    fn post(&mut self, id: ConnectionId, url: &str, body: Bytes) {
        self.opened.push(id);
        self.posts.push((id, url.into(), body));
    }

    fn flush(&mut self, id: ConnectionId) {
        self.flushes.push(id);
    }

    fn finish(&mut self, id: ConnectionId, last_bytes: Bytes) {
        self.last_bytes.extend(last_bytes);
        self.close(id);
    }

    fn close(&mut self, id: ConnectionId) {
        self.closed.push(id);
    }

    fn deliver(&mut self, arrival: PeerEvent) {
        self.news.push(match arrival {
            PeerEvent::Message(message) => return self.messages.push(*message),
            PeerEvent::Linked(_) => "linked",
            PeerEvent::Lost(_) => "lost",
            // The world judges it by the sockets.
            PeerEvent::Gone(_) => return,
            PeerEvent::Expelled(_) => "expelled",
        });
    }

    fn note(&mut self, _: MemberId, note: Note<'_>) {
        self.news.push(match note {
            Note::Added { is_learned: true, .. } => "learned",
            Note::Added { .. } => "added",
            Note::Removed => "removed",
            Note::StreamOpened { .. } => "opened",
            Note::StreamFailed { why, .. } => {
                self.last_failure = why.into();
                "failed"
            }
            Note::Active => "active",
            Note::Inactive => "inactive",
            Note::QueueFull { has_stream: true } => "stream full",
            Note::QueueFull { .. } => "posts full",
            Note::ReadTimeout => "read timeout",
            Note::WriteTimeout { .. } => "write timeout",
        });
    }
}

pub struct Rig {
    pub transport: Transport<Tape>,
    pub settings: Settings,
    pub meters: Arc<LinkMeters>,
}

pub fn member(id: MemberId, urls: &[&str]) -> Member {
    Member { id, peer_urls: urls.iter().map(|url| url.to_string()).collect(), ..founder(0) }
}

impl Rig {
    pub fn new(rng: &mut Rng, bugs: SeededBugs) -> Rig {
        let settings = Settings {
            stream_queue: 1 + rng.index(8),
            post_queue: 1 + rng.index(3),
            posts_in_flight_max: 1 + rng.index(3),
            learned_peers: rng.index(3),
            read_timeout: Span::millis(rng.between(3000, 9000)),
            write_timeout: Span::millis(rng.between(3000, 9000)),
            redial_interval: Span::millis(rng.between(10, 200)),
            report_interval: Span::millis(rng.between(10, 200)),
            bugs,
            ..Settings::default()
        };
        let mut transport = Transport::new(ME, settings, Tape::default());
        transport.set_peers(&[member(ME, &[]), member(PEER, &URLS)], &[]);
        transport.wire().news.clear();
        let meters = transport.links().next().map(|(_, meters, _)| meters).unwrap_or_default();
        Rig { transport, settings, meters }
    }

    pub fn tape(&mut self) -> &mut Tape {
        self.transport.wire()
    }

    /// Compares the news since the last call: each of `expected` whose condition holds.
    pub fn expect_news(&mut self, expected: &[(&str, bool)]) -> Checked {
        let expected = expected.iter().filter_map(|(news, is_due)| is_due.then_some(*news));
        same("events and notes", take(&mut self.tape().news), expected.collect())
    }

    /// Advances the time, with only the ticks that the transport asks for.
    pub fn wait(&mut self, ns: u64) -> Checked {
        let until = self.tape().now + ns;
        while let Some(at) = self.tape().wake.take_if(|at| *at <= until) {
            ensure!(at > self.tape().now, "the transport spins");
            self.tape().now = at;
            self.transport.tick();
        }
        self.tape().now = until;
        Ok(())
    }

    /// Takes the unanswered dial of a stream, with its URL.
    pub fn take_dial(&mut self, stream: Stream) -> Checked<(ConnectionId, String)> {
        let dials = &mut self.tape().dials;
        let (id, url, _) =
            dials.remove(dials.iter().position(|dial| dial.2 == stream).ok_or("a stream is not dialled")?);
        Ok((id, url))
    }

    /// Opens the first stream from the peer.
    pub fn open_inbound(&mut self, stream: Stream) -> Checked<ConnectionId> {
        let (id, _) = self.take_dial(stream)?;
        self.transport.on_opened(id);
        self.expect_news(&[("opened", true), ("active", true), ("linked", true)])?;
        ensure!(self.transport.links().all(|(_, _, is_linked)| is_linked), "an open stream is no link");
        Ok(id)
    }

    pub fn open_outbound(&mut self, stream: Stream) -> Checked<ConnectionId> {
        let accepted = self.transport.accept(&Sender { id: PEER, urls: Vec::new() }, ME, stream);
        self.tape().opened.extend(accepted);
        accepted.map_err(|refusal| format!("a peer is refused: {refusal:?}"))
    }

    /// Fails a connection with any class of failure. Returns whether the peer has expelled this member.
    pub fn fail(&mut self, id: ConnectionId, rng: &mut Rng) -> bool {
        let failure = if rng.coin() { Failure::Removed } else { Failure::Other("reset".into()) };
        self.transport.on_failed(id, &failure);
        match failure {
            Failure::Removed => true,
            Failure::Other(_) => false,
        }
    }

    /// Shuts down. Each connection must have been released once, and no timer may be left.
    pub fn finish(&mut self) -> Checked {
        self.ignores_late_events()?;
        let links = self.transport.links();
        let farewells =
            Vec::from_iter(links.flat_map(|(_, _, is_linked)| [("lost", is_linked), ("removed", true)]));
        self.transport.shutdown();
        self.transport.avoid_url(PEER, URLS[0]);
        self.transport.send(Box::new(Message { to: PEER.0, ..Message::default() }));
        self.expect_news(&farewells)?;
        same("the URL of a former peer", self.transport.url(PEER), None)?;
        self.ignores_late_events()?;
        self.wait(Settings::TIMEOUT.0)?;
        let Tape { mut opened, mut closed, wake, .. } = take(self.tape());
        opened.sort();
        closed.sort();
        same("released connections", closed, opened)?;
        same("the timer without peers", wake, None)
    }

    fn ignores_late_events(&mut self) -> Checked {
        let before = self.tape().clone();
        for &id in &before.closed {
            self.transport.on_opened(id);
            self.transport.on_received(id, &[0xff; 9]);
            self.transport.on_posted(id);
            self.transport.on_failed(id, &Failure::Other("late".into()));
            same("bytes for a closed connection", self.transport.next_chunk(id, 1), None)?;
        }
        same("the wire after events of closed connections", &*self.tape(), &before)
    }
}
