//! The end of a run: after all faults heal, every member must respond, all members must have the same state, and
//! watchers must have received every event. To add a check, write a function and list it in `CHECKS`.
use super::{
    actors::{FIRST_WATCHER, OPERATOR},
    harness::Harness,
    model_origin,
};
use crate::{
    check::{
        archive,
        checkers::{self, watches},
        leaks::Leaks,
        pace::{self, Pace},
        salvage,
        verdict::Verdict,
    },
    plan::{
        auto_compaction::AutoCompaction,
        faults::{Ailment, FinalFault},
    },
    world::{client::events::Finding, membership, nemesis, workload::Workload},
};
use detcd_core::Limits;
use detcd_jepsen_like::history::Request;
use detcd_runtime_sim::{Event, Slot};
use detcd_testkit::{keys, wal};
use std::{
    cell::Cell,
    future::{Future, ready},
    pin::Pin,
};

type Check = for<'a> fn(&'a FinalChecks<'a>) -> Pin<Box<dyn Future<Output = Option<Finding>> + 'a>>;

/// The checks run in this order until one finds a violation.
const CHECKS: &[Check] = &[
    |run| Box::pin(links_recover(run)),
    |run| Box::pin(membership_converges(run)),
    |run| Box::pin(members_answer(run)),
    |run| Box::pin(members_can_change(run)),
    |run| Box::pin(members_converge(run)),
    // Again, for the members that were still booting.
    |run| Box::pin(links_recover(run)),
    |run| Box::pin(cluster_keeps_pace(run)),
    |run| Box::pin(quorum_outlasts_fault(run)),
    |run| Box::pin(leases_expire(run)),
    |run| Box::pin(history_is_compacted(run)),
    |run| Box::pin(members_are_equal(run)),
    |run| Box::pin(members_showed_one_state(run)),
    |run| Box::pin(ready(named("membership", run.membership.lost_change(&run.cluster)))),
    |run| Box::pin(ready(named("same-state", checkers::same_everywhere(&run.cluster)))),
    |run| Box::pin(ready(named("fencing", checkers::fenced(&run.revisions.records())))),
    |run| Box::pin(ready(state_follows_from_log(run, run.plan.has_model))),
    |run| Box::pin(ready(named("turns", run.lock_grants.granted(&run.revisions.records())))),
    |run| Box::pin(watchers_heard_everything(run)),
    |run| Box::pin(compactions_end(run)),
    |run| Box::pin(archive_restores(run)),
    |run| Box::pin(backends_catch_up(run)),
    |run| Box::pin(learners_serve(run)),
    |run| Box::pin(ready(named("salvage", salvage::check(&run.cluster, &run.written_logs, run.plan.seed)))),
    // Last, because it ends the watchers and steps the clocks.
    |run| Box::pin(nothing_leaks(run)),
];

fn named(rule: &'static str, broken: Option<String>) -> Option<Finding> {
    broken.map(|text| (rule, text))
}

struct FinalChecks<'a> {
    harness: &'a Harness,
    /// The time by which the members must have converged.
    deadline: Cell<u64>,
    /// How long the cluster may need to recover from a fault.
    patience_ns: u64,
    healed_ns: u64,
    /// The highest applied index at `healed_ns`.
    healed_index: u64,
    /// How long a request of a check may take.
    timeout_ns: u64,
}

impl std::ops::Deref for FinalChecks<'_> {
    type Target = Harness;

    fn deref(&self) -> &Harness {
        self.harness
    }
}

