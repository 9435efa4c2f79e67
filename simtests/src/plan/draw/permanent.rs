//! Draws permanent failures.
use super::{Scale, kinds};
use crate::plan::faults::{Fault, FaultKind, FinalFault, PermanentFailures};
use detcd_runtime_sim::{Rng, Slot};

/// Draws permanent failures, and adds the faults that cause them.
pub fn draw(rng: &mut Rng, scale: Scale, pre_vote: bool, faults: &mut Vec<Fault>) -> PermanentFailures {
    let Scale { members, storm_ns, election_ns } = scale;
    let mut permanent = PermanentFailures::default();
    let minority = members.saturating_sub(1) / 2;
    if minority == 0 {
        return permanent;
    }
    let lost = rng.between(1, minority as u64) as usize;
    match rng.weighted(&[64, 10, 12, 2, 4, 4, 4]) {
        1 => {
            permanent.damaged = rng.subset(members, lost);
            for &member in &permanent.damaged {
                for _ in 0..rng.between(1, 2) {
                    let (rots, place) = (rng.coin(), kinds::place(rng));
                    let kind = if rots {
                        FaultKind::BitRot { member, place }
                    } else {
                        FaultKind::Misdirected { member, place }
                    };
                    // The damage waits until the log has entries. Only a boot reads all of it, so most members crash.
                    let at_ns = rng.between(storm_ns / 4, storm_ns - 1);
                    faults.push(Fault { at_ns, lasting_ns: 0, kind });
                    if rng.permille(700) {
                        let lasting_ns = rng.between(1_000_000, election_ns);
                        let at_ns = rng.between(at_ns, storm_ns);
                        faults.push(Fault { at_ns, lasting_ns, kind: kinds::crash(member) });
                    }
                }
            }
        }
        2 => permanent.leaving = rng.subset(members, lost),
        3 => {
            let member = rng.index(members);
            permanent.liar = Some(member);
            let times = rng.between(1, 3);
            lie(rng, member, times, scale, faults);
        }
        4 => permanent.final_fault = FinalFault::KillLeader,
        5 => {
            permanent.final_fault = FinalFault::KillLeader;
            leave_behind(rng, scale, faults);
        }
        // A deaf member without pre-vote would disrupt the others with elections for ever.
        6 if !pre_vote => permanent.final_fault = FinalFault::KillLeader,
        6 => permanent.final_fault = FinalFault::DeafenLeader,
        _ => {}
    }
    faults.sort_by_key(|fault| fault.at_ns);
    permanent
}

/// Makes a member's disk lie about fsync several times. Each lie ends in a power loss, which drops the data.
pub fn lie(rng: &mut Rng, member: Slot, times: u64, scale: Scale, faults: &mut Vec<Fault>) {
    let Scale { storm_ns, election_ns, .. } = scale;
    for _ in 0..times {
        let lasting_ns = rng.between(election_ns / 4, election_ns * 4);
        faults.push(Fault { at_ns: rng.below(storm_ns), lasting_ns, kind: FaultKind::LyingDisk { member } });
    }
}

/// Partitions a member at the end of the storm while the others elect two more leaders: it is terms behind when the
/// last leader dies.
fn leave_behind(rng: &mut Rng, scale: Scale, faults: &mut Vec<Fault>) {
    let Scale { members, storm_ns, election_ns } = scale;
    let member = rng.index(members);
    let from = storm_ns.saturating_sub(election_ns * 9);
    let kind = kinds::partition(&[member], members);
    faults.push(Fault { at_ns: from, lasting_ns: storm_ns - from + 1, kind });
    for back in [8, 4] {
        let at_ns = storm_ns.saturating_sub(election_ns * back);
        for other in kinds::all_but(member, members) {
            faults.push(Fault { at_ns, lasting_ns: 1_000_000, kind: kinds::crash(other) });
        }
    }
}
