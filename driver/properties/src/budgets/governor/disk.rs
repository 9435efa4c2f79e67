//! From directory listings to decisions: separate and in-memory file systems, late statistics, and pinned files.
use super::{Host, MB, Rig};
use crate::budgets::{obeys, queues::Kind};
use detcd_core::{ClientError, DiskBudget, Input, MemberId, MemoryBudget, Span, budget::DiskUsage};
use detcd_driver::{DirUsage, DiskSample};
use detcd_proto::raftpb::{Message, MessageType, Room};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;
use std::sync::atomic::Ordering::Relaxed;

const NEWEST_CHECKPOINT: u64 = 20;
const APPLIED: u64 = 40;

/// The listings of a member with this usage, in any order.
pub fn sample(usage: &DiskUsage, rng: &mut Rng) -> DiskSample {
    let mut listing = |files: &[(&str, u64)]| {
        rng.shuffled(Vec::from_iter(
            files
                .iter()
                .copied()
                .filter(|_| usage.capacity + usage.wal > 0)
                .map(|(name, bytes)| (name.to_owned(), bytes)),
        ))
    };

    let snap = DirUsage {
        free: usage.free,
        unlinked_bytes: usage.unlinked_bytes,
        files: listing(&[("db", usage.backend), ("db.broken", 1)]),
        ..DirUsage::default()
    };
    let wal = DirUsage {
        device: u64::from(usage.wal_free.is_some()),
        free: usage.wal_free.unwrap_or(usage.free),
        files: listing(&[
            ("0000000000000000-0000000000000000.wal", usage.wal_older),
            ("0000000000000001-0000000000000010.wal", usage.wal_closed.div_ceil(2)),
            ("0000000000000001-0000000000000010.wal.broken", usage.wal_closed / 2),
            ("0000000000000002-0000000000000020.wal", usage.wal_open),
            ("notes", 1),
        ]),
        ..DirUsage::default()
    };
    DiskSample { snap, wal, wal_bytes_written: 0 }
}

pub fn check_sample(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let scale = *rng.pick(&[MB, 300 * MB]);
    let [backend, unlinked_bytes, wal_older, wal_closed, wal_open] =
        std::array::from_fn(|_| rng.below(2) * rng.below(scale));
    let (data, free) = (rng.below(scale), *rng.pick(&[MB, 10 * MB, 200 * MB]) * rng.below(100));
    let (wal, wal_free) = (wal_older + wal_closed + wal_open, rng.coin().then_some(100_000 * MB));
    let used = backend + unlinked_bytes + wal_free.map_or(wal, |_| 0);
    let usage = DiskUsage {
        free,
        capacity: used + free,
        wal_free,
        backend,
        unlinked_bytes,
        wal,
        wal_older,
        wal_closed,
        wal_open,
    };
    let mut files = sample(&usage, rng);
    same(
        "the kinds of files",
        format!("{:?}", files.usage(NEWEST_CHECKPOINT, APPLIED)),
        format!("{usage:?}"),
    )?;
    let (is_tmpfs, memory) = (rng.permille(200), MemoryBudget::from_limit(rng.between(50, 150) * MB));
    (files.snap.is_in_memory, files.wal.is_in_memory) =
        (is_tmpfs, wal_free.map_or(is_tmpfs, |_| rng.permille(300)));
    let uses_memory = is_tmpfs || files.wal.is_in_memory;

    let mut rig = Rig::new(host, Some(memory), true);
    let (demand, is_checkpointing, has_grown) = (&mut rig.demand, rng.permille(300), rng.coin());
    (demand.checkpoint_index, demand.applied, demand.puts) =
        (NEWEST_CHECKPOINT, APPLIED, u64::from(has_grown));
    (demand.disk.data, demand.heap.value_bytes) = (data, data / 2);
    (demand.disk.is_checkpointing, demand.disk.may_checkpoint) = (is_checkpointing, !is_checkpointing);
    (demand.is_leader, demand.has_successor) = (true, true);
    rig.turn(Span::ZERO, Some(files), None);

    let (Rig { demand, pressure, .. }, floor) = (&rig, DiskBudget::default().floor);
    let (capacity, samples_often) = (rig.meters.disk_capacity.get(), rig.budgets.is_disk_tight.load(Relaxed));
    let is_roomy = !uses_memory && free > 4 * data + 2 * floor;
    let is_urgent = rig.budgets.is_disk_low.load(Relaxed);
    obeys(&[
        ("a disabled quota fits any disk", true, host.lines.take("Warn the quota").is_empty()),
        ("a filling disk shrinks the backend", free < data / 20, is_urgent),
        ("a roomy disk does not", is_roomy, !is_urgent),
        ("old segments give way", wal_free.is_none() && wal_older > free, pressure.drops_older),
        ("a large segment is cut", wal_free.is_none() && wal_open > capacity / 32, pressure.cuts_segment),
        ("the files are reported", true, rig.meters.disk_used.get() == used),
        (
            "one copy is needed",
            true,
            (data.min(backend)..data / 4 * 5 + 20 * MB).contains(&rig.meters.disk_needed.get()),
        ),
        ("the capacity is reported", !is_tmpfs, capacity == usage.capacity),
        ("a tmpfs fits the memory", is_tmpfs, capacity <= memory.state.min(usage.capacity)),
        ("a filling disk is sampled often", has_grown && (free < floor || uses_memory), samples_often),
        ("other disks are not", !has_grown || is_roomy, !samples_often),
        (
            "a leader stays while no write waits",
            !rig.budgets.is_full.load(Relaxed),
            !pressure.transfers_leadership,
        ),
    ])
    .map_err(|why| format!("{why}: {usage:?}, {demand:?}"))?;

    // File systems report the space of removed files late, so only a lasting loss reduces the capacity.
    let shrunk = DiskUsage { free: free / 2, ..usage };
    let capacities = [(); 4].map(|()| {
        rig.turn(Span(host.config.election_timeout.0 / 3 * 2), Some(sample(&shrunk, rng)), None);
        rig.meters.disk_capacity.get()
    });
    same(
        "the capacity just after a loss, and later",
        [capacities[0], capacities[3]],
        [used + free, used + free / 2],
    )
}