/// Ends the storm, lets the cluster recover, and checks it.
pub async fn check(harness: &Harness) -> Verdict {
    let (cluster, auto_compaction) = (&harness.cluster, harness.plan.settings.auto_compaction);
    // Stop the load: under load, a member with a small replication window and a slow disk might never catch up.
    harness.clients_stop.set(true);
    end_storm(harness);
    if harness.changes_members() {
        cluster
            .handle()
            .spawn(membership::keep_members_running(cluster.clone(), harness.observers_stop.reader()));
    }
    let election_ns = cluster.settings().election.as_nanos();
    // Lost requests count against the limit of pending requests until they time out.
    let has_little_room = cluster.settings().limits.requests.pending < Limits::default().requests.pending;
    // If the proposal that publishes a member's name is lost, it is retried only after the request timeout. So is an
    // automatic compaction, which members without free space wait for.
    let waits_for_timeout = harness.changes_members()
        || cluster.serves_when_ready
        || has_little_room
        || harness.plan.may_overfill
        || auto_compaction != AutoCompaction::None;
    let recovery_ns =
        if waits_for_timeout { 24 * election_ns + 9_000_000_000 } else { 12 * election_ns + 3_000_000_000 };
    // The first snapshot can be one of an earlier term.
    let patience_ns = recovery_ns
        + 2 * snapshot_ns(harness)
        + pace::backlog_ns(&harness.plan)
        + if cluster.settings().quota_bytes > 0 { auto_compaction.patience_ns() } else { 0 };
    if !cluster.settings().sizes.is_empty() {
        cluster.handle().spawn(nemesis::enlarge_stuck_machines(cluster.clone(), patience_ns / 4));
    }
    let run = FinalChecks {
        harness,
        deadline: Cell::new(cluster.handle().now() + patience_ns),
        patience_ns,
        healed_ns: cluster.handle().now(),
        healed_index: cluster.updates().map(|(_, update)| update.raft_status.applied).max().unwrap_or(0),
        timeout_ns: 3 * election_ns + 200_000_000,
    };
    for check in CHECKS {
        if let Some((checker, text)) = check(&run).await {
            return Verdict::Fail { checker: checker.into(), text };
        }
    }
    Verdict::Clean
}

/// How long a snapshot may be delayed. The sender waits up to two seconds for the peer to report which part it has, and
/// that response can be lost.
fn snapshot_ns(harness: &Harness) -> u64 {
    if harness.plan.weather.loss_permille > 0 { 2_000_000_000 } else { 0 }
}

/// Heals everything but what the plan lets fail permanently.
fn end_storm(harness: &Harness) {
    let (cluster, permanent) = (&harness.cluster, &harness.plan.permanent);
    let mut leaders: Vec<_> =
        (0..cluster.len()).filter_map(|slot| Some((slot, cluster.update(slot)?.raft_status))).collect();
    leaders
        .retain(|(slot, status)| status.leader == Some(cluster.handle().enter(|world| world.id_of(*slot))));
    // Deposed leaders may still believe that they lead.
    let leader = leaders.into_iter().max_by_key(|(_, status)| status.term).map(|(slot, _)| slot);
    let mut failing = permanent.leaving.clone();
    let mut deaf = None;
    // After membership changes, a quorum may need every voter that is left.
    let voters = cluster.membership_log().newest().iter().filter(|member| !member.is_learner).count();
    let needs_all = harness.changes_members() && (harness.membership_unsure.is_set() || voters < 3);
    match permanent.final_fault {
        FinalFault::KillLeader | FinalFault::DeafenLeader if needs_all => {}
        FinalFault::None => {}
        FinalFault::KillLeader => failing.extend(leader),
        FinalFault::DeafenLeader => deaf = leader,
    }
    cluster.handle().enter(|world| {
        if permanent.final_fault != FinalFault::None && leader.is_some() {
            world.count(if deaf.is_some() { "last blow: deaf leader" } else { "last blow: dead leader" });
        }
        nemesis::heal(world, &failing, deaf);
    });
}

/// How long a member may take before its membership is checked again, in nanoseconds.
const RECHECK_NS: u64 = 500_000_000;

/// More rounds of writes than a leader has uncommitted entries.
const REFILL_ROUNDS_MAX: u32 = 200;

const LINKS_RECHECK_NS: u64 = 10_000_000;

