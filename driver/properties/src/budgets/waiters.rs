//! Calls that may wait for days, while a new backend replaces the file from which they have read.
use detcd_core::{Config, DiskBudget};
use detcd_driver::{Disk as _, Runtime as _, start_polled};
use detcd_proto::{
    etcdserverpb::{LeaseGrantRequest, PutRequest},
    v3electionpb::{CampaignRequest, LeaderRequest},
    v3lockpb::LockRequest,
};
use detcd_runtime_sim::{Rng, unless};
use detcd_testkit::property::{Context, Stage, same};
use futures_util::future::join3;
use std::error::Error;

pub fn check_no_file_is_pinned(context: &mut Context) -> Result<(), String> {
    let config = Config {
        disk: Some(DiskBudget::default()),
        snapshot_count: 5,
        cold_from_bytes: Some(0),
        bugs: context.bugs,
        ..Stage::config(0, 1)
    };
    context
        .in_world(1, false, async |stage, rng| run(stage, config, rng).await.map_err(|why| why.to_string()))
}

async fn run(stage: &Stage, config: Config, rng: &mut Rng) -> Result<(), Box<dyn Error>> {
    let sim = stage.bare_runtime().await;
    stage.handle.enter(|world| world.disk_mut(0).space.size = Some(1 << 30));
    let (node, turns) = start_polled(sim.clone(), config).await.map_err(|fault| fault.0)?;
    sim.drive(turns);
    node.ready().await;
    let value = bytes::Bytes::from(vec![7; *rng.pick(&[1, 100, 5_000])]);
    let put = async |key: &'static str, lease| {
        let request = PutRequest { key: key.into(), value: value.clone(), lease, ..Default::default() };
        node.put(request).await.map_err(|error| error.to_string())
    };
    let replace_backend = async || {
        sim.disk().remove("member/snap/db").await.map_err(|error| error.to_string())?;
        for _ in 0..24 {
            put("k", 0).await?;
            stage.sleep_ms(100).await;
        }
        stage.sleep_ms(1_000).await;
        sim.disk().usage("member/snap").map_err(|error| error.to_string())
    };
    for (id, key) in [(1, "queue/1"), (2, "queue/2"), (3, "queue/3")] {
        node.lease_grant(LeaseGrantRequest { id, ttl: 1_000 }).await.map_err(|error| error.to_string())?;
        put(key, id).await?;
    }
    stage.sleep_ms(1_000).await;
    replace_backend().await?;

    let mut leaders =
        node.observe(LeaderRequest { name: "queue".into() }).map_err(|error| error.to_string())?;
    let waiters = join3(
        node.lock(LockRequest { name: "queue".into(), lease: 2 }),
        node.campaign(CampaignRequest { name: "queue".into(), lease: 3, value: value.clone() }),
        async { while leaders.next().await.is_ok() {} },
    );
    let after = unless(replace_backend(), async { drop(waiters.await) }).await.ok_or("no call waits")??;

    Ok(same("the bytes of deleted files that waiting calls pin", after.unlinked_bytes, 0)?)
}
