//! Triggered faults with two steps: the first makes a bug possible, the second has to follow soon to show it.
use super::Scale;
use crate::plan::{
    Plan,
    faults::{Action, Moment, SecondStep, TriggeredFault},
};
use detcd_core::Span;
use detcd_runtime_sim::{Concern, Rng};

/// Adds a fault with two steps to some plans, with the settings and the load that make its moments happen.
pub fn add(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Faults, 40);
    // The added leases and compactions would change the workload for which a small quota was sized.
    if plan.settings.quota_bytes > 0 || !rng.permille(300) {
        return;
    }
    let fault = draw(rng, Scale::of(plan));
    add_load(plan, fault.moment);
    plan.triggered_faults.push(fault);
}

/// The settings and the load that make the first moment of such a fault happen.
pub fn add_load(plan: &mut Plan, moment: Moment) {
    match moment {
        Moment::NotingLeases => {
            plan.mix.lease = plan.mix.lease.max(30);
            plan.clients = plan.clients.max(3);
            plan.lease_keepers = 4;
            // A lease is checkpointed only after a whole second of its TTL, and the next leader needs time to expire
            // it.
            plan.settings.lease_checkpoint = Span::millis(300);
            plan.storm_ns += 3_000_000_000;
        }
        Moment::Marking => plan.settings.snapshot_count = plan.settings.snapshot_count.min(40),
        Moment::Arriving => {
            plan.settings.snapshot_count = plan.settings.snapshot_count.min(10);
            plan.settings.snapshot_catchup_entries = plan.settings.snapshot_catchup_entries.min(5);
        }
        Moment::Compacted => plan.mix.compact = plan.mix.compact.max(3),
        _ => {}
    }
}

/// The fault is armed only after the first leader had time to be elected.
fn draw(rng: &mut Rng, scale: Scale) -> TriggeredFault {
    let Scale { members, storm_ns, election_ns } = scale;
    let draw = [lease_checkpoint, mark, compaction, vote, snapshot];
    // A single member casts no votes, has no followers, and its leases survive no change of the leader.
    let weights = if members < 3 { [0, 1, 1, 0, 0] } else { [4, 2, 2, 2, 2] };
    let mut fault = draw[rng.weighted(&weights)](rng, election_ns);
    fault.armed_at_ns = rng.between(election_ns * 2, (storm_ns / 2).max(election_ns * 2));
    fault
}

fn when(moment: Moment, action: Action, lasting_ns: u64, times: u64, then: SecondStep) -> TriggeredFault {
    let then = Some(then);
    TriggeredFault { moment, action, armed_at_ns: 0, skip: 0, delay_ns: 0, lasting_ns, times, then }
}

/// A lease is renewed while its checkpoint is uncommitted, and then the leader changes.
pub fn lease_checkpoint(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    // Shorter than the time after which a leader with a stuck disk steps down.
    let held_ns = rng.between(election_ns / 2, election_ns * 3 / 2);
    let then = SecondStep {
        moment: Some(Moment::Renewed),
        // A correct leader responds only after the disks resume and the lease checkpoint is cleared.
        within_ns: held_ns + election_ns / 2,
        action: *rng.pick(&[Action::Crash, Action::PowerLoss, Action::Isolate, Action::Pause]),
        hits_leader: false,
        // Let the renewal's response reach the client first.
        delay_ns: rng.between(1_000, 1_000_000),
        lasting_ns: rng.between(election_ns * 3, election_ns * 8),
    };
    when(Moment::NotingLeases, Action::HoldDisks, held_ns, 12, then)
}

/// Power fails while the mark of a checkpoint is written, and again while the member recovers from that.
fn mark(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let down_ns = rng.between(1_000_000, election_ns);
    let then = SecondStep {
        moment: Some(*rng.pick(&[Moment::Booting, Moment::Repairing, Moment::SyncIssued])),
        within_ns: down_ns + election_ns,
        action: Action::PowerLoss,
        hits_leader: false,
        delay_ns: rng.below(5_000_000),
        lasting_ns: rng.between(1_000_000, election_ns),
    };
    let delay_ns = rng.below(3_000_000);
    TriggeredFault { delay_ns, ..when(Moment::Marking, Action::PowerLoss, down_ns, rng.between(1, 3), then) }
}

/// A compaction has begun, and the member restarts before it has removed everything.
fn compaction(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let then = SecondStep {
        // With a checkpoint in between, the restart does not read the compaction from the log.
        moment: *rng.pick(&[None, Some(Moment::Marking), Some(Moment::Synced)]),
        within_ns: election_ns * 2,
        action: *rng.pick(&[Action::Crash, Action::PowerLoss]),
        hits_leader: false,
        delay_ns: rng.below(2_000_000),
        lasting_ns: rng.between(1_000_000, election_ns),
    };
    when(Moment::Compacted, Action::Nothing, 0, rng.between(1, 4), then)
}

/// A member votes, restarts, and is asked for its vote again.
fn vote(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let down_ns = rng.between(1_000_000, election_ns / 2);
    let then = SecondStep {
        moment: Some(Moment::Solicited),
        within_ns: election_ns * 4,
        action: *rng.pick(&[Action::Crash, Action::PowerLoss, Action::Pause]),
        hits_leader: false,
        delay_ns: rng.below(3_000_000),
        lasting_ns: rng.between(1_000_000, election_ns),
    };
    let action = *rng.pick(&[Action::Crash, Action::PowerLoss]);
    let delay_ns = rng.between(1_000, 1_000_000);
    TriggeredFault { delay_ns, ..when(Moment::Voting, action, down_ns, rng.between(1, 4), then) }
}

/// A follower has received part of a snapshot when the sender is deposed.
fn snapshot(rng: &mut Rng, election_ns: u64) -> TriggeredFault {
    let then = SecondStep {
        moment: None,
        within_ns: 0,
        action: *rng.pick(&[Action::Isolate, Action::Pause, Action::Crash]),
        hits_leader: true,
        delay_ns: rng.below(3_000_000),
        lasting_ns: rng.between(election_ns * 2, election_ns * 4),
    };
    when(Moment::Arriving, Action::Nothing, 0, rng.between(1, 3), then)
}

#[cfg(test)]
mod tests;
