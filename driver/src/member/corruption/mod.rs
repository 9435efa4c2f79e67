//! Corruption checks: this member compares keyspace hashes with its peers, at startup and while it is the leader. The
//! core decides which member has diverged.
//!
//! A compaction check costs one request per peer, because every member hashes while it compacts. A full check makes
//! every member scan its keyspace, so full checks are limited to 1 % of the time.
mod contact;
mod lagging;

use crate::{CallFailed, Fault, KEEP_BOTH_COPIES, Level, Net, Node, PeerCall, PeerResponse, Runtime};
use detcd_core::{
    ClientError, Config, Line, MemberId, Moment, StateUpdate,
    corruption::{CorruptionVerdict, PeerState, find_corrupt},
    seeded,
};
use detcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, HashKvResponse, InternalRaftRequest, alarm_request::AlarmAction,
};
use std::collections::BTreeMap;

// Not in `Limits` (2 constants): relative to a setting or a measurement.
/// After a full check, the leader waits at least this many times its duration.
const FULL_CHECK_PAUSE_FACTOR: u64 = 100;
/// How many heartbeats a lagging peer gets to catch up.
const CATCH_UP_HEARTBEATS: u64 = 10;

/// The newest revision of each member that has responded during a check.
type Revisions = BTreeMap<MemberId, i64>;

pub fn is_enabled(config: &Config) -> bool {
    config.initial_corrupt_check
        || config.corrupt_check_interval.is_some()
        || config.compact_hash_check_interval.is_some()
}

pub async fn run<R: Runtime>(node: Node<R>) {
    let stopping = node.inner.stopping.clone();
    stopping.run_until_open(check_while_leading(&node)).await;
}

async fn check_while_leading<R: Runtime>(node: &Node<R>) {
    let rt = &node.inner.rt;
    if node.config().initial_corrupt_check {
        node.inner.latest_state.wait_for(|update| update.raft_status.is_published).await;
        // An unresponsive peer or a large keyspace must not delay the first clients longer than a request may take.
        let (clock, trusted) = (rt.clone(), node.inner.initial_check_done.clone());
        let until = rt.now() + node.config().request_timeout();
        let stopping = node.inner.stopping.clone();
        rt.spawn("corruption-timeout", async move {
            stopping.run_until_open(clock.sleep_until(until)).await;
            trusted.open();
        });
        match run_initial_check(node).await {
            Ok(open) if open.is_empty() => {}
            Ok(open) => {
                let node = node.clone();
                rt.spawn("corruption-contact", async move {
                    node.inner.stopping.run_until_open(contact::check(&node, open)).await;
                });
            }
            Err(fault) => return rt.halt(fault).await,
        }
    } else {
        node.inner.initial_check_done.open();
    }
    let compaction_check_interval = node.config().compact_hash_check_interval;
    let full_check_interval = node.config().corrupt_check_interval;
    let mut compaction_check_due = compaction_check_interval.map(|interval| rt.now() + interval);
    let mut full_check_due = full_check_interval.map(|interval| rt.now() + interval);
    // All members agree on compactions up to this revision.
    let mut verified_revision = -1;
    while let Some(due) = [compaction_check_due, full_check_due].into_iter().flatten().min() {
        rt.sleep_until(due).await;
        let is_due = |check: Option<Moment>| check.is_some_and(|check| check <= rt.now());
        let is_leader = node.latest().raft_status.leader == Some(node.config().me.id);
        if is_due(compaction_check_due) {
            if is_leader {
                compare_compactions(node, &mut verified_revision).await;
            }
            compaction_check_due = compaction_check_interval.map(|interval| rt.now() + interval);
        }
        if is_due(full_check_due) {
            let started_at = rt.now();
            if is_leader {
                run_periodic_check(node).await;
            }
            let pause_min = (rt.now() - started_at).times(FULL_CHECK_PAUSE_FACTOR);
            full_check_due = full_check_interval.map(|interval| rt.now() + interval.max(pause_min));
        }
    }
}

