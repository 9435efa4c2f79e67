//! A fault strikes a member in a chosen role and stays. The connected quorum is judged under load, before any healing.
use super::{
    clients::Clients,
    cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS, RECOVERY_NS, REQUEST_NS, Role},
    fault::{Fault, Kind},
};
use detcd_core::{ClientError, Config};
use detcd_proto::etcdserverpb::MemberUpdateRequest;
use detcd_runtime_sim::{Receiver, Rng, Slot, observer, peer_url};
use detcd_testkit::{
    property::{Checked, Context, Property, same},
    shared::Shared,
};
use std::{collections::BTreeMap, future::poll_fn, task::Poll};

const KEPT: &str = "lasting-faults: the leader stays";
const REPLACED: &str = "lasting-faults: the leader is replaced";

pub const PROPERTY: Property = Property {
    name: "lasting-faults",
    rule: "while a fault lasts, a connected quorum keeps one leader and serves its clients without retries",
    share: 12,
    expected: &[KEPT, REPLACED],
    play,
};

/// Longer than the timeouts of links, and than a watch that requires a leader may do without one.
const OBSERVED_NS: u64 = 7 * ELECTION_NS;
/// A call that takes longer has waited for a timeout.
const LATENCY_NS_MAX: u64 = ELECTION_NS;
const ELECTIONS_MAX: u64 = 8;
/// Messages on one link for each call and each heartbeat: the request, an append, and its commit index.
const MESSAGES_PER_CAUSE: u64 = 3;

/// The number of messages on each link.
#[derive(Clone, Default)]
struct Traffic(Shared<BTreeMap<(Slot, Slot), u64>>);

observer! {
    impl Observer for Traffic (&mut self, _world) {
        Sending { from, to, .. } => { *self.0.lock().entry((from, to)).or_default() += 1 }
    }
}

fn play(context: &mut Context) -> Checked {
    let (rng, bugs) = (&mut context.rng, context.bugs);
    let role = *rng.pick(&[
        Role::Leader,
        Role::Leader,
        Role::Leader,
        Role::Follower,
        Role::Learner,
        Role::TransferTarget,
    ]);
    let kind = Kind::draw(rng);
    // Among three voters, a bridge is the same as one cut link.
    let voters = if kind == Kind::Bridged { 5 } else { 3 };
    let machines = voters + usize::from(role == Role::Learner || rng.permille(150));
    // With a short log, the victim soon needs a snapshot.
    let short_log: fn(&mut Config) = |config| {
        (config.snapshot_count, config.snapshot_catchup_entries, config.max_inflight_messages) = (5, 3, 2)
    };
    let tune = if rng.permille(300) { short_log } else { |_: &mut Config| {} };
    context
        .in_world(machines, false, async move |stage, rng| {
            let cluster = Cluster::complete(stage, voters, bugs, tune).await?;
            endure(&Clients::start(&cluster, rng).await?, role, kind, rng).await
        })
        .map_err(|why| format!("{why} ({kind:?} {role:?}, {voters} voters)"))
}

async fn endure(clients: &Clients, role: Role, kind: Kind, rng: &mut Rng) -> Checked {
    let (cluster, handle) = (&clients.cluster, &clients.cluster.handle);
    handle.sleep(rng.below(ELECTION_NS)).await;
    let (first, victim) = (cluster.leader()?, cluster.member_in(role, rng)?);
    let (first_term, began) = (cluster.status(first)?.term, handle.now());
    let mut transfer = None;
    if role == Role::TransferTarget {
        let (node, to) = (cluster.running(first)?, Some(cluster.id(victim)));
        transfer = Some(cluster.spawn_on(first, async move {
            node.transfer_leadership(to).await.is_err() || node.latest().raft_status.leader == to
        }));
        handle.sleep(1 << rng.between(16, 23)).await;
    }
    let fault = Fault::begin(cluster, kind, victim, first, rng);
    // Only a write shows that a disk hangs.
    clients.spawn(clients.clone().put(first, true));
    let needs_election = transfer.is_some() || fault.served_by(cluster, first).is_none();
    if let Some(transfer) = &mut transfer {
        let is_truthful = transfer.until(handle, began + REQUEST_NS + LATENCY_NS_MAX).await;
        ensure!(
            is_truthful.ok_or("a transfer gets no response")?,
            "a transfer succeeds, but its target does not lead"
        );
    }
    // A leader whose disk stalls names its successor, so no member waits for an election timeout.
    let is_handed_over = role == Role::Leader && matches!(kind, Kind::HungDisk | Kind::FullDisk);
    let patience_ns = if is_handed_over { 3 * ELECTION_NS + 2 * HEARTBEAT_NS } else { RECOVERY_NS };
    let (leader, served) = cluster.eventually(patience_ns, || settled(cluster, &fault)).await?;
    let term = cluster.status(leader)?.term;
    ensure!(term - first_term <= ELECTIONS_MAX, "a new leader takes {} elections", term - first_term);

    observe(clients, &fault, leader, &served).await?;
    ensure!(cluster.follows(leader, leader), "m{} steps down despite its quorum", leader + 1);
    same("the term during the fault", cluster.status(leader)?.term, term)?;
    cluster.count(if leader == first { KEPT } else { REPLACED });

    let is_leaderless = matches!(kind, Kind::Isolated | Kind::Deaf) && victim < cluster.voters;
    let change = if is_leaderless { Some(change_without_leader(cluster, victim).await?) } else { None };
    fault.heal(cluster);
    let missed = cluster.status(leader)?.commit;
    let has_caught_up =
        || same("the victim catches up under load", cluster.status(victim)?.applied >= missed, true);
    cluster.eventually(RECOVERY_NS, has_caught_up).await?;
    clients.finish().await?;
    if let Some(mut change) = change {
        let members = cluster.running(leader)?.latest().view.members.clone();
        ensure!(
            members.iter().all(|member| member.peer_urls.len() == 1),
            "a cancelled membership change takes effect"
        );
        let result = change.until(handle, handle.now() + 1).await;
        ensure!(
            !matches!(result, Some(Err(_))),
            "a membership change does not wait for a leader: {result:?}"
        );
    }
    ensure!(
        needs_election || cluster.status(leader)?.term == term,
        "the returning member deposes the leader"
    );
    Ok(())
}

