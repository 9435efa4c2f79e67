//! Chooses triggered faults for a plan.
use super::{Action, Moment, TriggeredFault, neighbour, schedules};
use crate::world::nemesis::{Fault, crash, partition, pause, power, slow_disk, slow_link};
use detcd_runtime_sim::Rng;

const MOMENTS: [Moment; 21] = [
    Moment::Elected,
    Moment::Voting,
    Moment::Replicating,
    Moment::Acknowledging,
    Moment::SyncIssued,
    Moment::Synced,
    Moment::Answering,
    Moment::Rotating,
    Moment::Named,
    Moment::Drafting,
    Moment::DraftNamed,
    Moment::Forgotten,
    Moment::Booting,
    Moment::Repairing,
    Moment::Questioned,
    Moment::Confirming,
    Moment::Asking,
    Moment::Polling,
    Moment::Expiring,
    Moment::Compacted,
    Moment::Committed,
];

/// The steps of a snapshot transfer. Drawn apart, since few runs have one.
const INSTALL_MOMENTS: [Moment; 4] = [Moment::Shipping, Moment::Arriving, Moment::Restored, Moment::Jumped];

const ACTIONS: [Action; 13] = [
    Action::Crash,
    Action::PowerLoss,
    Action::Blackout,
    Action::Reset,
    Action::Pause,
    Action::Isolate,
    Action::Pair,
    Action::Whisper,
    Action::Murmur,
    Action::Gasp,
    Action::Stall,
    Action::StallAndDepose,
    Action::IsolateThenPowerLoss,
];

/// Actions for the moment of a delivery.
const DELIVERY_ACTIONS: [Action; 6] = [
    Action::Late,
    Action::Late,
    Action::LateInIsolation,
    Action::LateInIsolation,
    Action::Pause,
    Action::Isolate,
];

pub fn draw(rng: &mut Rng, members: usize, storm_ns: u64, election_ns: u64) -> Vec<TriggeredFault> {
    let n = [0, 1, 2, 4][rng.weighted(&[30, 30, 25, 15])];
    let mut triggered_faults = Vec::new();
    for _ in 0..n {
        let moment = *rng.pick(&MOMENTS);
        // A run has hundreds of syncs and answers, but a dozen elections.
        let skip_max = match moment {
            Moment::Repairing => 1,
            Moment::Elected
            | Moment::Voting
            | Moment::Rotating
            | Moment::Named
            | Moment::Drafting
            | Moment::DraftNamed
            | Moment::Forgotten
            | Moment::Booting
            | Moment::Expiring
            | Moment::Compacted
            | Moment::Committed => 4,
            _ => 120,
        };
        let single = [Action::Crash, Action::PowerLoss, Action::Pause];
        if moment == Moment::Repairing {
            // A log needs repair only after a power loss that cut a write short.
            let (lasting_ns, times) = (rng.between(1_000_000, election_ns), 5);
            let short = TriggeredFault {
                moment: Moment::SyncIssued,
                action: Action::PowerLoss,
                armed_at_ns: 0,
                skip: rng.below(60),
                delay_ns: 0,
                lasting_ns,
                times,
                then: None,
            };
            let action = Action::PowerLoss;
            triggered_faults.push(short);
            triggered_faults.push(TriggeredFault {
                moment,
                action,
                skip: 0,
                delay_ns: rng.below(500_000),
                ..short
            });
            continue;
        }
        let delivery = matches!(moment, Moment::Questioned | Moment::Confirming);
        let action = match (members, delivery) {
            // Only a power loss reverts a name that is not durable.
            _ if matches!(moment, Moment::Named | Moment::DraftNamed | Moment::Forgotten) => {
                *rng.pick(&[Action::PowerLoss, Action::Blackout])
            }
            (1, _) => *rng.pick(&single),
            (_, true) => *rng.pick(&DELIVERY_ACTIONS),
            (_, false) => *rng.pick(&ACTIONS),
        };
        triggered_faults.push(TriggeredFault {
            moment,
            action,
            armed_at_ns: rng.below(storm_ns * 3 / 4),
            skip: rng.below(skip_max),
            delay_ns: match rng.weighted(&[4, 3, 3]) {
                _ if delivery => 0,
                0 => 0,
                1 => rng.below(200_000),
                _ => rng.below(5_000_000),
            },
            lasting_ns: match rng.weighted(&[3, 3, 2]) {
                0 => rng.between(100_000, 5_000_000),
                1 => rng.between(election_ns / 10, election_ns),
                _ => rng.between(election_ns, election_ns * 6),
            },
            times: *rng.pick(if delivery { &[2, 4, 8, 16] } else { &[1, 1, 2, 5] }),
            then: None,
        });
    }
    schedules::draw(rng, members, storm_ns, election_ns, &mut triggered_faults);
    triggered_faults
}

