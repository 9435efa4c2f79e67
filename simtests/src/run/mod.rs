//! One run: a seed is drawn into a plan, a cluster lives through it, and checkers give a verdict.
//!
//! `actors` lists who does something during the run, `final_checks` what is checked after it. Invariants, which hold at
//! every event, are observers of the world and are added here.
pub(crate) mod actors;
pub(crate) mod final_checks;
pub(crate) mod harness;
mod model_origin;
mod options;
mod outcome;
mod property;
pub mod recording;
pub(crate) mod trials;

pub use crate::check::verdict::Verdict;
pub use options::{Options, SpecChecks};
pub use outcome::Outcome;
pub(crate) use property::check_property;

use crate::{
    check::{
        checkers::{self, Linearizability, RevisionRecords, RunHistory},
        epilogue::{self},
        invariants::{
            Canary, Checkpoints, ConfirmedReads, Durability, HaltsWithReason, LeaderRules, NoCorruption,
            NoForgetfulVote, OneLeaderPerTerm, UnsafeChanges,
        },
        probes::{Probes, together},
        recovery::{ElectionPace, ProbePace},
        spec::{self, RaftSpec},
        stalls::{BoundedWork, NoElection},
        verdict::depth,
    },
    plan::{Plan, auto_compaction::AutoCompaction, links::TightLinks, token::Engine},
    run::{harness::Harness, recording::recorder::RunRecorder},
    world::{
        cluster::Cluster,
        nemesis::{Resizer, Supervisor, Triggers},
    },
};
use detcd_jepsen_like::history::History;
use detcd_runtime_sim::{
    HAS_MADSIM, Keep, RecordedChoices, World, choices, perform, perform_queued, perform_tasks, unless,
};
use detcd_testkit::origin::{InitialData, InitialStore};
use std::sync::Arc;

/// Maximum number of polls of member tasks in a run, which needs a few hundred thousand.
const BUDGET: u64 = 5_000_000;
/// Members tick for ever, so a check that hangs would never end its run.
const FINAL_CHECKS_NS: u64 = 6 * 3_600_000_000_000;

/// Runs a seed. Deterministic: everything follows from the seed and the options.
pub fn run(seed: u64, options: Options) -> Outcome {
    run_plan(plan(seed, options), options)
}

/// The plan of a seed under these options.
pub fn plan(seed: u64, options: Options) -> Plan {
    let mut plan = match options.preset() {
        Some(preset) => crate::plan::with_features(seed, preset.features),
        None => crate::plan::plan(seed, options.profile, options.token(seed).version),
    };
    plan.settings.bugs = options.bugs;
    if options.aims { plan } else { plan.without_aim() }
}

pub fn run_plan(plan: Plan, options: Options) -> Outcome {
    run_plan_with(plan, options, Choices::Draw).outcome
}

/// Enables the global allocator's free lists on the calling thread. Each thread of a run calls it first.
pub static ALLOCATOR_RESET: std::sync::OnceLock<fn()> = std::sync::OnceLock::new();

/// Where the random choices of a run come from.
#[derive(Clone, Debug)]
pub enum Choices {
    /// Choices are drawn from the seed.
    Draw,
    /// Choices are drawn from the seed, and recorded.
    Record,
    /// Choices come from a recording. Where it does not match the run or has ended, they are drawn from the seed.
    Replay(RecordedChoices),
}

/// A run with its choices.
#[derive(Debug)]
pub struct RecordedRun {
    pub outcome: Outcome,
    /// The choices of the run, with [`Choices::Record`].
    pub choices: Option<RecordedChoices>,
    /// Where a replay first asked for a choice that was not recorded.
    pub diverged: Option<choices::Divergence>,
}

