//! Draws triggered faults for a plan.
use super::{Scale, kinds, schedules};
use crate::plan::faults::{Action, Fault, FaultKind, Moment, TriggeredFault, neighbour};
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

/// The steps of a snapshot transfer. They are drawn separately, since few runs transfer a snapshot.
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

pub fn draw(rng: &mut Rng, scale: Scale) -> Vec<TriggeredFault> {
    let Scale { members, storm_ns, election_ns } = scale;
    let n = [0, 1, 2, 4][rng.weighted(&[30, 30, 25, 15])];
    let mut triggered_faults = Vec::new();
    for _ in 0..n {
        let moment = *rng.pick(&MOMENTS);
        // A run has hundreds of fsyncs and responses, but only a dozen elections.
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
            // The WAL needs repair only after a power loss has torn a write.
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
            // Only a power loss undoes a rename or removal that is not durable.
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
    schedules::draw(rng, scale, &mut triggered_faults);
    triggered_faults
}

/// Faults at the steps of a snapshot transfer.
pub fn draw_for_installs(rng: &mut Rng, scale: Scale) -> Vec<TriggeredFault> {
    let Scale { members, storm_ns, election_ns } = scale;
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
                Action::Crash => fault(at_ns, lasting_ns, kinds::crash(member)),
                Action::PowerLoss => fault(at_ns, lasting_ns, kinds::power_loss(member)),
                Action::Blackout => fault(at_ns, lasting_ns, kinds::blackout(members)),
                Action::Reset => {
                    fault(at_ns, lasting_ns, kinds::power_loss(member));
                    for other in kinds::all_but(member, members) {
                        fault(at_ns, lasting_ns, kinds::crash(other));
                    }
                }
                Action::Pause => fault(at_ns, lasting_ns, kinds::pause(member)),
                Action::Isolate => fault(at_ns, lasting_ns, kinds::partition(&[member], members)),
                Action::Pair => {
                    fault(
                        at_ns,
                        lasting_ns,
                        kinds::partition(&[member, neighbour(member, members)], members),
                    );
                }
                Action::Stall => {
                    fault(at_ns, lasting_ns, kinds::pause(member));
                    fault(at_ns + half / 10, lasting_ns + half, kinds::partition(&[member], members));
                }
                Action::StallAndDepose => {
                    fault(at_ns, lasting_ns, kinds::pause(member));
                    let leader = rng.index(members);
                    fault(at_ns + half / 10, lasting_ns + half, kinds::partition(&[leader], members));
                }
                Action::Whisper | Action::Murmur | Action::Gasp => {
                    fault(at_ns, lasting_ns, kinds::partition(&[member], members));
                    fault(at_ns + half, half, kinds::crash(member));
                }
                Action::IsolateThenPowerLoss => {
                    fault(at_ns, lasting_ns, kinds::partition(&[member], members));
                    fault(at_ns + half, half, kinds::power_loss(member));
                }
                Action::Late | Action::LateInIsolation => {
                    fault(at_ns, lasting_ns, kinds::slow_link(rng, members));
                }
                Action::HoldDisks => {
                    for member in 0..members {
                        fault(at_ns, lasting_ns, FaultKind::StuckDisk { member, for_ns: lasting_ns });
                    }
                }
                Action::HoldOtherDisks => {
                    for member in kinds::all_but(member, members) {
                        fault(at_ns, lasting_ns, FaultKind::StuckDisk { member, for_ns: lasting_ns });
                    }
                }
                Action::Nothing => {}
            }
        }
    }
    faults
}
