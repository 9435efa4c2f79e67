//! A member shuts down under load, with healthy, failed or no peers. Everything that a stop promises is checked.
use super::{
    clients::{Clients, Method},
    cluster::{Cluster, ELECTION_NS, REQUEST_NS, Role},
    fault::{Fault, Kind},
};
use detcd_core::{ClientError, Config, KeyRange, StateUpdate};
use detcd_driver::{Connections, shut_down};
use detcd_runtime_sim::{Rng, Slot};
use detcd_testkit::{
    origin::try_load,
    property::{Checked, Context, Property, same},
    wal::backend,
};

const HANDED_OVER: &str = "planned-stop: the leadership is transferred";
const WITHOUT_QUORUM: &str = "planned-stop: without a quorum";

pub const PROPERTY: Property = Property {
    name: "planned-stop",
    rule: "a stopping member responds to its calls, ends its watches, transfers its leadership and saves its state, in bounded time",
    share: 8,
    expected: &[HANDED_OVER, WITHOUT_QUORUM],
    play,
};

/// A few round trips and fsyncs, and far less than the request timeout.
const PROMPT_NS: u64 = 2 * ELECTION_NS;
const FINAL_FLUSH_NS: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peers {
    Healthy,
    OneFails(Kind),
    Unreachable,
    /// The whole cluster shuts down.
    Stopping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Drain {
    /// Connections close after their last response.
    Orderly,
    /// Calls keep arriving, as those of peers do.
    Skipped,
    /// A client keeps its connection open.
    Never,
}

/// The client connections of the stopping member.
struct Server {
    clients: Clients,
    slot: Slot,
    drain: Drain,
    open_at_close: Option<usize>,
}

impl Server {
    /// The number of calls and watch streams in progress.
    fn open(&self) -> usize {
        let beliefs = self.clients.beliefs.lock();
        beliefs.attempts.iter().filter(|attempt| attempt.slot == self.slot && attempt.ended.is_none()).count()
            + beliefs.watchers.iter().filter(|watcher| watcher.at == Some(self.slot)).count()
    }
}

impl Connections for Server {
    fn drain(&mut self) {
        self.clients.beliefs.lock().draining = (self.drain != Drain::Skipped).then_some(self.slot);
    }

    async fn wait_until_drained(&mut self) {
        if self.drain == Drain::Never {
            std::future::pending::<()>().await;
        }
        while self.drain == Drain::Orderly && self.open() > 0 {
            self.clients.cluster.sleep_ms(20).await;
        }
    }

    fn close_all(&mut self) {
        self.open_at_close = Some(self.open());
    }
}

fn play(context: &mut Context) -> Checked {
    let (rng, bugs) = (&mut context.rng, context.bugs);
    let role = [Role::Leader, Role::Follower, Role::Learner][rng.weighted(&[6, 1, 1])];
    let peers = [Peers::Healthy, Peers::OneFails(Kind::draw(rng)), Peers::Unreachable, Peers::Stopping]
        [rng.weighted(&[3, 5, 1, 1])];
    let drain = [Drain::Orderly, Drain::Skipped, Drain::Never][rng.weighted(&[5, 5, 1])];
    let voters =
        if peers == Peers::Healthy { 1 + usize::from(role == Role::Follower) + rng.index(2) } else { 3 };
    let (machines, has_tasks) =
        (voters + usize::from(role == Role::Learner || rng.permille(200)), rng.permille(250));
    let checkpointing: fn(&mut Config) = |config| config.snapshot_count = 4;
    let tune = if rng.permille(250) { checkpointing } else { |_: &mut Config| {} };
    context
        .in_world(machines, has_tasks, async move |stage, rng| {
            let cluster = Cluster::complete(stage, voters, bugs, tune).await?;
            let (clients, slot) = (Clients::start(&cluster, rng).await?, cluster.member_in(role, rng)?);
            stop(Server { clients, slot, drain, open_at_close: None }, peers, rng).await
        })
        .map_err(|why| format!("{why} ({role:?}, {voters} voters, peers: {peers:?}, drain: {drain:?})"))
}

async fn stop(mut server: Server, peers: Peers, rng: &mut Rng) -> Checked {
    let (clients, slot, drain) = (server.clients.clone(), server.slot, server.drain);
    let (cluster, handle) = (&clients.cluster, &clients.cluster.handle);
    let (node, leader, term) = (cluster.running(slot)?, cluster.leader()?, cluster.status(slot)?.term);
    let fault = prepare(&clients, slot, peers, rng).await?;
    (0..rng.below(6)).for_each(|_| clients.call(slot, rng));
    handle.sleep(1 << rng.between(10, 22)).await;

    cluster.note(&format!("m{} is asked to stop", slot + 1));
    let (began, has_quorum) = (handle.now(), matches!(peers, Peers::Healthy | Peers::OneFails(_)));
    let mut stopped = cluster.spawn_on(slot, async move {
        shut_down(&node, &mut server).await;
        (server.open_at_close, node.latest())
    });
    let lingering_ns = if drain == Drain::Never { REQUEST_NS + FINAL_FLUSH_NS } else { 0 };
    let allowed_ns = PROMPT_NS
        + match peers {
            Peers::Healthy | Peers::OneFails(_) => lingering_ns,
            Peers::Unreachable => REQUEST_NS + FINAL_FLUSH_NS,
            // The successor can exit in the middle of its campaign, so the transfer can time out too.
            Peers::Stopping => 2 * REQUEST_NS + FINAL_FLUSH_NS,
        };
    let stopped = stopped.until(handle, began + allowed_ns).await;
    let (open, last) =
        stopped.ok_or_else(|| format!("the stop takes more than {} ms", allowed_ns / 1_000_000))?;
    handle.enter(|world| world.lose_power(slot));

    ensure!(handle.now() - began >= lingering_ns, "a slow client gets no time to read its responses");
    same("calls and watches that are open when the connections close", open, Some(0))?;
    check_backend(cluster, slot, &last)?;
    if has_quorum {
        check_responses(&clients, slot, began, drain)?;
        let transfers = slot == leader && cluster.voters > 1;
        let successor = cluster.slots().find(|peer| last.raft_status.leader == Some(cluster.id(*peer)));
        let is_suitable = |peer| peer != slot && fault.as_ref().is_none_or(|fault| fault.victim != peer);
        if transfers {
            ensure!(successor.is_some_and(is_suitable), "m{} stops without a healthy successor", slot + 1);
            cluster.count(HANDED_OVER);
        }
        same("elections during the stop", last.raft_status.term - term, u64::from(transfers))?;
    } else {
        cluster.count(WITHOUT_QUORUM);
    }

    let stopping = || cluster.slots().find(|peer| handle.enter(|world| world.is_stopping(*peer)));
    cluster.eventually(allowed_ns, || same("the slot of a peer that still stops", stopping(), None)).await?;
    fault.iter().for_each(|fault| fault.heal(cluster));
    clients.beliefs.lock().draining = None;
    cluster.slots().for_each(|slot| handle.enter(|world| world.start(slot)));
    clients.finish().await
}

/// Brings the peers into their state.
async fn prepare(clients: &Clients, slot: Slot, peers: Peers, rng: &mut Rng) -> Checked<Option<Fault>> {
    let (cluster, leader) = (&clients.cluster, clients.cluster.leader()?);
    let mut fault = None;
    if let Peers::OneFails(kind) = peers {
        let victim = cluster.voter_except(&[slot, leader], rng);
        fault = Some(Fault::begin(cluster, kind, victim, leader, rng));
        // The healthy follower is far away, so it is not the first to respond.
        let distant = cluster.voter_except(&[victim, leader], rng);
        cluster
            .handle
            .enter(|world| world.links.of_mut(distant, leader).slowness_ns = rng.below(ELECTION_NS / 10));
    }
    // From here on, the leader can tell which follower lags.
    clients.clone().put(leader, true).await?;
    cluster.handle.sleep(rng.below(ELECTION_NS)).await;
    if peers == Peers::Unreachable {
        fault = Some(Fault::begin(cluster, *rng.pick(&[Kind::Isolated, Kind::Deaf]), slot, leader, rng));
    }
    for peer in cluster.slots().filter(|peer| peers == Peers::Stopping && *peer != slot) {
        cluster.handle.enter(|world| world.stop(peer));
        cluster.handle.sleep(1 << rng.between(10, 23)).await;
    }
    Ok(fault)
}

/// With a quorum, each accepted call gets its real result. Other calls are refused.
fn check_responses(clients: &Clients, slot: Slot, began: u64, drain: Drain) -> Checked {
    for attempt in clients.beliefs.lock().attempts.iter().filter(|attempt| attempt.slot == slot) {
        let is_late = attempt.began > began;
        let may_refuse = drain == Drain::Skipped && (is_late || attempt.method == Method::KeepAlive);
        let is_right = match &attempt.ended {
            // A sole voter serves a read from its state, without a request that the stop could refuse.
            Some((Ok(()), at)) if attempt.method == Method::Range && *at == attempt.began => true,
            Some((Ok(()), _)) => !is_late || attempt.method == Method::KeepAlive,
            Some((Err(ClientError::Stopped | ClientError::NoLeader), _)) => may_refuse,
            Some(_) | None => false,
        };
        ensure!(is_right, "a stop that began at {began} ns responds wrongly to {attempt:?}");
    }
    Ok(())
}

fn check_backend(cluster: &Cluster, slot: Slot, last: &StateUpdate) -> Checked {
    let loaded = cluster.handle.enter(|world| try_load(backend(world, slot)));
    let (copy, all) =
        (loaded.map_err(|why| format!("member/snap/db is unusable: {why}"))?.view, KeyRange::all());
    same("the revision of member/snap/db", copy.keyspace.revision(), last.view.keyspace.revision())?;
    same("the leases in member/snap/db", copy.leases.len(), last.view.leases.len())?;
    ensure!(
        copy.keyspace.range(&all, 0).eq(last.view.keyspace.range(&all, 0)),
        "member/snap/db has other keys"
    );
    Ok(())
}
