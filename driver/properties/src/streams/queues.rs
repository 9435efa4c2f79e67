//! Random operations on the queues and signals between tasks, against sequential models.
use super::executor::{Executor, Parker, Task, check_waiters};
use bytes::Bytes;
use detcd_core::{
    ClientError, Input, Limits, Moment, Reply, StateUpdate,
    fair_order::ShareKey,
    watch::{SharedReply, StreamCloseReason},
};
use detcd_core_properties::watches::history::History;
use detcd_driver::{
    load::fair_queue::{Bid, Claim, FairQueue},
    runtime::pipe::{self, BrokenPipe},
    sync::{
        mailbox::{Mailbox, PushError},
        pending_requests::{PendingRequests, ReplyDelivery, Timing, TurnTimes},
        retired_updates::RetiredUpdates,
    },
    watch::outbox::{Outbox, OutboxItem},
};
use detcd_testkit::property::{Checked, Context, Property, same};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::{Wake as _, Waker},
};

pub const PROPERTY: Property = Property {
    name: "task-queues",
    rule: "queues between tasks keep their order and their bounds, and wake every task that can progress",
    share: 10,
    expected: &["task-queues: a busy reader yields"],
    play: |context| {
        [mailbox, requests, outbox, pipe, retired_updates, fair_queue]
            .iter()
            .try_for_each(|script| script(context))
    },
};

fn mailbox(context: &mut Context) -> Checked {
    let (limit, pushes) = (1 + context.rng.index(8), *context.rng.pick(&[200, 400, 700]));
    let (mailbox, mut queue, mut reader) =
        (Mailbox::bounded(limit), VecDeque::new(), Arc::<Parker>::default());
    let (mut threshold, mut streak, mut is_closed, mut deferred) = (0, 0, false, None);
    for item in 0..200 {
        let (rng, mut must_wake) = (&mut context.rng, false);
        if rng.permille(pushes) {
            let (kind, can_wait) = (rng.index(4), rng.coin());
            let pushed = match kind {
                0 => mailbox.push_urgent(item).map(|()| None),
                1 => mailbox.push(item).map(|()| None),
                _ => mailbox.push_deferred(item, can_wait),
            };
            let is_full = queue.len() >= if kind == 0 { 2 * limit } else { limit };
            let error = is_closed.then_some(PushError::Closed).or(is_full.then_some(PushError::Full));
            same("the error of a push", pushed.as_ref().err(), error.as_ref())?;
            let Ok(waker) = pushed else { continue };
            queue.push_back(item);
            let may_wait = can_wait && queue.len() <= threshold.min(limit / 2);
            ensure!(waker.is_none() || !may_wait && deferred.is_none(), "a needless wake-up splits a batch");
            deferred = deferred.or(waker);
            must_wake = kind < 2 || !may_wait && deferred.is_none();
        } else {
            match rng.below(12) {
                0 => {
                    threshold = rng.index(6);
                    mailbox.set_wake_threshold(threshold);
                }
                1 => {
                    let expected =
                        queue.front().copied().filter(|item| item % 2 == 0).and_then(|_| queue.pop_front());
                    same("a conditional pop", mailbox.pop_if(|item| item % 2 == 0), expected)?;
                }
                2 if item > 170 => {
                    mailbox.close();
                    (is_closed, must_wake) = (true, true);
                }
                2 => reader = Arc::default(),
                3 | 4 => must_wake = deferred.take().map(Waker::wake).is_some() && !queue.is_empty(),
                _ => {
                    let (mut batch, max) = (Vec::new(), 1 + rng.index(2));
                    // A timer can wake the reader at any time.
                    reader.wake_by_ref();
                    let is_open = reader.poll(|cx| mailbox.poll_batch(cx, &mut batch, max))?;
                    if queue.is_empty() {
                        same(
                            "an empty mailbox",
                            (is_open, reader.is_parked()),
                            (is_closed.then_some(false), !is_closed),
                        )?;
                    } else if is_open.is_none() {
                        ensure!(streak >= 8 && !reader.is_parked(), "a reader waits after {streak} batches");
                        context.count("task-queues: a busy reader yields");
                    } else {
                        same(
                            "a batch",
                            (is_open, batch),
                            (Some(true), queue.drain(..max.min(queue.len())).collect()),
                        )?;
                    }
                    streak = if is_open == Some(true) { streak + 1 } else { 0 };
                    ensure!(streak <= 24, "a busy reader never yields");
                }
            }
        }
        ensure!(!must_wake || !reader.is_parked(), "the reader of a mailbox is not woken");
        same("queued items", mailbox.len(), queue.len())?;
    }
    Ok(())
}