/// Runs the initial corruption check, and returns the peers that are not known to agree. On an error, this member must
/// not serve clients. After any other mismatch, it serves once [`contact`] has raised the alarm.
async fn run_initial_check<R: Runtime>(node: &Node<R>) -> Result<Vec<MemberId>, Fault> {
    let (rt, name, me) = (&node.inner.rt, &node.config().me.name, node.config().me.id);
    rt.log(Level::Info, Line::new("starting initial corruption check"));
    let pass = |level, line| {
        rt.log(level, line);
        node.inner.initial_check_done.open();
    };
    let (states, revisions) = match compare_with_peers(node, &node.latest()).await {
        Ok(compared) => compared,
        Err(error) => {
            pass(Level::Warn, Line::new("initial corruption check failed").with_text("error", error));
            return Ok(peers(node, &node.latest()));
        }
    };
    match find_corrupt(me, &states) {
        CorruptionVerdict::Equal => {
            pass(Level::Info, Line::new("initial corruption checking passed; no corruption"))
        }
        CorruptionVerdict::NoMismatchYet => pass(
            Level::Info,
            Line::new("initial corruption checking found nothing; not all members answered"),
        ),
        // This member's data may be the correct copy.
        CorruptionVerdict::Inconclusive => {
            let line = "found data inconsistency with a peer, and not all members answered";
            rt.log(Level::Warn, Line::new(line));
        }
        CorruptionVerdict::Corrupt(members) if !members.contains(&me) => {
            let line =
                Line::new("found data inconsistency of peers").with("members", format_member_ids(&members));
            rt.log(Level::Warn, line);
        }
        CorruptionVerdict::Corrupt(_) | CorruptionVerdict::NoMajority => {
            let url = node.config().me.peer_urls.join(",");
            return Err(Fault(format!(
                "{name} found data inconsistency with peers: what this member holds differs from what they hold (revisions: {}). {}",
                format_revisions(&revisions),
                repair_advice(me, &url)
            )));
        }
    }
    Ok(states.into_iter().filter(|(_, state)| *state != PeerState::Same).map(|(peer, _)| peer).collect())
}

/// Compares the newest compaction that all members have hashed, unless it was compared before.
async fn compare_compactions<R: Runtime>(node: &Node<R>, verified_revision: &mut i64) {
    let (rt, update) = (&node.inner.rt, node.latest());
    let hashes = update.view.keyspace.compaction_hashes();
    let mut checked = 0_u64;
    for hash in hashes.iter().rev().filter(|hash| hash.hash_revision > *verified_revision) {
        checked += 1;
        let keyspace = &update.view.keyspace;
        // For an older compaction, it is no longer known whether the keyspace was empty, so assume that it may have
        // been.
        let may_be_empty = hash.hash_revision < keyspace.compact_revision()
            || may_be_empty_at(node, &update, hash.hash_revision).await;
        let ours = HashKvResponse {
            header: None,
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.hash_revision,
        };
        let (mut states, mut revisions) = (Vec::new(), [(node.config().me.id, keyspace.revision())].into());
        for peer in peers(node, &update) {
            let peer_state = match peer_state(node, peer, &ours, may_be_empty, &mut revisions).await {
                Ok(peer_state) => peer_state,
                Err(CallFailed::RevisionLost) => {
                    lagging::classify_lagging_peer(node, &update, peer, true, &mut revisions).await
                }
                Err(_) => PeerState::Unknown,
            };
            states.push((peer, peer_state));
        }
        match find_corrupt(node.config().me.id, &states) {
            CorruptionVerdict::NoMismatchYet => continue,
            CorruptionVerdict::Equal => *verified_revision = hash.hash_revision,
            finding => _ = raise_corrupt_alarms(node, &blamed(finding), &revisions).await,
        }
        break;
    }
    if checked > 0 {
        let line = Line::new("finished compaction hash check").with("number-of-hashes-checked", checked);
        rt.log(Level::Info, line);
    }
}

