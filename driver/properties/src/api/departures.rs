//! A member stops in the middle of calls with several steps, or learns of its removal from some or all peers.
use super::{
    rig::{Check, Node, Rig, ensure, ensure_eq},
    setup::grant_leases,
};
use detcd_core::{ClientError, Config, Span, query};
use detcd_driver::Net as _;
use detcd_proto::{
    etcdserverpb::{self as pb, downgrade_request::DowngradeAction},
    v3electionpb::CampaignRequest,
};
use detcd_runtime_sim::{Rng, SimNet};
use detcd_testkit::{
    property::Property,
    requests::{message, put},
};
use futures_util::future::{join, join4};

pub const PROPERTY: Property = Property {
    name: "departures",
    rule: "a call that meets a stop reports its true outcome, and a removed member stays as long as peers may need it",
    share: 15,
    expected: &[],
    play: |context| match context.rng.below(6) {
        0 | 1 => Rig::play(context, 1, stop::<1>),
        2 => Rig::play(context, 2, stop::<2>),
        3 => Rig::play(context, 1, stop_during_write),
        _ => Rig::play(context, 3, remove),
    },
};

async fn stop<const MEMBERS: usize>(rig: &Rig, rng: &mut Rng) -> Check {
    let nodes: [Node; MEMBERS] = rig.boot_all(&rig.config(MEMBERS)).await?;
    let at = rng.index(MEMBERS);
    let node = &nodes[at];
    let campaign = |lease, value: &'static str| {
        node.campaign(CampaignRequest { name: "e".into(), lease, value: value.into() })
    };
    grant_leases(node, 2).await?;
    campaign(1, "old").await?;
    let (delay, drains) = (Span::micros(1 << rng.below(17)), rng.permille(300));
    let stop = async {
        rig.handle.sleep(delay.0).await;
        if drains {
            node.close_watch_streams();
            rig.settle().await;
        }
        rig.within(1_000, node.stop()).await
    };
    let downgrade = pb::DowngradeRequest { action: DowngradeAction::Enable.into(), version: "3.6".into() };
    let (repeated, queued, downgrade, stopped) =
        join4(campaign(1, "new"), campaign(2, "new"), node.downgrade(downgrade), stop).await;
    stopped.ok_or("a healthy member is slow to stop")?;
    ensure("a drained campaign leaves its queue", !drains || queued == Err(ClientError::Stopped))?;
    let view = &node.latest().view;
    let is_written = |key: &'static str| {
        let found: pb::RangeResponse =
            query::get(&view.keyspace, &message!(pb::RangeRequest { key: key.into() }));
        found.kvs.iter().any(|pair| pair.value == "new")
    };
    for (call, error, has_effect) in [
        ("a repeated campaign", repeated.err(), is_written("e/1")),
        ("a queued campaign", queued.err(), is_written("e/2")),
        ("a downgrade", downgrade.err(), view.downgrade.is_some()),
    ] {
        if error.as_ref().is_none_or(ClientError::is_refusal) {
            ensure_eq(
                format_args!("the effect of {call} with the error {error:?}"),
                has_effect,
                error.is_none(),
            )?;
        }
    }
    let line = match (MEMBERS, at) {
        (1, _) => "skipped leadership transfer for single voting member cluster",
        (_, 0) => "leadership transfer finished",
        _ => "skipped leadership transfer; local server is not leader",
    };
    rig.ensure_logged(rig.slot(node), line)
}

/// A stop outlasts a slow WAL write, even if its caller has left. Renewals are refused meanwhile, and must not spin.
async fn stop_during_write(rig: &Rig, rng: &mut Rng) -> Check {
    let node = rig.boot(0, &rig.config(1)).await?;
    grant_leases(&node, 1).await?;
    rig.settle().await;
    let stall_until = |ns| rig.enter(|world| world.disk_mut(0).knobs.stuck_until_ns = ns);
    stall_until(rig.handle.now() + Span::millis(rng.between(300, 900)).0);
    let mut write = Box::pin(node.put(put(0, 1)));
    ensure("a put waits for the disk", rig.within(10, &mut write).await.is_none())?;
    // Later operations are fast, so that the shutdown copy does not hide an early return.
    stall_until(0);
    let (patience_ms, request) = (rng.between(1, 600), pb::LeaseKeepAliveRequest { id: 1 });
    let clients = join(rig.within(patience_ms, write), node.lease_keep_alive(request));
    let ((), (written, renewed)) = join(node.stop(), clients).await;
    ensure_eq("the WAL write in flight after a stop", node.wal_write_elapsed(), Span::ZERO)?;
    ensure_eq("a renewal during a stop", renewed.err(), Some(ClientError::Stopped))?;
    Ok(written.transpose().map(drop)?)
}

async fn remove(rig: &Rig, rng: &mut Rng) -> Check {
    let config = Config { strict_reconfig_check: false, ..rig.config(3) };
    let [leader, witness, removed] = rig.boot_all(&config).await?;
    let (slot, id, grace_period) =
        (rig.slot(&removed), removed.config().me.id, config.election_timeout.times(2));
    let is_claimed_only = rng.permille(300);
    let is_confirmed = !is_claimed_only && rng.coin();
    if is_claimed_only {
        let net = SimNet::of(&rig.handle, rig.slot(&witness)).ok_or(ClientError::Stopped)?;
        net.set_peers(std::slice::from_ref(&leader.config().me), &[id]);
    } else {
        let witness = rig.slot(&witness);
        for (from, to) in [(slot, witness), (witness, slot)] {
            rig.enter(|world| world.set_severed(from, to, !is_confirmed));
        }
        leader.member_remove(pb::MemberRemoveRequest { id: id.0 }).await?;
    }
    rig.until("a member hears of its removal", || rig.logged(slot, "this member was removed") > 0).await?;
    let leaves_within =
        async |ms| rig.within(ms, rig.until("it exits", || rig.node(slot).is_none())).await.is_some();
    let left = [leaves_within(grace_period.as_millis() - 200).await, leaves_within(2_000).await];
    ensure_eq("an exit before and after the grace period", left, [is_confirmed, !is_claimed_only])
}