/// A caller gets only its own reply, however often its slot was used before.
fn requests(Context { rng, .. }: &mut Context) -> Checked {
    let inbox = Mailbox::bounded(1);
    let pending = PendingRequests::new(inbox.clone(), Waker::wake);
    let drained = pending.drained();
    let (mut callers, mut tickets, mut waiters, mut is_closed) =
        (BTreeMap::new(), Vec::new(), Vec::new(), false);
    for step in 1..50 {
        let (now, recent) = (Moment(step), tickets.iter().rev().nth(rng.index(3)).copied());
        match (rng.below(8), recent) {
            (0, Some(ticket)) => drop(callers.remove(&ticket)),
            (1, Some(ticket)) => {
                pending.mark_dequeued([ticket].into_iter(), now);
                callers.entry(ticket).and_modify(|(_, dequeued_at)| *dequeued_at = now);
            }
            (2 | 3, Some(ticket)) => {
                let response_turn = TurnTimes { started_at: now, ended_at: now };
                match (pending.resolve(ticket, Ok(Reply::ReadPoint), response_turn), callers.remove(&ticket))
                {
                    (ReplyDelivery::Abandoned(_), None) => {}
                    (ReplyDelivery::Delivered(Some(waker)), Some((mut caller, dequeued_at))) => {
                        waker.wake();
                        same(
                            "a reply",
                            Task::poll(&mut caller)?,
                            Some((Ok(Reply::ReadPoint), Timing { dequeued_at, response_turn })),
                        )?;
                    }
                    _ => return Err(format!("the reply to {ticket:?} is misdirected")),
                }
            }
            (4, _) if step > 30 => {
                is_closed = true;
                if rng.coin() {
                    pending.close();
                } else {
                    pending.stop(&ClientError::Timeout);
                    while let Some((_, (mut caller, _))) = callers.pop_first() {
                        same(
                            "a stopped request",
                            caller.poll()?.map(|(outcome, _)| outcome),
                            Some(Err(ClientError::Timeout)),
                        )?;
                    }
                }
            }
            (4, _) => waiters.push(Task::new(drained.wait())),
            _ => {
                let mut caller = Task::new(pending.request_timed(|ticket| Input::ReadPoint { ticket }));
                same(
                    "a new request",
                    caller.poll()?.map(|(outcome, _)| outcome),
                    is_closed.then_some(Err(ClientError::Stopped)),
                )?;
                if let Some(Input::ReadPoint { ticket }) = inbox.pop_if(|_| true) {
                    ensure!(!tickets.contains(&ticket), "{ticket:?} is issued twice");
                    tickets.push(ticket);
                    callers.insert(ticket, (caller, Moment(0)));
                }
            }
        }
        same("requests in flight", pending.in_flight(), callers.len())?;
        check_waiters("the requests are drained", &mut waiters, is_closed && callers.is_empty())?;
    }
    Ok(())
}

fn outbox(Context { rng, .. }: &mut Context) -> Checked {
    let (replies_max, ids_max, controls_max) = (1 + rng.index(4), 1 + rng.index(8), 1 + rng.index(3));
    let limits = Limits::default().with(|it| {
        it.watch.unread_answers = controls_max;
        it.watch.unread_bytes = ids_max * size_of::<i64>();
    });
    let (outbox, reader) =
        (Outbox::new(replies_max, &limits, Arc::default(), None, None), Arc::<Parker>::default());
    // The number of watch IDs in each reply; `None` for the response to a request.
    let mut queue = VecDeque::<Option<usize>>::new();
    let (mut writers, mut is_closed, mut hub_waits) = (Vec::new(), false, false);
    for step in 0..60 {
        match rng.below(8) {
            0 | 1 => {
                let ids = 1 + rng.index(2);
                let reply = SharedReply {
                    watch_ids: vec![0; ids],
                    revision: 1,
                    events: Default::default(),
                    fragment: false,
                };
                let has_room = queue.iter().flatten().count() < replies_max
                    && queue.iter().flatten().sum::<usize>() < ids_max;
                let is_accepted =
                    outbox.push_events(reply, None).map(|reader| reader.map(Waker::wake)).is_ok();
                same("an outbox accepts events", is_accepted, has_room && !is_closed)?;
                queue.extend(is_accepted.then_some(Some(ids)));
                hub_waits |= !is_accepted;
            }
            2 | 3 => {
                outbox.push_control(Default::default());
                queue.extend((!is_closed).then_some(None));
                writers.push(Task::new(outbox.wait_for_room()));
            }
            4 if step > 45 => {
                outbox.end(StreamCloseReason(ClientError::NoLeader));
                is_closed = true;
            }
            _ => match (reader.poll(|cx| outbox.poll_next(cx))?, queue.pop_front()) {
                (Some(OutboxItem::Reply { has_room_again, .. }), Some(_)) => {
                    ensure!(hub_waits || !has_room_again, "a hub is notified without a refusal");
                    hub_waits &= !has_room_again;
                }
                (Some(OutboxItem::End(ClientError::NoLeader)), None) if is_closed => {}
                (None, None) if !is_closed => ensure!(!hub_waits, "a hub waits for an empty outbox"),
                _ => return Err("an outbox loses a reply or its end".into()),
            },
        }
        same("queued replies", outbox.len(), queue.len())?;
        let has_room = queue.iter().filter(|ids| ids.is_none()).count() < controls_max;
        check_waiters("a request has room", &mut writers, has_room || is_closed)?;
    }
    Ok(())
}

