//! The driver's watch hubs, encoders and outboxes, with slow clients and a small budget for unread responses.
use super::executor::{Executor, Parker, Task, check_waiters};
use bytes::Bytes;
use detcd_core::{
    ClientError, Config, Limits, MemoryBudget, Moment, Span, StateUpdate, store::Change,
    watch::UnencodedEvents,
};
use detcd_core_properties::watches::{
    history::{History, decode, draw_watcher},
    hub::{draw_config, turn_work_max},
};
use detcd_driver::{
    LargeResponseEncoder, Runtime as _, UnreadBudget, WatchPart,
    observe::meters::Meters,
    watch::{
        hubs::{self, HubStream, WatchHubs},
        outbox::{OutboxItem, Reply},
    },
};
use detcd_proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchRequest, watch_request::RequestUnion,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    metered,
    property::{Checked, Context, Property, Stage, same},
};
use futures_util::FutureExt as _;
use std::{
    sync::{Arc, Weak},
    task::Waker,
};

pub const PROPERTY: Property = Property {
    name: "watch-delivery",
    rule: "unread events stay within their budget, only stalled streams are cancelled, and no poll of a hub takes long",
    share: 20,
    expected: &[],
    play,
};

const WATCH_ID: i64 = 1;
const HUB: &str = "hub";
const ANY_TASK: &str = "";

struct Client {
    stream: Arc<HubStream>,
    reader: Arc<Parker>,
    next_revision: i64,
    /// The last poll returned events, which count as unread until the next poll.
    holds_events: bool,
}

struct Rig<'a> {
    rng: &'a mut Rng,
    rt: Executor,
    hubs: WatchHubs,
    limits: Limits,
    replies_max: usize,
    meters: Arc<Meters>,
    unread: Arc<UnreadBudget>,
    unread_max: Option<u64>,
    history: History,
    /// All clients watch the same events, so that they can share their memory.
    watcher: WatchCreateRequest,
    clients: Vec<Client>,
    large_updates: Vec<Weak<StateUpdate>>,
}

fn play(context: &mut Context) -> Checked {
    let (config, rng) = (draw_config(context), &mut context.rng);
    let mut history = History::new(config.bugs, rng);
    let watcher = WatchCreateRequest { watch_id: WATCH_ID, ..draw_watcher(rng) };
    let (unread_max, replies_max) =
        (*rng.pick(&[None, Some(200), Some(1000), Some(20_000), Some(20_000)]), *rng.pick(&[2, 128]));
    let memory = unread_max.map(|unread| MemoryBudget { unread, ..MemoryBudget::from_limit(1 << 30) });
    let unread = Arc::new(UnreadBudget::new(&Config { memory, bugs: config.bugs, ..Stage::config(0, 1) }));
    let (rt, meters, clients, large_updates): (Executor, _, _, _) = Default::default();
    let hub_rng = &mut detcd_core::Rng::from_seed(rng.u64());
    let (hubs, loops) =
        WatchHubs::new(&rt, &history.update().into(), config, replies_max, &meters, &unread, hub_rng);
    loops.into_iter().for_each(|hub| rt.spawn(HUB, hubs::run(hub)));
    let (limits, streams) = (config.limits, 2 + rng.index(5));
    let mut rig = Rig {
        rng,
        rt,
        hubs,
        limits,
        replies_max,
        meters,
        unread,
        unread_max,
        history,
        watcher,
        clients,
        large_updates,
    };
    let mut other_responses = Vec::new();
    for _ in 0..24 {
        while rig.clients.len() < streams {
            rig.open()?;
        }
        match rig.rng.below(14) {
            0..5 => rig.write()?,
            5..8 => {
                rig.rng.subset(streams, 2).into_iter().try_for_each(|client| rig.read(client).map(drop))?
            }
            8 => rig.cancel_stalled()?,
            9 => {
                other_responses.resize_with(4, || rig.unread.open_account(1));
                other_responses
                    .iter()
                    .for_each(|account| account.set_transport_bytes(unread_max.unwrap_or(0)));
            }
            10 | 11 => rig.replace_starved_watchers()?,
            _ => {
                other_responses.clear();
                rig.drain()?;
            }
        }
        rig.run(ANY_TASK)?;
        ensure!(rig.is_exhausted() || !rig.has_starved_client(), "a stream waits although memory is free");
    }
    drop(other_responses);
    rig.drain()?;
    rig.finish()
}

