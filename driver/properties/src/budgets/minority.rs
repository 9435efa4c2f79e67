//! Three members, of which only one or two are small.
use super::{Cluster, Draw, Lines, story};
use detcd_core::ClientError;
use detcd_driver::{HealthProbe, Node};
use detcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use detcd_runtime_sim::{Rng, Sim, Slot};
use detcd_testkit::property::{Context, same};

const SMALL: Slot = 0;
const LARGE: Slot = 2;

pub fn play(context: &mut Context) -> Result<(), String> {
    let (rng, bugs) = (&mut context.rng, context.bugs);
    let mut draw = Draw::new(rng, bugs);
    (draw.members, draw.small_members, draw.has_absentee) = (3, *rng.pick(&[1, 1, 2]), false);
    // As in production, the reserve holds the pages of a few commits, or the snapshot of a small state.
    (draw.disk, draw.reserve) = (draw.disk.max(1_400_000), 175_000);
    let play = async move |cluster: &Cluster, rng: &mut Rng| {
        story::converge(cluster).await?;
        cluster.handle.enter(|world| world.transfer_leadership(rng.index(3)));
        cluster.sleep_ms(300).await;
        if draw.small_members == 1 {
            return outgrow(cluster, rng).await;
        }
        story::fill(cluster, rng).await?;
        cluster.count("minority: a full majority");
        story::get_out(cluster, rng).await
    };
    draw.leases *= u64::from(draw.small_members == 2);
    context
        .in_world(3, false, async move |stage, rng| play(&Cluster::start(stage, draw), rng).await)
        .map_err(|why| format!("{why} ({draw}, {} small)", draw.small_members))
}

async fn outgrow(cluster: &Cluster, rng: &mut Rng) -> Result<(), String> {
    let (lines, mut failures) = (Lines::of(cluster, SMALL), 0);
    let is_outgrown = || cluster.node(SMALL).is_some_and(|node| node.is_outgrown());
    let (round, batch) = (3 * cluster.draw.puts_until_full(), cluster.draw.batch);
    // The versions of few keys can take less than a third of the estimate, and then need a second round.
    let is_due = |first: &u64| {
        !(round..round + batch).contains(first) || cluster.draw.keys < u64::MAX && !is_outgrown()
    };
    for first in (0..2 * round).step_by(batch as usize).take_while(is_due) {
        let txn = story::batch(cluster, first);
        let result = cluster.call(LARGE, async |node| node.txn(txn).await).await;
        // A leader that gives way loses the write in flight.
        failures += u64::from(result.is_err());
        ensure!(
            failures <= 2 && result != Err(ClientError::NoSpace),
            "a small member stops the writes: {result:?}"
        );
    }
    if rng.coin() {
        cluster.handle.enter(|world| {
            world.crash(SMALL);
            world.start(SMALL);
        });
    }
    cluster.sleep_ms(2_000).await;
    ensure!(is_outgrown(), "the small member does not say that it lags");
    let ready = async |node: Node<Sim>| Ok(node.probe(HealthProbe::LinearizableRead).await);
    same("its readiness", cluster.call(SMALL, ready).await, Ok(Err(ClientError::Outgrown.to_string())))?;
    let put = async |node: Node<Sim>| node.put(PutRequest { key: "k".into(), ..Default::default() }).await;
    same("a write at it", cluster.call(SMALL, put).await.err(), Some(ClientError::Outgrown))?;
    ensure!(
        lines.take("Warn this member lags").iter().any(|line| line.contains("needed-bytes")),
        "it names no need"
    );
    lines.take("");
    cluster.sleep_ms(3_000).await;
    same("the snapshots that it is sent meanwhile", lines.take("Info receiving database snapshot").len(), 0)?;

    if rng.coin() {
        // The quorum is gone meanwhile. The small member must not take entries that would exceed its limits.
        cluster.handle.enter(|world| world.crash(1));
        cluster.sleep_ms(2_000).await;
        cluster.handle.enter(|world| world.start(1));
    }

    if cluster.draw.memory.is_none() && rng.coin() {
        cluster.count("minority: a larger disk");
        cluster.handle.enter(|world| world.disk_mut(SMALL).space.size = Some(20 * cluster.draw.disk));
    } else {
        cluster.count("minority: less data");
        let delete = || DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
        cluster.insist("the delete", LARGE, |node| async move { node.delete_range(delete()).await }).await?;
        // A compaction keeps the tombstones of its own revision.
        cluster.insist("a put", LARGE, put).await?;
        story::compact(cluster, LARGE).await?;
    }
    story::converge(cluster).await?;
    cluster.insist("a write at the small member", SMALL, put).await.map(drop)
}
