//! The Election and Lock services, compared with a queue.
use super::rig::{Check, Node, Rig, Shared, ensure, ensure_eq};
use bytes::Bytes;
use detcd_core::{ClientError, Config, Span};
use detcd_proto::{
    etcdserverpb as pb,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
        ResignRequest,
    },
    v3lockpb::LockRequest,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{compact, grant, message},
};
use futures_util::{
    FutureExt as _,
    future::{LocalBoxFuture, join, join_all},
};
use std::sync::Arc;

pub const PROPERTY: Property = Property {
    name: "candidates",
    rule: "candidates lead in the order of their arrival, observers see each value, and a cancelled call leaves no key",
    share: 20,
    expected: &[],
    play: |context| Rig::play(context, 1, play),
};

const NAME: Bytes = Bytes::from_static(b"election");
const ELECTION: LeaderRequest = LeaderRequest { name: NAME };

struct Candidate<'a> {
    key: LeaderKey,
    value: Bytes,
    /// `None` once the candidate is elected.
    call: Option<LocalBoxFuture<'a, Result<CampaignResponse, ClientError>>>,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let node = rig.boot(0, &Config { watch_replies_max: 1, ..rig.config(1) }).await?;
    check_queue(rig, &node, rng).await?;
    check_lock_without_lease(rig, &node).await?;
    check_repeated_lock(rig, &node).await?;
    check_slow_observer(rig, &node, rng).await?;
    check_overloaded_hub(rig, rng).await
}

