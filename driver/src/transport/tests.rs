//! Tests of a single transport on a mock wire.
use super::{frame::Encoder, *};
use bytes::BytesMut;
use detcd_core::Span;
use detcd_proto::raftpb::{Entry, MessageType};

const ME: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);
const RESET: Failure = Failure::Other(std::borrow::Cow::Borrowed("reset"));

/// A [`Wire`] that records the transport's calls.
#[derive(Default)]
struct MockWire {
    now_ms: u64,
    wake: Option<Moment>,
    calls: Vec<String>,
}

impl Wire for MockWire {
    fn now(&self) -> Moment {
        Moment(self.now_ms * 1_000_000)
    }

    fn wake_at(&mut self, at: Moment) {
        self.wake = Some(at);
    }

    fn dial(&mut self, id: ConnectionId, url: &str, stream: Stream) {
        self.calls.push(format!("dial {} {url} {stream:?}", id.number));
    }

    fn post(&mut self, id: ConnectionId, url: &str, _: Bytes) {
        self.calls.push(format!("post {} {url}", id.number));
    }

    fn flush(&mut self, id: ConnectionId) {
        self.calls.push(format!("flush {}", id.number));
    }

    fn finish(&mut self, id: ConnectionId, last_bytes: Bytes) {
        self.calls.push(format!("finish {} with {} bytes", id.number, last_bytes.len()));
    }

    fn close(&mut self, id: ConnectionId) {
        self.calls.push(format!("close {}", id.number));
    }

    fn deliver(&mut self, arrival: PeerEvent) {
        self.calls.push(match arrival {
            PeerEvent::Message(message) => format!("message {}", message.index),
            PeerEvent::Linked(_) => "linked".into(),
            PeerEvent::Lost(_) => "lost".into(),
            PeerEvent::Gone(_) => "gone".into(),
            PeerEvent::Expelled(_) => "expelled".into(),
        });
    }

    fn note(&mut self, _: MemberId, _: Note<'_>) {}
}

impl Transport<MockWire> {
    #[track_caller]
    fn expect(&mut self, calls: &[&str]) {
        assert_eq!(std::mem::take(&mut self.wire().calls), calls);
    }

