//! A member passes through alarms, a full disk, the loss of its quorum and its stop, and reports each state.
use super::{
    calls,
    metrics::measure,
    rig::{Check, Node, Rig, ensure, ensure_eq, varied},
};
use detcd_core::{ClientError, Config, Span};
use detcd_driver::{DISK_FULL, HealthProbe};
use detcd_proto::etcdserverpb::{self as pb, alarm_request::AlarmAction, watch_request::RequestUnion};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    requests::{get, message, put, watch},
};
use futures_util::{FutureExt as _, future::join};
use std::collections::BTreeSet;

pub const PROPERTY: Property = Property {
    name: "health",
    rule: "probes, Status and Alarm report a member's true state, and without a quorum only local calls succeed",
    share: 28,
    expected: &["health: a stream ends without a leader"],
    play: |context| Rig::play(context, 2, play),
};

const NOSPACE: i32 = pb::AlarmType::Nospace as i32;
const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;

#[derive(Debug, Default)]
struct Truth {
    /// Member and type of each active alarm.
    alarms: BTreeSet<(u64, i32)>,
    is_disk_full: bool,
    is_leaderless: bool,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let config = Config { auto_disarm: false, ..rig.config(2) };
    check_lone_founder(rig, &config).await?;
    rig.boot(1, &config).await?;
    let node = rig.ready(0).await?;
    let (mut truth, mut raised) = (Truth::default(), BTreeSet::new());
    for _ in 0..rng.below(6) {
        let (member_id, alarm) = (*rng.pick(&[0, node.config().me.id.0]), *rng.pick(&[NOSPACE, CORRUPT, 7]));
        truth.toggle_alarm(&node, member_id, alarm).await?;
        raised.insert((member_id, alarm));
        truth.check(&node, rng).await?;
    }
    rig.enter(|world| world.disk_mut(0).knobs.full = true);
    let while_full = async {
        rig.settle().await;
        truth.is_disk_full = true;
        ensure("a WAL write is pending", (Span(1)..Span::secs(1)).contains(&node.wal_write_elapsed()))?;
        truth.check(&node, rng).await?;
        truth.is_disk_full = false;
        rig.enter(|world| world.disk_mut(0).knobs.full = false);
        Check::Ok(())
    };
    join(node.put(put(0, 1)), while_full).await.1?;
    rig.until("the WAL is idle", || !node.is_disk_full() && node.wal_write_elapsed() == Span::ZERO).await?;
    // A leader with a full disk may hand over.
    rig.insist("a write", 0, async |node| node.auth_status(Default::default()).await).await?;
    for (member_id, alarm) in truth.alarms.clone() {
        truth.toggle_alarm(&node, member_id, alarm).await?;
    }
    truth.check(&node, rng).await?;
    let series =
        node.meters().alarms.merge_current([]).into_iter().map(|((member, alarm), _)| (member.0, alarm));
    ensure_eq("the series of the alarm metric", series.collect(), raised)?;
    lose_quorum(rig, &node, rng).await
}

async fn check_lone_founder(rig: &Rig, config: &Config) -> Check {
    rig.enter(|world| world.keep_down(1, true));
    rig.start(config);
    rig.until("a member starts", || rig.node(0).is_some()).await?;
    let node = rig.node(0).ok_or(ClientError::Stopped)?;
    ensure("a member needs a quorum to be ready", rig.within(500, node.ready()).await.is_none())?;
    ensure_eq("the first cluster version", &node.versions().cluster[..], "not_decided")?;
    let downgrade = node.downgrade(message!(pb::DowngradeRequest { version: "3.6".into() }));
    let refusal = Some(Err(ClientError::ClusterVersionUnavailable));
    ensure_eq("a downgrade without a cluster version", rig.within(500, downgrade).await, refusal)?;
    rig.enter(|world| world.keep_down(1, false));
    Ok(())
}

async fn lose_quorum(rig: &Rig, node: &Node, rng: &mut Rng) -> Check {
    let ((requests, mut strict), (_, mut patient)) = (node.watch(true)?, node.watch(false)?);
    rig.enter(|world| world.crash(1));
    // A membership change has no timeout, so at the latest the stop must end it.
    let id = detcd_runtime_sim::founder(1).id.0;
    let request = pb::MemberUpdateRequest { id, peer_urls: vec![detcd_runtime_sim::peer_url(1)] };
    let mut change = rng.coin().then(|| Box::pin(node.member_update(request)));
    ensure("a membership change waits", change.as_mut().is_none_or(|it| it.now_or_never().is_none()))?;
    let leaderless = async {
        rig.until("the leader is lost", || node.require_leader().is_err()).await?;
        ensure_eq(
            "a new stream that requires a leader",
            node.watch(true).err(),
            Some(ClientError::NoLeader),
        )?;
        let timeout_ms = node.config().election_timeout.as_millis();
        ensure(
            "a stream outlasts an election",
            rig.within(5 * timeout_ms / 2, strict.next()).await.is_none(),
        )?;
        let end = rig.within(timeout_ms, strict.next()).await;
        ensure_eq("a stream after three election timeouts", end, Some(Err(ClientError::NoLeader)))
    };
    let (health, leaderless) = join(node.health(&[], false), leaderless).await;
    leaderless?;
    ensure("/health needs a quorum", health.is_err_and(|reason| reason.starts_with("RANGE ERROR:")))?;
    rig.count("health: a stream ends without a leader");
    for request in [
        RequestUnion::CreateRequest(Default::default()),
        RequestUnion::CancelRequest(Default::default()),
        RequestUnion::ProgressRequest(Default::default()),
    ] {
        requests.send(watch(request)).await?;
    }
    Truth { is_leaderless: true, ..Truth::default() }.check(node, rng).await?;
    ensure_eq("a closed stream", strict.next().await, Err(ClientError::NoLeader))?;
    ensure_eq("open streams", node.meters().watch_streams.get(), 1)?;

    let failed_read = [("range_requests failed", 1), ("reads_failed", 1), ("reads_slow", 1)];
    ensure("a read fails", measure(node, &failed_read, node.range(get(0))).await?.is_err())?;
    let failed_put = [("request Put failed", 1), ("proposals_failed", 1)];
    ensure("a put fails", measure(node, &failed_put, node.put(put(0, 1))).await?.is_err())?;
    let sweep = || {
        calls::sweep(rig, node, "without a quorum", |call, error| {
            // The local state may be stale, so it must not decide the error.
            error.is_some() == call.needs_quorum && error != Some(&ClientError::AuthNotEnabled)
        })
    };
    sweep().await?;
    ensure("other streams stay open", rig.within(1, patient.next()).await.is_none())?;
    node.close_watch_streams();
    ensure_eq("a stream at shutdown", patient.next().await, Err(ClientError::Stopped))?;
    ensure_eq("a new stream at shutdown", node.watch(false).err(), Some(ClientError::Stopped))?;
    let stop = rig.sleep_ms(100).then(|()| node.stop());
    let (promotion, ()) = join(node.member_promote(pb::MemberPromoteRequest { id }), stop).await;
    ensure(
        "a stop fails the waiting membership changes",
        promotion.is_err() && change.is_none_or(|it| matches!(it.now_or_never(), Some(Err(_)))),
    )?;
    sweep().await
}

