//! Pins the decisions of `old_pacer` and `old_alarms` under fixed workloads, because the fixtures reach few of them.
//!
//! That code is frozen, so it has no specification but its own behaviour: another decision breaks old recordings.
use super::codec::saved;
use detcd_core::{
    Config, Effect, Effects, Input, Limits, MemoryBudget, Moment, Replica, Rng, Span, Ticket, crc32c,
    saved::{Reader, Saved as _},
};
use detcd_proto::etcdserverpb::{CompactionRequest, InternalRaftRequest, PutRequest};
use detcd_testkit::property::{Stage, same};

/// A layout, the bytes of values that may stay on the heap, and the digest of the decisions.
const PINNED: [(u32, Option<u64>, u32); 5] = [
    (2, None, 930243740),
    (3, None, 3992773118),
    (3, Some(3000), 1640164797),
    (4, None, 421118674),
    (4, Some(9000), 1699338919),
];
const REQUESTS: u64 = 120;
/// Ends a run in which a deadline stays in the past.
const TURNS_MAX: usize = 3000;

pub fn check() -> Result<(), String> {
    let found = PINNED.map(|(layout, hot, _)| (layout, hot, decisions(layout, hot)));
    same("the frozen pacing", found, PINNED)
}

/// A large checkpoint is due after enough entries, once the log has a quarter of its size. Below half of its size,
/// layout 4 waits until the writes have ended. Layout 2 relocates a batch in each turn, which delays no checkpoint.
pub fn check_burst(rng: &mut detcd_runtime_sim::Rng) -> Result<(), String> {
    const CHECKPOINT_BYTES: u64 = 80_000;
    let (layout, puts, eighths) = (*rng.pick(&[2, 3, 4, 4]), *rng.pick(&[4, 5, 8]), *rng.pick(&[1, 3, 3, 5]));
    let (mut effects, mut now) = (Effects::default(), Moment(0));
    let (mut config, is_small) = (config(layout, None), rng.permille(200));
    config.limits.backend.small_bytes = CHECKPOINT_BYTES as usize + usize::from(is_small);
    config.limits.store.upkeep = rng.index(2);
    let writes_end_relocation = config.limits.store.upkeep > 0;
    // Half again as many batches as a burst has turns.
    let records = 30 * config.relocation_batch;
    let mut replica = as_legacy(&Replica::boot(config, None, 0, now, &mut effects), layout);
    let mut tickets = (0..).map(Ticket);
    // Writes a burst, and returns the delay of the checkpoint that follows it, and whether values still
    // relocate once the burst is applied.
    let mut burst = |puts: u64, bytes: u64, mut fails: bool| {
        let propose = |ticket| put(ticket, bytes / puts);
        let mut inputs = Vec::from_iter(tickets.by_ref().take(puts as usize).map(propose));
        let (mut delay_ms, mut is_relocating) = (None, false);
        for elapsed_ms in (0..if fails { 2_500 } else { 1_000 }).step_by(50) {
            replica.turn(now, inputs.drain(..), &mut effects);
            is_relocating |= elapsed_ms == 50 && replica.legacy_file_work()[0];
            for mut input in effects.drain().filter_map(complete) {
                if let Input::CheckpointDone { index, .. } = input
                    && std::mem::take(&mut fails)
                {
                    input = Input::CheckpointFailed { index };
                } else if let Input::CheckpointDone { bytes, cold, .. } = &mut input {
                    *cold = Some(records);
                    (*bytes, delay_ms) = (CHECKPOINT_BYTES, Some(elapsed_ms));
                }
                inputs.push(input);
            }
            now = now + Span::millis(50);
        }
        (delay_ms, is_relocating)
    };
    burst(1, 0, false);
    ensure!(burst(8, CHECKPOINT_BYTES, false).0.is_some(), "no checkpoint follows a long log");
    // After a failure and its backoff, the wait begins anew.
    let (fails, wait_ms) = *rng.pick(&[(false, 500), (true, 1500)]);
    let (delay_ms, is_relocating) = burst(puts, CHECKPOINT_BYTES * eighths / 8, fails);
    same("a relocation outlasts the next burst", is_relocating, layout == 2 && !writes_end_relocation)?;
    same(
        format!("layout {layout} delays the checkpoint after {puts} puts of {eighths}/8 of its size"),
        delay_ms.map(|delay_ms| delay_ms >= wait_ms),
        (puts > 4 && (is_small || eighths > 2)).then_some(layout == 4 && !is_small && eighths < 4),
    )
}

/// Spill files make a checkpoint due, however short the log is.
pub fn check_spill_files(rng: &mut detcd_runtime_sim::Rng) -> Result<(), String> {
    const SPILL_FILES_MAX: usize = 64;
    let (layout, mut effects) = (*rng.pick(&[3, 4]), Effects::default());
    let memory = Some(MemoryBudget { hot: 1, ..MemoryBudget::from_limit(1 << 30) });
    let config = Config { memory, relocation_batch: 1000, ..config(layout, None) };
    let mut replica = as_legacy(&Replica::boot(config, None, 0, Moment(0), &mut effects), layout);
    let (mut spills, mut spills_per_checkpoint) = (0, Vec::new());
    for turn in 0..TURNS_MAX as u64 {
        let mut inputs = Vec::from_iter(effects.drain().filter_map(complete));
        if let Some(Input::CheckpointDone { bytes, .. }) =
            inputs.iter_mut().find(|input| matches!(input, Input::CheckpointDone { .. }))
        {
            *bytes = 1 << 30;
            spills_per_checkpoint.push(std::mem::take(&mut spills));
        }
        if let [_, spills] = spills_per_checkpoint[..] {
            return same("the spill files between two checkpoints", spills, SPILL_FILES_MAX);
        }
        spills += inputs.iter().filter(|input| matches!(input, Input::Spilled { .. })).count();
        if inputs.is_empty() {
            inputs.push(put(Ticket(turn), rng.below(100)));
        }
        replica.turn(Moment(0) + Span::millis(10 * turn), inputs.into_iter(), &mut effects);
    }
    Err(format!("no checkpoint follows {spills} spill files"))
}