/// Faults at the steps of a snapshot transfer.
pub fn draw_for_installs(
    rng: &mut Rng,
    members: usize,
    storm_ns: u64,
    election_ns: u64,
) -> Vec<TriggeredFault> {
    if members == 1 || !rng.permille(350) {
        return Vec::new();
    }
    let actions = [
        Action::Crash,
        Action::PowerLoss,
        Action::PowerLoss,
        Action::Blackout,
        Action::Pause,
        Action::Isolate,
    ];
    let triggered = |rng: &mut Rng| TriggeredFault {
        moment: *rng.pick(&INSTALL_MOMENTS),
        action: *rng.pick(&actions),
        armed_at_ns: rng.below(storm_ns / 2),
        skip: rng.below(2),
        delay_ns: match rng.weighted(&[2, 3, 2]) {
            0 => 0,
            1 => rng.below(500_000),
            _ => rng.below(10_000_000),
        },
        lasting_ns: rng.between(1_000_000, election_ns * 2),
        times: *rng.pick(&[1, 2, 5]),
        then: None,
    };
    (0..rng.between(1, 2)).map(|_| triggered(rng)).collect()
}

/// The same actions, as often and as long, but at random times and on random members.
pub fn at_random_times(
    rng: &mut Rng,
    triggered_faults: &[TriggeredFault],
    members: usize,
    storm_ns: u64,
) -> Vec<Fault> {
    let mut faults = Vec::new();
    for triggered in triggered_faults {
        for (action, lasting_ns) in triggered.actions() {
            let at_ns = rng.between(triggered.armed_at_ns.min(storm_ns), storm_ns);
            let member = rng.index(members);
            let mut fault = |at_ns, lasting_ns, kind| faults.push(Fault { at_ns, lasting_ns, kind });
            let half = lasting_ns / 2;
            match action {
                Action::Crash => fault(at_ns, lasting_ns, crash::of(member)),
                Action::PowerLoss => fault(at_ns, lasting_ns, power::of(member)),
                Action::Blackout => fault(at_ns, lasting_ns, power::all(rng, members)),
                Action::Reset => {
                    fault(at_ns, lasting_ns, power::of(member));
                    for other in (0..members).filter(|&other| other != member) {
                        fault(at_ns, lasting_ns, crash::of(other));
                    }
                }
                Action::Pause => fault(at_ns, lasting_ns, pause::of(member)),
                Action::Isolate => fault(at_ns, lasting_ns, partition::alone(member, members)),
                Action::Pair => {
                    fault(at_ns, lasting_ns, partition::camp(&[member, neighbour(member, members)], members));
                }
                Action::Stall => {
                    fault(at_ns, lasting_ns, pause::of(member));
                    fault(at_ns + half / 10, lasting_ns + half, partition::alone(member, members));
                }
                Action::StallAndDepose => {
                    fault(at_ns, lasting_ns, pause::of(member));
                    let leader = rng.index(members);
                    fault(at_ns + half / 10, lasting_ns + half, partition::alone(leader, members));
                }
                Action::Whisper | Action::Murmur | Action::Gasp => {
                    fault(at_ns, lasting_ns, partition::alone(member, members));
                    fault(at_ns + half, half, crash::of(member));
                }
                Action::IsolateThenPowerLoss => {
                    fault(at_ns, lasting_ns, partition::alone(member, members));
                    fault(at_ns + half, half, power::of(member));
                }
                Action::Late | Action::LateInIsolation => {
                    fault(at_ns, lasting_ns, slow_link::link(rng, members));
                }
                Action::HoldDisks => {
                    (0..members).for_each(|member| {
                        fault(at_ns, lasting_ns, slow_disk::stuck_for(member, lasting_ns));
                    });
                }
                Action::HoldOtherDisks => {
                    (0..members).filter(|&other| other != member).for_each(|other| {
                        fault(at_ns, lasting_ns, slow_disk::stuck_for(other, lasting_ns));
                    });
                }
                Action::Nothing => {}
            }
        }
    }
    faults
}