impl FinalChecks<'_> {
    /// Gives the members at least two more seconds, since a request may still be in flight.
    fn extend_deadline(&self) -> u64 {
        let deadline = self.deadline.get().max(self.cluster.handle().now() + 2_000_000_000);
        self.deadline.set(deadline);
        deadline
    }

    fn last_operator(&self) -> u32 {
        self.plan.clients + self.cluster.len() as u32
    }

    async fn converge(&self, deadline: u64) -> Option<Finding> {
        named("convergence", checkers::converge(&self.cluster, deadline).await)
    }
}

/// The time until the links work does not count for the other checks.
async fn links_recover(run: &FinalChecks<'_>) -> Option<Finding> {
    let (handle, begun) = (run.cluster.handle(), run.cluster.handle().now());
    // Without triggers, some faults begin after everything has healed.
    let faults_end = run.plan.faults_end_ns().max(begun);
    let timeout_ns = handle.enter(|world| world.link_settings.read_timeout.as_nanos());
    // A half-open stream times out, and then a dial may time out too.
    let deadline = faults_end + 3 * timeout_ns + 2_000_000_000;
    while let Some(text) = handle.enter(|world| world.broken_link()) {
        if handle.now() >= deadline {
            return Some(("links", format!("{text} after everything healed")));
        }
        handle.sleep(LINKS_RECHECK_NS).await;
    }
    run.deadline.set(run.deadline.get() + handle.now() - begun);
    None
}

async fn membership_converges(run: &FinalChecks<'_>) -> Option<Finding> {
    if run.changes_members() { run.converge(run.deadline.get()).await } else { None }
}

/// Every voter must answer a write and a read.
async fn members_answer(run: &FinalChecks<'_>) -> Option<Finding> {
    let silent = first_silent(run, run.cluster.living(), "closing").await?;
    Some(("liveness", format!("m{} did not answer in time after everything healed", silent + 1)))
}

/// The first of `members` that fails to serve a write or a read by the deadline.
async fn first_silent(run: &FinalChecks<'_>, members: Vec<Slot>, value: &str) -> Option<Slot> {
    let (cluster, deadline) = (&run.cluster, run.deadline.get());
    let handle = cluster.handle();
    for member in members {
        if !cluster.votes(member) {
            continue;
        }
        let number = run.plan.clients + member as u32;
        let mut client = run.final_client(number, member, 1000 + member as u64, run.timeout_ns);
        let key = keys::key(0);
        for request in [Request::put(key, format!("{value}-{member}")), Request::Range(Workload::all_keys())]
        {
            let mut answered = false;
            while !answered {
                answered = client.retry_until(request.clone(), deadline.min(handle.now() + RECHECK_NS)).await;
                let is_over = handle.now() >= deadline
                    || handle.enter(|world| {
                        !world.violations().is_empty() || world.has_failed_permanently(member)
                    });
                // A membership change may have been in flight.
                if is_over || !cluster.votes(member) {
                    break;
                }
                if !answered && run.plan.may_overfill && cluster.has_alarm() {
                    client.free_space().await;
                }
            }
            if !answered {
                if handle.enter(|world| world.has_failed_permanently(member)) || !cluster.votes(member) {
                    break;
                }
                return Some(member);
            }
        }
    }
    None
}

