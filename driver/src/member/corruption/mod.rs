//! Corruption checks: this member compares keyspace hashes with its peers, at startup and while it is the leader. The
//! core decides which member has diverged.
//!
//! A compaction check costs one request per peer, because every member hashes while it compacts. A full check makes
//! every member scan its keyspace, so full checks are limited to 1 % of the time.
mod lagging;

use crate::{CallFailed, Fault, Level, Net, Node, PeerAnswer, PeerCall, Runtime};
use detcd_core::{
    ClientError, Config, Line, MemberId, Moment, SeededBug, StateUpdate,
    corruption::{Finding, PeerState, find_corrupt},
};
use detcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, HashKvResponse, InternalRaftRequest, alarm_request::AlarmAction,
};

/// After a full check, the leader waits at least this many times its duration.
const REST: u64 = 100;
/// How many heartbeats a lagging peer gets to catch up.
const LAG_HEARTBEATS: u64 = 10;

pub fn is_wanted(config: &Config) -> bool {
    config.initial_corrupt_check
        || config.corrupt_check_interval.is_some()
        || config.compact_hash_check_interval.is_some()
}

pub async fn run<R: Runtime>(node: Node<R>) {
    let stopping = node.inner.stopping.clone();
    stopping.or_open(check_while_leading(&node)).await;
}

async fn check_while_leading<R: Runtime>(node: &Node<R>) {
    let rt = &node.inner.rt;
    if node.config().initial_corrupt_check {
        node.inner.latest_state.wait_for(|update| update.raft_status.is_published).await;
        // An unresponsive peer or a large keyspace must not delay the first clients longer than a request may take.
        let (clock, trusted) = (rt.clone(), node.inner.trusted.clone());
        let until = rt.now() + node.config().request_timeout();
        let stopping = node.inner.stopping.clone();
        rt.spawn("corruption-timeout", async move {
            stopping.or_open(clock.sleep_until(until)).await;
            trusted.open();
        });
        if let Err(fault) = at_start(node).await {
            return rt.halt(fault).await;
        }
    }
    node.inner.trusted.open();
    let compactions_every = node.config().compact_hash_check_interval;
    let whole_every = node.config().corrupt_check_interval;
    let mut compactions_due = compactions_every.map(|interval| rt.now() + interval);
    let mut whole_due = whole_every.map(|interval| rt.now() + interval);
    // All members agree on compactions up to this revision.
    let mut verified = -1;
    while let Some(due) = [compactions_due, whole_due].into_iter().flatten().min() {
        rt.sleep_until(due).await;
        let is_due = |check: Option<Moment>| check.is_some_and(|check| check <= rt.now());
        let leads = node.latest().raft_status.leader == Some(node.config().me.id);
        if is_due(compactions_due) {
            if leads {
                compare_compactions(node, &mut verified).await;
            }
            compactions_due = compactions_every.map(|interval| rt.now() + interval);
        }
        if is_due(whole_due) {
            let begun = rt.now();
            if leads {
                compare_all(node).await;
            }
            let rest = (rt.now() - begun).times(REST);
            whole_due = whole_every.map(|interval| rt.now() + interval.max(rest));
        }
    }
}

/// Runs the initial corruption check. On an error, this member must not serve clients.
async fn at_start<R: Runtime>(node: &Node<R>) -> Result<(), Fault> {
    let (rt, name) = (&node.inner.rt, &node.config().me.name);
    rt.log(Level::Info, Line::new("starting initial corruption check"));
    let finding = match compare(node, &node.latest()).await {
        Ok(finding) => finding,
        Err(error) => {
            rt.log(Level::Warn, Line::new("initial corruption check failed").text("error", error));
            return Ok(());
        }
    };
    let me = node.config().me.id;
    match finding {
        Finding::Equal => {
            rt.log(Level::Info, Line::new("initial corruption checking passed; no corruption"));
            Ok(())
        }
        Finding::Open => {
            rt.log(
                Level::Info,
                Line::new("initial corruption checking found nothing; not all members answered"),
            );
            Ok(())
        }
        // This member's data may be the correct copy, so let it serve. The leader repeats the check.
        Finding::Unsure => {
            let line = "found data inconsistency with a peer, and not all members answered";
            rt.log(Level::Warn, Line::new(line));
            Ok(())
        }
        // Only peers have diverged. The leader's check will find them and raise the alarm.
        Finding::Differ(members) if !members.contains(&me) => {
            let line = Line::new("found data inconsistency of peers").with("members", list(&members));
            rt.log(Level::Warn, line);
            Ok(())
        }
        Finding::Differ(_) | Finding::Split => {
            let url = node.config().me.peer_urls.join(",");
            Err(Fault(format!(
                "{name} found data inconsistency with peers: what this member holds differs from what they hold. {}",
                advice(me, &url)
            )))
        }
    }
}

