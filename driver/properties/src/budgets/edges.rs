//! One member whose budgets for unread responses and for writes run out.
use super::{Lines, plans, watcher};
use detcd_core::{ClientError, Config, DiskBudget, MemoryBudget, Span};
use detcd_driver::Node;
use detcd_proto::etcdserverpb::PutRequest;
use detcd_runtime_sim::{Rng, Sim};
use detcd_testkit::{
    property::{Context, Stage, same},
    shared::Shared,
};
use std::cmp::Reverse;

const UNREAD_BYTES: u64 = 40_000;
const WRITE_BYTES: usize = 2_000;
const MEMORY_BYTES: u64 = 1 << 30;
const DISK_BYTES: u64 = 1 << 30;
const STALL_MS: u64 = 500;

pub fn play(context: &mut Context) -> Result<(), String> {
    (0..200).try_for_each(|_| plans::check(&mut context.rng))?;
    let (quota, has_warning) =
        *context.rng.pick(&[(-1, false), (0, true), (250 << 20, false), (330 << 20, true)]);
    let config = Config {
        election_timeout: Span::millis(STALL_MS),
        quota_backend_bytes: quota,
        memory: Some(MemoryBudget {
            unread: UNREAD_BYTES,
            writes: WRITE_BYTES as u64,
            hot: 8 * WRITE_BYTES as u64,
            ..MemoryBudget::from_limit(MEMORY_BYTES)
        }),
        disk: Some(DiskBudget::default()),
        bugs: context.bugs,
        ..Stage::config(0, 1)
    };
    context.in_world(1, false, async move |stage, rng| {
        let lines = Lines::of(stage, 0);
        stage.handle.enter(|world| world.disk_mut(0).space.size = Some(DISK_BYTES));
        stage.start(move |_| config.clone());
        stage.insist("the first put", 0, |node| put(node, 100)).await?;
        let node = stage.node(0).ok_or("the member is down")?;
        stall_streams(stage, &node, rng).await?;
        approach_limit(stage, &node, &lines, rng).await?;
        hold_writes(stage, &node, rng).await?;
        let logged = lines.take_numbers("Warn cancelled streams");
        ensure!(!logged.contains(&0), "a warning reports that no stream was cancelled");
        same("the logged cancellations", logged.iter().sum(), node.meters().streams_cancelled.get() as i64)?;
        match lines.take("Warn the quota does not fit").len() {
            count if count == usize::from(has_warning) => Ok(()),
            count => Err(format!("{count} warnings that a quota of {quota} does not fit {DISK_BYTES} bytes")),
        }
    })
}

async fn put(node: Node<Sim>, key: u8) -> Result<(), ClientError> {
    let value = vec![0; WRITE_BYTES].into();
    node.put(PutRequest { key: vec![key].into(), value, ..Default::default() }).await.map(drop)
}

/// Streams have bytes in their transports, and the clients of some read. Free memory enlarges the budget.
async fn stall_streams(stage: &Stage, node: &Node<Sim>, rng: &mut Rng) -> Result<(), String> {
    let has_free_memory = rng.permille(250);
    let used_percent = if has_free_memory { 70 } else { 80 };
    stage.handle.enter(|world| world.overrides.memory_used = Some(MEMORY_BYTES / 100 * used_percent));
    stage.sleep_ms(STALL_MS + 100).await;
    let (budget, cancelled, mut streams) = (node.unread_budget(), Shared::new(Vec::new()), Vec::new());
    for number in 0..rng.between(4, 10) {
        let (account, bytes, cancelled) =
            (budget.open_account(number), rng.below(7) * UNREAD_BYTES / 16, cancelled.clone());
        account.on_cancel(move || cancelled.lock().push(number));
        account.set_transport_bytes(bytes);
        streams.push((number, bytes.min(UNREAD_BYTES / 4), rng.permille(300), account));
    }
    streams.sort_by_key(|(_, bytes, ..)| Reverse(*bytes));
    let (mut used, mut expected) = (streams.iter().map(|(_, bytes, ..)| bytes).sum::<u64>(), Vec::new());
    let is_full = used >= UNREAD_BYTES && !has_free_memory;
    for &(number, bytes, reads, _) in &streams {
        if is_full && used > UNREAD_BYTES / 2 && bytes > 0 && !reads {
            stage.count("budget-edges: a stream is cancelled");
            expected.push(number);
            used -= bytes;
        }
    }
    for waited_ms in (0..2 * STALL_MS).step_by(100) {
        if waited_ms < STALL_MS && !cancelled.lock().is_empty() {
            return Err(format!("a stream is cancelled after only {waited_ms} ms"));
        }
        streams.iter().filter(|(_, _, reads, _)| *reads).for_each(|(.., account)| account.note_progress());
        stage.sleep_ms(100).await;
    }
    let found = (node.meters().streams_cancelled.get(), cancelled.with(std::mem::take), budget.used_bytes());
    let expected = (expected.len() as u64, expected, used);
    drop(streams);
    if found != expected || budget.used_bytes() > 0 {
        return Err(format!(
            "cancellations, streams and unread bytes are {found:?} instead of {expected:?}, and {} bytes leak",
            budget.used_bytes()
        ));
    }
    Ok(())
}

