//! Bursts of puts meet full queues, limits, an admin and faults.
use super::{Client, check_accounts_and_leave, top};
use crate::api::rig::{Check, Node, Rig, ensure};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::load::{ClientLimit, ClientLimits};
use detcd_proto::{detcdpb::TerminateRequest, etcdserverpb::PutRequest};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{get_all, put},
};
use futures_util::future::{join, join_all};
use std::collections::BTreeMap;

pub const PROPERTY: Property = Property {
    name: "overload",
    rule: "under overload and faults every call ends, a refused write has no effect, and the accounting stays exact",
    share: 50,
    expected: &["overload: a put is throttled", "overload: an admin ends a put"],
    play: |context| Rig::play(context, MEMBERS, play),
};

const MEMBERS: usize = 3;
const PUTS: usize = 300;

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    HungDisk,
    Transfer,
    Stop(usize),
    Crash(usize),
}

/// `None` if the caller has left.
type Outcome = Option<Result<(), ClientError>>;

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = rig.config(MEMBERS);
    let limits = &mut config.limits;
    (limits.requests.inbox, limits.requests.pending) = (*rng.pick(&[16, 64]), *rng.pick(&[32, 1_000]));
    (limits.load.overload_cost, limits.load.write_window_cost, limits.load.flows) =
        (200, *rng.pick(&[50, 350]), 16);
    let node = rng.pick(&rig.boot_all::<MEMBERS>(&config).await?).clone();
    let default =
        ClientLimit { calls_in_flight: rng.coin().then(|| rng.between(20, 200)), ..ClientLimit::default() };
    node.set_client_limits(ClientLimits { default, ..ClientLimits::default() });
    let clients = Vec::from_iter(
        (0..*rng.pick(&[2, 40])).map(|host| Client::new(&node, &format!("127.0.0.{host}"), 1 + rng.index(4))),
    );
    let (slot, victim) = (rig.slot(&node), rng.index(MEMBERS));
    let fault = *rng.pick(&[Fault::HungDisk, Fault::Transfer, Fault::Stop(victim), Fault::Crash(victim)]);
    let restarts = [Fault::Stop(slot), Fault::Crash(slot)].contains(&fault);
    // A write may wait for its turn, and then for its proposal.
    let patience_ms = 2 * config.request_timeout().as_millis() + 2_000;
    let puts = join_all((0..PUTS).map(|number| {
        let client = if rng.permille(800) { &clients[0] } else { rng.pick(&clients) };
        let key = Bytes::from(format!("k/{}/{number}", "d".repeat(rng.index(80))));
        let (start_ms, leave_ms) = (10 * rng.below(3), rng.permille(100).then(|| rng.below(30)));
        async move {
            rig.sleep_ms(start_ms).await;
            let request = PutRequest { key: key.clone(), ..put(0, 8) };
            let call = client.call("Put", async |node| node.put(request).await.map(drop));
            let outcome = rig.within(leave_ms.unwrap_or(patience_ms), call).await;
            ensure("a put ends", outcome.is_some() || leave_ms.is_some() || restarts).map(|()| (key, outcome))
        }
    }));
    let (outcomes, disturbed) = join(puts, disturb(rig, rng, &node, fault)).await;
    disturbed?;
    rig.start(&config);
    check_effects(rig, slot, outcomes.into_iter().collect::<Check<_>>()?).await?;
    if restarts { Ok(()) } else { check_accounts_and_leave(rig, &node, clients).await }
}

async fn disturb(rig: &Rig, rng: &mut Rng, node: &Node, fault: Fault) -> Check {
    rig.sleep_ms(rng.between(1, 25)).await;
    for call in top(node).await?.calls.into_iter().take(rng.index(6)) {
        let connection_id = call.source.unwrap_or_default().connection_id;
        node.terminate(TerminateRequest {
            connection_id,
            call_id: if rng.permille(200) { 0 } else { call.id },
        })
        .await?;
    }
    rig.enter(|world| match fault {
        Fault::HungDisk => {
            let until = world.now() + rng.between(1, 15) * 1_000_000_000;
            (rng.index(MEMBERS)..MEMBERS).for_each(|slot| world.disk_mut(slot).knobs.stuck_until_ns = until);
        }
        Fault::Transfer => world.transfer_leadership(rng.index(MEMBERS)),
        Fault::Stop(slot) => world.stop(slot),
        Fault::Crash(slot) => world.lose_power(slot),
    });
    if let Fault::Stop(slot) = fault {
        rig.until("a member stops", || rig.enter(|world| !world.is_stopping(slot))).await?;
    }
    Ok(())
}

async fn check_effects(rig: &Rig, slot: usize, outcomes: Vec<(Bytes, Outcome)>) -> Check {
    rig.insist("a put after the overload", slot, async |node| node.put(put(0, 1)).await).await?;
    let stored = rig.insist("a list", slot, async |node| node.range(get_all()).await).await?;
    let versions = BTreeMap::from_iter(stored.kvs.into_iter().map(|pair| (pair.key, pair.version)));
    for (key, outcome) in outcomes {
        match outcome {
            Some(Err(ClientError::Throttled)) => rig.count("overload: a put is throttled"),
            Some(Err(ClientError::Terminated)) => rig.count("overload: an admin ends a put"),
            _ => {}
        }
        let allowed = match &outcome {
            Some(Ok(())) => 1..=1,
            Some(Err(error)) if error.is_refusal() => 0..=0,
            Some(Err(_)) | None => 0..=1,
        };
        let version = versions.get(&key).unwrap_or(&0);
        ensure(
            format_args!("{key:?} does not have version {version} after {outcome:?}"),
            allowed.contains(version),
        )?;
    }
    Ok(())
}
