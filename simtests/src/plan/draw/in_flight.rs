//! Triggered faults for rare bugs: the leader changes, or cannot commit, while something is in flight. They come in
//! a series, each after the cluster had time to recover from the one before.
use super::{Scale, permanent, schedules, two_steps};
use crate::plan::{
    Plan,
    burst::Burst,
    faults::{Action, FaultKind, Moment, PermanentFailures, SecondStep, TriggeredFault},
};
use detcd_core::Span;
use detcd_runtime_sim::{Concern, Rng};
use detcd_testkit::origin::plan::Origin;

/// Draws a fault for this election timeout, in nanoseconds. It is armed later.
type Draw = fn(&mut Rng, u64) -> TriggeredFault;

/// The kinds of series. Reads of followers are listed twice to be more frequent: they need the rarest order of events.
const DRAWS: [Draw; 10] = [
    asked,
    asked,
    polled,
    confirmed,
    noted,
    two_steps::lease_checkpoint,
    lost_tail,
    uncommitted,
    elected,
    replicated,
];

/// Actions that end the leadership of the member that they hit.
const DEPOSING: [Action; 4] = [Action::Crash, Action::PowerLoss, Action::Isolate, Action::Pause];

/// Maximum number of faults in a series.
const SERIES_MAX: usize = 8;

/// How often a disk lies in a run that waits for a member with a lost tail: few lies lose one.
const LIES: u64 = 5;

/// Thousandths of the new runs with five members that follow figure 8 of the Raft paper.
const FIGURE_8_PERMILLE: u64 = 300;

/// Thousandths of the default profile's seeds that get a series.
const SERIES_PERMILLE: u64 = 200;

/// Adds a series to some plans. The others are left alone, since many faults hide some bugs.
pub fn add_to_some(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 221);
    if rng.permille(SERIES_PERMILLE) {
        add(plan, rng, 0, true);
        plan.faults.sort_by_key(|fault| fault.at_ns);
    }
}

/// Adds a series of one kind. A new run also gets the settings and the load that make its moments happen; in a branch
/// of another run, the first fault is armed immediately.
pub fn add(plan: &mut Plan, rng: &mut Rng, from_ns: u64, is_new: bool) {
    let election_ns = plan.settings.election.as_nanos();
    if is_new && plan.settings.members == 5 && rng.permille(FIGURE_8_PERMILLE) {
        prepare_figure_8(plan);
        return schedules::figure_8(rng, election_ns, &mut plan.triggered_faults);
    }
    // Fewer members cannot replace their leader.
    let draw: Draw = if plan.settings.slots() < 3 { restarted } else { *rng.pick(&DRAWS) };
    let mut fault = draw(rng, election_ns);
    if is_new {
        prepare(plan, rng, &fault);
    }
    let mut armed_at_ns = match fault.moment {
        _ if !is_new => from_ns,
        Moment::Elected => 0,
        // The first leader needs time to be elected.
        _ => election_ns * 2,
    };
    for _ in 0..SERIES_MAX {
        if armed_at_ns >= plan.storm_ns {
            break;
        }
        plan.triggered_faults.push(TriggeredFault { armed_at_ns, ..fault });
        armed_at_ns += duration_ns(&fault) + rng.between(election_ns, election_ns * 3);
        fault = draw(rng, election_ns);
    }
}

/// How long a fault disturbs the cluster, with all repetitions. A stall lasts 1.5 times its planned duration.
fn duration_ns(fault: &TriggeredFault) -> u64 {
    let then = fault.then.map_or(0, |then| then.delay_ns + then.lasting_ns);
    fault.times * (fault.delay_ns + fault.lasting_ns * 3 / 2 + then)
}

/// Sets up the settings and load under which the fault can do harm. A small quota has no room for more leases or for
/// large values.
fn prepare(plan: &mut Plan, rng: &mut Rng, fault: &TriggeredFault) {
    if plan.settings.quota_bytes > 0 {
        return;
    }
    // The burst was drawn for other settings.
    plan.burst = Burst::default();
    plan.clients = plan.clients.max(3);
    // Each new leader then inherits leases with part of their TTL used up.
    plan.mix.lease = plan.mix.lease.max(15);
    plan.settings.lease_checkpoint = Span::millis(300);
    // A stale read shows only if its key has changed, and if the client still waits.
    plan.keys = plan.keys.min(2);
    let election_ns = plan.settings.election.as_nanos();
    plan.client_settings.timeout_ns = plan.client_settings.timeout_ns.max(election_ns * 2);
    match fault.moment {
        Moment::NotingLeases if plan.lease_keepers == 0 => two_steps::add_load(plan, fault.moment),
        Moment::Asking => add_members(plan),
        Moment::Replicating if fault.action == Action::HoldOtherDisks => {
            // With short timeouts, abandoned writes pile up until the leader rejects proposals.
            plan.client_settings.timeout_ns = election_ns / 4;
            plan.clients = plan.clients.max(5);
            plan.mix.lease = plan.mix.lease.max(60);
            plan.settings.max_uncommitted_bytes = 20_000;
            plan.large_permille = plan.large_permille.max(300);
        }
        Moment::LostTail => add_liar(plan, rng),
        _ => {}
    }
}