fn put(ticket: Ticket, bytes: u64) -> Input {
    let put = PutRequest { key: "k".into(), value: vec![0; bytes as usize].into(), ..Default::default() };
    Input::Propose { ticket, request: Box::new(InternalRaftRequest { put: Some(put), ..Default::default() }) }
}

fn config(layout: u32, hot: Option<u64>) -> Config {
    let memory =
        |hot| MemoryBudget { hot, state: 3000, checkpoint_entries: 25, ..MemoryBudget::from_limit(1 << 30) };
    Config {
        heartbeat_interval: Span::millis(50),
        election_timeout: Span::millis(100),
        snapshot_count: 4,
        compaction_batch: 5,
        compaction_pause: Span::millis(10),
        relocation_batch: 8,
        upkeep_pause: Span::millis(3),
        cold_from_bytes: (layout >= 3).then_some(2000),
        memory: hot.map(memory),
        limits: Limits::default().with(|it| {
            it.store.compaction_slice = 2;
            it.store.upkeep = 3;
            it.backend.small_bytes = 4000;
        }),
        ..Stage::config(0, 1)
    }
}

/// Only loading makes a legacy replica, so this replaces the last fields of a saved state.
fn as_legacy(replica: &Replica, layout: u32) -> Replica {
    let bytes = saved(replica);
    let common =
        bytes.strip_suffix(&[1, 0, 0, 0]).expect("a new replica is governed, and has no legacy pacer");
    let (ungoverned, waits_for_write_burst_end) = ([0, 0, 0], u8::from(layout == 4));
    let pacer = [1, 0, 0, 0, 0, waits_for_write_burst_end, 0, 0, 0];
    Replica::load(&mut Reader::new(&[common, &ungoverned, &pacer].concat())).expect("the state is complete")
}

/// Sends bursts of requests. Returns the digest of the times at which background work and the alarm change.
fn decisions(layout: u32, hot: Option<u64>) -> u32 {
    let (mut rng, mut effects, mut now) = (Rng::from_seed(layout.into()), Effects::default(), Moment(0));
    let mut replica = as_legacy(&Replica::boot(config(layout, hot), None, 0, now, &mut effects), layout);
    let (mut sent, mut next_request, mut digest, mut last) = (0, now + Span::millis(300), 0, Vec::new());
    for _ in 0..TURNS_MAX {
        let mut inputs = Vec::from_iter(effects.drain().filter_map(complete));
        if next_request <= now {
            inputs.push(request(Ticket(sent), &replica, &mut rng));
            next_request = now + Span::millis(if rng.below(16) == 0 { 1100 } else { rng.below(8) });
            sent += 1;
        }
        let wake = replica.turn(now, inputs.into_iter(), &mut effects);
        let demand = replica.resource_demand();
        let [is_relocating, is_spilling] = replica.legacy_file_work();
        let flags = [demand.disk.is_checkpointing, is_relocating, is_spilling, demand.has_alarm];
        let state = saved(&(flags, replica.counters().compacted_records));
        if state != last {
            digest = crc32c::chain(crc32c::chain(digest, &saved(&now)), &state);
            last = state;
        }
        if sent == REQUESTS {
            break;
        }
        let completion = (!effects.is_empty()).then(|| now + Span::millis(1));
        now = wake.into_iter().chain(completion).fold(next_request, Moment::min).max(now);
    }
    digest
}

fn request(ticket: Ticket, replica: &Replica, rng: &mut Rng) -> Input {
    let mut request = Box::new(InternalRaftRequest::default());
    if matches!(ticket.0, 90 | 95) {
        return Input::MemoryTight { is_tight: ticket.0 == 90 };
    } else if ticket.0 % 28 == 27 {
        let revision = replica.last_update().view.keyspace.revision();
        request.compaction = Some(CompactionRequest { revision, physical: false });
    } else {
        let (key, value) = (vec![1 + rng.below(9) as u8].into(), vec![0; rng.below(400) as usize].into());
        request.put = Some(PutRequest { key, value, ..Default::default() });
    }
    Input::Propose { ticket, request }
}

fn complete(effect: Effect) -> Option<Input> {
    match effect {
        Effect::Persist { upto, .. } => Some(Input::Persisted { upto }),
        Effect::WriteCheckpoint { view, log_position } => Some(Input::CheckpointDone {
            index: log_position.index,
            bytes: 2 * view.keyspace.bytes_total(),
            cold: Some(view.keyspace.record_count()),
        }),
        Effect::Spill { .. } => Some(Input::Spilled { cold: Some(1) }),
        _ => None,
    }
}
