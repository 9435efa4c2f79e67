//! Streams in both directions, compared with a second implementation of etcd's framing.
use super::rig::{ME, PEER, Rig, URLS};
use detcd_core::MemberId;
use detcd_driver::transport::{MESSAGE_BYTES_MAX, Stream};
use detcd_proto::{
    Message as _,
    raftpb::{Entry, Message, MessageType},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};
use std::mem::take;

fn prefixed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u64).to_be_bytes(), bytes].concat()
}

pub fn heartbeat(stream: Stream) -> Vec<u8> {
    match stream {
        Stream::Append => vec![0],
        Stream::Message => prefixed(
            &Message { r#type: MessageType::MsgHeartbeat.into(), ..Message::default() }.encode_to_vec(),
        ),
    }
}

/// Messages with their frames. Most appends continue the previous append; the rest differ from that in one field.
fn draw(
    stream: Stream,
    from: MemberId,
    to: MemberId,
    count: usize,
    rng: &mut Rng,
) -> Vec<(Message, Vec<u8>)> {
    let (mut term, mut index) = (0, 0);
    let next = |_| {
        let kind = if stream == Stream::Message && rng.coin() {
            MessageType::MsgHeartbeat
        } else {
            MessageType::MsgApp
        };
        let (from, to, commit) = (from.0, to.0, rng.below(1000));
        let plain = Message {
            r#type: kind.into(),
            from,
            to,
            term,
            log_term: term,
            index,
            commit,
            ..Message::default()
        };
        let mut message = plain.clone();
        match rng.below(20) {
            0 => message.term += 1,
            1 => (message.term, message.log_term) = (term + 1, term + 1),
            2 => message.index += 1 + rng.below(500),
            3 => message.context = Some("context".into()),
            4 => message.snapshot = Some(Default::default()),
            5 => message.vote = 1,
            6 => message.reject = true,
            7 => message.reject_hint = 1,
            8 => message.responses.push(Message::default()),
            _ => {}
        }
        let continues = message == plain;
        (term, index) = (message.term, message.index + rng.below(3));
        let entry =
            |index| Entry { term, index, data: Some(vec![7; rng.index(20)].into()), ..Entry::default() };
        message.entries = (message.index + 1..=index).map(entry).collect();
        let frame = match stream {
            Stream::Append if continues => {
                let entries =
                    Vec::from_iter(message.entries.iter().flat_map(|entry| prefixed(&entry.encode_to_vec())));
                [&[1][..], &(index - message.index).to_be_bytes(), &entries, &commit.to_be_bytes()].concat()
            }
            Stream::Append => [vec![2], prefixed(&message.encode_to_vec())].concat(),
            Stream::Message => prefixed(&message.encode_to_vec()),
        };
        (message, frame)
    };
    (0..count).map(next).collect()
}

/// A broken frame, and the words that the log must have for it.
fn draw_broken(stream: Stream, rng: &mut Rng) -> (Vec<u8>, &'static str) {
    let header = match (stream, rng.below(3)) {
        (Stream::Message, _) => Vec::new(),
        (Stream::Append, 0) => return (vec![rng.between(3, 255) as u8], "unknown frame kind"),
        (Stream::Append, 1) => [&[1][..], &1u64.to_be_bytes()].concat(),
        (Stream::Append, _) => vec![2],
    };
    if rng.coin() {
        ([&header[..], &rng.pick(&[MESSAGE_BYTES_MAX + 1, u64::MAX]).to_be_bytes()].concat(), "too long")
    } else {
        ([header, prefixed(&[0xff]), vec![0; 8]].concat(), "invalid message")
    }
}

fn appends<'a>(messages: impl Iterator<Item = &'a Message>) -> u64 {
    messages.filter(|message| message.r#type() == MessageType::MsgApp).count() as u64
}

/// The messages that fit into the queue leave byte for byte, at the latest when the link closes.
pub fn send(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let (stream, room) = (*rng.pick(&Stream::ALL), rig.settings.stream_queue);
    // Appends prefer their own stream, and a new stream replaces its predecessor.
    rig.open_outbound(Stream::Message)?;
    let id = rig.open_outbound(stream)?;
    let sent = draw(stream, ME, PEER, room + rng.index(2), rng);
    sent.iter().for_each(|(message, _)| rig.transport.send(Box::new(message.clone())));
    rig.expect_news(&[("stream full", sent.len() > room), ("lost", sent.len() > room)])?;
    same("flushes", take(&mut rig.tape().flushes), vec![id])?;
    let (expected, mut bytes) =
        (Vec::from_iter(sent[..room].iter().flat_map(|(_, frame)| frame.clone())), Vec::new());
    for _ in 0..rng.below(10) {
        let bytes_max = 1 + rng.index(100);
        let chunk = rig.transport.next_chunk(id, bytes_max).unwrap_or_default();
        same("the length of a chunk", chunk.len(), bytes_max.min(expected.len() - bytes.len()))?;
        bytes.extend(chunk);
    }
    same(
        "metered bytes, appends and failures",
        [rig.meters.sent_bytes.get(), rig.meters.sent_appends.get(), rig.meters.sent_failures.get()],
        [bytes.len() as u64, appends(sent.iter().map(|(message, _)| message)), (sent.len() - room) as u64],
    )?;
    if rng.permille(300) {
        rig.wait(rig.settings.report_interval.0)?;
        let is_expelled = rig.fail(id, rng);
        same("the last closed connection", rig.tape().closed.last(), Some(&id))?;
        return rig.expect_news(&[("expelled", is_expelled), ("lost", bytes != expected)]);
    }
    rig.transport.set_peers(&[], &[]);
    bytes.append(&mut rig.tape().last_bytes);
    same("the bytes of a stream", bytes, expected)?;
    rig.expect_news(&[("removed", true)])
}

/// A message is delivered with its last byte. A broken frame closes the stream, which is dialled again.
pub fn receive(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let stream = *rng.pick(&Stream::ALL);
    let id = rig.open_inbound(stream)?;
    let (mut bytes, mut ends, mut expected) = (Vec::new(), Vec::new(), Vec::new());
    for (message, frame) in draw(stream, PEER, ME, 6, rng) {
        bytes.extend(heartbeat(stream).repeat(rng.index(2)));
        if stream == Stream::Message && rng.coin() {
            bytes.extend(prefixed(&Message { to: ME.0 + 7, ..message.clone() }.encode_to_vec()));
        }
        bytes.extend(frame);
        ends.push(bytes.len());
        expected.push(message);
    }
    let mut fed = 0;
    for piece in bytes.chunks(1 << rng.below(8)) {
        rig.transport.on_received(id, piece);
        fed += piece.len();
        same("complete messages", rig.tape().messages.len(), ends.partition_point(|end| *end <= fed))?;
    }
    same(
        "metered bytes and appends",
        [rig.meters.received_bytes.get(), rig.meters.received_appends.get()],
        [fed as u64, appends(expected.iter())],
    )?;
    same("messages", take(&mut rig.tape().messages), expected)?;
    if rng.permille(300) {
        // The largest length and the largest entry count only wait for more bytes.
        match stream {
            Stream::Message => rig.transport.on_received(id, &MESSAGE_BYTES_MAX.to_be_bytes()),
            Stream::Append => rig.transport.on_received(id, &[&[1][..], &u64::MAX.to_be_bytes()].concat()),
        }
        return rig.expect_news(&[]);
    }
    let (broken, reason) = draw_broken(stream, rng);
    rig.transport.on_received(id, &[broken, bytes].concat());
    rig.expect_news(&[("failed", true), ("inactive", true), ("lost", true)])?;
    ensure!(
        rig.tape().last_failure.contains(reason),
        "`{}` does not say `{reason}`",
        rig.tape().last_failure
    );
    same("messages after a broken frame", rig.tape().messages.len(), 0)?;
    same("metered failures", [rig.meters.received_failures.get(), rig.meters.disconnects.get()], [1, 1])?;
    rig.wait(rig.settings.redial_interval.0)?;
    same("the URL after a broken frame", &*rig.take_dial(stream)?.1, URLS[0])
}
