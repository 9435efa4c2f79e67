//! The core's watch hub with crowds of watchers, full streams, compactions and small budgets.
mod extremes;

use super::{
    clients::{Clients, Output, Stream, Watcher},
    history::{History, draw_watcher},
};
use detcd_core::{
    Limits, Moment, Span,
    watch::{Hub, HubConfig, HubInput, StreamId},
};
use detcd_proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchRequest, watch_request::RequestUnion,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    metered,
    property::{Checked, Context, Property, same},
};
use std::{collections::BTreeSet, mem::take, sync::Arc};

pub const PROPERTY: Property = Property {
    name: "watch-hub",
    rule: "a hub delivers exactly the history's events, encodes equal replies once, and keeps the budget of each turn",
    share: 10,
    expected: &[],
    play,
};

const PROGRESS_INTERVAL: Span = Span::secs(600);

struct Rig {
    hub: Hub,
    clients: Clients,
    now: Moment,
    is_idle: bool,
    last_id: i64,
}

pub fn draw_config(context: &mut Context) -> HubConfig {
    let rng = &mut context.rng;
    let limits = Limits::default().with(|it| {
        it.watch.fan_out_changes = *rng.pick(&[2, 4, 8, 16, 64]);
        it.watch.slices = *rng.pick(&[1, 32, 32]);
        it.watch.slice_revisions = *rng.pick(&[1, 3, 1000, 1000]);
        it.watch.slice_bytes = *rng.pick(&[36, 300, 1 << 20]);
        it.watch.slices_cached = 1 + rng.index(3);
        it.watch.cold_values = 1 + rng.index(4);
        it.watch.unit_bytes = *rng.pick(&[16, 128]);
        it.watch.hubs = 1 + rng.index(2);
        it.watch.inputs_per_turn = *rng.pick(&[1, 3, 256]);
        it.watch.updates_waiting = 8;
    });
    HubConfig {
        progress_interval: PROGRESS_INTERVAL,
        election_timeout: Span::secs(1),
        catch_up_changes_max: usize::MAX,
        limits,
        bugs: context.bugs,
    }
}

/// A catch-up can overdraw its budget once, and takes several tree searches for a change with its previous value.
pub fn turn_work_max(budget: usize) -> usize {
    14 * budget + 16
}

fn play(context: &mut Context) -> Checked {
    let (config, rng) = (draw_config(context), &mut context.rng);
    if rng.permille(300) {
        return extremes::play(config, rng);
    }
    let mut history = History::new(config.bugs, rng);
    (0..rng.below(30)).for_each(|_| history.write(rng));
    let mut rig = Rig::new(history, config, rng);
    let (streams, crowd_max) = (1 + rng.index(3), *rng.pick(&[1, 1, 3, 12]));
    for step in 0..50 {
        rig.clients.output = Output::default();
        if rig.clients.streams.len() < streams {
            rig.open(StreamId(step))?;
            continue;
        }
        let stream = *rng.pick(&Vec::from_iter(rig.clients.streams.keys().copied()));
        match rng.below(30) {
            0..6 => rig.create(1 + rng.index(crowd_max), rng)?,
            6..13 => rig.write(rng)?,
            13..15 => rig.maintain(rng)?,
            15..18 => rig.cancel(stream, rng)?,
            18..22 => rig.request_progress(stream)?,
            22..25 => rig.tick()?,
            25..29 => rig.make_room(stream, rng.coin().then(|| rng.index(4)))?,
            _ => rig.close(stream)?,
        }
        if rng.coin() {
            rig.settle()?;
        } else if !rig.is_idle && rng.coin() {
            // A progress notification may fill a stream that is catching up.
            rig.clients
                .streams
                .values_mut()
                .for_each(|stream| stream.room = rng.coin().then(|| rng.index(2)));
            rig.tick()?;
        }
    }
    while let Some(&stream) = rig.clients.streams.keys().next() {
        rig.make_room(stream, None)?;
        rig.settle()?;
        rig.close(stream)?;
    }
    same("a collection of a hub without streams", rig.hub.collection_sizes().find(|(_, len)| *len > 0), None)
}

fn request(stream: StreamId, request: RequestUnion) -> HubInput {
    HubInput::Request { stream, request: WatchRequest { request_union: Some(request) } }
}

impl Rig {
    fn new(mut history: History, config: HubConfig, rng: &mut Rng) -> Rig {
        let hub = Hub::new(history.update().into(), config, detcd_core::Rng::from_seed(rng.u64()), Moment(0));
        Rig { hub, clients: Clients::new(history, config.limits), now: Moment(0), is_idle: true, last_id: 0 }
    }

    fn open(&mut self, stream: StreamId) -> Checked {
        self.clients.streams.insert(stream, Stream::default());
        self.feed(vec![HubInput::Open { stream, require_leader: false, owner: Default::default() }]).map(drop)
    }

