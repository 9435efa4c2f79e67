//! A script speaks through a member's `Net`, as a peer that runs etcd or a later version would. It provokes every error
//! of that port by its real cause.
use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS, RECOVERY_NS};
use detcd_core::{Config, MemberId};
use detcd_driver::{CallFailed, Net, PeerCall, StreamFailed, runtime::pipe::pipe};
use detcd_proto::{
    etcdserverpb::{CompactionRequest, LeaseKeepAliveRequest, PutRequest},
    raftpb::{Entry, Message, MessageType, Snapshot, SnapshotMetadata},
};
use detcd_runtime_sim::{Rng, SimNet, Slot, observer};
use detcd_testkit::{
    property::{Checked, Context, Property, same},
    shared::Shared,
};

/// Gives each variant an expected counter. A new variant does not compile without a counter, which a script must reach.
macro_rules! errors {
    ($($function:ident($error:ident): $($variant:ident)*;)*) => {
        const ERRORS: &[&str] = &[$($(errors!($error $variant),)*)*];
        $(fn $function(error: &$error) -> &'static str {
            match error { $($error::$variant { .. } => errors!($error $variant),)* }
        })*
    };
    ($error:ident $variant:ident) => { concat!("peer-requests: ", stringify!($error), "::", stringify!($variant)) };
}

errors! {
    call_counter(CallFailed): NotFound NotLearner NotReady Compacted FutureRevision RevisionLost TimedOut Refused Unreachable;
    stream_counter(StreamFailed): Refused Broken;
}

pub const PROPERTY: Property = Property {
    name: "peer-requests",
    rule: "a peer's request gets the error that names its cause, and a member exits at an entry that it cannot apply",
    share: 40,
    expected: ERRORS,
    play,
};

#[derive(Clone, Default)]
struct Halts(Shared<Vec<String>>);

observer! {
    impl Observer for Halts (&mut self, _world) {
        Halted { why, .. } => { self.0.lock().push(why.to_owned()) }
    }
}

/// One direction between two members.
#[derive(Clone)]
struct Route {
    cluster: Cluster,
    from: Slot,
    to: Slot,
}

impl Route {
    fn reversed(&self) -> Route {
        Route { cluster: self.cluster.clone(), from: self.to, to: self.from }
    }

    fn net(&self) -> Checked<SimNet> {
        SimNet::of(&self.cluster.handle, self.from).ok_or_else(|| format!("m{} is down", self.from + 1))
    }

    fn message(&self, kind: MessageType) -> Checked<Message> {
        let (from, to) = (self.cluster.id(self.from).0, self.cluster.id(self.to).0);
        Ok(Message {
            r#type: kind.into(),
            from,
            to,
            term: self.cluster.status(self.from)?.term,
            ..Default::default()
        })
    }

    async fn fails(&self, call: PeerCall, expected: CallFailed) -> Checked {
        self.cluster.count(call_counter(&expected));
        same(format!("{call:?}"), self.net()?.call(self.cluster.id(self.to), call).await, Err(expected))
    }
}

fn play(context: &mut Context) -> Checked {
    let bugs = context.bugs;
    context.in_world(3, false, async move |stage, rng| {
        stage.handle.enter(|world| world.is_calm = true);
        let tune = |config: &mut Config| {
            (config.promote_learners, config.limits.requests.member_changes_waiting) = (true, 1)
        };
        let cluster = Cluster::found(stage, 2, bugs, tune).await?;
        let leader = cluster.leader()?;
        let up = Route { cluster: cluster.clone(), from: 1 - leader, to: leader };
        hashes(&up, rng).await?;
        snapshots(&up.reversed(), rng).await?;
        promotions(&up, rng).await?;
        up.net()?.send(Box::new(up.message(MessageType::MsgTransferLeader)?));
        let has_moved =
            || same("a follower gets the leadership that it asks for", cluster.follows(up.to, up.from), true);
        cluster.eventually(ELECTION_NS, has_moved).await?;
        if rng.coin() { unknown_request(&up.reversed(), rng).await } else { without_leader(&up).await }
    })
}

async fn hashes(up: &Route, rng: &mut Rng) -> Checked {
    let revision = rng.between(3, 6) as i64;
    let compacted = up.cluster.call(up.to, |node| async move {
        for _ in 0..revision {
            node.put(PutRequest { key: "k".into(), ..Default::default() }).await?;
        }
        node.compact(CompactionRequest { revision, physical: true }).await
    });
    compacted.await.map_err(|error| format!("writing and compacting: {error}"))?;
    up.fails(PeerCall::HashKv { revision: revision - 1 }, CallFailed::Compacted).await?;
    up.fails(PeerCall::HashKv { revision: revision + 2 }, CallFailed::RevisionLost).await?;
    let renewal = PeerCall::KeepAlive(LeaseKeepAliveRequest { id: revision });
    up.fails(renewal.clone(), CallFailed::NotFound).await?;
    up.reversed().fails(renewal, CallFailed::Refused).await
}