/// From 85 % of the limit until below 75 %, every stalled stream is cancelled.
async fn approach_limit(stage: &Stage, node: &Node<Sim>, lines: &Lines, rng: &mut Rng) -> Result<(), String> {
    let (meters, mut was_tight) = (node.meters(), false);
    for _ in 0..4 {
        let (percent, cancelled) = (rng.between(70, 92), meters.streams_cancelled.get());
        stage.handle.enter(|world| world.overrides.memory_used = Some(MEMORY_BYTES / 100 * percent));
        let _unread = watcher::open(node, 0, false).await;
        drop(node.accept(None, None));
        stage.sleep_ms(100).await;

        stage.insist("a put", 0, |node| put(node, b'k')).await?;
        stage.sleep_ms(STALL_MS + 200).await;
        let is_tight = percent >= 85 || was_tight && percent >= 75;
        same(
            format_args!("a warning and a cancellation at {percent} % of the limit"),
            [!lines.take("Warn memory is close").is_empty(), meters.streams_cancelled.get() > cancelled],
            [is_tight && !was_tight, is_tight],
        )?;
        was_tight = is_tight;
    }
    stage.handle.enter(|world| world.overrides.memory_used = None);
    stage.sleep_ms(100).await;
    Ok(())
}

/// The first write fills the budget while the disk hangs. The others wait in order, until their time is up.
async fn hold_writes(stage: &Stage, node: &Node<Sim>, rng: &mut Rng) -> Result<(), String> {
    let (is_long, results) = (rng.permille(300), Shared::new(Vec::new()));
    // A write can wait one timeout for admission, and another in the event loop.
    let hang_ms = if is_long { 2 * node.config().request_timeout().as_millis() + 3 * STALL_MS } else { 300 };
    stage.handle.enter(|world| world.disk_mut(0).knobs.stuck_until_ns = world.now() + hang_ms * 1_000_000);
    for key in 0..4 {
        let (node, results) = (node.clone(), results.clone());
        stage.handle.spawn(async move {
            let result = put(node, key).await;
            results.lock().push((key, result));
        });
        stage.sleep_ms(10).await;
    }
    stage.sleep_ms(hang_ms + 500).await;
    stage.insist("a put after the hang", 0, |node| put(node, 100)).await?;
    let keyspace = &node.latest().view.keyspace;
    let held = results.with(std::mem::take).into_iter().filter(|(key, _)| *key > 0);
    let mut found =
        Vec::from_iter(held.map(|(key, result)| (key, result, keyspace.current(&[key]).is_some())));
    if is_long {
        found.sort_by_key(|(key, ..)| *key);
    }
    let result = if is_long { Err(ClientError::MemoryBusy) } else { Ok(()) };
    if found != [1, 2, 3].map(|key| (key, result.clone(), !is_long)) {
        return Err(format!(
            "after a hang of {hang_ms} ms, the held writes, their results and effects are {found:?}"
        ));
    }
    if is_long {
        stage.count("budget-edges: a held write is refused");
    }
    Ok(())
}