    fn cached_batches(&self) -> usize {
        self.hub.collection_sizes().find(|(name, _)| *name == "slices").map_or(0, |(_, len)| len)
    }

    /// Whether no watcher lags, so that the hub's next output is predictable.
    fn is_synced(&self) -> bool {
        self.is_idle && self.clients.streams.values().all(|stream| !stream.has_refused)
    }

    /// Takes a turn, and returns its work.
    fn turn(&mut self, inputs: Vec<HubInput>) -> Checked<usize> {
        let (before, budget) = (self.hub.watcher_counts(), self.clients.limits.watch.fan_out_changes);
        let has_inputs = self.hub.is_busy() || !inputs.is_empty();
        let (wake, work) = metered(|| self.hub.turn(self.now, inputs.into_iter(), &mut self.clients));
        self.clients.verdict.clone()?;
        self.is_idle = wake.is_none_or(|wake| wake > self.now);
        let (after, (encoded, served)) = (self.hub.watcher_counts(), take(&mut self.clients.output.turn));
        // Inputs and catch-up have a budget each, which the last step may overdraw by as much again.
        let budgets = 1 + usize::from(has_inputs && !self.hub.is_busy());
        // After a refusal, an encoding can first show in a later turn.
        let has_refusals = self.clients.streams.values().any(|stream| stream.has_refused);
        for (subject, amount, max) in [
            ("work", work, turn_work_max(budget)),
            ("encoding cost", if has_refusals { 0 } else { encoded }, 2 * budgets * budget),
            ("pinned encodings", self.clients.pinned_encodings(), 2 * budget + 2),
            ("served watchers", served, 3 * budget),
            ("added or removed watchers", after.watchers.abs_diff(before.watchers), budget),
            ("newly lagging watchers", after.slow_watchers.saturating_sub(before.slow_watchers), budget),
            (
                "cached batches",
                self.cached_batches(),
                self.clients.limits.watch.slices_cached + usize::from(!self.is_idle),
            ),
        ] {
            ensure!(amount <= max, "{subject} of a turn with a budget of {budget}: {amount}, above {max}");
        }
        Ok(work)
    }

    /// Takes turns until the inputs are handled, and returns the work of each. Watchers may still lag.
    fn feed(&mut self, inputs: Vec<HubInput>) -> Checked<Vec<usize>> {
        let mut turns = vec![self.turn(inputs)?];
        while self.hub.is_busy() {
            ensure!(turns.len() < 100_000, "a hub stays busy");
            turns.push(self.turn(Vec::new())?);
        }
        Ok(turns)
    }

    fn settle(&mut self) -> Checked {
        for turns in 0.. {
            if self.is_idle {
                break;
            }
            ensure!(turns < 100_000, "a catch-up never finishes");
            self.turn(Vec::new())?;
        }
        let (Clients { streams, history, .. }, counts) = (&self.clients, self.hub.watcher_counts());
        let mut writable =
            streams.values().filter(|stream| !stream.has_refused).flat_map(|stream| stream.watchers.values());
        ensure!(!writable.any(|watcher| watcher.lacks_events(history)), "an idle hub withholds events");
        ensure!(!self.is_synced() || counts.slow_watchers == 0, "an idle hub has {counts:?}");
        same("watchers", counts.watchers, streams.values().map(|stream| stream.watchers.len()).sum())
    }

    /// The caches are bounded, so only few distinct replies are sure to be shared.
    fn check_sharing(&self) -> Checked {
        let encodings = &self.clients.output.encodings;
        let distinct =
            BTreeSet::from_iter(encodings.iter().map(|(prev_kv, bytes)| (prev_kv, &bytes[..]))).len();
        let must_share = self.is_synced() && distinct <= self.clients.limits.watch.fan_out_changes;
        ensure!(
            !must_share || distinct == encodings.len(),
            "{distinct} replies take {} encodings",
            encodings.len()
        );
        Ok(())
    }

    /// Creates these watchers on every stream.
    fn watch(&mut self, templates: impl IntoIterator<Item = WatchCreateRequest>) -> Checked {
        let (revision, mut inputs) = (self.clients.history.revision, Vec::new());
        for template in templates {
            let next_revision =
                if template.start_revision == 0 { revision + 1 } else { template.start_revision };
            self.last_id += 1;
            for (id, stream) in &mut self.clients.streams {
                let create = WatchCreateRequest { watch_id: self.last_id, ..template.clone() };
                inputs.push(request(*id, RequestUnion::CreateRequest(create.clone())));
                let watcher =
                    Watcher { request: create, next_revision, is_compacted: false, has_recent_events: false };
                stream.watchers.insert(self.last_id, watcher);
            }
        }
        self.feed(inputs).map(drop)
    }