/// A snapshot without data, with half of a stream, or with data that is no image changes nothing.
async fn snapshots(down: &Route, rng: &mut Rng) -> Checked {
    let position = down.cluster.running(down.from)?.latest().log_position.clone();
    let index = position.index + rng.between(100, 200);
    let metadata = SnapshotMetadata { index, term: position.term, conf_state: position.conf_state };
    let message =
        Message { snapshot: Some(Snapshot { data: None, metadata }), ..down.message(MessageType::MsgSnap)? };
    down.net()?.send(Box::new(message.clone()));
    for is_complete in [true, false] {
        let (mut writer, body) = pipe(1);
        writer.push(vec![7; 1 + rng.index(9000)].into()).await.map_err(|_| "a new pipe is broken")?;
        if is_complete {
            writer.finish()
        } else {
            drop(writer)
        }
        let sent = down.net()?.stream_to(message.clone(), Default::default(), body).await;
        let error = sent.err().ok_or("a snapshot that is no image is accepted")?;
        same("a snapshot stream breaks", error == StreamFailed::Broken, !is_complete)?;
        down.cluster.count(stream_counter(&error));
    }
    ensure!(down.cluster.status(down.to)?.commit < index, "a snapshot without an image is installed");
    Ok(())
}

/// A learner is promoted by itself, but not before it has started.
async fn promotions(up: &Route, rng: &mut Rng) -> Checked {
    let (cluster, promote) = (&up.cluster, |id| PeerCall::Promote { id, token: None });
    up.fails(promote(MemberId(rng.u64())), CallFailed::NotFound).await?;
    // While nothing commits, a second change displaces the first from the queue.
    let until = cluster.handle.now() + ELECTION_NS / 2;
    cluster.handle.enter(|world| world.disk_mut(up.from).knobs.stuck_until_ns = until);
    let (route, voter) = (up.clone(), cluster.id(up.to));
    cluster.spawn_on(up.from, async move {
        route.cluster.handle.sleep(HEARTBEAT_NS).await;
        route.net().ok()?.call(voter, promote(voter)).await.ok()
    });
    up.fails(promote(voter), CallFailed::TimedOut).await?;
    cluster.handle.sleep_until(until + HEARTBEAT_NS).await;
    up.fails(promote(voter), CallFailed::NotLearner).await?;
    up.fails(promote(cluster.add_learner().await?), CallFailed::NotReady).await?;
    cluster.boot(cluster.slots()).await?;
    let is_promoted =
        |slot| same("voters", cluster.running(slot)?.latest().log_position.conf_state.voters.len(), 3);
    cluster.eventually(3 * ELECTION_NS, || cluster.slots().try_for_each(is_promoted)).await
}

async fn without_leader(route: &Route) -> Checked {
    let cluster = &route.cluster;
    // The two remaining members can talk, but cannot complete an election.
    let spare = Route { from: cluster.voters, ..route.clone() };
    cluster.handle.enter(|world| {
        world.crash(route.from);
        world.disk_mut(spare.from).knobs.stuck_until_ns = u64::MAX / 2;
    });
    cluster.eventually(RECOVERY_NS, || same("the leader", cluster.status(route.to)?.leader, None)).await?;
    spare.fails(PeerCall::HashKv { revision: i64::MAX }, CallFailed::FutureRevision).await?;
    route.reversed().fails(PeerCall::Version, CallFailed::Unreachable).await
}

/// Skipping the request of a later version would lose an acknowledged write.
async fn unknown_request(up: &Route, rng: &mut Rng) -> Checked {
    let (cluster, halts, field) = (&up.cluster, Halts::default(), rng.between(2000, 9000) as u32);
    cluster.handle.enter(|world| world.add_observer(halts.clone()));
    let mut data = Vec::new();
    prost::encoding::string::encode(field, &String::new(), &mut data);
    let entries = vec![Entry { data: Some(data.into()), ..Entry::default() }, Entry::default()];
    up.net()?.send(Box::new(Message { entries, term: 0, ..up.message(MessageType::MsgProp)? }));
    cluster
        .eventually(ELECTION_NS, || {
            same("the leader runs on after an unknown request", cluster.node(up.to).is_some(), false)
        })
        .await?;
    let reason = halts.0.lock().first().cloned().unwrap_or_default();
    ensure!(
        reason.contains(&format!("request {field}")),
        "a member exits without naming request {field}: {reason}"
    );
    Ok(())
}
