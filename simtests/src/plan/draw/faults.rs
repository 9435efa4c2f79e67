//! Draws timed faults.
use super::{
    Scale,
    kinds::{self, Draw, KINDS},
    triggered,
};
use crate::plan::faults::{Fault, FaultKind, TriggeredFault};
use detcd_runtime_sim::{Rng, Slot};
use std::ops::RangeInclusive;

/// Draws a subset of the kinds, so that no kind hides another, then when and how often they happen.
pub fn draw(rng: &mut Rng, scale: Scale) -> (Vec<Fault>, Vec<TriggeredFault>) {
    let Scale { members, storm_ns, election_ns } = scale;
    let possible: Vec<Draw> =
        KINDS.iter().filter(|(_, alone)| *alone || members > 1).map(|&(draw, _)| draw).collect();
    let count = rng.between(0, 4) as usize;
    let chosen = rng.subset(possible.len(), count.min(possible.len()));
    let mut faults = Vec::new();
    if !chosen.is_empty() {
        for _ in 0..rng.between(1, 10) {
            let draw = possible[*rng.pick(&chosen)];
            let at_ns = rng.below(storm_ns);
            // A fault lasts from a nanosecond to several election timeouts.
            let lasting_ns = match rng.weighted(&[3, 4, 3]) {
                0 => rng.between(1, election_ns / 4),
                1 => rng.between(election_ns / 2, election_ns * 2),
                _ => rng.between(election_ns * 2, election_ns * 8),
            };
            faults.push(Fault { at_ns, lasting_ns, kind: draw(rng, members) });
        }
    }
    faults.sort_by_key(|fault| fault.at_ns);
    let triggered_faults = triggered::draw(rng, scale);
    (faults, triggered_faults)
}

/// Draws checkpoint faults that every member must survive: a temporarily full disk, or a flipped bit in the newest
/// checkpoint of some members. The previous checkpoint, or the WAL, stays intact.
pub fn draw_for_checkpoints(rng: &mut Rng, scale: Scale, faults: &mut Vec<Fault>) {
    let Scale { members, storm_ns, election_ns } = scale;
    let (rots, fills) = (rng.permille(200), rng.permille(150));
    if rots {
        let during = storm_ns / 4..=storm_ns - 1;
        rot_and_boot(
            rng,
            scale,
            members,
            during,
            |member, place| FaultKind::ImageRot { member, place },
            faults,
        );
    }
    if fills {
        let lasting_ns = rng.between(election_ns, election_ns * 20);
        let kind = FaultKind::FullFolder { member: rng.index(members) };
        faults.push(Fault { at_ns: rng.below(storm_ns), lasting_ns, kind });
    }
    faults.sort_by_key(|fault| fault.at_ns);
}

/// Destroys every checkpoint of a minority, which then reboots. Only for runs without permanent failures.
pub fn lose_checkpoints(rng: &mut Rng, scale: Scale, faults: &mut Vec<Fault>) {
    let minority = scale.members.saturating_sub(1) / 2;
    if minority == 0 || faults.iter().any(|fault| matches!(fault.kind, FaultKind::ImagesRot { .. })) {
        return;
    }
    // The damage comes late, so that the log has already been compacted up to a checkpoint.
    let during = scale.storm_ns / 2..=scale.storm_ns - 1;
    rot_and_boot(
        rng,
        scale,
        minority,
        during,
        |member, place| FaultKind::ImagesRot { member, place },
        faults,
    );
    faults.sort_by_key(|fault| fault.at_ns);
}

/// Crashes the members that lost their checkpoints again before they have caught up, and then the others, which have to
/// elect a leader.
pub fn crash_while_recovering(rng: &mut Rng, scale: Scale, faults: &mut Vec<Fault>) {
    let Scale { members, election_ns, .. } = scale;
    let lost = faults.iter().filter(|fault| matches!(fault.kind, FaultKind::ImagesRot { .. }));
    let lost: Vec<(u64, Slot)> =
        lost.flat_map(|fault| fault.kind.members().into_iter().map(|slot| (fault.at_ns, slot))).collect();
    for (from, member) in lost {
        for _ in 0..3 {
            let at_ns = from + rng.between(1_000_000, election_ns * 6);
            faults.push(Fault { at_ns, lasting_ns: 1_000_000, kind: kinds::crash(member) });
            let at_ns = at_ns + rng.below(election_ns / 4);
            for other in kinds::all_but(member, members) {
                faults.push(Fault { at_ns, lasting_ns: 1_000_000, kind: kinds::crash(other) });
            }
        }
    }
    faults.sort_by_key(|fault| fault.at_ns);
}

/// Damages checkpoints of one to `most` members, and reboots those members: only a boot reads checkpoints.
fn rot_and_boot(
    rng: &mut Rng,
    scale: Scale,
    most: usize,
    during: RangeInclusive<u64>,
    rot: fn(Slot, u64) -> FaultKind,
    faults: &mut Vec<Fault>,
) {
    let hit = rng.between(1, most as u64) as usize;
    for member in rng.subset(scale.members, hit) {
        let at_ns = rng.between(*during.start(), *during.end());
        faults.push(Fault { at_ns, lasting_ns: 0, kind: rot(member, kinds::place(rng)) });
        let lasting_ns = rng.between(1_000_000, scale.election_ns);
        faults.push(Fault { at_ns: at_ns + 1, lasting_ns, kind: kinds::crash(member) });
    }
}
