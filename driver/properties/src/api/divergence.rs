//! Members are restored from different snapshots, and the corruption checks must name the right members.
use super::{
    rig::{Check, Rig, Shared, ensure, ensure_eq, leads, occupy_pool},
    setup::{snapshot_of, view_after},
};
use detcd_core::{
    ClientError, Config, MemberId, Span,
    corruption::{CorruptionVerdict, PeerState, find_corrupt, lacks_restored_data},
};
use detcd_driver::{CallFailed, PeerCall, sync::latch::Latch};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::{Rng, Slot, founder};
use detcd_testkit::{
    property::Property,
    requests::{compact, put},
};
use futures_util::FutureExt as _;
use std::sync::Arc;

pub const PROPERTY: Property = Property {
    name: "divergence",
    rule: "the alarm CORRUPT names exactly the members that differ from the quorum, and they do not start",
    share: 8,
    expected: &["divergence: an alarm", "divergence: a start is refused"],
    play: |context| Rig::play(context, MEMBERS, play),
};

const MEMBERS: usize = 3;
const INTERVAL: Span = Span::secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Data {
    Intact,
    /// The last value has this length instead of 0.
    Altered(usize),
    LacksChange,
    ExtraChange,
    /// Has more changes, and has compacted the revision of its peers.
    ExtraCompaction,
    /// Was restored from a snapshot with only this many changes.
    Unrestored(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    Periodic,
    Compaction,
    Start,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    (0..40).try_for_each(|_| check_verdict(rng).and_then(|()| check_restored_verdict(rng)))?;
    if rng.permille(120) {
        return check_busy_pool(rig, rng).await;
    }
    if rng.permille(120) {
        return check_lag(rig, rng).await;
    }
    // Peers refuse to hash this revision and later ones, as if they lagged. Revision 0 stands for a peer's own.
    let refused_from = Arc::<Shared<Option<i64>>>::default();
    rig.intercept(refused_from.clone(), |refused_from, _, call, served| async move {
        let lags = matches!((call, *refused_from.lock()), (PeerCall::HashKv { revision }, Some(from)) if revision >= from);
        if lags { Err(CallFailed::FutureRevision) } else { served.await }
    });
    let trigger = *rng.pick(&[Trigger::Periodic, Trigger::Periodic, Trigger::Compaction, Trigger::Start]);
    let (data, blamed) = draw(trigger, rng);
    let config = Config {
        corrupt_check_interval: (trigger == Trigger::Periodic).then_some(INTERVAL),
        compact_hash_check_interval: (trigger == Trigger::Compaction).then_some(INTERVAL),
        ..rig.config(MEMBERS)
    };
    (0..MEMBERS).try_for_each(|slot| rig.restore(slot, &config, &data[slot].snapshot(&config)))?;
    rig.start(&config);
    let nodes = [rig.ready(0).await?, rig.ready(1).await?, rig.ready(2).await?];
    let leader = nodes.iter().position(leads).ok_or("a healthy cluster has no leader")?;
    let (node, case) = (&nodes[leader], format!("{trigger:?} of {data:?}, led by m{}", leader + 1));
    if trigger == Trigger::Start && data[1..].contains(&Data::LacksChange) && rng.coin() {
        return check_prefix(rig, config, &refused_from).await;
    }
    if trigger != Trigger::Periodic {
        let revision = node.put(put(0, 1)).await?.header.unwrap_or_default().revision;
        if trigger == Trigger::Start {
            return check_start(rig, config, &data, leader, &refused_from, rng).await;
        }
        node.compact(compact(revision)).await?;
    }
    let finished = if trigger == Trigger::Periodic {
        "finished peer corruption check"
    } else {
        "finished compaction hash check"
    };
    // The second check must not repeat the alarm. Equal compactions are compared only once.
    let checks = if blamed.is_empty() && trigger == Trigger::Compaction { 1 } else { 2 };
    let is_done =
        || rig.logged(leader, finished) >= checks && node.latest().view.alarms.len() >= blamed.len();
    rig.until(format_args!("the check finishes: {case}"), is_done).await?;
    let alarms =
        blamed.iter().map(|id| pb::AlarmMember { member_id: id.0, alarm: pb::AlarmType::Corrupt.into() });
    ensure_eq(&case, node.alarm(Default::default()).await?.alarms, alarms.collect())?;
    for id in &blamed {
        rig.count("divergence: an alarm");
        let slot = (0..MEMBERS).find(|slot| founder(*slot).id == *id);
        ensure_eq(
            format_args!("advice on {id} in {case}"),
            rig.logged(leader, &slot.map_or("No majority agrees".into(), advice)),
            1,
        )?;
    }
    for (slot, node) in nodes.iter().enumerate().filter(|_| !blamed.is_empty()) {
        rig.ensure_logged(
            leader,
            &format!("{} has {}", founder(slot).id, node.latest().view.keyspace.revision()),
        )?;
    }
    if checks == 1 {
        rig.sleep_ms(1_500).await;
        let before = rig.logged(leader, finished);
        rig.sleep_ms(1_500).await;
        ensure_eq("checks of a verified compaction", rig.logged(leader, finished), before)?;
    }
    ensure("only the leader checks", rig.logged((leader + 1) % MEMBERS, finished) == 0)?;
    ensure_eq("a write", node.put(put(0, 1)).await.err(), blamed.first().map(|_| ClientError::Corrupt))
}

/// The data of each member, and the sorted IDs that the alarms must name.
fn draw(trigger: Trigger, rng: &mut Rng) -> (Vec<Data>, Vec<MemberId>) {
    use Data::{Altered, ExtraChange, ExtraCompaction, Intact, LacksChange, Unrestored};
    let unrestored = Unrestored(rng.below(2) * 3);
    let mut cases = vec![[Intact; 2], [Altered(1), Altered(2)]];
    cases.extend([Altered(1), LacksChange, ExtraChange, unrestored].map(|damaged| [damaged, Intact]));
    if trigger == Trigger::Periodic {
        cases.extend([[ExtraCompaction, Intact], [unrestored; 2]]);
    }
    let [first, second] = *rng.pick(&cases);
    let data = rng.shuffled(vec![first, second, Intact]);
    let mut blamed =
        Vec::from_iter((0..MEMBERS).filter(|slot| data[*slot] != Intact).map(|slot| founder(slot).id));
    blamed.sort();
    (data, if second == Altered(2) { vec![MemberId(0)] } else { blamed })
}

/// Restarts a follower with the initial check. It halts only if it is certain that no quorum shares its data.
async fn check_start(
    rig: &Rig,
    config: Config,
    data: &[Data],
    leader: Slot,
    refused_from: &Shared<Option<i64>>,
    rng: &mut Rng,
) -> Check {
    let followers = rng.shuffled(Vec::from_iter((0..MEMBERS).filter(|slot| *slot != leader)));
    let (me, other, is_other_down) = (followers[0], followers[1], rng.permille(300));
    rig.settle().await;
    rig.enter(|world| {
        world.crash(me);
        if is_other_down {
            world.crash(other);
            world.keep_down(other, true);
        }
    });
    rig.start(&Config { initial_corrupt_check: true, ..config.clone() });
    if rng.permille(400) {
        // Peers that catch up soon must not change the verdict.
        *refused_from.lock() = Some(0);
        rig.until("the check starts", || rig.logged(me, "starting initial corruption check") > 0).await?;
        rig.settle().await;
        ensure(
            "a member waits for its check",
            rig.node(me).is_some_and(|node| node.ready().now_or_never().is_none()),
        )?;
        rig.ready(leader).await?.put(put(0, 1)).await?;
        *refused_from.lock() = None;
    }
    let blame = |slot: Slot| format!("Warn found data inconsistency of peers members={}", founder(slot).id);
    let verdict = match (data[me] == data[leader], data[me] == data[other]) {
        (true, _) if is_other_down => "initial corruption checking found nothing".to_owned(),
        (false, _) if is_other_down => "Warn found data inconsistency with a peer".to_owned(),
        (true, true) => "initial corruption checking passed".to_owned(),
        (true, false) => blame(other),
        (false, true) => blame(leader),
        (false, false) => advice(me),
    };
    // A peer without the restored data is blamed without a quorum.
    let verdict = if matches!(data[leader], Data::Unrestored(_)) { blame(leader) } else { verdict };
    rig.until(format_args!("m{} of {data:?} logs `{verdict}`", me + 1), || rig.logged(me, &verdict) > 0)
        .await?;
    if verdict == advice(me) {
        rig.count("divergence: a start is refused");
        return rig.ensure_logged(me, "Halt");
    }
    // After a mismatch, the alarm comes first.
    let differs = verdict.contains("inconsistency");
    let ready =
        rig.within(if differs { config.request_timeout().as_millis() } else { 1_000 }, rig.ready(me)).await;
    let node = ready.ok_or("a member does not serve after its initial check")??;
    ensure_eq("an alarm when the member serves", !node.latest().view.alarms.is_empty(), differs)?;
    if is_other_down && !differs {
        rig.enter(|world| world.keep_down(other, false));
        rig.boot(other, &config).await?;
        rig.sleep_ms(config.election_timeout.times(5).as_millis()).await;
        ensure_eq("an alarm on contact", !node.latest().view.alarms.is_empty(), data[other] != data[me])?;
    }
    let mut served = Vec::new();
    for (slot, node) in (0..MEMBERS).filter_map(|slot| Some((slot, rig.node(slot)?))) {
        let read = node.range(pb::RangeRequest { key: "k".into(), ..Default::default() }).await;
        served.extend(read.ok().map(|_| data[slot]));
    }
    served.dedup();
    ensure_eq("the states that serve linearizable reads", served.len(), 1)?;
    if data[me] == data[leader] && data[me] != data[other] {
        rig.enter(|world| world.crash(other));
        rig.sleep_ms(6_000).await;
        node.member_remove(pb::MemberRemoveRequest { id: founder(other).id.0 }).await?;
        rig.until("the alarm clears with its cause", || node.latest().view.alarms.is_empty()).await?;
    }
    Ok(())
}

/// A peer that lacks only the last change agrees at its own revision. That must not clear its alarm.
async fn check_prefix(rig: &Rig, config: Config, refused_from: &Shared<Option<i64>>) -> Check {
    let node = rig.boot(0, &Config { initial_corrupt_check: true, ..config }).await?;
    let has_alarm = || !node.latest().view.alarms.is_empty();
    rig.until("the alarm is raised", has_alarm).await?;
    *refused_from.lock() = Some(1);
    rig.sleep_ms(30_000).await;
    ensure("the alarm stays with its cause", has_alarm())
}

/// During the checks, one member misses a write and perhaps a compaction, briefly or for good. Lag is never corruption.
async fn check_lag(rig: &Rig, rng: &mut Rng) -> Check {
    let has_lagged = Latch::default();
    rig.intercept(has_lagged.clone(), |has_lagged, _, call, served| async move {
        if matches!(call, PeerCall::HashKv { .. }) {
            has_lagged.wait().await;
        }
        served.await
    });
    let config = Config { corrupt_check_interval: Some(INTERVAL), ..rig.config(MEMBERS) };
    let [leader, _, lagging] = rig.boot_all(&config).await?;
    let (from, to) = (rig.slot(&leader), rig.slot(&lagging));
    leader.put(put(0, 1)).await?;
    rig.enter(|world| world.crash(to));
    rig.start(&Config { initial_corrupt_check: true, ..config });
    rig.until("the check starts", || rig.logged(to, "starting initial corruption check") > 0).await?;
    rig.enter(|world| world.clog(from, to));
    let revision = leader.put(put(0, 2)).await?.header.unwrap_or_default().revision;
    if rng.permille(700) {
        leader.compact(compact(revision)).await?;
    }
    rig.settle().await;
    has_lagged.open();
    if rng.coin() {
        rig.sleep_ms(rng.below(2_000)).await;
        rig.enter(|world| world.unclog(from, to));
    }
    let is_blamed = || (0..MEMBERS).any(|slot| rig.logged(slot, "data inconsistency") > 0);
    rig.until("the check ends", || is_blamed() || rig.logged(to, "initial corruption checking") > 0).await?;
    ensure("a lagging member is not blamed", !is_blamed())
}

/// Members serve although their checks wait for the worker pool, and warn if the pool refuses them.
async fn check_busy_pool(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config =
        Config { initial_corrupt_check: true, corrupt_check_interval: Some(INTERVAL), ..rig.config(MEMBERS) };
    (config.limits.pool.jobs, config.limits.pool.jobs_waiting) = (1, 64);
    rig.enter(|world| (1..MEMBERS).for_each(|slot| world.keep_down(slot, true)));
    rig.start(&config);
    rig.until("a member starts", || rig.node(0).is_some()).await?;
    let (node, is_full) = (rig.node(0).ok_or(ClientError::Stopped)?, rng.coin());
    let _jobs = occupy_pool(&node, if is_full { config.limits.pool.jobs_waiting } else { 0 });
    rig.enter(|world| world.keep_down(1, false));
    rig.start(&config);
    rig.until("a member is published", || node.latest().raft_status.is_published).await?;
    if !is_full {
        return rig.takes("the wait for a stuck check", config.request_timeout(), node.ready()).await;
    }
    rig.takes("the wait for a failed check", Span::ZERO, node.ready()).await?;
    rig.ensure_logged(0, "Warn initial corruption check failed")?;
    if !leads(&node) {
        rig.ready(1).await?.transfer_leadership(Some(config.me.id)).await?;
    }
    rig.until("the leader warns", || rig.logged(0, "Warn periodic corruption check failed") > 0).await
}

fn advice(slot: Slot) -> String {
    let member = founder(slot);
    format!("etcdctl member replace {} {}", member.id, member.peer_urls[0])
}

impl Data {
    fn snapshot(self, config: &Config) -> Vec<u8> {
        // More changes than the new cluster's log gets entries, which is how members recognize a restore.
        const CHANGES: u64 = 30;
        let (changes, last_len) = match self {
            Data::Intact => (CHANGES, 0),
            Data::Altered(len) => (CHANGES, len),
            Data::LacksChange => (CHANGES - 1, 0),
            Data::ExtraChange | Data::ExtraCompaction => (CHANGES + 1, 0),
            Data::Unrestored(changes) => (changes, 0),
        };
        let puts = (1..=changes).map(|index| put(index, if index == changes { last_len } else { 0 }));
        let mut view = view_after(config, puts);
        if self == Data::ExtraCompaction {
            view.keyspace = view.keyspace.with_bumped_revision(1).expect("the revision is small");
        }
        snapshot_of(view)
    }
}

/// The verdict for larger clusters, without a world. Each member has one of three hashes, or does not respond.
fn check_verdict(rng: &mut Rng) -> Check {
    const INCOMPLETE: u32 = 2;
    let ids = Vec::from_iter((1..=rng.between(1, 6)).map(MemberId));
    let me = *rng.pick(&ids);
    let states = [
        PeerState::Same,
        PeerState::Same,
        PeerState::DifferentHash(1),
        PeerState::MissingChanges(INCOMPLETE),
        PeerState::Unknown,
    ];
    let all = Vec::from_iter(
        ids.iter().map(|&id| (id, if id == me { PeerState::Same } else { *rng.pick(&states) })),
    );
    let with = |test: &dyn Fn(PeerState) -> bool| {
        Vec::from_iter(all.iter().filter(|(_, state)| test(*state)).map(|(id, _)| *id))
    };
    let differing = |from| with(&|state| state != from && state != PeerState::Unknown);
    let majority = states[..4].iter().find(|held| 2 * with(&|state| state == **held).len() > all.len());
    let has_silent = !with(&|state| state == PeerState::Unknown).is_empty();
    let incomplete = with(&|state| state == PeerState::MissingChanges(INCOMPLETE));
    let expected = match (differing(PeerState::Same).is_empty(), majority) {
        (true, _) if has_silent => CorruptionVerdict::NoMismatchYet,
        (true, _) => CorruptionVerdict::Equal,
        (false, Some(majority)) => CorruptionVerdict::Corrupt(differing(*majority)),
        (false, None) if has_silent => CorruptionVerdict::Inconclusive,
        (false, None) if incomplete.is_empty() => CorruptionVerdict::NoMajority,
        (false, None) => CorruptionVerdict::Corrupt(incomplete),
    };
    let peers = rng.shuffled(Vec::from_iter(all.iter().copied().filter(|(id, _)| *id != me)));
    ensure_eq(format_args!("the verdict of {me} on {peers:?}"), find_corrupt(me, &peers), expected)
}

/// Members without the restored data are blamed even as a majority, and a member that merely lags never is.
fn check_restored_verdict(rng: &mut Rng) -> Check {
    let (restored, applied) = (rng.between(1, 6), rng.below(4));
    let revision = restored + rng.below(applied + 1);
    // A member that still waits for the data is at revision 1.
    for peer in (restored..=revision).chain([1]) {
        let is_blamed = lacks_restored_data(peer as i64, peer == revision, revision as i64, applied);
        ensure(format_args!("revision {peer} only lags {revision}, restored at {restored}"), !is_blamed)?;
    }
    let (ids, lacking) = (rng.shuffled(Vec::from_iter((1..=5).map(MemberId))), 1 + rng.index(4));
    let (me, mut blamed) = (*rng.pick(&ids), ids[..lacking].to_vec());
    let state = |id| match (blamed.contains(&me), blamed.contains(&id)) {
        (true, false) => PeerState::HasRestoredData,
        (false, true) => PeerState::LacksRestoredData,
        _ => PeerState::Same,
    };
    let peers = Vec::from_iter(ids.iter().filter(|id| **id != me).map(|&id| (id, state(id))));
    blamed.sort();
    ensure_eq(
        format_args!("the verdict of {me} on {peers:?}"),
        find_corrupt(me, &peers),
        CorruptionVerdict::Corrupt(blamed),
    )
}