pub fn run_plan_with(mut plan: Plan, options: Options, source: Choices) -> RecordedRun {
    ALLOCATOR_RESET.get().inspect(|reset| reset());
    let (seed, branches) = (plan.seed, plan.branches);
    plan.settings.bugs = options.bugs;
    let ended = |verdict| {
        let outcome = Outcome { seed, branches, verdict, ..Outcome::default() };
        RecordedRun { outcome, choices: None, diverged: None }
    };
    let broken = |why| ended(Verdict::Broken(why));
    if let Err(gap) = plan.check() {
        return broken(format!("the plan cannot be run: {gap}"));
    }
    if let Some(property) = options.lone_property() {
        let outcome = check_property(property, seed, options);
        return RecordedRun { outcome, choices: None, diverged: None };
    }
    let records = matches!(source, Choices::Record);
    let compacts = plan.settings.auto_compaction != AutoCompaction::None;
    let scenario = move || {
        let begun = thread_cpu_ns();
        ALLOCATOR_RESET.get().inspect(|reset| reset());
        match source {
            Choices::Record => choices::record(),
            Choices::Replay(recorded) if !recorded.is_empty() => choices::replay(recorded),
            Choices::Draw | Choices::Replay(_) if branches.is_empty() => {}
            Choices::Draw | Choices::Replay(_) => choices::draw(),
        }
        async move {
            let (mut outcome, evidence) = simulate(plan, options).await;
            outcome.cpu_ns = thread_cpu_ns() - begun;
            (outcome, evidence, choices::finish())
        }
    };
    let ran = match options.engine {
        Engine::Member if !HAS_MADSIM => return broken("this build has no madsim".to_owned()),
        Engine::Member => perform(seed, scenario),
        Engine::Replica => perform_queued(seed, scenario),
        Engine::Queue => perform_tasks(seed, scenario),
    };
    let (mut outcome, evidence, recorded) = match ran {
        Ok(ran) => ran,
        // A checker read a corrupt value from a member's view, so a client could have read it too.
        Err(text) if text.contains(detcd_core::store::CORRUPT_VALUE_MESSAGE) => {
            return ended(Verdict::Fail { checker: "damage".into(), text });
        }
        Err(panic) => return broken(panic),
    };
    let before = thread_cpu_ns();
    check_history(&mut outcome, evidence.seen(compacts), options.spec == SpecChecks::Only);
    if let Some(recording) = &mut outcome.recording {
        recording.conclude(&outcome.verdict, outcome.digest);
        outcome.text = options.trace.then(|| recording.text());
    }
    if outcome.verdict == Verdict::Clean && (options.spec != SpecChecks::Only || options.property.is_some()) {
        for property in options.properties(seed) {
            let checked = check_property(property, seed, options);
            if checked.verdict != Verdict::Clean {
                // Keep the cluster run's token, event and digest, because saved failures contain them.
                outcome = Outcome {
                    verdict: checked.verdict,
                    text: checked.text,
                    recording: checked.recording,
                    ..outcome
                };
                break;
            }
            outcome.counts.extend(checked.counts);
            outcome.scenario_digest = outcome.scenario_digest.join(seed, checked.digest);
        }
    }

    outcome.cpu_ns += thread_cpu_ns() - before;
    let (recorded, diverged) = recorded.unzip();
    RecordedRun { outcome, choices: recorded.filter(|_| records), diverged: diverged.flatten() }
}

/// The CPU time of this thread, in nanoseconds.
fn thread_cpu_ns() -> u64 {
    detcd_platform::thread_cpu_time().as_nanos() as u64
}

fn check_history(outcome: &mut Outcome, seen: RunHistory, skips_history: bool) {
    if outcome.verdict == Verdict::Clean && !skips_history {
        match checkers::linearizable(seen) {
            Linearizability::Legal(stats) => outcome.stats = stats,
            Linearizability::Illegal(_) if outcome.counts.contains_key(BROKEN_PROMISE) => {
                *outcome.counts.entry(LOSS).or_default() += 1;
            }
            Linearizability::Illegal(text) => {
                outcome.verdict = Verdict::Fail { checker: "linearizability".into(), text }
            }
            Linearizability::Unknown(why) => outcome.verdict = Verdict::Unknown(why),
        }
    }
    (outcome.work.answers, outcome.work.writes) = (outcome.stats.checked, outcome.stats.writes);
    let idle = outcome.idle().into_iter().map(|checker| (checker, 1));
    for (what, n) in outcome.work.lines().into_iter().filter(|(_, n)| *n > 0).chain(idle) {
        *outcome.counts.entry(what).or_default() += n;
    }
}

/// The input of the checkers of a whole history.
struct Evidence {
    history: History,
    made: Arc<RevisionRecords>,
    initial: InitialStore,
}

impl Evidence {
    fn seen(&self, compacts: bool) -> RunHistory<'_> {
        RunHistory { history: &self.history, made: &self.made, initial: &self.initial, compacts }
    }
}