impl Truth {
    async fn toggle_alarm(&mut self, node: &Node, member_id: u64, alarm: i32) -> Check {
        let is_raised = !self.alarms.remove(&(member_id, alarm)) && self.alarms.insert((member_id, alarm));
        let action = if is_raised { AlarmAction::Activate } else { AlarmAction::Deactivate }.into();
        let changed = node.alarm(pb::AlarmRequest { action, member_id, alarm }).await?.alarms;
        ensure_eq("the changed alarms", changed, vec![pb::AlarmMember { member_id, alarm }])
    }

    async fn check(&self, node: &Node, rng: &mut Rng) -> Check {
        for serializable in [true, self.is_disk_full] {
            let exclude =
                ["NOSPACE", "CORRUPT", "UNKNOWN"].into_iter().filter(|_| rng.coin()).map(String::from);
            let exclude = varied("health.exclude", Vec::from_iter(exclude));
            let expected = self.health(&exclude, varied("health.serializable", serializable));
            let counter = if expected.is_ok() {
                &node.meters().health_successes
            } else {
                &node.meters().health_failures
            };
            let before = counter.get();
            ensure_eq(
                format_args!("/health with {self:?}"),
                node.health(&exclude, serializable).await,
                expected,
            )?;
            ensure_eq("the metric of /health", counter.get(), before + 1)?;
        }
        for (probe, passes) in [
            (HealthProbe::DataCorruption, self.alarms.iter().all(|(_, alarm)| *alarm != CORRUPT)),
            (HealthProbe::SerializableRead, true),
            (HealthProbe::NonLearner, true),
            (HealthProbe::LinearizableRead, !self.is_leaderless),
        ] {
            if !self.is_disk_full || probe != HealthProbe::LinearizableRead {
                ensure_eq(
                    format_args!("{probe:?} with {self:?}"),
                    node.probe(varied("probe.probe", probe)).await.is_ok(),
                    passes,
                )?;
            }
        }
        let mut errors = node.status().await?.errors;
        // A leader with a full disk hands over, and knows no leader meanwhile.
        errors.retain(|error| !self.is_disk_full || error != ClientError::NoLeader.text());
        ensure_eq("the errors of Status", errors, self.status_errors())?;
        if !self.is_leaderless {
            let (alarm, mut expected) = (rng.below(3) as i32, self.alarms.clone());
            expected.extend(self.is_disk_full.then_some((node.config().me.id.0, NOSPACE)));
            expected.retain(|(_, active)| alarm == 0 || *active == alarm);
            let listed = node.alarm(message!(pb::AlarmRequest { alarm })).await?.alarms;
            ensure_eq(
                "the listed alarms",
                listed.iter().map(|it| (it.member_id, it.alarm)).collect(),
                expected,
            )?;
        }
        Ok(())
    }

    fn health(&self, exclude: &[String], serializable: bool) -> Result<(), String> {
        let alarms = self
            .is_disk_full
            .then_some(NOSPACE)
            .into_iter()
            .chain(self.alarms.iter().map(|(_, alarm)| *alarm));
        match alarms
            .map(|alarm| alarm_name(alarm).unwrap_or("UNKNOWN".into()))
            .find(|name| !exclude.contains(name))
        {
            Some(name) => Err(format!("ALARM {name}")),
            None if self.is_leaderless && !serializable => Err("RAFT NO LEADER".into()),
            None => Ok(()),
        }
    }

    fn status_errors(&self) -> Vec<String> {
        let local = [
            self.is_leaderless.then_some(ClientError::NoLeader.text()),
            self.is_disk_full.then_some(DISK_FULL),
        ];
        let alarms = self.alarms.iter().map(|&(member, alarm)| {
            let name = alarm_name(alarm).unwrap_or(alarm.to_string());
            if member == 0 { format!("alarm:{name}") } else { format!("memberID:{member} alarm:{name}") }
        });
        local.into_iter().flatten().map(String::from).chain(alarms).collect()
    }
}

fn alarm_name(alarm: i32) -> Option<String> {
    pb::AlarmType::try_from(alarm).ok().map(|alarm| alarm.as_str_name().to_owned())
}
