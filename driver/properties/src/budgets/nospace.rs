//! The way to NOSPACE and back: warnings, the member that disarms the alarm and when, and the room that stays on disk.
use super::{
    Lines,
    story::{await_deletion_room, revision_at},
};
use detcd_core::{ClientError, Config, DiskBudget, MemoryBudget, Span, quota::image_bytes};
use detcd_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, PutRequest, alarm_request::AlarmAction,
};
use detcd_runtime_sim::{Rng, Slot, founder};
use detcd_testkit::property::{Context, Stage, same};

const ELECTION_MS: u64 = 200;
const QUOTA: i64 = 200 << 10;
/// The member at which alarms are observed.
const WITNESS: Slot = 1;
const DISK_BYTES: u64 = 1_200_000;

pub fn play(context: &mut Context) -> Result<(), String> {
    let (members, bugs) = (*context.rng.pick(&[1, 3]), context.bugs);
    let config = move |slot| Config {
        heartbeat_interval: Span::millis(ELECTION_MS / 3),
        election_timeout: Span::millis(ELECTION_MS),
        quota_backend_bytes: if slot == 0 && members > 1 { QUOTA } else { -1 },
        bugs,
        ..Stage::config(slot, members)
    };
    context.in_world(members, false, async move |stage, rng| {
        if members == 1 {
            return fill_disk(stage, config(0), rng).await;
        }
        let lines = Lines::of(stage, 0);
        stage.start(config);
        let revision = fill_quota(stage, &lines, rng).await?;
        stage.sleep_ms(6 * ELECTION_MS).await;
        stage.handle.enter(|world| world.transfer_leadership(rng.index(members)));
        stage.sleep_ms(ELECTION_MS).await;
        let compaction = CompactionRequest { revision, physical: true };
        stage.insist("a compaction", 0, |node| async move { node.compact(compaction).await }).await?;
        await_disarm(stage, "a compaction", 4, 6).await?;
        if rng.coin() {
            fill_quota(stage, &lines, rng).await?;
            stage.handle.enter(|world| world.crash(0));
            return await_disarm(stage, "its member's crash", 4, 40).await;
        }
        stage.sleep_ms(3 * ELECTION_MS).await;
        let member_id = founder(rng.index(members)).id.0;
        let alarm = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id,
            alarm: AlarmType::Nospace.into(),
        };
        stage.insist("an alarm", WITNESS, |node| async move { node.alarm(alarm).await }).await?;
        await_disarm(stage, "an operator's request", 4, 6).await
    })
}

/// Returns false after NOSPACE.
async fn put(stage: &Stage, bytes: u64) -> Result<bool, String> {
    let attempt = |node: detcd_driver::Node<_>| async move {
        let value = vec![0; bytes as usize].into();
        match node.put(PutRequest { key: "k".into(), value, ..Default::default() }).await {
            Err(ClientError::NoSpace) => Ok(false),
            result => result.map(|_| true),
        }
    };
    stage.insist("a put", 0, attempt).await
}

/// Fills the quota, which only member 0 has, and returns the last revision.
async fn fill_quota(stage: &Stage, lines: &Lines, rng: &mut Rng) -> Result<i64, String> {
    let mut before = 0;
    while put(stage, if before < 60 { 50_000 } else { rng.below(15_000) }).await? {
        let used = stage.node(0).map_or(0, |node| node.latest().view.keyspace.bytes_total());
        let percent = image_bytes(used) * 100 / QUOTA;
        ensure!(percent <= 102, "the database takes {percent} % of its quota");
        let crossed = [95, 90, 80].into_iter().find(|mark| before < *mark && *mark <= percent);
        same(
            format_args!("the warnings from {before} to {percent} %"),
            lines.take_numbers("Warn the database has used "),
            Vec::from_iter(crossed),
        )?;
        before = percent;
    }
    revision_at(stage, WITNESS).await
}

/// The bounds are in election timeouts.
async fn await_disarm(stage: &Stage, cause: &str, earliest: u64, latest: u64) -> Result<(), String> {
    for waited in 0..=latest {
        if stage.node(WITNESS).is_some_and(|node| node.latest().view.alarms.is_empty()) {
            ensure!(waited > earliest, "NOSPACE is gone {waited} election timeouts after {cause}");
            return Ok(());
        }
        stage.sleep_ms(ELECTION_MS).await;
    }
    Err(format!("NOSPACE stays for {latest} election timeouts after {cause}"))
}

/// Most of the disk holds data before NOSPACE, and deletes still fit afterwards.
async fn fill_disk(stage: &Stage, config: Config, rng: &mut Rng) -> Result<(), String> {
    let memory = Some(MemoryBudget {
        hot: DISK_BYTES / 100 * rng.between(34, 42),
        ..MemoryBudget::from_limit(1 << 30)
    });
    let disk = Some(DiskBudget { floor: DISK_BYTES, reserve: DISK_BYTES / 8 });
    stage.handle.enter(|world| world.disk_mut(0).space.size = Some(DISK_BYTES));
    stage.start(move |_| Config {
        memory,
        disk,
        snapshot_count: 80,
        cold_from_bytes: Some(20_000),
        ..config.clone()
    });
    while put(stage, rng.between(2_000, 5_000)).await? {}
    stage.sleep_ms(ELECTION_MS).await;
    await_deletion_room(stage, 0).await?;

    let data = stage.node(0).map_or(0, |node| node.latest().view.keyspace.bytes_total());
    ensure!(data > DISK_BYTES / 2, "NOSPACE comes at {data} of {DISK_BYTES} bytes");
    for _ in 0..80 {
        let delete = || DeleteRangeRequest { key: "none".into(), ..Default::default() };
        stage.insist("a delete", 0, |node| async move { node.delete_range(delete()).await }).await?;
    }
    same(
        "the file that filled the disk",
        stage.handle.enter(|world| world.disk_mut(0).space.overflowed.take()),
        None,
    )
}