async fn run_periodic_check<R: Runtime>(node: &Node<R>) {
    let rt = &node.inner.rt;
    rt.log(Level::Info, Line::new("starting periodic corruption check"));
    match compare_with_peers(node, &node.latest()).await {
        Ok((states, revisions)) => {
            raise_corrupt_alarms(node, &blamed(find_corrupt(node.config().me.id, &states)), &revisions).await;
        }
        Err(error) => {
            rt.log(Level::Warn, Line::new("periodic corruption check failed").with_text("error", error));
        }
    }
    rt.log(Level::Info, Line::new("finished peer corruption check"));
}

/// Compares the hash of the whole keyspace of `update` with every peer.
async fn compare_with_peers<R: Runtime>(
    node: &Node<R>,
    update: &StateUpdate,
) -> Result<(Vec<(MemberId, PeerState)>, Revisions), ClientError> {
    let peers = peers(node, update);
    let mut revisions = [(node.config().me.id, update.view.keyspace.revision())].into();
    if peers.is_empty() {
        return Ok((Vec::new(), revisions));
    }
    let ours = node.hash_at_revision(update, 0).await?;
    let may_be_empty = may_be_empty_at(node, update, ours.hash_revision).await;
    let mut states = Vec::new();
    for peer in peers {
        let mut peer_state = peer_state(node, peer, &ours, may_be_empty, &mut revisions).await;
        if peer_state == Err(CallFailed::FutureRevision) {
            let pause = node.config().heartbeat_interval.times(CATCH_UP_HEARTBEATS);
            node.inner.rt.sleep_until(node.inner.rt.now() + pause).await;
            peer_state = self::peer_state(node, peer, &ours, may_be_empty, &mut revisions).await;
        }
        let peer_state = match peer_state {
            Ok(peer_state) => peer_state,
            Err(CallFailed::RevisionLost) => {
                lagging::classify_lagging_peer(node, update, peer, true, &mut revisions).await
            }
            // The peer is lagging, or it has lost a change and will never reach this revision.
            Err(CallFailed::FutureRevision) => {
                lagging::classify_lagging_peer(node, update, peer, false, &mut revisions).await
            }
            Err(CallFailed::Compacted) => lagging::classify_compacted_peer(node, peer, &mut revisions).await,
            Err(_) => PeerState::Unknown,
        };
        states.push((peer, peer_state));
    }
    Ok((states, revisions))
}

/// Whether the keyspace may have had no live keys at `revision`. Runs on the worker pool, because a past revision needs
/// a key scan.
async fn may_be_empty_at<R: Runtime>(node: &Node<R>, update: &StateUpdate, revision: i64) -> bool {
    let keyspace = update.view.keyspace.clone();
    node.offload(async move { keyspace.is_empty_at(revision) }).await.unwrap_or(true)
}

/// Fetches the peer's hash and compares it with `ours`. `may_be_empty`: the keyspace may have had no live keys at that
/// revision.
async fn peer_state<R: Runtime>(
    node: &Node<R>,
    peer: MemberId,
    ours: &HashKvResponse,
    may_be_empty: bool,
    revisions: &mut Revisions,
) -> Result<PeerState, CallFailed> {
    let theirs = fetch_hash(node, peer, ours.hash_revision, revisions).await?;
    // Committed entries come from the leader, so no peer may be ahead of it.
    let is_leader = node.latest().raft_status.leader == Some(node.config().me.id);
    if is_leader && let Some(peer_state) = lagging::check_peer_ahead(node, &theirs).await {
        return Ok(peer_state);
    }
    Ok(compare_hashes(node, ours, &theirs, may_be_empty))
}

async fn fetch_hash<R: Runtime>(
    node: &Node<R>,
    peer: MemberId,
    revision: i64,
    revisions: &mut Revisions,
) -> Result<HashKvResponse, CallFailed> {
    // Not simulated: a peer that responds to `HashKv` with another kind of response.
    let PeerResponse::HashKv(theirs) = node.inner.rt.net().call(peer, PeerCall::HashKv { revision }).await?
    else {
        return Err(CallFailed::Refused);
    };
    revisions.extend(theirs.header.map(|header| (peer, header.revision)));
    Ok(theirs)
}

