//! The leader fails, or only seems to, while the clients of its followers keep calling.
use super::rig::{Check, Node, Rig, ensure, ensure_eq, leads};
use detcd_core::{ClientError, Config, Span};
use detcd_proto::{etcdserverpb as pb, v3lockpb::LockRequest};
use detcd_runtime_sim::{Rng, Slot, World};
use detcd_testkit::property::Property;
use futures_util::future::{join, join_all};

pub const PROPERTY: Property = Property {
    name: "failover",
    rule: "the followers' calls outlive their leader and apply once, and false evidence deposes no leader",
    share: 12,
    expected: &["failover: a new leader", "failover: the leader stays"],
    play: |context| {
        let members = *context.rng.pick(&[3, 3, 5]);
        Rig::play(context, members, async move |rig, rng| play(rig, rng, members).await)
    },
};

const LEASE: i64 = 7;
const CALLS: u64 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Pause,
    Stop,
    /// The link to one follower rejects connections.
    OneLink,
    /// The proxy in front of the leader's port restarts.
    OwnProxy,
    /// A proxy for all links restarts.
    CommonProxy,
}

async fn play(rig: &Rig, rng: &mut Rng, members: usize) -> Check {
    let config = Config {
        fast_failover: true,
        snapshot_count: 10,
        snapshot_catchup_entries: 1_000,
        ..rig.config(members)
    };
    let skips_entries = rng.permille(150);
    let config = if skips_entries { Config { snapshot_catchup_entries: 1, ..config } } else { config };
    let nodes = match members {
        3 => rig.boot_all::<3>(&config).await?.to_vec(),
        _ => rig.boot_all::<5>(&config).await?.to_vec(),
    };
    nodes[0].lease_grant(pb::LeaseGrantRequest { id: LEASE, ttl: 100 }).await?;
    rig.settle().await;
    match rng.below(9) {
        _ if skips_entries => check_snapshot(rig, &nodes).await,
        0 | 1 => check_late_proposal(rig, rng, &nodes).await,
        2 | 3 => {
            let fault = *rng.pick(&[Fault::OneLink, Fault::OwnProxy, Fault::CommonProxy]);
            check_false_evidence(rig, rng, &nodes, fault).await
        }
        _ => {
            let fault = *rng.pick(&[Fault::Kill, Fault::Kill, Fault::Pause, Fault::Stop]);
            check_calls(rig, rng, &nodes, fault).await
        }
    }
}

fn inject(world: &mut World, fault: Fault, leader: Slot) {
    let all = 0..world.len();
    match fault {
        Fault::Kill => world.kill_process(leader),
        Fault::Pause => world.pause(leader),
        Fault::Stop => world.stop(leader),
        Fault::OneLink => world.reject_between(leader, (leader + 1) % all.end),
        Fault::OwnProxy => {
            world.set_address(leader, "http://down:2380".to_owned());
            all.for_each(|peer| world.reset_dialled(peer, leader));
        }
        Fault::CommonProxy => all.for_each(|one| (0..one).for_each(|other| world.reject_between(one, other))),
    }
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), ..Default::default() }
}

/// How often a key was written.
async fn version(node: &Node, key: &str) -> Result<i64, ClientError> {
    let found = node.range(pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }).await?;
    Ok(found.kvs.first().map_or(0, |kv| kv.version))
}

async fn call(node: &Node, number: u64) -> Result<(), ClientError> {
    match number % 4 {
        0 => node.put(put(&number.to_string())).await.map(drop),
        1 => version(node, "0").await.map(drop),
        2 => node.lease_keep_alive(pb::LeaseKeepAliveRequest { id: LEASE }).await.map(drop),
        _ => node.lock(LockRequest { name: number.to_string().into(), lease: LEASE }).await.map(drop),
    }
}