/// Compares the newest compaction that all members have hashed, unless it was compared before.
async fn compare_compactions<R: Runtime>(node: &Node<R>, verified: &mut i64) {
    let (rt, update) = (&node.inner.rt, node.latest());
    let hashes = update.view.keyspace.compaction_hashes();
    let mut checked = 0_u64;
    for hash in hashes.iter().rev().filter(|hash| hash.hash_revision > *verified) {
        checked += 1;
        let keyspace = &update.view.keyspace;
        // For an older compaction, it is no longer known whether the keyspace was empty, so assume that it may have
        // been.
        let is_bare = hash.hash_revision < keyspace.compact_revision()
            || may_be_bare(node, &update, hash.hash_revision).await;
        let ours = HashKvResponse {
            header: None,
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.hash_revision,
        };
        let mut states = Vec::new();
        for peer in peers(node, &update) {
            let state = match state(node, peer, &ours, is_bare).await {
                Ok(state) => state,
                Err(CallFailed::RevisionLost) => lagging::behind(node, &update, peer, true).await,
                Err(_) => PeerState::Silence,
            };
            states.push((peer, state));
        }
        match find_corrupt(node.config().me.id, &states) {
            Finding::Open => continue,
            Finding::Equal => *verified = hash.hash_revision,
            finding => raise(node, finding).await,
        }
        break;
    }
    if checked > 0 {
        let line = Line::new("finished compaction hash check").with("number-of-hashes-checked", checked);
        rt.log(Level::Info, line);
    }
}

async fn compare_all<R: Runtime>(node: &Node<R>) {
    let rt = &node.inner.rt;
    rt.log(Level::Info, Line::new("starting periodic corruption check"));
    match compare(node, &node.latest()).await {
        Ok(finding) => raise(node, finding).await,
        Err(error) => {
            rt.log(Level::Warn, Line::new("periodic corruption check failed").text("error", error));
        }
    }
    rt.log(Level::Info, Line::new("finished peer corruption check"));
}

/// Compares the hash of the whole keyspace of `update` with every peer.
async fn compare<R: Runtime>(node: &Node<R>, update: &StateUpdate) -> Result<Finding, ClientError> {
    let peers = peers(node, update);
    if peers.is_empty() {
        return Ok(Finding::Equal);
    }
    let ours = node.hash_of(update, 0).await?;
    let is_bare = may_be_bare(node, update, ours.hash_revision).await;
    let mut states = Vec::new();
    for peer in peers {
        let mut state = state(node, peer, &ours, is_bare).await;
        if state == Err(CallFailed::FutureRevision) {
            let pause = node.config().heartbeat_interval.times(LAG_HEARTBEATS);
            node.inner.rt.sleep_until(node.inner.rt.now() + pause).await;
            state = self::state(node, peer, &ours, is_bare).await;
        }
        let state = match state {
            Ok(state) => state,
            Err(CallFailed::RevisionLost) => lagging::behind(node, update, peer, true).await,
            // The peer is lagging, or it has lost a change and will never reach this revision.
            Err(CallFailed::FutureRevision) => lagging::behind(node, update, peer, false).await,
            Err(CallFailed::Compacted) => lagging::ahead(node, peer).await,
            Err(_) => PeerState::Silence,
        };
        states.push((peer, state));
    }
    Ok(find_corrupt(node.config().me.id, &states))
}