impl Rig<'_> {
    fn is_exhausted(&self) -> bool {
        self.unread_max.is_some_and(|max| self.unread.used_bytes() >= max)
    }

    fn lacks_events(&self, client: &Client) -> bool {
        self.history.due(&self.watcher, client.next_revision).next().is_some()
    }

    fn is_starved(&self, client: &Client) -> bool {
        client.stream.outbox.len() == 0 && self.lacks_events(client)
    }

    fn has_starved_client(&self) -> bool {
        self.clients.iter().any(|client| self.is_starved(client))
    }

    /// Runs the tasks with this prefix until all are parked, and returns their work.
    fn run(&mut self, prefix: &str) -> Checked<usize> {
        let levels = |rig: &Self| {
            let parked = rig.clients.iter().filter(|client| client.reader.is_parked()).count();
            [
                rig.hubs.longest_inbox(),
                parked,
                rig.large_updates.iter().filter(|it| it.strong_count() > 0).count(),
            ]
        };
        let (budget, mut total) = (self.limits.watch.fan_out_changes, 0);
        for _ in 0..100_000 {
            let before = levels(self);
            let Some((name, work)) = self.rt.step(prefix, self.rng)? else { return Ok(total) };
            let after = levels(self);
            let [inputs, woken, freed] = [0, 1, 2].map(|at| before[at].saturating_sub(after[at]));
            ensure!(
                work <= if name == HUB { turn_work_max(budget) } else { budget },
                "a poll of {name} visits {work} records"
            );
            ensure!(inputs <= self.limits.watch.inputs_per_turn, "a poll handles {inputs} inputs");
            ensure!(woken <= budget, "a poll wakes {woken} streams");
            ensure!(name != HUB || freed == 0, "a hub frees a large update");
            total += work;
        }
        Err("the hubs never rest".into())
    }

    fn open(&mut self) -> Checked {
        let stream = self.hubs.open(false, None).map_err(|error| error.to_string())?;
        send(&stream, RequestUnion::CreateRequest(self.watcher.clone()))?;
        let next_revision = self.history.revision + 1;
        self.clients.push(Client { stream, reader: Arc::default(), next_revision, holds_events: false });
        self.hubs.request_sizes();
        self.run(ANY_TASK)?;
        same(
            "streams",
            self.hubs.sizes().and_then(|sizes| sizes.get("watch.streams").copied()),
            Some(self.clients.len()),
        )?;
        same("a watcher is created", self.read(self.clients.len() - 1)?, true)
    }

    /// Some clients give up on the events that wait for memory, and watch from the newest revision on the same stream.
    fn replace_starved_watchers(&mut self) -> Checked {
        for at in 0..self.clients.len() {
            if !self.is_starved(&self.clients[at]) || self.rng.coin() {
                continue;
            }
            self.clients[at].next_revision = self.history.revision + 1;
            let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: WATCH_ID });
            for request in [cancel, RequestUnion::CreateRequest(self.watcher.clone())] {
                send(&self.clients[at].stream, request)?;
                self.run(ANY_TASK)?;
                same("a request has a response", self.read(at)?, true)?;
            }
        }
        Ok(())
    }

    /// Returns an upper bound of the encoded size of the update's events.
    fn publish(&mut self) -> usize {
        self.history.write(self.rng);
        let (update, mut wakers) = (Arc::new(self.history.update()), Vec::new());
        if update.changes.len() > self.limits.watch.fan_out_changes {
            self.large_updates.push(Arc::downgrade(&update));
        }
        self.hubs.publish(&update, &mut wakers);
        wakers.into_iter().for_each(Waker::wake);
        let records = update.changes.iter().flat_map(|change| change.prev.iter().chain([&change.record]));
        records.map(|record| record.encoded_len(false) + 8).sum()
    }

    fn write(&mut self) -> Checked {
        let (used, was_exhausted) = (self.unread.used_bytes(), self.is_exhausted());
        let was_synced = self.meters.watchers_slow.get() == 0;
        let (updates, first) = (*self.rng.pick(&[1, 1, 1, 1, 1, 3, 10]), self.history.events.len());
        let bytes = (0..updates).map(|_| self.publish()).sum::<usize>() as u64;
        same(
            "queued updates",
            self.hubs.longest_inbox(),
            updates.min(self.limits.watch.updates_waiting + 1),
        )?;
        self.run(ANY_TASK)?;
        let has_room = self.clients.iter().all(|client| client.stream.outbox.len() < self.replies_max);
        let may_lag = !was_synced || !has_room || self.is_exhausted();
        ensure!(may_lag || self.meters.watchers_slow.get() == 0, "watchers lag without a cause");
        // An idle stream gets a small reply even beyond the budget.
        let (growth, small) =
            (self.unread.used_bytes().saturating_sub(used), self.unread_max.unwrap_or(0) / 512);
        ensure!(!was_synced || bytes > small || !self.has_starved_client(), "a small event waits for memory");
        ensure!(
            !was_exhausted || growth <= small * (self.clients.len() * updates) as u64,
            "an exhausted budget grows by {growth}"
        );
        let changes = self.history.events.len() - first;
        let one_copy = bytes + (changes * size_of::<Change>()) as u64;
        let is_exact = was_synced && updates == 1 && changes <= self.limits.watch.fan_out_changes;
        // Beyond the budget, each stream pays for its small reply, so that no connection waits for another.
        let unshared = if self.is_exhausted() { small * self.clients.len() as u64 } else { 0 };
        ensure!(
            !is_exact || growth <= one_copy * self.limits.watch.hubs as u64 + unshared,
            "streams do not share a charge"
        );
        Ok(())
    }

    /// Reads one reply. Returns false if the outbox is empty.
    fn read(&mut self, at: usize) -> Checked<bool> {
        let client = &mut self.clients[at];
        let item = client.reader.poll(|cx| client.stream.outbox.poll_next(cx))?;
        client.holds_events = matches!(item, Some(OutboxItem::Reply { reply: Reply::Events(..), .. }));
        let (reply, has_room_again) = match item {
            None => return Ok(false),
            Some(OutboxItem::End(error)) => return Err(format!("a stream is closed: {error}")),
            Some(OutboxItem::Reply { reply, has_room_again }) => (reply, has_room_again),
        };
        if has_room_again {
            client.stream.notify_room();
        }
        let Reply::Events(mut reply, charge) = reply else { return Ok(true) };
        same("events are charged", charge.is_some(), self.unread_max.is_some())?;
        let (len, size, budget) =
            (reply.events.len(), reply.events.size_bytes(), self.limits.watch.fan_out_changes);
        let is_huge = self.unread_max.is_some_and(|max| len > budget || len > 1 && size as u64 > max / 4);
        let bytes = if let Some(draft) = reply.events.events_to_stream() {
            ensure!(is_huge, "each stream encodes {len} events of {size} bytes again");
            encode_in_parts(&self.rt, draft.clone(), &self.limits)?
        } else {
            ensure!(
                !is_huge || len + size / self.limits.watch.unit_bytes <= budget,
                "{size} bytes are encoded at once"
            );
            let bytes = client
                .reader
                .poll(|cx| reply.events.poll_take(cx))?
                .flatten()
                .ok_or("an encoding is lost")?;
            ensure!(
                charge.is_none_or(|charge| charge.bytes == bytes.len() as u64),
                "a charge has a wrong size"
            );
            bytes
        };
        self.history.receive(&self.watcher, &mut client.next_revision, &decode(bytes)?.0).map(|()| true)
    }

    fn drain(&mut self) -> Checked {
        // Freed memory is reserved for the waiting streams, so that newer replies cannot starve them.
        ensure!(
            !self.has_starved_client() || self.unread.used_bytes() > 0,
            "a waiting stream has no reservation"
        );
        let mut has_read = true;
        while std::mem::take(&mut has_read) {
            self.run(ANY_TASK)?;
            for client in 0..self.clients.len() {
                has_read |= self.read(client)?;
            }
        }
        ensure!(!self.has_starved_client(), "a client that reads lacks events");
        self.check_nothing_unread()
    }

    fn check_nothing_unread(&self) -> Checked {
        same("unread bytes and events", [self.unread.used_bytes(), self.meters.events_pending.get()], [0, 0])
    }

    fn cancel_stalled(&mut self) -> Checked {
        let is_stalled = |client: &mut Client| {
            self.unread_max.is_some() && (client.holds_events || client.stream.outbox.len() > 0)
        };
        let stalled = Vec::from_iter(self.clients.extract_if(.., is_stalled));
        let mut writers = Vec::new();
        for Client { stream, .. } in stalled.iter().filter(|client| client.stream.outbox.len() > 1) {
            (0..self.limits.watch.unread_answers)
                .for_each(|_| stream.outbox.push_control(Default::default()));
            writers.push(Task::new(stream.outbox.wait_for_room()));
        }
        check_waiters("a request has room", &mut writers, false)?;
        let sweep = || [Moment(0), Moment(0) + Span::secs(60)].map(|now| self.unread.sweep(now, true));
        same("cancelled streams before and after the timeout", sweep(), [0, stalled.len() as u64])?;
        check_waiters("a request of a cancelled stream returns", &mut writers, true)?;
        for Client { stream, reader, .. } in &stalled {
            let item = reader.poll(|cx| stream.outbox.poll_next(cx))?;
            ensure!(
                matches!(item, Some(OutboxItem::End(ClientError::Unread))),
                "a cancelled stream stays open"
            );
            // A sweep counts only the streams that have a callback.
            stream.account.iter().for_each(|account| account.on_cancel(|| {}));
            stream.close();
        }
        same("cancelled streams that still count as unread", sweep(), [0, 0])?;
        // The next sweeps start at time 0 again, so no stall timer may keep running.
        self.clients
            .iter()
            .flat_map(|client| &client.stream.account)
            .for_each(|account| account.note_progress());
        Ok(())
    }

    /// Closed streams and stopped hubs leave no work and no memory behind.
    fn finish(mut self) -> Checked {
        self.publish();
        self.run(HUB)?;
        self.clients.drain(..).for_each(|client| client.stream.close());
        self.run(HUB)?;
        same("the encoders' work for closed streams", self.run(ANY_TASK)?, 0)?;
        self.check_nothing_unread()?;
        self.large_updates.clear();
        self.hubs.stop();
        self.run(ANY_TASK)?;
        self.rt.advance(Span::secs(1));
        self.run(ANY_TASK)?;
        same("tasks after the stop", self.rt.task_count(), 0)
    }
}