/// Runs the plan inside a simulated world.
async fn simulate(plan: Plan, options: Options) -> (Outcome, Evidence) {
    let keep = match (options.record, options.trace) {
        (true, _) => Keep::Events,
        (false, true) => Keep::Text,
        (false, false) => Keep::Nothing,
    };
    let (settings, clocks) = (plan.settings.clone(), plan.clocks.clone());
    let mut cluster = Cluster::new(plan.seed, settings, clocks, plan.weather, keep, BUDGET);
    let handle = cluster.handle().clone();
    let initial_data = InitialData::of(plan.origin, &cluster.settings().founders(), &cluster.config(0));
    // A member that has not caught up would serve reads that lack the initial data.
    cluster.serves_when_ready = initial_data.is_some();
    cluster.has_full_grammar = plan.has_full_grammar;
    cluster.connections = plan.accounts_calls.then(Default::default);
    let harness = Harness::new(plan, cluster, initial_data.as_ref(), options.record);
    let recorder = options.record.then(|| RunRecorder::begin(&harness));
    handle.enter(|world| {
        begin(&harness, initial_data.as_ref(), options, world);
        for &branch in harness.plan.branches.iter() {
            world.after(branch.at_ns(), move |world| branch.begin(world));
        }
    });
    actors::start(&harness);
    storm(&harness).await;
    let mut verdict = Verdict::Clean;
    if handle.enter(|world| world.violations().is_empty()) {
        let checked = unless(Box::pin(final_checks::check(&harness)), handle.sleep(FINAL_CHECKS_NS)).await;
        let checked = checked.unwrap_or_else(|| Verdict::Broken("the final checks do not end".into()));
        if options.spec != SpecChecks::Only {
            verdict = checked;
        }
    }
    harness.clients_stop.set(true);
    harness.observers_stop.set(true);

    let (acked, times) = (harness.recorder.acked(), harness.recorder.times());
    // Clients may get their last responses during an epilogue.
    let history = match harness.plan.epilogue {
        Some(_) => harness.recorder.read(History::clone),
        None => harness.recorder.take(),
    };
    let mut made = harness.revisions.records();
    let is_clean =
        verdict == Verdict::Clean && !harness.cluster.has_violation() && options.spec != SpecChecks::Only;
    if is_clean && harness.plan.has_full_grammar {
        harness.written_logs.add_unseen_revisions(&harness.cluster, harness.initial.revision, &mut made);
    }
    let evidence = Evidence { history, made, initial: harness.initial.clone() };
    let seen = evidence.seen(harness.plan.settings.auto_compaction != AutoCompaction::None);
    let (work, expected) = (harness.work(), harness.expected());
    if let Some(last) = harness.plan.epilogue.filter(|last| is_clean && last.fits(&harness.plan)) {
        // The end of a fault may come after the storm, and would start a member that the epilogue has stopped.
        if harness.plan.faults_end_ns() > handle.now() {
            handle.sleep_until(harness.plan.faults_end_ns()).await;
        }
        epilogue::play(last, &harness.cluster, harness.plan.seed).await;
    }
    let outcome = handle.enter(|world| {
        let mut event = world.events();
        // One step can break several rules.
        if let Some(violation) = world.violations().iter().min_by_key(|it| (it.at, depth(&it.checker))) {
            event = violation.event;
            verdict = Verdict::Fail { checker: violation.checker.clone(), text: violation.text.clone() };
        }
        excuse(&mut verdict, world);
        together::count(&harness.plan, world);
        let failed = (0..world.len()).filter(|&slot| world.has_failed_permanently(slot)).count();
        world.count_many("process: dead for good", failed as u64);
        Outcome {
            seed: harness.plan.seed,
            members: harness.plan.settings.members,
            verdict,
            digest: world.digest(),
            events: world.events(),
            event,
            simulated_ns: world.now(),
            counts: world.counts().clone(),
            work,
            expected,
            acked,
            branches: harness.plan.branches,
            failed_ns: world.violations().first().map(|violation| violation.at),
            text: world.take_text(),
            recording: recorder.map(|recorder| Box::new(recorder.finish(&harness, world, seen, &times))),
            ..Outcome::default()
        }
    });
    harness.cluster.end().await;
    (outcome, evidence)
}