    /// Advances the clock to `ms`, running each tick that the transport requested.
    fn run_until(&mut self, ms: u64) {
        while let Some(at) = self.wire().wake.take_if(|at| at.0 <= ms * 1_000_000) {
            self.wire().now_ms = at.0.div_ceil(1_000_000);
            self.tick();
        }
        self.wire().now_ms = ms;
    }
}

fn id(number: u64) -> ConnectionId {
    ConnectionId { peer: PEER, number }
}

fn member(id: MemberId, urls: &[&str]) -> Member {
    let peer_urls = urls.iter().map(|url| url.to_string()).collect();
    Member { id, name: String::new(), peer_urls, client_urls: Vec::new(), is_learner: false }
}

fn sender(id: u64) -> Sender {
    Sender { id: MemberId(id), urls: vec!["a".into()] }
}

fn message(kind: MessageType, from: MemberId, to: MemberId, index: u64) -> Box<Message> {
    Box::new(Message { r#type: kind.into(), from: from.0, to: to.0, term: 3, index, ..Message::default() })
}

/// A transport whose connections 1 and 2 dial the peer.
fn dialling_transport(settings: Settings) -> Transport<MockWire> {
    let mut transport = Transport::new(ME, settings, MockWire::default());
    transport.set_peers(&[member(ME, &["me"]), member(PEER, &["a", "b"])], &[]);
    transport.expect(&["dial 1 a Append", "dial 2 a Message"]);
    transport
}

fn connected_transport(settings: Settings) -> Transport<MockWire> {
    let mut transport = dialling_transport(settings);
    transport.on_opened(id(1));
    transport.on_opened(id(2));
    transport.expect(&["linked"]);
    transport
}

#[test]
fn a_failed_dial_tries_the_next_url_after_the_redial_interval() {
    let mut transport = dialling_transport(Settings::default());
    transport.on_failed(id(1), &RESET);
    transport.on_failed(id(2), &RESET);
    transport.run_until(99);
    transport.expect(&["close 1", "close 2"]);
    transport.run_until(100);
    transport.expect(&["dial 3 b Append", "dial 4 b Message"]);
    transport.set_peers(&[member(PEER, &["a", "b"])], &[]);
    assert_eq!(transport.url(PEER), Some("b"), "the same URLs keep their order");
}

#[test]
fn a_broken_stream_is_dialled_again_immediately_at_the_same_url() {
    let mut transport = connected_transport(Settings::default());
    transport.run_until(500);
    transport.on_failed(id(1), &RESET);
    transport.expect(&["close 1", "dial 3 a Append"]);
    transport.on_received(id(2), &[0xff; 8]);
    transport.expect(&["close 2", "lost", "dial 4 a Message"]);
    transport.on_opened(id(1));
    transport.on_failed(id(2), &RESET);
    transport.expect(&[]);
}

#[test]
fn a_silent_stream_times_out_but_not_because_of_a_process_pause() {
    let mut transport = connected_transport(Settings::default());
    transport.wire().now_ms = 60_000;
    transport.tick();
    let mut frame = BytesMut::new();
    Encoder::new(Stream::Message).message(&message(MessageType::MsgVote, PEER, ME, 7), &mut frame);
    frame.iter().for_each(|byte| transport.on_received(id(2), &[*byte]));
    transport.on_received(id(1), &[0]);
    transport.run_until(65_000);
    transport.expect(&["message 7"]);
    transport.run_until(65_900);
    transport.expect(&["close 1", "dial 3 b Append", "close 2", "lost", "dial 4 b Message"]);
}

#[test]
fn appends_prefer_their_stream_then_the_other_stream_then_posts() {
    let mut transport = connected_transport(Settings::default());
    let append = || message(MessageType::MsgApp, ME, PEER, 1);
    transport.send(append());
    transport.expect(&["post 3 a"]);
    assert_eq!(transport.accept(&sender(2), ME, Stream::Message), Ok(id(4)));
    transport.send(append());
    transport.expect(&["flush 4"]);
    assert_eq!(transport.accept(&sender(2), ME, Stream::Append), Ok(id(5)));
    transport.send(append());
    transport.expect(&["flush 5"]);
    assert!(transport.next_chunk(id(4), 1000).is_some());
    transport.send(message(MessageType::MsgHeartbeat, ME, PEER, 0));
    transport.expect(&["flush 4"]);
    transport.accept(&sender(2), ME, Stream::Append).unwrap();
    transport.expect(&["close 5", "lost", "linked"]);
}

#[test]
fn posts_are_bounded_and_never_retried() {
    let mut transport =
        dialling_transport(Settings { posts_in_flight_max: 2, post_queue: 1, ..Settings::default() });
    (0..1000).for_each(|index| transport.send(message(MessageType::MsgProp, ME, PEER, index)));
    transport.expect(&["post 3 a", "post 4 a", "lost"]);
    transport.run_until(100);
    transport.on_failed(id(3), &RESET);
    transport.expect(&["close 3", "lost", "post 5 b"]);
    transport.on_posted(id(4));
    transport.on_failed(id(5), &Failure::Removed);
    transport.expect(&["close 4", "expelled", "close 5"]);
    assert_eq!(transport.links().next().unwrap().1.sent_failures.get(), 999);
}

#[test]
fn a_slow_stream_stays_and_a_stalled_stream_ends_after_the_write_timeout() {
    let mut transport = dialling_transport(Settings { stream_queue: 2, ..Settings::default() });
    let stream = transport.accept(&sender(2), ME, Stream::Append).unwrap();
    let mut large = message(MessageType::MsgApp, ME, PEER, 1);
    large.entries.push(Entry { data: Some(vec![0; 10_000].into()), ..Entry::default() });
    (0..3).for_each(|_| transport.send(large.clone()));
    transport.expect(&["flush 3", "lost"]);
    for second in (4..=40).step_by(4) {
        transport.run_until(second * 1000);
        assert_eq!(transport.next_chunk(stream, 100).unwrap().len(), 100);
    }
    transport.run_until(45_000);
    transport.expect(&[]);
    transport.run_until(45_900);
    transport.send(large);
    transport.expect(&["close 3", "lost", "post 4 a"]);
}

#[test]
fn an_idle_stream_has_three_heartbeats_in_five_seconds_whatever_the_read_timeout() {
    let mut transport = dialling_transport(Settings { read_timeout: Span::secs(60), ..Settings::default() });
    let stream = transport.accept(&sender(2), ME, Stream::Append).unwrap();
    let mut heartbeats = Vec::new();
    for ms in (0..=5_100).step_by(100) {
        transport.run_until(ms);
        heartbeats.extend(transport.next_chunk(stream, 100).unwrap_or_default());
    }
    assert_eq!(heartbeats, [0, 0, 0]);
}

#[test]
fn unknown_senders_become_peers_up_to_a_limit_and_former_peers_do_not() {
    let mut transport = connected_transport(Settings { learned_peers: 1, ..Settings::default() });
    transport.set_peers(&[], &[MemberId(5)]);
    transport.expect(&["close 1", "close 2", "lost"]);
    let mut accept = |id, receiver| transport.accept(&sender(id), receiver, Stream::Message).map(drop);
    assert_eq!(accept(2, ME), Err(Refusal::UnknownSender));
    assert_eq!(accept(1, ME), Err(Refusal::UnknownSender));
    assert_eq!(accept(5, ME), Err(Refusal::Removed));
    assert_eq!(accept(3, ME), Ok(()));
    assert_eq!(accept(3, MemberId(9)), Err(Refusal::WrongReceiver));
    assert_eq!(accept(4, ME), Err(Refusal::UnknownSender));
    transport.set_peers(&[member(MemberId(6), &["c"])], &[]);
    assert!(transport.is_peer(MemberId(3)), "an older member list does not remove a learned peer");
}

#[test]
fn a_shutdown_sends_the_queued_messages_and_leaves_no_timer() {
    let mut transport = connected_transport(Settings::default());
    transport.accept(&sender(2), ME, Stream::Message).unwrap();
    let last = message(MessageType::MsgTimeoutNow, ME, PEER, 0);
    let finish = format!("finish 3 with {} bytes", 8 + last.encoded_len());
    transport.send(last);
    transport.shutdown();
    transport.expect(&["flush 3", "close 1", "close 2", &finish, "lost"]);
    transport.run_until(1_000);
    assert_eq!(transport.wire().wake, None);
}