/// A writer runs ahead by exactly the capacity, and each side learns when the other is gone.
fn pipe(Context { rng, .. }: &mut Context) -> Checked {
    let (capacity, chunks, reads, finishes) = (1 + rng.index(3), rng.index(7), rng.index(8), rng.coin());
    let ((mut writer, mut reader), parker) = (pipe::pipe(capacity), Arc::<Parker>::default());
    let chunk = |number: usize| Bytes::from(number.to_string());
    let mut writing = Task::new(async move {
        for number in 0..chunks {
            writer.push(chunk(number)).await?;
        }
        if finishes {
            writer.finish();
        }
        Ok(())
    });
    same("an empty pipe", parker.poll(|cx| reader.poll_pull(cx))?, None)?;
    let mut written = writing.poll()?;
    for read in 0..reads {
        same("the result of a pipe's writer", written, (chunks <= read + capacity).then_some(Ok(())))?;
        let expected = if read < chunks || finishes {
            Ok((read < chunks).then(|| chunk(read)))
        } else {
            Err(BrokenPipe)
        };
        same("a chunk", parker.poll(|cx| reader.poll_pull(cx))?, Some(expected))?;
        if written.is_none() {
            written = writing.poll()?;
        }
    }
    drop(reader);
    ensure!(
        written.is_some() || writing.poll()? == Some(Err(BrokenPipe)),
        "a pipe's writer outlives its reader"
    );
    Ok(())
}

/// The core's thread frees cheap updates and a worker frees expensive updates. Few stay pinned.
fn retired_updates(Context { rng, bugs, .. }: &mut Context) -> Checked {
    let limits = Limits::default().with(|it| {
        it.store.apply_slice_records = 4;
        it.store.upkeep = 2;
    });
    let (rt, mut history, mut retired) =
        (Executor::default(), History::new(*bugs, rng), RetiredUpdates::new(&limits));
    let (mut latest, mut readers) = (Arc::new(history.update()), Vec::new());
    let is_large = |update: &StateUpdate| {
        update.is_from_snapshot || update.changes.len() > 2 * limits.store.apply_slice_records
    };
    for _ in 0..8 {
        history.write(rng);
        let mut next = StateUpdate {
            is_from_snapshot: rng.permille(50),
            tally: latest.tally.clone(),
            ..history.update()
        };
        let (has_compacted, is_read) = (rng.permille(100), rng.coin());
        Arc::make_mut(&mut next.tally).compacted_records += if has_compacted { 1000 } else { 1 };
        let (is_expensive, replaced) =
            (is_large(&latest) || is_large(&next) || has_compacted, Arc::downgrade(&latest));
        readers.extend(is_read.then(|| latest.clone()));
        retired.add(&rt, latest, &next);
        retired.free_unused();
        same(
            "an update outlives its turn",
            replaced.strong_count() > usize::from(is_read),
            is_expensive || is_read,
        )?;
        same("a worker frees an update", rt.step("", rng)?.is_some(), is_expensive)?;
        ensure!(
            readers.iter().filter(|update| Arc::strong_count(update) > 1).count() <= 2,
            "old views stay pinned"
        );
        latest = next.into();
    }
    Ok(())
}

/// Callers leave at any time, also between their grant and their next poll.
fn fair_queue(context: &mut Context) -> Checked {
    let (capacity, rng) = (1 + context.rng.index(3), &mut context.rng);
    let (queue, mut claims) = (FairQueue::new(capacity as u64), Vec::<Claim>::new());
    for _ in 0..100 {
        if claims.is_empty() || rng.coin() {
            let key = ShareKey { client: rng.below(3), ..ShareKey::default() };
            claims.extend(queue.claim(Bid { is_urgent: rng.coin(), ..Bid::one_slot(key) }, 4));
        } else {
            let mut claim = claims.swap_remove(rng.index(claims.len()));
            if rng.coin() && claim.poll(&mut std::task::Context::from_waker(Waker::noop())).is_pending() {
                claims.push(claim);
            }
        }
        same("the claims that wait for a slot", queue.waiting(), claims.len().saturating_sub(capacity))?;
    }
    drop(claims);
    same("the slots in use without claims", queue.in_use(), 0)
}