/// Adds the observers of the world, and starts the members. Seeds depend on the order of observers: add new ones at the
/// end.
fn begin(harness: &Harness, initial_data: Option<&InitialData>, options: Options, world: &mut World) {
    let (plan, members) = (&harness.plan, harness.cluster.len());
    let past = initial_data.map_or(&[][..], |initial_data| &initial_data.entries);
    let membership_log = harness.cluster.membership_log().clone();
    world.add_observer(OneLeaderPerTerm::of_changing(move |member| membership_log.alone() == Some(member)));
    world.add_observer(HaltsWithReason::new(
        members,
        options.causes,
        plan.settings.sizes.iter().any(|size| size.memory_bytes.is_some()),
    ));
    world.add_observer(if harness.changes_members() {
        let membership_log = harness.cluster.membership_log().clone();
        Durability::of_changing(membership_log, plan.settings.members, members, options.causes)
            .starting_from(past)
    } else {
        Durability::new(members, options.causes).starting_from(past)
    });
    world.add_observer(harness.lost_tails.clone());
    if options.causes {
        world.add_observer(Checkpoints::default());
    }
    world.add_observer(NoCorruption);
    world.add_observer(harness.written_logs.clone());
    if plan.settings.auto_compaction != AutoCompaction::None {
        world.add_observer(harness.retention.clone());
    }
    world.add_observer(Probes::new(members, plan.settings.max_inflight_messages));
    if !plan.triggered_faults.is_empty() {
        world.add_observer(Triggers::new(plan.triggered_faults.clone(), members));
    }
    world.add_observer(Supervisor::new(plan.seed, plan.settings.election.as_nanos()));
    if plan.burst.requests > 0 {
        world.add_observer(harness.traffic.clone());
    }
    if let Some(at) = options.canary {
        world.add_observer(Canary { at });
    }
    if plan.checks_raft_spec || options.spec != SpecChecks::Planned {
        world.traces_raft = true;
        world.only_checker = (options.spec == SpecChecks::Only).then_some(spec::CHECKER);
        world.add_observer(RaftSpec::new(harness.cluster.membership_log().clone()));
    }
    if options.causes {
        world.add_observer(ConfirmedReads::new(members));
        world.add_observer(LeaderRules::new(members, plan.settings.election));
    }
    if harness.changes_members() {
        world.add_observer(UnsafeChanges::new(members, plan.settings.strict_reconfig));
    }
    if plan.flips_bits() || plan.checks_rest {
        world.add_observer(NoForgetfulVote::default());
    }
    world.add_observer(ProbePace::default());
    world.add_observer(ElectionPace::new(plan));
    if plan.checks_leaks {
        world.add_observer(harness.folders.clone());
    }
    if let Some(archive) = &harness.archive {
        archive.begin(world);
    }
    if plan.heavy.is_some() {
        world.add_observer(BoundedWork::new(plan, harness.cluster.nodes().clone()));
    }
    if let Some(no_election) = NoElection::of(plan) {
        world.add_observer(no_election);
    }
    if !plan.settings.sizes.is_empty() {
        world.add_observer(Resizer(harness.cluster.clone()));
        world.add_observer(checkers::FullBudgets::new(harness.cluster.nodes().clone()));
        world.add_observer(crate::check::invariants::PinnedRows::new(harness.cluster.nodes().clone()));
    }
    world.link_settings = plan.links.map(TightLinks::settings).unwrap_or_default();
    world.link_settings.bugs = options.bugs;
    world.keeps_half_open = plan.links.is_some();
    for (member, &record_ns) in plan.record_ns.iter().enumerate().take(members) {
        world.set_work_cost(member, record_ns);
    }
    if let Some(initial_data) = initial_data {
        initial_data.write(world);
    }
    if let Some(counted) = plan.origin.counted() {
        world.count(counted);
    }
    for member in 0..members {
        world.disk_mut(member).knobs = plan.disk.clone();
        let (space, size) = (&mut world.disk_mut(member).space, plan.settings.size(member));
        (space.size, space.always_maps) = (size.disk_bytes, size.memory_bytes.is_some());
        world.start(member);
    }
}

/// Counts violations that no member can be blamed for; see [`World::is_excused`].
const LOSS: &str = "loss by a lying disk";

/// Counts runs in which a disk lost fsynced data.
const BROKEN_PROMISE: &str = "disk: promise broken";

fn excuse(verdict: &mut Verdict, world: &mut World) {
    if matches!(verdict, Verdict::Fail { checker, .. } if world.is_excused(checker)) {
        world.count(LOSS);
        *verdict = Verdict::Clean;
    }
    if world.is_excused("linearizability") {
        world.count(BROKEN_PROMISE);
    }
}

/// If the checkers lack work, the storm is extended by at most this many election timeouts, plus `OVERTIME_NS` for
/// waiting requests.
const OVERTIME_ELECTIONS: u64 = 30;
const OVERTIME_NS: u64 = 6_000_000_000;

/// Waits until the storm is over and the checkers have enough work, or until the first violation.
async fn storm(harness: &Harness) {
    const STEP_NS: u64 = 50_000_000;
    let (handle, plan) = (harness.cluster.handle(), &harness.plan);
    while handle.now() < plan.storm_ns && !harness.cluster.has_violation() {
        handle.sleep_until(plan.storm_ns.min(handle.now() + STEP_NS)).await;
    }
    let deadline = plan.storm_ns + OVERTIME_ELECTIONS * plan.settings.election.as_nanos() + OVERTIME_NS;
    while harness.lacks_work() && handle.now() < deadline && !harness.cluster.has_violation() {
        harness.cluster.overtime.set(true);
        handle.sleep(STEP_NS).await;
    }
}