/// Unlinked files fill a leader's disk. A write waits for them, but not forever, and not if it cannot grow this WAL.
///
/// Times are in steps of a quarter of the election timeout.
pub fn check_pinned_files(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let usage =
        DiskUsage { free: 5 * MB, unlinked_bytes: 900 * MB, capacity: 905 * MB, ..DiskUsage::default() };
    let (mut rig, kind) = (Rig::new(host, None, true), *rng.pick(&[Kind::Put, Kind::Forwarded]));
    let step = Span(host.config.election_timeout.0 / 4 + 1);
    let arrival = rng.below(6);
    let (deposed, wal_full) = (arrival + 1 + rng.below(60), arrival + 1 + rng.below(60));
    let released = match kind {
        Kind::Put => (wal_full < deposed).then_some(wal_full),
        _ => Some(deposed),
    };
    // Only a leader goes on into its reserve. A follower lags.
    let patience_end = Some(arrival + 1 + 4 * 4).filter(|end| *end < deposed);
    let admitted = patience_end.into_iter().chain(released).min().unwrap_or(u64::MAX);
    let (expired, transfer) =
        (arrival + host.config.request_timeout().0.div_ceil(step.0), wal_full.min(arrival + 2 * 4));
    let end = admitted.min(expired);
    for now in 0..=end {
        let demand = &mut rig.demand;

        (demand.checkpoint_index, demand.is_leader, demand.has_successor) =
            (NEWEST_CHECKPOINT, now < deposed, now < deposed);
        rig.meters.wal_full.set(u64::from(now >= wal_full));
        rig.turn(step, Some(sample(&usage, rng)), (now == arrival).then(|| kind.input(0, 10)));
        let evicts_readers = rig.budgets.needs_pinned_space.load(Relaxed);
        let lags = patience_end.is_none() && now > arrival + 4 * 4;
        let refusal = (now == expired && kind == Kind::Put).then_some(ClientError::DiskBusy);
        obeys(&[
            ("the write passes when it is due", true, rig.has_admitted == (now == admitted && now < expired)),
            ("a refusal names the disk", true, rig.refusal == refusal),
            (
                "readers give way while a write waits",
                true,
                evicts_readers == ((arrival + 1..end).contains(&now) || now >= wal_full || lags),
            ),
            (
                "a blocked leader gives way once",
                now < end.min(deposed),
                rig.pressure.transfers_leadership == (now == transfer),
            ),
        ])
        .map_err(|why| format!("{why}: step {now} of {end}, {kind:?} at step {arrival}, {:?}", rig.demand))?;
    }
    Ok(())
}