fn compare_hashes<R: Runtime>(
    node: &Node<R>,
    ours: &HashKvResponse,
    theirs: &HashKvResponse,
    may_be_empty: bool,
) -> PeerState {
    if seeded!(ours.compact_revision != theirs.compact_revision, node.config().bugs, HashBoundIgnored = false)
    {
        PeerState::Unknown
    } else if ours.hash == theirs.hash {
        PeerState::Same
    } else if may_be_empty {
        // Hashes of an empty keyspace differ if only one member has applied the compaction at that revision: see
        // `Keyspace::is_empty_at`.
        PeerState::Unknown
    } else {
        PeerState::DifferentHash(theirs.hash)
    }
}

fn peers<R: Runtime>(node: &Node<R>, update: &StateUpdate) -> Vec<MemberId> {
    let me = node.config().me.id;
    // Skip peers with an incarnation conflict: they are not corrupt, and may have the only copy of the old data.
    let is_compared = |id: &MemberId| *id != me && !node.inner.incarnations.has_conflict(*id);
    update.view.members.iter().map(|member| member.id).filter(is_compared).collect()
}

/// The members that differ, or member 0 if no majority agrees.
fn blamed(finding: CorruptionVerdict) -> Vec<MemberId> {
    match finding {
        CorruptionVerdict::Equal | CorruptionVerdict::NoMismatchYet => Vec::new(),
        CorruptionVerdict::Corrupt(members) => members,
        CorruptionVerdict::NoMajority | CorruptionVerdict::Inconclusive => vec![MemberId(0)],
    }
}

/// Returns false if a proposal has failed. The next check repeats it.
async fn raise_corrupt_alarms<R: Runtime>(
    node: &Node<R>,
    blamed: &[MemberId],
    revisions: &Revisions,
) -> bool {
    let mut are_raised = true;
    for &id in blamed {
        let update = node.latest();
        let alarm = AlarmMember { member_id: id.0, alarm: AlarmType::Corrupt.into() };
        if update.view.alarms.contains(&alarm) {
            continue;
        }
        let member = update.view.members.iter().find(|member| member.id == id);
        let url = member.map(|member| member.peer_urls.join(",")).unwrap_or_default();
        let line = Line::new("found data inconsistency with peers").with("member", id);
        let line = line.with_text("advice", repair_advice(id, &url));
        node.inner.rt.log(Level::Error, line.with("revisions", format_revisions(revisions)));
        are_raised &= propose_alarm(node, AlarmAction::Activate, id).await;
    }
    are_raised
}

async fn propose_alarm<R: Runtime>(node: &Node<R>, action: AlarmAction, id: MemberId) -> bool {
    let alarm =
        Some(AlarmRequest { action: action.into(), member_id: id.0, alarm: AlarmType::Corrupt.into() });
    node.propose_internal(InternalRaftRequest { alarm, ..Default::default() }).await.is_ok()
}

fn format_revisions(revisions: &Revisions) -> String {
    Vec::from_iter(revisions.iter().map(|(id, revision)| format!("{id} has {revision}"))).join(", ")
}

fn repair_advice(id: MemberId, url: &str) -> String {
    let steps = match id.0 {
        0 => "No majority agrees, so choose the member to keep, and replace the others with `etcdctl member replace`".to_owned(),
        _ => format!("Then stop it, move its data directory aside, and let it join again: `etcdctl member replace {id} {url} --remove-first` says how"),
    };
    format!("{KEEP_BOTH_COPIES}. {steps}; then `etcdctl alarm disarm`")
}

fn format_member_ids(members: &[MemberId]) -> String {
    members.iter().map(MemberId::to_string).collect::<Vec<_>>().join(",")
}