/// While one voter has a lasting fault, the other voters serve. Afterwards it catches up.
async fn quorum_outlasts_fault(run: &FinalChecks<'_>) -> Option<Finding> {
    let (fault, cluster, handle) = (run.plan.lasting_fault?, &run.cluster, run.cluster.handle());
    // The end of an earlier fault would heal a part of this one. A triggered partition may last 1.5 times as long as
    // planned.
    let triggered = run
        .plan
        .triggered_faults
        .iter()
        .flat_map(|fault| fault.actions())
        .map(|(_, lasting_ns)| run.healed_ns + 2 * lasting_ns);
    handle
        .sleep_until(triggered.fold(run.plan.faults_end_ns().max(handle.now()), u64::max) + LINKS_RECHECK_NS)
        .await;
    // A member that lost entries abstains until its log regains its old length, even if the entries were never
    // committed.
    let lacks_vote = || cluster.living().into_iter().any(|slot| run.lost_tails.has_lost_tail(slot));
    for round in (0..REFILL_ROUNDS_MAX).take_while(|_| lacks_vote()) {
        run.deadline.set(handle.now() + run.patience_ns);
        if let Some(silent) = first_silent(run, cluster.living(), &format!("refill-{round}")).await {
            return Some((
                "liveness",
                format!("m{} has stopped answering in the healed cluster", silent + 1),
            ));
        }
    }
    let leader = cluster.leader_slot()?;
    let voters = cluster.update(leader)?.view.members.iter().filter(|member| !member.is_learner).count();
    let mut others = Vec::from_iter(cluster.living().into_iter().filter(|slot| cluster.votes(*slot)));
    let victim = others.remove(others.iter().position(|slot| (*slot == leader) == fault.hits_leader)?);
    // Without pre-vote, a member that hears no peer deposes every leader, as in etcd.
    if others.len() <= voters / 2 || fault.ailment == Ailment::Deaf && !cluster.settings().pre_vote {
        return None;
    }
    let kind = fault.ailment.fault(victim, cluster.len());
    handle.enter(|world| {
        world.keep_down(victim, true);
        nemesis::begin(world, &kind, run.patience_ns);
    });
    run.deadline.set(handle.now() + run.patience_ns);
    if let Some(silent) = first_silent(run, others, "despite").await {
        return Some((
            "liveness",
            format!("m{} has a quorum, and does not answer while {fault}", silent + 1),
        ));
    }
    handle.enter(|world| {
        if fault.ailment == Ailment::HungDisk {
            // The write in flight never returns.
            world.lose_power(victim);
        }
        world.keep_down(victim, false);
        nemesis::end(world, &kind);
        world.start(victim);
        world.count("judged: a quorum during a lasting fault");
    });
    run.deadline.set(handle.now() + run.patience_ns);
    match links_recover(run).await {
        None => run.converge(run.deadline.get()).await,
        broken => broken,
    }
}

async fn members_can_change(run: &FinalChecks<'_>) -> Option<Finding> {
    if !run.changes_members() {
        return None;
    }
    let number = run.last_operator();
    let client = run.final_client(number, 0, 1000 + u64::from(number), run.timeout_ns);
    let can = membership::can_still_change(client, run.deadline.get()).await;
    (!can).then(|| ("liveness", "the members cannot be changed any more".to_string()))
}

async fn members_converge(run: &FinalChecks<'_>) -> Option<Finding> {
    run.converge(run.extend_deadline()).await
}

async fn cluster_keeps_pace(run: &FinalChecks<'_>) -> Option<Finding> {
    let client =
        |number, member, generator, timeout_ns| run.final_client(number, member, generator, timeout_ns);
    let pace = Pace { plan: &run.plan, cluster: &run.cluster, traffic: &run.traffic, client: &client };
    named("pace", pace::check(&pace).await)
}

async fn leases_expire(run: &FinalChecks<'_>) -> Option<Finding> {
    named("lease-late", checkers::await_expiry(&run.cluster, &run.leases, snapshot_ns(run.harness)).await)
}

/// Without writes, automatic compaction removes all that it may. Only plans with a quota have intervals short enough.
async fn history_is_compacted(run: &FinalChecks<'_>) -> Option<Finding> {
    let (cluster, settings) = (&run.cluster, run.cluster.settings());
    let kept = match settings.auto_compaction {
        _ if !run.plan.checks_rest || settings.quota_bytes == 0 => return None,
        AutoCompaction::None => return None,
        AutoCompaction::Period { .. } => 0,
        AutoCompaction::Revisions { kept, .. } => kept,
    };
    let deadline = cluster.handle().now() + run.patience_ns;
    let due = cluster.updates().next()?.1.view.keyspace.revision() - kept;
    while due > 1 && cluster.updates().all(|(_, update)| update.view.keyspace.compact_revision() < due) {
        if cluster.handle().now() >= deadline {
            return Some((
                "compaction",
                format!("revision {due} is never compacted, although {}", settings.auto_compaction),
            ));
        }
        cluster.handle().sleep(settings.election.as_nanos()).await;
    }
    None
}