async fn check_calls(rig: &Rig, rng: &mut Rng, nodes: &[Node], fault: Fault) -> Check {
    let (leader, term, config) = (rig.slot(&nodes[0]), nodes[0].latest().raft_status.term, nodes[0].config());
    let mut survivors = &nodes[1..];
    if nodes.len() == 5 && fault == Fault::Kill && rng.coin() {
        let slot = rig.slot(&nodes[1]);
        rig.enter(|world| world.pause(slot));
        survivors = &nodes[2..];
    }
    let (begun, delay_ns) = (rig.handle.now(), rng.below(20_000_000));
    rig.enter(|world| world.after(delay_ns, move |world| inject(world, fault, leader)));
    let calls = Vec::from_iter((0..CALLS).map(|number| {
        let node = rng.pick(survivors);
        async move {
            rig.sleep_ms(number).await;
            node.require_leader()?;
            call(node, number).await
        }
    }));
    let (results, took) = (join_all(calls).await, Span(rig.handle.now() - begun));
    let terms = survivors[0].latest().raft_status.term - term;
    // After a silence, votes can split until the calls time out.
    if fault != Fault::Pause || terms == 1 {
        ensure_eq(
            format_args!("the first error after {fault:?}"),
            results.iter().find(|it| it.is_err()),
            None,
        )?;
    }
    if fault != Fault::Pause {
        ensure(
            format_args!("{fault:?} takes one quick election, not {terms} in {took:?}"),
            terms <= 1 && took < config.heartbeat_interval,
        )?;
    }
    rig.enter(|world| world.resume(leader));
    rig.until("a follower leads", || survivors.iter().any(leads)).await?;
    rig.settle().await;
    rig.count("failover: a new leader");
    for node in survivors {
        let (slot, me, old) = (rig.slot(node), node.config().me.id, config.me.id);
        rig.ensure_logged(slot, &format!("raft.node: {me} lost leader {old} at term ")).or_else(|_| {
            rig.ensure_logged(slot, &format!("raft.node: {me} changed leader from {old} to "))
        })?;
        if leads(node) {
            rig.ensure_logged(
                slot,
                &format!("{me} became leader at term {}", node.latest().raft_status.term),
            )?;
        }
    }
    for (number, result) in results.iter().enumerate().step_by(4) {
        let version = version(&survivors[0], &number.to_string()).await?;
        ensure(
            format_args!("a put applies once, not {version} times"),
            (result.is_ok().into()..=1).contains(&version),
        )?;
    }
    Ok(())
}

async fn check_false_evidence(rig: &Rig, rng: &mut Rng, nodes: &[Node], fault: Fault) -> Check {
    let changes = || {
        Vec::from_iter(
            nodes.iter().map(|it| (it.latest().raft_status.term, it.meters().leader_changes.get())),
        )
    };
    let (leader, before) = (rig.slot(&nodes[0]), changes());
    for _ in 0..4 {
        rig.enter(|world| inject(world, fault, leader));
        rig.sleep_ms(rng.between(1, 400)).await;
        rig.enter(|world| {
            world.heal_links();
            world.set_address(leader, nodes[0].config().me.peer_urls[0].clone());
        });
        rig.sleep_ms(rng.between(700, 1_200)).await;
        rng.pick(nodes).put(put("k")).await?;
    }
    rig.count("failover: the leader stays");
    ensure_eq(format_args!("terms and leader changes after {fault:?}"), changes(), before)
}

/// Two proposals reach their leader only after it has lost its term. The caller of one has left.
async fn check_late_proposal(rig: &Rig, rng: &mut Rng, nodes: &[Node]) -> Check {
    let (leader, follower, config) = (rig.slot(&nodes[0]), rig.slot(&nodes[1]), nodes[0].config());
    rig.enter(|world| world.clog(follower, leader));
    ensure("a held put waits", rig.within(10, nodes[1].put(put("left"))).await.is_none())?;
    let transfer = async {
        rig.sleep_ms(10).await;
        nodes[0].transfer_leadership(Some(nodes[2].config().me.id)).await
    };
    let (written, transferred) = join(nodes[1].put(put("late")), transfer).await;
    written.and(transferred)?;
    if rng.coin() {
        rig.boot(leader, &Config { fast_failover: rng.coin(), ..config.clone() }).await?;
    }
    if rng.coin() {
        nodes[2].transfer_leadership(Some(config.me.id)).await?;
    }
    rig.enter(|world| world.unclog(follower, leader));
    rig.settle().await;
    ensure_eq("the versions", [version(&nodes[2], "left").await?, version(&nodes[2], "late").await?], [0, 1])
}

/// A follower gets its own put inside a snapshot, and then sees a later term.
async fn check_snapshot(rig: &Rig, nodes: &[Node]) -> Check {
    let (leader, follower) = (rig.slot(&nodes[0]), rig.slot(&nodes[1]));
    rig.enter(|world| world.set_severed(leader, follower, true));
    let skip = async {
        for _ in 0..50 {
            nodes[0].put(put("k")).await?;
            rig.sleep_ms(80).await;
        }
        rig.enter(|world| world.set_severed(leader, follower, false));
        rig.sleep_ms(2_000).await;
        nodes[0].transfer_leadership(Some(nodes[2].config().me.id)).await
    };
    join(nodes[1].put(put("skipped")), skip).await.1?;
    ensure_eq("the version of a skipped put", version(&nodes[2], "skipped").await?, 1)
}