/// Adds two members. A cluster of three cannot elect a leader while a follower is paused and the leader is partitioned.
fn add_members(plan: &mut Plan) {
    if plan.settings.members == 3 && plan.settings.spares == 0 && plan.origin == Origin::New {
        let clock = plan.clocks[0];
        plan.clocks.resize(5, clock);
        plan.settings.members = 5;
    }
}

/// Uncommitted entries of earlier terms must take several messages.
fn prepare_figure_8(plan: &mut Plan) {
    if plan.settings.quota_bytes == 0 {
        plan.burst = Burst::default();
        plan.settings.max_message_bytes = 300;
        plan.large_permille = plan.large_permille.max(300);
        plan.clients = plan.clients.max(3);
    }
}

/// Adds a disk that lies about fsync, the only way to lose a log's tail. No other member may then lose data.
fn add_liar(plan: &mut Plan, rng: &mut Rng) {
    let loses_checkpoints = plan.faults.iter().any(|fault| matches!(fault.kind, FaultKind::ImagesRot { .. }));
    if plan.permanent == PermanentFailures::default() && plan.settings.spares == 0 && !loses_checkpoints {
        let member = rng.index(plan.settings.members);
        plan.permanent.liar = Some(member);
        permanent::lie(rng, member, LIES, Scale::of(plan), &mut plan.faults);
    }
}

fn once(moment: Moment, action: Action, skip: u64, delay_ns: u64, lasting_ns: u64) -> TriggeredFault {
    TriggeredFault { moment, action, armed_at_ns: 0, skip, delay_ns, lasting_ns, times: 1, then: None }
}

/// A delay that lets the action come at its moment or soon after it.
fn soon(rng: &mut Rng) -> u64 {
    if rng.coin() { 0 } else { rng.below(300_000) }
}

/// Deposes the leader soon after any member reaches the moment.
fn then_depose(
    rng: &mut Rng,
    moment: Moment,
    within_ns: u64,
    times: u64,
    election_ns: u64,
) -> TriggeredFault {
    let then = SecondStep {
        moment: None,
        within_ns: 0,
        action: *rng.pick(&DEPOSING),
        hits_leader: true,
        delay_ns: rng.below(within_ns),
        lasting_ns: rng.between(election_ns * 2, election_ns * 6),
    };
    TriggeredFault { times, then: Some(then), ..once(moment, Action::Nothing, 0, 0, 0) }
}

/// A follower stalls while requesting a read index, and resumes after a leader change.
fn asked(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let (skip, delay_ns) = (rng.below(10), soon(rng));
    let lasting_ns = rng.between(election_ns * 2, election_ns * 4);
    once(Moment::Asking, Action::StallAndDepose, skip, delay_ns, lasting_ns)
}

/// A leader stalls during a ReadIndex round, and resumes after another member was elected.
fn polled(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let (skip, delay_ns) = (rng.below(10), soon(rng));
    let lasting_ns = rng.between(election_ns * 2, election_ns * 4);
    once(Moment::Polling, Action::Stall, skip, delay_ns, lasting_ns)
}

/// A ReadIndex acknowledgement arrives halfway through a partition: after the other members have elected a leader, and
/// before the old leader steps down.
fn confirmed(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let (skip, lasting_ns) = (rng.below(10), rng.between(election_ns * 2, election_ns * 4));
    once(Moment::Confirming, Action::LateInIsolation, skip, 0, lasting_ns)
}

/// The leader is deposed after a lease checkpoint. Its successor must continue from the remaining TTLs.
fn noted(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    then_depose(rng, Moment::NotingLeases, election_ns, 1, election_ns)
}

/// A member that lost its log's tail is asked for its vote before a leader has resent the missing entries.
fn lost_tail(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    then_depose(rng, Moment::LostTail, 100_000, 16, election_ns)
}

/// Leases expire, and leadership transfers begin, while the leader cannot commit.
fn uncommitted(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let (skip, delay_ns) = (rng.below(60), rng.below(election_ns));
    // TTLs are whole seconds.
    let lasting_ns = rng.between(election_ns * 2, (election_ns * 8).max(1_500_000_000));
    once(Moment::Replicating, Action::HoldOtherDisks, skip, delay_ns, lasting_ns)
}

/// A new leader cannot commit its first entry for a while, and is then deposed. The same happens to its successor.
fn elected(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let lasting_ns = rng.between(election_ns / 2, election_ns * 3);
    let mut fault = then_depose(rng, Moment::Elected, election_ns * 2, 8, election_ns);
    fault.then = fault.then.map(|then| SecondStep { delay_ns: then.delay_ns + lasting_ns, ..then });
    TriggeredFault { action: Action::HoldOtherDisks, lasting_ns, ..fault }
}

/// The leader changes now, whatever is in flight.
fn replicated(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let (action, skip, delay_ns) = (*rng.pick(&DEPOSING), rng.below(4), soon(rng));
    once(Moment::Replicating, action, skip, delay_ns, rng.between(election_ns * 2, election_ns * 6))
}

/// The only member starts again, and leads again.
fn restarted(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let action = *rng.pick(&[Action::Crash, Action::PowerLoss]);
    let (skip, delay_ns) = (rng.below(60), soon(rng));
    once(Moment::Answering, action, skip, delay_ns, rng.between(1_000_000, election_ns))
}