fn send(stream: &HubStream, request: RequestUnion) -> Checked {
    let sent = stream.request(WatchRequest { request_union: Some(request) }).now_or_never();
    sent.expect("only the requests of a call wait").map_err(|error| error.to_string())
}

fn encode_in_parts(rt: &Executor, draft: UnencodedEvents, limits: &Limits) -> Checked<Bytes> {
    let mut encoder =
        LargeResponseEncoder { draft, prefix: Vec::new(), fragment_field: [0; 2], bytes_max: usize::MAX };
    let mut task = Task::new(async {
        let (mut bytes, mut remaining) = (Vec::new(), 0);
        while let Some(part) = encoder.next_part(rt, limits, &mut remaining).await {
            if let WatchPart::Events(events) = part {
                bytes.extend_from_slice(&events);
            }
            rt.yield_now().await;
        }
        bytes
    });
    loop {
        let (bytes, work) = metered(|| task.poll());
        ensure!(work <= limits.watch.fan_out_changes, "a poll of a large response visits {work} events");
        if let Some(bytes) = bytes? {
            return Ok(bytes.into());
        }
    }
}

#[cfg(test)]
mod tests {
    /// Only one seed in 10,000 replaces all starved watchers before a small write.
    #[test]
    fn a_cancelled_watcher_holds_back_no_small_event() {
        for seed in [0xd077_ca3b, 0xd077_d546] {
            assert_eq!(super::PROPERTY.check(seed, detcd_core::SeededBugs::NONE, false).0, Ok(()));
        }
    }
}
