//! A member whose disk is filled by an unlinked file, which a stream pins.
use detcd_core::{Config, DiskBudget, Span};
use detcd_driver::{Disk as _, File as _, Runtime as _, start_polled};
use detcd_proto::etcdserverpb::PutRequest;
use detcd_runtime_sim::{Rng, disk::Injector};
use detcd_testkit::property::{Context, Stage, same};
use futures_util::future::join;
use std::error::Error;

const ELECTION_MS: u64 = 500;
const DISK_BYTES: u64 = 400_000;
const RESERVE_BYTES: u64 = 48_000;
const PINNED_FILE: &str = "member/snap/pinned";

pub fn play(context: &mut Context) -> Result<(), String> {
    let config = Config {
        election_timeout: Span::millis(ELECTION_MS),
        disk: Some(DiskBudget { floor: DISK_BYTES, reserve: RESERVE_BYTES }),
        snapshot_count: 5,
        bugs: context.bugs,
        ..Stage::config(0, 1)
    };
    context
        .in_world(1, false, async |stage, rng| run(stage, config, rng).await.map_err(|why| why.to_string()))
}

async fn run(stage: &Stage, config: Config, rng: &mut Rng) -> Result<(), Box<dyn Error>> {
    let (sim, is_tmpfs) = (stage.bare_runtime().await, rng.coin());
    stage.handle.enter(|world| {
        world.overrides.memory_used = Some(0);
        let space = &mut world.disk_mut(0).space;
        (space.size, space.is_in_memory) = (Some(DISK_BYTES), is_tmpfs);
    });
    let (node, turns) = start_polled(sim.clone(), config).await.map_err(|fault| fault.0)?;
    sim.drive(turns);
    node.ready().await;
    let put = async || {
        let (start, request) = (sim.now(), PutRequest { key: "k".into(), ..Default::default() });
        node.put(request).await.map(|_| (sim.now() - start).as_millis()).map_err(|error| error.to_string())
    };
    for _ in 0..rng.between(5, 9) {
        put().await?;
    }
    // The backend returns its free pages first.
    stage.sleep_ms(8 * ELECTION_MS).await;

    let bytes = sim.disk().usage("member/snap")?.free - rng.between(RESERVE_BYTES / 4, RESERVE_BYTES / 2);
    let (mut file, stream) = (sim.disk().open(PINNED_FILE).await?, node.unread_budget().open_account(1));
    file.append(vec![0; bytes as usize].into()).await?;
    sim.disk().remove(PINNED_FILE).await?;
    stream.set_transport_bytes(1);
    stream.on_cancel(move || drop(file));
    stage.sleep_ms(rng.between(ELECTION_MS / 2, 2 * ELECTION_MS)).await;
    let idle_samples = count_samples(stage).await;
    same("whether files count as memory", node.memory_used() >= Some(bytes), is_tmpfs)?;
    same("the streams cancelled while no write waits", node.meters().streams_cancelled.get(), 0)?;

    let (waited_ms, busy_samples) = join(put(), count_samples(stage)).await;
    same("the election timeouts that a write waits for a stalled stream", waited_ms? / ELECTION_MS, 1)?;
    same("whether a filling disk is sampled more often", busy_samples > 2 * idle_samples, true)?;
    stage.handle.enter(|world| world.disk_mut(0).space.size = Some(1 << 30));
    stage.sleep_ms(4 * ELECTION_MS).await;
    stage.sleep_ms(12 * ELECTION_MS).await;
    let idle_samples = count_samples(stage).await + count_samples(stage).await + count_samples(stage).await;
    same("whether an idle disk with room is left alone", idle_samples <= 2, true)?;
    let (written, busy_samples) = join(put(), count_samples(stage)).await;
    Ok(same("whether a write wakes the monitor", busy_samples > 10, written.is_ok())?)
}

async fn count_samples(stage: &Stage) -> usize {
    stage.handle.enter(|world| world.disk_mut(0).injector = Some(Injector::default()));
    stage.sleep_ms(ELECTION_MS).await;
    let trace = stage.handle.enter(|world| world.disk_mut(0).injector.take()).unwrap_or_default();
    trace.calls.iter().filter(|call| call.method == "usage").count()
}
