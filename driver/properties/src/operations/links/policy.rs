//! Models of the transport's queues, redials, timeouts and admission of peers.
use super::{
    frames::heartbeat,
    rig::{ME, PEER, Rig, URLS, member},
};
use detcd_core::MemberId;
use detcd_driver::transport::{Refusal, Sender, Settings, Stream};
use detcd_proto::{
    Message as _,
    raftpb::{Message, MessageType},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};
use std::{
    collections::{BTreeSet, VecDeque},
    mem::take,
};

/// Without a stream, each message is posted once and in order, or reported as lost.
pub fn posts(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let (settings, is_linked) = (rig.settings, rng.coin());
    if is_linked {
        rig.open_inbound(Stream::Message)?;
    }
    let (mut queue, mut in_flight) = (VecDeque::new(), Vec::new());
    let (mut url, mut next_report, mut losses, mut bytes) = (0, 0, 0, 0);
    for index in 0..16 {
        rig.wait(rng.below(2) * settings.report_interval.0 / 2)?;
        let (mut is_full, mut has_failed, mut is_expelled) = (false, false, false);
        if in_flight.is_empty() || rng.permille(650) {
            let message = Message { to: PEER.0, index, ..Message::default() };
            is_full = queue.len() == settings.post_queue;
            queue.extend((!is_full).then(|| message.encode_to_vec()));
            rig.transport.send(Box::new(message));
        } else {
            let (id, used, len) = in_flight.swap_remove(rng.index(in_flight.len()));
            has_failed = rng.coin();
            if has_failed {
                is_expelled = rig.fail(id, rng);
                url = (url + usize::from(used == url)) % URLS.len();
            } else {
                rig.transport.on_posted(id);
                bytes += len;
            }
        }
        losses += u64::from(is_full || has_failed);
        let reports = (is_full || has_failed) && rig.tape().now >= next_report;
        if reports {
            next_report = rig.tape().now + settings.report_interval.0;
        }
        rig.expect_news(&[
            ("expelled", is_expelled),
            ("posts full", is_full),
            ("lost", reports),
            ("linked", reports && is_linked),
        ])?;
        let posts = take(&mut rig.tape().posts);
        same("new posts", posts.len(), queue.len().min(settings.posts_in_flight_max - in_flight.len()))?;
        for (id, used, body) in posts {
            same("a post", (&*used, Some(body.to_vec())), (URLS[url], queue.pop_front()))?;
            in_flight.push((id, url, body.len() as u64));
        }
    }
    same(
        "metered bytes and failures",
        [rig.meters.sent_bytes.get(), rig.meters.sent_failures.get()],
        [bytes, losses],
    )
}

/// A failed dial moves on to the next URL after exactly the redial interval, and each new reason is logged once.
pub fn redials(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let (stream, mut urls, mut last_failure) = (*rng.pick(&Stream::ALL), URLS, None);
    for _ in 0..6 {
        let (id, url) = rig.take_dial(stream)?;
        same("the dialled URL", (&*url, rig.transport.url(PEER)), (urls[0], Some(urls[0])))?;
        // Bytes before the response belong to no stream.
        rig.transport.on_received(id, &[0xff; 9]);
        let opens = rng.permille(300);
        if opens {
            rig.transport.on_opened(id);
        }
        rig.expect_news(&[("opened", opens), ("active", opens), ("linked", opens)])?;
        let is_expelled = rig.fail(id, rng);
        let is_new = last_failure.replace(is_expelled) != Some(is_expelled) || opens;
        rig.expect_news(&[
            ("expelled", is_expelled),
            ("failed", is_new),
            ("inactive", opens),
            ("lost", opens),
        ])?;
        urls.rotate_left(usize::from(!opens));
        let avoided = rng.index(urls.len());
        rig.transport.avoid_url(PEER, urls[avoided]);
        urls.rotate_left(usize::from(avoided == 0));
        rig.transport.set_peers(&[member(PEER, &URLS)], &[]);
        rig.wait(rig.settings.redial_interval.0 - 1)?;
        ensure!(rig.take_dial(stream).is_err(), "a stream is dialled within the redial interval");
        rig.wait(1)?;
    }
    // As in etcd, an update can leave a member without URLs.
    rig.transport.set_peers(&[member(PEER, &[])], &[]);
    rig.transport.send(Box::new(Message { to: PEER.0, ..Message::default() }));
    rig.expect_news(&[("lost", true)])?;
    let (id, _) = rig.take_dial(stream)?;
    let is_expelled = rig.fail(id, rng);
    rig.wait(rig.settings.redial_interval.0)?;
    rig.transport.set_peers(&[member(PEER, &["new"]), member(MemberId(3), &[])], &[]);
    same("the dialled URL", &*rig.take_dial(stream)?.1, "new")?;
    rig.expect_news(&[
        ("expelled", is_expelled),
        ("failed", last_failure != Some(is_expelled)),
        ("added", true),
    ])
}

