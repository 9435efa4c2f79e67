//! Boots a replica on a generated WAL without a driver, and salvages that WAL.
use super::{
    data::{self, Writes},
    history::{History, VALUE_BYTES},
};
use bytes::Bytes;
use detcd_core::{
    Config, Effect, Effects, MemoryBudget, Moment, Replica,
    checkpoint::{LoadedState, MemberFiles, SalvageOptions, salvage, voters_in_wal},
    replica::{RecoveredData, RestoredState},
    wal::{Reader, SegmentName, Writer},
};
use detcd_proto::{
    etcdserverpb::Metadata,
    raftpb::{Entry, HardState},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    origin::try_load,
    property::{Context, same},
};

const NOW: Moment = Moment(0);
/// The budgets for values on the heap and for the log hold at most this many puts.
const BUDGET_PUTS: usize = 2;

pub fn play(context: &mut Context) -> Result<(), String> {
    let (is_unruly, rng) = (context.rng.coin(), &mut context.rng);
    let history = History::generate(1 + rng.index(3), is_unruly, rng);
    for _ in 0..4 {
        check(&history, is_unruly, rng)?;
    }
    salvage_sole_voter(rng)?;
    let joiner = Replica::boot(
        Config { bootstrap: Vec::new(), ..history.config },
        None,
        0,
        NOW,
        &mut Effects::default(),
    );
    same("the term of a joining member", joiner.last_update().raft_status.term, 0)
}

fn check(history: &History, is_unruly: bool, rng: &mut Rng) -> Result<(), String> {
    let (extent, segments) = history.wal(rng);
    let segments = Vec::from_iter(segments.into_iter().map(|(name, bytes)| (name, Bytes::from(bytes))));
    let mut reader = Reader::default();
    let read =
        segments.iter().try_for_each(|(name, bytes)| reader.read_segment_zero_copy(*name, bytes, false));
    let mut wal = read.and_then(|()| reader.finish()).map_err(|damage| damage.to_string())?;
    if !is_unruly {
        let voters = Vec::from_iter(voters_in_wal(&wal).iter().map(|id| id.0));
        same("the voters in the WAL", &voters[..], history.voters(extent.commit()))?;
    }
    let start = if extent.marks.is_empty() { 0 } else { *rng.pick(&extent.marks) };
    let end = start.max(extent.last);
    if start == history.founders && rng.coin() {
        // The checkpoint alone must reveal a restore.
        wal.restored_snapshot = None;
    }
    let budget = (BUDGET_PUTS * VALUE_BYTES) as u64;
    let config = Config {
        snapshot_catchup_entries: rng.below(6),
        max_apply_bytes: 1,
        // The limit in the WAL counts.
        max_learners: 9,
        cold_from_bytes: Some(1),
        memory: rng.coin().then(|| MemoryBudget {
            hot: budget,
            log: budget,
            ..MemoryBudget::from_limit(1 << 30)
        }),
        ..history.config.clone()
    };
    let checkpoint = history.states.get(&start).cloned().map(|(view, log_position)| RestoredState {
        view,
        log_position,
        bytes: 1,
    });

    let (recovered, effects) = (Some(RecoveredData { checkpoint, wal }), &mut Effects::default());
    let mut replica = Replica::boot(config.clone(), recovered, 0, NOW, effects);

    let (update, kept) = (replica.last_update(), Vec::from_iter(replica.entries().map(|entry| entry.index)));
    history.check(end, &update.view, &update.log_position)?;
    same("the puts that a replay counts", replica.counters().puts, 0)?;
    if config.memory.is_some() {
        let unsaved = (end - start) as usize;
        ensure!(
            kept.len() <= unsaved.max(BUDGET_PUTS),
            "a replay keeps the entries {kept:?} after checkpoint {start}"
        );
    } else {
        // An append needs the term of the entry before it, and bootstrap entries lack the restored keys.
        let useless_upto =
            if extent.first > 1 { extent.first } else { history.founders * u64::from(history.is_restored) };
        let base =
            if start > extent.last { start } else { start.saturating_sub(config.snapshot_catchup_entries) };
        same("the entries for lagging peers", kept, (base.max(useless_upto) + 1..=end).collect())?;
    }
    let pins_segment =
        |data: &Bytes| segments.iter().any(|(_, bytes)| bytes.as_ptr_range().contains(&data.as_ptr()));
    ensure!(
        !replica.entries().flat_map(|entry| &entry.data).any(pins_segment),
        "an entry pins its WAL segment"
    );
    replica.turn(NOW, std::iter::empty(), effects);
    let is_expelled = effects.iter().any(|effect| matches!(effect, Effect::Expelled));
    same("the member leaves", is_expelled, history.view(end).removed.contains(&config.me.id))?;
    if rng.below(4) == 0 { check_salvage(history, start, end, segments) } else { Ok(()) }
}

fn check_salvage(
    history: &History,
    start: u64,
    end: u64,
    mut segments: Vec<(SegmentName, Bytes)>,
) -> Result<(), String> {
    let image = history.states.get(&start).map(|(view, position)| data::image(view, position));
    let run = |segments: &[_]| {
        salvage(image.as_deref().map(try_load).transpose()?, segments, SalvageOptions::default())
    };
    same("salvage finds a state without a WAL", run(&[])?.is_some(), start > 0)?;
    let whole = run(&segments)?.ok_or("salvage finds nothing in an intact WAL")?;
    history.check(end, &whole.view, &whole.log_position)?;
    segments.remove((segments.len() - 1) / 2);
    let Some(rest) = run(&segments)? else { return Ok(()) };
    let last_kept = rest.report.kept_entries.last().map_or(start, |entry| entry.index);
    same("the index of a salvaged state", rest.log_position.index, last_kept)
}

/// A sole voter may have acknowledged every entry on its disk, whatever the stored commit index and the terms around a gap.
/// So salvage applies them all, or fails at an entry that it cannot apply.
fn salvage_sole_voter(rng: &mut Rng) -> Result<(), String> {
    let MemberFiles { view, log_position, .. } = Writes::default().restore(1);
    let (me, commit, mut term) = (view.members[0].id.0, log_position.index, log_position.term + 1);
    let options = SalvageOptions { stop_at_first_loss: rng.below(4) == 0, ..SalvageOptions::default() };
    let mut writer = Writer::create(&Metadata { node_id: me, cluster_id: 1 }, 1);
    let (mut segments, mut applied, mut has_gap) = (Vec::new(), Vec::new(), false);
    let unsupported = commit + rng.below(16);
    for index in commit + 1..=commit + 6 {
        term += rng.below(2);
        let mut entry = Entry { index, term, ..data::entry(&data::put(index as usize, VALUE_BYTES)) };
        if index == unsupported {
            // Field 15, which no request has.
            entry.data = Some(Bytes::from_static(b"\x7a\0"));
        }
        writer.save(&[entry], Some(&HardState { term, vote: me, commit }));
        let segment = writer.take_write().filter(|_| rng.below(4) > 0);
        has_gap |= segment.is_none();
        applied.extend((segment.is_some() && !(has_gap && options.stop_at_first_loss)).then_some(index));
        segments.extend(segment);
    }
    let expected = (view.keyspace.revision() + applied.len() as i64, *applied.last().unwrap_or(&commit));
    let salvaged =
        salvage(Some(LoadedState { view, log_position, storage_version: None }), &segments, options);
    same(
        format!("revision and index after the salvage of {applied:?}, where {unsupported} is unsupported"),
        salvaged.ok().flatten().map(|state| (state.view.keyspace.revision(), state.log_position.index)),
        (!applied.contains(&unsupported)).then_some(expected),
    )
}
