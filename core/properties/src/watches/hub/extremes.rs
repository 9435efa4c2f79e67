//! Loads whose cost lies in one stage of a hub, so that the other stages cannot end its turns in time.
use super::{super::history::KEYS, Checked, History, Rig};
use detcd_core::watch::{HubConfig, HubInput, StreamId};
use detcd_proto::etcdserverpb::WatchCreateRequest;
use detcd_runtime_sim::Rng;
use std::{mem::take, ops::Range};

const STREAM: StreamId = StreamId(0);
const WATCHERS: u8 = 32;

pub fn play(config: HubConfig, rng: &mut Rng) -> Checked {
    for load in [distinct_ranges, quiet_ranges, abandoned_scan] {
        let mut rig = Rig::new(History::new(config.bugs, rng), config, rng);
        rig.open(STREAM)?;
        load(&mut rig, rng)?;
        rig.settle()?;
    }
    Ok(())
}

fn watcher(keys: Range<u8>, start_revision: i64) -> WatchCreateRequest {
    let (key, range_end) = (vec![keys.start].into(), vec![keys.end].into());
    WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

fn update(rig: &mut Rig) -> Vec<HubInput> {
    vec![HubInput::StateUpdate(rig.clients.history.update().into())]
}

/// Each range selects its events anew, at a cost of one unit for each run of ascending keys.
fn distinct_ranges(rig: &mut Rig, rng: &mut Rng) -> Checked {
    rig.watch((0..WATCHERS).map(|number| watcher(1..KEYS - number, 0)))?;
    // All ranges match the first keys, and each range matches another part of all keys.
    let keys = if rng.coin() { rng.shuffled(Vec::from_iter(1..=8)) } else { Vec::from_iter(1..=KEYS) };
    let runs = keys.chunk_by(|a, b| a < b).count();
    rig.clients.history.put(keys, rng);
    let unserved = |rig: &Rig| {
        let watchers = rig.clients.streams[&STREAM].watchers.values();
        watchers.filter(|watcher| !watcher.has_recent_events).count()
    };
    let (mut inputs, budget) = (update(rig), rig.clients.limits.watch.fan_out_changes);
    for _ in 0..100_000 {
        let before = unserved(rig);
        rig.turn(take(&mut inputs))?;
        let served = before - unserved(rig);
        ensure!(served * runs <= budget + runs, "a turn selects {runs} runs for {served} ranges");
        if !rig.hub.is_busy() {
            break;
        }
    }
    Ok(())
}

/// Lagging watchers search old versions or the changes of other keys, and find no event.
fn quiet_ranges(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let quiet = 1..1 + rig.clients.limits.watch.fan_out_changes.min(36) as u8 + rng.below(2) as u8;
    rig.clients.history.put(quiet.clone(), rng);
    let first = rig.clients.history.revision + 1;
    (0..8 + quiet.len()).for_each(|_| rig.clients.history.put([KEYS], rng));
    let inputs = update(rig);
    rig.feed(inputs)?;
    rig.watch((0..WATCHERS).map(|number| watcher(quiet.clone(), first + i64::from(number % 8))))
}

/// A watcher leaves in the middle of a large revision. Freeing the scanned records is too much work for a turn.
fn abandoned_scan(rig: &mut Rig, rng: &mut Rng) -> Checked {
    let (budget, turns) = (rig.clients.limits.watch.fan_out_changes, 2 + rng.index(3));
    rig.clients.history.put(1..=KEYS, rng);
    let inputs = update(rig);
    rig.feed(inputs)?;
    rig.watch([watcher(1..KEYS + 1, rig.clients.history.revision)])?;
    (1..turns).try_for_each(|_| rig.turn(Vec::new()).map(drop))?;
    rig.close(STREAM)?;
    ensure!(budget >= KEYS.into() || rig.clients.has_deferred(), "a hub frees the records of {turns} turns");
    Ok(())
}