/// Heartbeats keep an idle stream open. A stalled stream closes after its timeout, and not before.
pub fn timeouts(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let (stream, reads) = (*rng.pick(&Stream::ALL), rng.coin());
    let id = if reads { rig.open_inbound(stream)? } else { rig.open_outbound(stream)? };
    let interval_ns = rig.settings.read_timeout.min(Settings::TIMEOUT).0 / 3;
    rig.wait(rng.below(interval_ns / 2))?;
    for _ in 0..rng.between(1, 16) {
        rig.wait(interval_ns)?;
        if reads {
            rig.transport.on_received(id, &heartbeat(stream));
        } else {
            same("flushes of an idle stream", take(&mut rig.tape().flushes), vec![id])?;
            same("a heartbeat", rig.transport.next_chunk(id, usize::MAX), Some(heartbeat(stream).into()))?;
        }
    }
    if !reads && rng.coin() {
        // A slow connection is not stalled.
        let context = Some(vec![0; 20].into());
        let kind = if stream == Stream::Append { MessageType::MsgApp } else { MessageType::MsgHeartbeat };
        rig.transport.send(Box::new(Message {
            r#type: kind.into(),
            to: PEER.0,
            context,
            ..Message::default()
        }));
        for bytes_max in [1; 12].into_iter().chain([usize::MAX]) {
            rig.wait(interval_ns)?;
            ensure!(rig.transport.next_chunk(id, bytes_max).is_some(), "a slow stream is closed");
        }
    }
    // Timeouts are rounded down to timer ticks, of which a heartbeat interval has two.
    let timeout = if reads { rig.settings.read_timeout } else { rig.settings.write_timeout };
    rig.wait(timeout.0 - interval_ns / 2)?;
    rig.expect_news(&[])?;
    rig.wait(2 * interval_ns)?;
    rig.expect_news(&[
        ("write timeout", !reads),
        ("read timeout", reads),
        ("failed", reads),
        ("inactive", reads),
        ("lost", true),
    ])?;
    same("the URL after a timeout", rig.transport.url(PEER), Some(URLS[usize::from(reads)]))?;
    same("closed connections", &rig.tape().closed[..], &[id])
}

/// Requests of members, former and removed members and strangers get each refusal where it is due.
pub fn admission(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let (former, removed) = (MemberId(3), MemberId(4));
    rig.transport.set_peers(&[PEER, former].map(|id| member(id, &URLS)), &[]);
    rig.transport.set_peers(&[member(PEER, &URLS)], &[removed]);
    rig.expect_news(&[("added", true), ("removed", true)])?;
    let (mut peers, mut bytes) = (BTreeSet::from([PEER]), 0);
    for _ in 0..12 {
        let (id, to) = (MemberId(1 + rng.below(7)), if rng.permille(800) { ME } else { former });
        let sender = Sender { id, urls: member(id, &URLS[..rng.index(3)]).peer_urls };
        let mut learns = id > removed && !sender.urls.is_empty() && peers.len() <= rig.settings.learned_peers;
        let (is_post, is_malformed) = (rng.coin(), rng.permille(200));
        let refusals = [
            (Refusal::Malformed, is_post && is_malformed),
            (Refusal::Removed, id == removed),
            (Refusal::UnknownSender, !is_post && !learns && !peers.contains(&id)),
            (Refusal::WrongReceiver, to != ME),
        ];
        let expected = refusals.into_iter().find_map(|(refusal, is_due)| is_due.then_some(refusal));
        let refusal = if is_post {
            let message = Message { from: id.0, to: to.0, ..Message::default() };
            let body = if is_malformed { vec![0xff] } else { message.encode_to_vec() };
            let sender = rng.coin().then_some(&sender);
            learns &= sender.is_some() && expected.is_none();
            bytes += if id == PEER && !is_malformed { body.len() as u64 } else { 0 };
            let refusal = rig.transport.accept_post(sender, body.into()).err();
            same("the posted message", rig.tape().messages.pop(), expected.is_none().then_some(message))?;
            refusal
        } else {
            let accepted = rig.transport.accept(&sender, to, *rng.pick(&Stream::ALL));
            rig.tape().opened.extend(accepted);
            accepted.err()
        };
        same("the refusal", refusal, expected)?;
        rig.expect_news(&[("learned", learns && peers.insert(id))])?;
        same("the peers", &rig.transport.links().map(|(id, ..)| id).collect(), &peers)?;
    }
    same("metered bytes", rig.meters.received_bytes.get(), bytes)
}
