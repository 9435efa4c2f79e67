//! Calls at a follower and at a learner, while the leader loses responses or, like etcd, knows no batches.
use super::{
    calls::{self, Role},
    metrics::observations,
    rig::{Check, Node, Rig, Shared, ensure, ensure_eq, varied},
    setup::{grant_leases, renewed_ttl},
};
use detcd_core::{ClientError, Config, MemberId};
use detcd_driver::{CallFailed, HealthProbe, PeerCall, PeerResponse, observe::meters::Direction};
use detcd_proto::{etcdserverpb as pb, v3electionpb::CampaignRequest};
use detcd_runtime_sim::{Rng, Slot, peer_url};
use detcd_testkit::{property::Property, requests::message};
use futures_util::future::join;
use std::sync::Arc;

pub const PROPERTY: Property = Property {
    name: "forwarding",
    rule: "a follower returns the leader's result despite lost responses, and a learner refuses writes",
    share: 22,
    expected: &[],
    play: |context| Rig::play(context, 3, play),
};

const LEARNER: Slot = 2;
const LEASES: i64 = 3;

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = Config {
        learner_reads: rng.coin(),
        promote_learners: rng.permille(200),
        strict_reconfig_check: false,
        snapshot_count: 8,
        snapshot_catchup_entries: 1,
        ..rig.config(2)
    };
    (config.limits.leases.renewals_in_flight, config.limits.leases.renewal_calls) = (8, 4);
    let losses = degrade_leader(rig, rng.coin());
    rig.enter(|world| world.keep_down(LEARNER, true));
    let nodes = rig.boot_all(&config).await?;
    // The names hold after the transfer.
    let [follower, leader] = &nodes;
    follower
        .transfer_leadership(varied("transfer_leadership.to", rng.coin().then_some(leader.config().me.id)))
        .await?;
    grant_leases(follower, LEASES).await?;
    *losses.lock() = rng.below(4);
    check_renewals(follower, rng).await?;
    *losses.lock() = rng.below(3);
    follower.lease_time_to_live(Default::default()).await?;
    for call in [PeerCall::Renew(vec![1]), PeerCall::TimeToLive(Default::default())] {
        let response = follower.serve_peer_call(varied("serve_peer_call.call", call)).await;
        ensure_eq("a lease call to a follower", response, Err(CallFailed::Refused))?;
    }

    // Observe responds only if its election has a leader.
    leader.campaign(message!(CampaignRequest { lease: 1 })).await?;
    let urls = vec![peer_url(LEARNER), peer_url(LEARNER).replace("http:", "https:")];
    let request = pb::MemberAddRequest { peer_urls: rng.shuffled(urls.clone()), is_learner: true };
    let pb::Member { id, peer_urls, .. } = leader.member_add(request).await?.member.unwrap_or_default();
    ensure_eq("the sorted URLs of a new member", peer_urls, urls)?;
    let promote = async |id| follower.member_promote(pb::MemberPromoteRequest { id }).await;
    for (id, error) in [
        (id, ClientError::LearnerNotReady),
        (1, ClientError::MemberNotFound),
        (leader.config().me.id.0, ClientError::MemberNotLearner),
    ] {
        follower.member_list(pb::MemberListRequest { linearizable: true }).await?;
        ensure_eq("a refused promotion", promote(id).await.err(), Some(error))?;
    }
    let refused = nodes.iter().flat_map(|node| node.meters().promotions_refused().into_values());
    ensure_eq("the metric of refused promotions", refused.collect(), vec![1; 3])?;
    *losses.lock() = 1;
    ensure("a lost response rules out a refusal", promote(id).await.is_err_and(|error| !error.is_refusal()))?;
    rig.settle().await;
    rig.enter(|world| {
        world.rename(LEARNER, MemberId(id));
        world.keep_down(LEARNER, false);
    });
    let learner = rig.boot(LEARNER, &config).await?;
    rig.settle().await;
    // The link may lose a snapshot or its acknowledgement, so the log tells the outcomes.
    let logged = |text| (0..=LEARNER).map(|slot| rig.logged(slot, text) as u64).sum();
    let sent = ["sent database snapshot", "failed to send database snapshot"].map(logged);
    ensure_eq("sent and failed snapshots", snapshot_outcomes(leader, Direction::Outgoing, &learner)?, sent)?;
    let [received, _] = snapshot_outcomes(&learner, Direction::Incoming, leader)?;
    ensure_eq("received snapshots", received, logged("received and saved database snapshot"))?;
    if !config.promote_learners {
        check_learner(rig, &learner).await?;
        *losses.lock() = rng.below(2);
        ensure(
            "a promotion lists only voters",
            promote(id).await?.members.iter().all(|member| !member.is_learner),
        )?;
        ensure_eq("the metric of promotions", leader.meters().promotions.get(), 1)?;
    }
    rig.until("the learner is promoted", || !learner.latest().raft_status.is_learner).await?;
    let members = leader.latest().view.members.to_vec();
    ensure_eq(
        "/members",
        learner.serve_peer_call(PeerCall::Members).await,
        Ok(PeerResponse::Members(members)),
    )
}

