//! Schedules: sequences of triggered faults, for bugs that no single fault exposes.
use super::Scale;
use crate::plan::faults::{Action, Moment, TriggeredFault};
use detcd_runtime_sim::Rng;

/// Adds the faults of one schedule, or of none.
pub fn draw(rng: &mut Rng, scale: Scale, triggered_faults: &mut Vec<TriggeredFault>) {
    let Scale { members, storm_ns, election_ns } = scale;
    if members < 3 {
        return;
    }
    // Figure 8 needs five members: two pairs and one more.
    match rng.weighted(&[600, if members == 5 { 150 } else { 0 }, 120, 80]) {
        1 => figure_8(rng, election_ns, triggered_faults),
        2 => triggered_faults.push(read(rng, storm_ns, election_ns, Moment::Polling, Action::Stall)),
        3 => triggered_faults.push(read(rng, storm_ns, election_ns, Moment::Asking, Action::StallAndDepose)),
        _ => {}
    }
}

/// Figure 8 of the Raft paper: an entry of an earlier term reaches a majority and is still overwritten.
///
/// A leader and its neighbour are partitioned. The other members elect a second leader, which is isolated before it
/// sends anything. The pair returns, and one of the two is elected and replicates its old entries. As soon as it
/// announces a commit, the pair is partitioned again, and the second leader returns.
pub fn figure_8(rng: &mut Rng, election_ns: u64, triggered_faults: &mut Vec<TriggeredFault>) {
    let triggered = TriggeredFault {
        moment: Moment::Replicating,
        action: Action::Pair,
        armed_at_ns: rng.between(election_ns * 2, election_ns * 6),
        skip: rng.below(10),
        delay_ns: 0,
        lasting_ns: rng.between(election_ns * 2, election_ns * 4),
        times: 1,
        then: None,
    };
    triggered_faults.push(triggered);
    let lasting_ns = triggered.lasting_ns + rng.between(election_ns, election_ns * 3);
    triggered_faults.push(TriggeredFault {
        moment: Moment::Elected,
        action: Action::Isolate,
        skip: 0,
        lasting_ns,
        ..triggered
    });
    let lasting_ns = lasting_ns + rng.between(election_ns, election_ns * 3);
    triggered_faults.push(TriggeredFault { moment: Moment::Committed, skip: 0, lasting_ns, ..triggered });
}

/// Linearizable reads in flight while their leader is deposed.
fn read(rng: &mut Rng, storm_ns: u64, election_ns: u64, moment: Moment, action: Action) -> TriggeredFault {
    TriggeredFault {
        moment,
        action,
        armed_at_ns: rng.below(storm_ns / 2),
        skip: rng.below(40),
        delay_ns: if rng.coin() { 0 } else { rng.below(300_000) },
        lasting_ns: rng.between(election_ns * 2, election_ns * 4),
        times: rng.between(2, 6),
        then: None,
    }
}