async fn members_are_equal(run: &FinalChecks<'_>) -> Option<Finding> {
    let (cluster, deadline) = (&run.cluster, run.extend_deadline());
    let mut is_sure = false;
    loop {
        if let Some(finding) = run.converge(deadline).await {
            return Some(finding);
        }
        let wrong = match checkers::equal_state(cluster).await {
            Some(text) => Some(("equal-state", text)),
            None => {
                let puts = run.recorder.puts();
                checkers::acknowledged(cluster, &puts).await.map(|text| ("acknowledged", text))
            }
        };
        match wrong {
            None => break,
            Some(finding) if is_sure && checkers::is_settled(cluster) => return Some(finding),
            // Checked twice: a lease may have expired meanwhile, or a member that was shutting down may have restarted
            // and not applied its log yet.
            Some(_) => is_sure = checkers::is_settled(cluster),
        }
        cluster.handle().sleep(RECHECK_NS).await;
    }
    cluster.handle().enter(|world| world.record(&Event::Harness { line: "all members are equal" }));
    None
}

async fn members_showed_one_state(run: &FinalChecks<'_>) -> Option<Finding> {
    for member in run.cluster.living() {
        let Some((node, life)) = run.cluster.node(member) else { continue };
        let update = node.latest();
        if let Some(text) = run.revisions.check_state(member, life, &update) {
            return Some(("same-state", text));
        }
        if let Some(text) = run.membership.check_state(&run.cluster, member, &update) {
            return Some(("membership", text));
        }
    }
    None
}

/// Applying the log from its first entry must give the state of the members; automatic compactions must keep to their
/// settings.
fn state_follows_from_log(run: &FinalChecks<'_>, has_model: bool) -> Option<Finding> {
    let Some(log) = run.written_logs.log(&run.cluster) else {
        let (slot, update) = run.cluster.updates().next()?;
        return Some((
            "state-of-log",
            format!("no log leads to entry {}, which m{} has applied", update.log_position.index, slot + 1),
        ));
    };
    if let Some(text) = run.written_logs.differs(&run.cluster, &log) {
        return Some(("state-of-log", text));
    }
    if has_model {
        let past = run.written_logs.past().last().map_or(0, |entry| entry.index);
        match run.model_comparison.compare(&run.cluster, &log, past) {
            Ok(n) => run.cluster.handle().enter(|world| world.count_many("judged: states by a model", n)),
            Err(text) => return Some(("reference-model", model_origin::with_entry(run, &log, text))),
        }
    }
    if run.plan.users > 0 {
        match run.access.check(&run.cluster, run.model_comparison.first_model(&run.cluster), &log) {
            Ok(judged) => run
                .cluster
                .handle()
                .enter(|world| judged.into_iter().for_each(|(what, n)| world.count_many(what, n))),
            Err(text) => return Some(("access", text)),
        }
    }
    let auto_compaction = run.plan.settings.auto_compaction;
    if auto_compaction == AutoCompaction::None {
        return None;
    }

    let check = |history: &_| {
        run.retention.check(run.written_logs.first_state(&run.cluster), &log, auto_compaction, history)
    };
    named("retention", run.recorder.read(check))
}

