//! Two of three disks return to an earlier state, while the third member is away with acknowledged writes.
use super::rig::{Check, Node, Rig, ensure, ensure_eq};
use detcd_core::Config;
use detcd_driver::LOGS_DIFFER;
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::Rng;
use detcd_testkit::property::Property;

pub const PROPERTY: Property = Property {
    name: "forks",
    rule: "a member with another log serves nothing and keeps its writes, and both sides report it until it is repaired",
    share: 6,
    expected: &["forks: a term is reused"],
    play: |context| Rig::play(context, 3, play),
};

async fn write(node: &Node, key: &'static str, count: u64) -> Check {
    for _ in 0..count {
        node.put(pb::PutRequest { key: key.into(), ..Default::default() }).await?;
    }
    Ok(())
}

async fn reports(node: &Node) -> Check<bool> {
    Ok(node.status().await?.errors.iter().any(|error| error.starts_with(LOGS_DIFFER)))
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let config = Config { fast_failover: rng.coin(), initial_corrupt_check: rng.coin(), ..rig.config(3) };
    let mut leaders = rig.boot_all::<3>(&config).await?;
    rig.settle().await;
    let disks = [0, 1, 2].map(|slot| rig.enter(|world| world.disk_mut(slot).files()));
    let roll_back = |slot: usize| {
        rig.enter(|world| {
            world.crash(slot);
            world.replace_files(slot, disks[slot].clone());
        });
    };
    for _ in 0..rng.below(3) {
        leaders[0].transfer_leadership(Some(leaders[1].config().me.id)).await?;
        leaders.swap(0, 1);
        rig.settle().await;
    }
    let third = rig.ready(2).await?;
    write(&third, "old", rng.between(2, 20)).await?;
    rig.enter(|world| world.pause(2));
    (0..2).for_each(roll_back);
    rig.start(&config);
    let (pair, old) = ([rig.ready(0).await?, rig.ready(1).await?], third.latest());
    write(&pair[0], "new", rng.between(1, 30)).await?;
    if pair[0].latest().raft_status.term == old.raft_status.term {
        rig.count("forks: a term is reused");
    }
    if rng.permille(300) {
        rig.enter(|world| world.crash(2));
        rig.start(&config);
        rig.settle().await;
    }
    rig.enter(|world| world.resume(2));
    rig.until("the third member runs", || rig.node(2).is_some()).await?;
    let third = rig.node(2).ok_or("the third member does not start")?;
    let read = pb::RangeRequest { key: "old".into(), ..Default::default() };
    ensure("the third member serves no linearizable read", third.range(read).await.is_err())?;
    write(&pair[1], "new", 30).await?;
    rig.sleep_ms(5_000).await;
    let has =
        |node: &Node| ["old", "new"].map(|key| node.latest().view.keyspace.current(key.as_bytes()).is_some());
    ensure_eq("the keys of the two sides", [has(&third), has(&pair[0])], [[true, false], [false, true]])?;
    for node in [&third, &pair[0], &pair[1]] {
        ensure(format_args!("m{} reports the fork", rig.slot(node) + 1), reports(node).await?)?;
    }
    roll_back(2);
    let third = rig.boot(2, &config).await?;
    // A half-open stream lasts up to 7 seconds.
    rig.sleep_ms(7_000 + config.election_timeout.times(5).as_millis()).await;
    for node in [&third, &pair[0], &pair[1]] {
        ensure_eq(
            "a report and the keys after the repair",
            (reports(node).await?, has(node)),
            (false, [false, true]),
        )?;
    }
    Ok(())
}