/// Entries wait for a purge, unless the purge waits for them.
pub fn check_lost_tail(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let usage = DiskUsage { free: 5 * MB, wal_older: 900 * MB, capacity: 905 * MB, ..DiskUsage::default() };
    let mut rig = Rig::new(host, None, true);
    (rig.demand.checkpoint_index, rig.demand.has_lost_tail) = (NEWEST_CHECKPOINT, rng.coin());
    rig.turn(Span::ZERO, Some(sample(&usage, rng)), Some(Kind::Append.input(0, 10)));
    same("an append passes before the purge", rig.has_admitted, rig.demand.has_lost_tail)
}

/// A checkpoint that failed on a full disk is retried when there is room. Any other failure waits out its backoff.
pub fn check_room_ends_backoff(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let mut rig = Rig::new(host, None, true);
    (rig.demand.checkpoint_index, rig.demand.applied, rig.demand.disk.data) =
        (NEWEST_CHECKPOINT, APPLIED, 10 * MB);
    for (free, is_checkpointing, retries) in
        [(50, false, false), (0, false, false), (50, false, true), (50, true, false), (50, false, false)]
    {
        (rig.demand.disk.is_checkpointing, rig.demand.is_backing_off) = (is_checkpointing, !is_checkpointing);
        rig.backend.has_failed = free == 0;
        let usage =
            DiskUsage { free: free * MB, capacity: 300 * MB, wal_closed: 200 * MB, ..DiskUsage::default() };
        rig.turn(Span::millis(50), Some(sample(&usage, rng)), None);
        same("whether a checkpoint ends its backoff", rig.pressure.checkpoint, retries)?;
    }
    Ok(())
}

/// A member lags after a snapshot has not fitted, but not once it turns out to need none. It asks for another snapshot
/// if that fits, with or in place of the rest of a broken transfer.
pub fn check_refused_snapshot(host: &Host, rng: &mut Rng) -> Result<(), String> {
    let mut rig = Rig::new(host, None, true);
    let heartbeat = Message {
        r#type: MessageType::MsgHeartbeat.into(),
        room: Some(Box::new(Room { row_bytes: 100 * MB, ..Room::default() })),
        ..Message::default()
    };
    let (free, partial) = (*rng.pick(&[60 * MB, 160 * MB]), rng.below(2) * 70 * MB);
    let usage = DiskUsage { free, backend: 100 * MB, capacity: free + 100 * MB, ..DiskUsage::default() };
    let mut files = sample(&usage, rng);
    files.snap.files.push(("tmp.received.1".into(), partial));
    rig.turn(
        Span::ZERO,
        Some(files),
        Some(Input::Receive { from: MemberId(2), message: Box::new(heartbeat) }),
    );

    rig.budgets.is_snapshot_refused.store(true, Relaxed);
    for _ in 0..3 {
        rig.turn(host.config.election_timeout, None, Some(Kind::Append.input(2, 10)));
        ensure!(!rig.has_admitted, "a member follows after a refused snapshot");
    }
    let mut response = Message { r#type: MessageType::MsgHeartbeatResp.into(), ..Message::default() };
    rig.governor.room.stamp(&mut response);
    let asks = response.room.is_some_and(|room| room.wants_snapshot);
    same("whether it asks for a snapshot", asks, free + partial > 100 * MB)?;

    rig.budgets.is_snapshot_refused.store(false, Relaxed);
    rig.turn(Span::ZERO, None, Some(Kind::Append.input(2, 10)));
    same("following after a needless snapshot", rig.has_admitted, true)
}