async fn watchers_heard_everything(run: &FinalChecks<'_>) -> Option<Finding> {
    let mut compactions = run.recorder.read(checkers::compactions);
    compactions.extend(Some(run.initial.compacted).filter(|&bound| bound > 0));
    let bounds = || &compactions | &run.retention.bounds();
    named(
        "watch",
        watches::await_watchers(&run.cluster, &run.revisions, bounds, &run.watch_histories, FIRST_WATCHER)
            .await,
    )
}

async fn compactions_end(run: &FinalChecks<'_>) -> Option<Finding> {
    named("compaction", checkers::all_removed(&run.cluster).await)
}

/// Tools copy `member/snap/db` from running members, so the file must catch up with the storm's entries without a
/// shutdown.
async fn backends_catch_up(run: &FinalChecks<'_>) -> Option<Finding> {
    let (cluster, handle) = (&run.cluster, run.cluster.handle());
    let deadline = run.plan.faults_end_ns().max(handle.now()) + run.patience_ns;
    loop {
        let text = cluster.updates().find_map(|(slot, update)| {
            let applied = update.raft_status.applied.min(run.healed_index);
            let state = handle.enter(|world| match wal::position_of(wal::backend(world, slot)) {
                Some(stored) => (stored.index < applied).then(|| format!("stays at {}", stored.index)),
                None if world.disk(slot).damaged().any(|name| name.ends_with("/db")) => None,
                None => Some("is missing or unreadable".into()),
            })?;
            Some(format!("m{} has applied {applied}, and its db {state}", slot + 1))
        })?;
        if handle.now() >= deadline {
            return Some(("convergence", text));
        }
        handle.sleep(cluster.settings().election.as_nanos() / 2).await;
    }
}

async fn archive_restores(run: &FinalChecks<'_>) -> Option<Finding> {
    let check = run.archive.as_ref()?;
    let log = run.written_logs.log(&run.cluster);
    let late = check.await_entries(&run.cluster).await;
    let text = late.or_else(|| check.judge(&run.cluster, &run.model_comparison, log.as_ref()).err())?;
    // A restore applies entries with the core, so a bug in the core fails it too. Report that cause first.
    state_follows_from_log(run, true).or(Some((archive::CHECKER, text)))
}

/// A learner that serves reads must notice that it is cut off, and answer a linearizable read when it is back.
async fn learners_serve(run: &FinalChecks<'_>) -> Option<Finding> {
    let cluster = &run.cluster;
    let learners = checkers::learners::serving(cluster);
    if let Some(text) = checkers::learners::notice_silence(cluster).await {
        return Some(("learner", text));
    }
    for learner in learners {
        let number = run.plan.clients + learner as u32;
        let mut client = run.final_client(number, learner, 1000 + learner as u64, run.timeout_ns);
        let deadline = cluster.handle().now() + 4 * run.timeout_ns + 9_000_000_000;
        let is_answered = client.retry_until(Request::Range(Workload::all_keys()), deadline).await;
        // A membership change may have been in flight.
        if !is_answered && cluster.living().contains(&learner) && !cluster.has_violation() {
            return Some(("learner", format!("the learner m{} does not answer a read", learner + 1)));
        }
    }
    None
}

async fn nothing_leaks(run: &FinalChecks<'_>) -> Option<Finding> {
    let plan = &run.plan;
    // Some faults begin after everything has healed.
    let has_late_fault = plan.faults.iter().any(|fault| fault.at_ns >= plan.storm_ns);
    if !plan.checks_leaks || has_late_fault && !plan.checks_rest {
        return None;
    }
    if has_late_fault {
        run.cluster.handle().sleep_until(plan.faults_end_ns() + run.timeout_ns).await;
    }
    run.observers_stop.set(true);
    let patience_ns = 24 * plan.settings.election.as_nanos() + 9_000_000_000;
    // As in etcd, a membership change has no timeout.
    let patient_clients = plan.checks_rest.then_some([OPERATOR, run.last_operator()]);
    named(
        "leak",
        Leaks::new(&run.cluster, &run.written_logs, &run.folders, patient_clients).check(patience_ns).await,
    )
}