/// Whether the keyspace may have had no live keys at `revision`. Runs on the worker pool, because a past revision needs
/// a key scan.
async fn may_be_bare<R: Runtime>(node: &Node<R>, update: &StateUpdate, revision: i64) -> bool {
    let keyspace = update.view.keyspace.clone();
    node.offload(async move { keyspace.is_bare_at(revision) }).await.unwrap_or(true)
}

/// Fetches the peer's hash and compares it with `ours`. `may_be_empty`: the keyspace may have had no live keys at that
/// revision.
async fn state<R: Runtime>(
    node: &Node<R>,
    peer: MemberId,
    ours: &HashKvResponse,
    is_bare: bool,
) -> Result<PeerState, CallFailed> {
    let call = PeerCall::HashKv { revision: ours.hash_revision };
    let PeerAnswer::HashKv(theirs) = node.inner.rt.net().call(peer, call).await? else {
        return Err(CallFailed::Refused);
    };
    // Committed entries come from the leader, so no peer may be ahead of it.
    let leads = node.latest().raft_status.leader == Some(node.config().me.id);
    if leads && let Some(state) = lagging::exceeding(node, &theirs).await {
        return Ok(state);
    }
    Ok(measure(node, ours, &theirs, is_bare))
}

fn measure<R: Runtime>(
    node: &Node<R>,
    ours: &HashKvResponse,
    theirs: &HashKvResponse,
    is_bare: bool,
) -> PeerState {
    let is_bound_ignored = node.config().bugs.has(SeededBug::HashBoundIgnored);
    if ours.compact_revision != theirs.compact_revision && !is_bound_ignored {
        PeerState::Silence
    } else if ours.hash == theirs.hash {
        PeerState::Same
    } else if is_bare {
        // Hashes of an empty keyspace differ if only one member has applied the compaction at that revision: see
        // `Keyspace::is_bare_at`.
        PeerState::Silence
    } else {
        PeerState::Other(theirs.hash)
    }
}

fn peers<R: Runtime>(node: &Node<R>, update: &StateUpdate) -> Vec<MemberId> {
    let me = node.config().me.id;
    // Skip peers with an incarnation conflict: they are not corrupt, and may have the only copy of the old data.
    let is_compared = |id: &MemberId| *id != me && !node.inner.incarnations.has_conflict(*id);
    update.view.members.iter().map(|member| member.id).filter(is_compared).collect()
}

/// Raises an alarm for each member that differs, or for member 0 if no majority agrees.
async fn raise<R: Runtime>(node: &Node<R>, finding: Finding) {
    let named = match finding {
        Finding::Equal | Finding::Open => return,
        Finding::Differ(members) => members,
        Finding::Split | Finding::Unsure => vec![MemberId(0)],
    };
    let update = node.latest();
    for id in named {
        let alarm = AlarmMember { member_id: id.0, alarm: AlarmType::Corrupt.into() };
        if update.view.alarms.contains(&alarm) {
            continue;
        }
        let member = update.view.members.iter().find(|member| member.id == id);
        let url = member.map(|member| member.peer_urls.join(",")).unwrap_or_default();
        let line = Line::new("found data inconsistency with peers").with("member", id);
        node.inner.rt.log(Level::Error, line.text("advice", advice(id, &url)));
        let alarm = Some(AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: id.0,
            alarm: AlarmType::Corrupt.into(),
        });
        // If the proposal fails, the next check repeats it.
        node.propose_internal(InternalRaftRequest { alarm, ..Default::default() }).await.ok();
    }
}

fn advice(id: MemberId, url: &str) -> String {
    if id.0 == 0 {
        return "No majority agrees, so the correct member is unknown: compare all with `etcdctl endpoint \
                hashkv --cluster`, keep the one you trust, move the data directories of the others aside and replace them with \
                `etcdctl member replace`, then \
                `etcdctl alarm disarm`"
            .to_string();
    }
    format!(
        "Stop it, move its data directory aside, and let it join again: `etcdctl member replace {id} {url} --remove-first` says \
         how; then `etcdctl alarm disarm`"
    )
}

fn list(members: &[MemberId]) -> String {
    members.iter().map(MemberId::to_string).collect::<Vec<_>>().join(",")
}