    /// Creates a crowd of equal watchers.
    fn create(&mut self, crowd: usize, rng: &mut Rng) -> Checked {
        let (was_synced, revision) = (self.is_synced(), self.clients.history.revision);
        let start_revision = if rng.permille(300) {
            revision * rng.below(3) as i64
        } else {
            rng.between(1, revision as u64 + 2) as i64
        };
        self.watch(vec![WatchCreateRequest { start_revision, ..draw_watcher(rng) }; crowd])?;
        if was_synced && rng.coin() {
            self.settle()?;
            self.check_sharing()?;
        }
        Ok(())
    }

    fn write(&mut self, rng: &mut Rng) -> Checked {
        let (was_synced, revisions) = (self.is_synced(), 1 + rng.index(3));
        (0..revisions).for_each(|_| self.clients.history.write(rng));
        let update = Arc::new(self.clients.history.update());
        if rng.permille(150) {
            return self.feed(vec![HubInput::UpdatesSkipped(update)]).map(drop);
        }
        let (changes, watchers) = (update.changes.len(), self.hub.watcher_counts().watchers);
        let turns = self.feed(vec![HubInput::StateUpdate(update)])?;
        if !was_synced || !self.is_synced() {
            return Ok(());
        }
        // ADR 5: a fan-out costs events plus watchers, not their product.
        let (work, encoded) = (turns.iter().sum::<usize>(), self.clients.output.encoded_events);
        let work_max = 4 + 2 * changes * watchers.min(1) + 8 * revisions * watchers + encoded;
        ensure!(work <= work_max, "{changes} changes for {watchers} watchers cost {work}");
        let fits = changes <= turns.len() * self.clients.limits.watch.fan_out_changes;
        ensure!(fits || encoded == 0, "{changes} changes are matched in {} turns", turns.len());
        self.check_sharing()
    }

    /// Compacts the history, or makes its values cold.
    fn maintain(&mut self, rng: &mut Rng) -> Checked {
        let (was_idle, history) = (self.is_idle, &mut self.clients.history);
        let has_compacted = rng.coin() && history.compact(rng);
        if was_idle && !has_compacted {
            history.spill();
        }
        let update = history.update().into();
        self.feed(vec![HubInput::StateUpdate(update)])?;
        ensure!(!(was_idle && has_compacted) || self.cached_batches() == 0, "compacted values stay cached");
        Ok(())
    }

    /// Cancels all watchers of a stream that hold back its progress responses, or some random watchers.
    fn cancel(&mut self, stream: StreamId, rng: &mut Rng) -> Checked {
        let (Clients { streams, history, .. }, is_random, mut inputs) =
            (&mut self.clients, rng.coin(), Vec::new());
        streams.entry(stream).or_default().watchers.retain(|&watch_id, watcher| {
            let stays = if is_random { rng.coin() } else { watcher.is_current(history) };
            inputs.extend(
                (!stays)
                    .then(|| request(stream, RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))),
            );
            stays
        });
        self.feed(inputs).map(drop)
    }

    fn request_progress(&mut self, stream: StreamId) -> Checked {
        let watchers = &self.clients.streams[&stream].watchers;
        let is_due = self.is_synced()
            && !watchers.is_empty()
            && watchers.values().all(|watcher| watcher.is_current(&self.clients.history));
        self.feed(vec![request(stream, RequestUnion::ProgressRequest(Default::default()))])?;
        ensure!(
            !is_due || self.clients.output.notified == [(stream, -1)],
            "a progress request has no response"
        );
        Ok(())
    }

    /// Lets the progress interval expire.
    fn tick(&mut self) -> Checked {
        let (was_synced, mut expected) = (self.is_synced(), Vec::new());
        self.now = self.now + PROGRESS_INTERVAL.times(2);
        self.turn(Vec::new())?;
        for (stream_id, stream) in &mut self.clients.streams {
            for (id, watcher) in &mut stream.watchers {
                let is_due = !take(&mut watcher.has_recent_events) && watcher.request.progress_notify;
                expected.extend(
                    (is_due && watcher.is_current(&self.clients.history)).then_some((*stream_id, *id)),
                );
            }
        }
        self.feed(Vec::new())?;
        if was_synced && self.is_synced() {
            same("progress notifications", &self.clients.output.notified, &expected)?;
            same("cached batches after an idle interval", self.cached_batches(), 0)?;
        }
        Ok(())
    }

    fn make_room(&mut self, stream: StreamId, room: Option<usize>) -> Checked {
        let client = self.clients.streams.entry(stream).or_default();
        (client.room, client.has_refused) = (room, false);
        self.feed(vec![HubInput::Writable { stream }]).map(drop)
    }

    fn close(&mut self, stream: StreamId) -> Checked {
        self.clients.streams.remove(&stream);
        self.feed(vec![HubInput::Close { stream }]).map(drop)
    }
}