/// Cancels a call that would add a peer URL, and leaves a call that changes nothing waiting for a leader.
async fn change_without_leader(cluster: &Cluster, slot: Slot) -> Checked<Receiver<Result<(), ClientError>>> {
    let (node, peer) = (cluster.running(slot)?, (slot + 1) % cluster.voters);
    let update = |slot, peer_urls| MemberUpdateRequest { id: cluster.id(slot).0, peer_urls };
    let (cancelled, patient) = (
        update(slot, vec![peer_url(slot), peer_url(cluster.slots().end)]),
        update(peer, vec![peer_url(peer)]),
    );
    let result = cluster.spawn_on(slot, async move {
        let mut call = Box::pin(node.member_update(cancelled));
        let is_pending = poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx).is_pending())).await;
        assert!(is_pending, "a membership change needs a turn");
        drop(call);
        node.member_update(patient).await.map(drop)
    });
    cluster.sleep_ms(100).await;
    Ok(result)
}

/// A leader that can stay, and the members that it serves.
fn settled(cluster: &Cluster, fault: &Fault) -> Checked<(Slot, Vec<Slot>)> {
    let leader = cluster.leader()?;
    let served = fault.served_by(cluster, leader).ok_or_else(|| format!("m{} still leads", leader + 1))?;
    ensure!(served.iter().all(|slot| cluster.follows(*slot, leader)), "not all peers follow m{}", leader + 1);
    Ok((leader, served))
}

async fn observe(clients: &Clients, fault: &Fault, leader: Slot, served: &[Slot]) -> Checked {
    let (cluster, handle, traffic) = (&clients.cluster, &clients.cluster.handle, Traffic::default());
    handle.enter(|world| world.add_observer(traffic.clone()));
    let earlier = clients.beliefs.lock().attempts.len();
    handle.sleep(OBSERVED_NS - LATENCY_NS_MAX).await;
    let (revision, watchers) = clients.beliefs.with(|beliefs| (beliefs.revision, beliefs.watchers.clone()));
    handle.sleep(LATENCY_NS_MAX).await;

    let (beliefs, now) = (clients.beliefs.lock(), handle.now());
    for (number, attempt) in beliefs.attempts.iter().enumerate() {
        let (result, ended) = attempt.ended.clone().unwrap_or((Ok(()), now));
        let (took_ns, member) = (ended - attempt.began, attempt.slot + 1);
        if number >= earlier && served.contains(&attempt.slot) {
            ensure!(
                result.is_ok() && took_ns <= LATENCY_NS_MAX,
                "m{member} has a quorum, but does not serve {attempt:?}"
            );
        } else if attempt.slot != fault.victim || !matches!(fault.kind, Kind::Paused | Kind::Crashed) {
            ensure!(took_ns <= REQUEST_NS + LATENCY_NS_MAX, "m{member} does not time out {attempt:?}");
        }
    }
    for slot in served.iter().filter(|slot| **slot < cluster.voters && **slot != fault.victim) {
        ensure!(beliefs.leased_until[*slot] > now, "a client of m{} loses its lease", slot + 1);
    }
    let hears_nobody = matches!(fault.kind, Kind::Isolated | Kind::Deaf);
    for (watcher, before) in beliefs.watchers.iter().zip(watchers).filter(|(watcher, _)| !watcher.roams) {
        if before.at.is_some_and(|slot| served.contains(&slot)) {
            watcher.check(&cluster.running(leader)?.latest().view.keyspace, revision)?;
        }
        let is_stranded = hears_nobody && watcher.at == Some(fault.victim);
        ensure!(
            !(is_stranded && watcher.requires_leader),
            "a watch that requires a leader stays without a leader"
        );
    }
    let causes = (beliefs.attempts.len() - earlier) as u64 + OBSERVED_NS / HEARTBEAT_NS;
    for ((from, to), sent) in traffic.0.lock().iter() {
        ensure!(
            *sent <= MESSAGES_PER_CAUSE * causes,
            "m{} sends m{} {sent} messages for {causes} calls and heartbeats",
            from + 1,
            to + 1
        );
    }
    Ok(())
}