/// Returns the number of the next lease calls and promotions whose responses are lost.
fn degrade_leader(rig: &Rig, is_etcd: bool) -> Arc<Shared<u64>> {
    let losses = Arc::<Shared<u64>>::default();
    rig.intercept(losses.clone(), move |left, _, call, served| async move {
        let response = served.await;
        match call {
            PeerCall::Renew(_) if is_etcd => Err(CallFailed::NotFound),
            PeerCall::Renew(_)
            | PeerCall::KeepAlive(_)
            | PeerCall::TimeToLive(_)
            | PeerCall::Promote { .. }
                if *left.lock() > 0 =>
            {
                *left.lock() -= 1;
                Err(CallFailed::Unreachable)
            }
            _ => response,
        }
    });
    losses
}

/// Responses have the order of the requests, and the stream ends after the last response.
async fn check_renewals(node: &Node, rng: &mut Rng) -> Check {
    let ids = Vec::from_iter((0..rng.between(2, 20)).map(|_| rng.between(1, LEASES as u64 + 1) as i64));
    let (mut requests, mut replies) = node.keep_alive_stream();
    let send = async {
        for &id in &ids {
            ensure(
                "an open stream accepts a renewal",
                requests.send(pb::LeaseKeepAliveRequest { id }).await,
            )?;
        }
        drop(requests);
        Check::Ok(())
    };
    let receive = async {
        for &id in &ids {
            let response = replies.next().await.transpose()?.map(|response| (response.id, response.ttl));
            ensure_eq("a renewal", response, Some((id, renewed_ttl(id, LEASES))))?;
        }
        ensure_eq("the end of a keep-alive stream", replies.next().await, None)
    };
    let (sent, received) = join(send, receive).await;
    sent.and(received)
}

async fn check_learner(rig: &Rig, learner: &Node) -> Check {
    let (reads, refusal) = (learner.config().learner_reads, ClientError::NotSupportedForLearner);
    ensure(
        "a learner says so",
        learner.probe(HealthProbe::NonLearner).await.is_err() && learner.status().await?.is_learner,
    )?;
    ensure_eq("a learner serves watches", learner.watch(false).is_ok(), reads)?;
    let (mut requests, mut replies) = learner.keep_alive_stream();
    for expected in [Some(Err(refusal.clone())), None] {
        ensure("a learner accepts no renewal", !requests.send(Default::default()).await)?;
        ensure_eq("a learner's keep-alive stream", replies.next().await, expected)?;
    }
    calls::sweep(rig, learner, "at a learner", |call, error| match call.role {
        Role::Any => error.is_none(),
        Role::Reader if reads => error.is_none_or(|error| *error == ClientError::AuthNotEnabled),
        Role::Reader | Role::Voter => error == Some(&refusal),
    })
    .await
}

/// The numbers of successful and of failed transfers, according to the metrics.
fn snapshot_outcomes(node: &Node, direction: Direction, peer: &Node) -> Check<[u64; 2]> {
    let all = node.meters().all_snapshots(direction);
    let (_, meters) =
        all.iter().find(|(id, _)| *id == peer.config().me.id).ok_or("a snapshot has no metrics")?;
    ensure_eq("timed snapshots", observations(&meters.durations), meters.succeeded.get())?;
    ensure_eq(
        "snapshots under way",
        [meters.inflight.get(), node.meters().snapshots_applying.get()],
        [0; 2],
    )?;
    Ok([meters.succeeded.get(), meters.failed.get()])
}