async fn check_queue(rig: &Rig, node: &Node, rng: &mut Rng) -> Check {
    let (observed, mut observer) = (Arc::<Shared<Vec<Bytes>>>::default(), node.observe(ELECTION)?);
    let sink = observed.clone();
    rig.handle.spawn_on(0, "observer", async move {
        while let Ok(response) = observer.next().await {
            sink.lock().push(value_of(response));
        }
    });
    let (mut queue, mut values) = (Vec::<Candidate<'_>>::new(), Vec::new());
    for step in 1..=12_i64 {
        let value = Bytes::from(step.to_string());
        let campaign = |lease| node.campaign(CampaignRequest { name: NAME, lease, value: value.clone() });
        let proclaim = |key: &LeaderKey| {
            node.proclaim(ProclaimRequest { leader: Some(key.clone()), value: value.clone() })
        };
        match if queue.is_empty() { 0 } else { rng.below(8) } {
            0..3 => {
                let (lease, sign) = *rng.pick(&[(step, ""), (-step, "-")]);
                let rev = node.lease_grant(grant(lease)).await?.header.unwrap_or_default().revision + 1;
                let key =
                    LeaderKey { name: NAME, key: format!("election/{sign}{step:x}").into(), rev, lease };
                let mut call = campaign(lease).boxed_local();
                ensure("a campaign needs a write", (&mut call).now_or_never().is_none())?;
                queue.push(Candidate { key, value, call: Some(call) });
            }
            3 => {
                ensure_eq(
                    "a repeated campaign",
                    campaign(queue[0].key.lease).await?.leader.as_ref(),
                    Some(&queue[0].key),
                )?;
                queue[0].value = value;
            }
            4 => {
                proclaim(&queue[0].key).await?;
                queue[0].value = value;
            }
            _ => {
                let Candidate { key, mut call, .. } = queue.remove(rng.index(queue.len()));
                match rng.below(3) {
                    0 if call.is_some() => call = None,
                    1 => drop(node.lease_revoke(pb::LeaseRevokeRequest { id: key.lease }).await?),
                    _ => drop(node.resign(ResignRequest { leader: Some(key.clone()) }).await?),
                }
                if let Some(call) = call {
                    ensure_eq(
                        "a campaign whose key is deleted",
                        call.await,
                        Err(ClientError::ElectionNotLeader),
                    )?;
                }
                rig.settle().await;
                ensure_eq(
                    "a proclamation after leaving",
                    proclaim(&key).await,
                    Err(ClientError::ElectionNotLeader),
                )?;
            }
        }
        rig.settle().await;
        for (place, Candidate { key, call, .. }) in queue.iter_mut().enumerate() {
            if let Some(elected) = call.take_if(|_| place == 0) {
                ensure_eq("the elected key", elected.await?.leader.as_ref(), Some(key))?;
            }
            ensure("later candidates wait", call.as_mut().is_none_or(|call| call.now_or_never().is_none()))?;
        }
        let current = queue.first().map(|leader| leader.value.clone());
        values.extend(current.clone());
        values.dedup();
        ensure_eq(
            "Leader",
            node.leader(ELECTION).await.map(value_of),
            current.ok_or(ClientError::ElectionNoLeader),
        )?;
        ensure_eq("the observed values", &*observed.lock(), &values)?;
    }
    Ok(())
}

/// As in etcd, such a lock gets a lease of 60 seconds.
async fn check_lock_without_lease(rig: &Rig, node: &Node) -> Check {
    let lock = || Box::pin(node.lock(LockRequest { name: "lock".into(), lease: 0 }));
    // This caller gets the lock, and goes away before it has read the response.
    ensure("a lock needs a write", lock().now_or_never().is_none())?;
    rig.settle().await;
    rig.within(2_000, lock()).await.ok_or("a cancelled call keeps its lock")??;
    rig.skip(0, Span::secs(57));
    let mut successor = lock();
    ensure("a lock is held for its TTL", rig.within(1_000, &mut successor).await.is_none())?;
    rig.within(10_000, successor).await.ok_or("a lock outlives its TTL")??;
    rig.settle().await;
    ensure_eq("the metric of expired leases", node.latest().tally.leases_expired, 2)
}

/// A cancelled call removes only a key that it has made.
async fn check_repeated_lock(rig: &Rig, node: &Node) -> Check {
    let lease = node.lease_grant(grant(100)).await?.id;
    let lock = || Box::pin(node.lock(LockRequest { name: "held".into(), lease }));
    let key = lock().await?.key;
    ensure("a lock needs a write", lock().now_or_never().is_none())?;
    rig.settle().await;
    ensure_eq(
        "the holder's keys after a cancelled repeat",
        node.range(message!(pb::RangeRequest { key })).await?.count,
        1,
    )
}

/// An observer that misses compacted values continues with the current value.
async fn check_slow_observer(rig: &Rig, node: &Node, rng: &mut Rng) -> Check {
    let name = Bytes::from("slow");
    let leader = node.campaign(message!(CampaignRequest { name: name.clone() })).await?.leader;
    let mut observer = node.observe(LeaderRequest { name })?;
    let (mut seen, mut newest, mut revision) = (value_of(observer.next().await?), Bytes::new(), 0);
    for number in 0..rng.between(2, 6) {
        newest = number.to_string().into();
        let response =
            node.proclaim(ProclaimRequest { leader: leader.clone(), value: newest.clone() }).await?;
        revision = response.header.unwrap_or_default().revision;
    }
    node.compact(compact(revision)).await?;
    while seen != newest {
        let next = value_of(observer.next().await?);
        ensure("an observer's values advance", next > seen)?;
        seen = next;
    }
    let mut waiting = node.observe(LeaderRequest { name: "vacant".into() })?;
    let mut waiting = Box::pin(waiting.next());
    ensure("an observer waits for a leader", rig.within(100, &mut waiting).await.is_none())?;
    node.close_watch_streams();
    let ends = [waiting.await, observer.next().await, observer.next().await];
    ensure_eq("observers at shutdown", ends, [const { Err(ClientError::Stopped) }; 3])
}

/// A burst of observers overflows the hub's inbox. Each observer must fail or see the leader.
async fn check_overloaded_hub(rig: &Rig, rng: &mut Rng) -> Check {
    let (mut config, name) = (rig.config(1), Bytes::from("crowded"));
    (config.limits.watch.hubs, config.limits.watch.inbox) = (1, 4 + rng.index(6));
    let node = rig.boot(0, &config).await?;
    let observe = |_| async { node.observe(LeaderRequest { name: name.clone() })?.next().await };
    let campaign = node.campaign(message!(CampaignRequest { name: name.clone(), value: "first".into() }));
    let (observed, elected) = join(rig.within(2_000, join_all((0..8).map(observe))), campaign).await;
    elected?;
    observed.ok_or("an observer misses a leader")?.into_iter().try_for_each(|response| match response {
        Ok(response) => ensure_eq("an observed value", value_of(response), "first".into()),
        Err(error) => {
            ensure_eq("an overload", error, ClientError::Resent(ClientError::TooManyRequests.into()))
        }
    })
}

fn value_of(response: LeaderResponse) -> Bytes {
    response.kv.unwrap_or_default().value
}
