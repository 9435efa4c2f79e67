//! Chooses the faults of a run.
use super::{
    Fault, FaultKind, TriggeredFault, clock, clog, crash, damage, echo, failing_disk, flapping, full_buffers,
    fuse, half_open, leadership_transfer, misrouted, partition, pause, power, restart, restart_storm,
    slow_disk, slow_link, triggered, weather,
};
use detcd_runtime_sim::{Rng, Slot};
use std::ops::RangeInclusive;

/// Draws the particulars of a fault for a cluster of this size.
type Draw = fn(&mut Rng, usize) -> FaultKind;

/// Every kind, and whether it makes sense in a cluster of one member. Some are listed twice to be more frequent.
const KINDS: [(Draw, bool); 35] = [
    (leadership_transfer::to_one, false),
    (leadership_transfer::to_one, false),
    (misrouted::link, false),
    (crash::one, true),
    (crash::some, false),
    (power::one, true),
    (power::some, false),
    (power::all, true),
    (pause::one, true),
    (pause::all_but_one, false),
    (restart::one, true),
    (restart::rolling, false),
    (restart_storm::one, true),
    (fuse::one, true),
    (fuse::one, true),
    (partition::halves, false),
    (partition::bridge, false),
    (partition::one_way, false),
    (weather::burst, false),
    (flapping::link, false),
    (clog::swizzle, false),
    (slow_link::link, false),
    (full_buffers::of_one, false),
    (half_open::pair, false),
    (echo::burst, false),
    (clock::step, true),
    (clock::freeze, true),
    (clock::step_wall, true),
    (slow_disk::slow, true),
    (slow_disk::stuck, true),
    (failing_disk::syncs, true),
    (failing_disk::writes, true),
    (failing_disk::reads, true),
    (power::one, true),
    (partition::halves, false),
];

/// Draws a subset of the kinds, so that no kind hides another, then when and how often they happen.
pub fn draw(
    rng: &mut Rng,
    members: usize,
    storm_ns: u64,
    election_ns: u64,
) -> (Vec<Fault>, Vec<TriggeredFault>) {
    let possible: Vec<Draw> =
        KINDS.iter().filter(|(_, alone)| *alone || members > 1).map(|&(draw, _)| draw).collect();
    let kinds = rng.between(0, 4) as usize;
    let chosen = rng.subset(possible.len(), kinds.min(possible.len()));
    let mut faults = Vec::new();
    if !chosen.is_empty() {
        for _ in 0..rng.between(1, 10) {
            let draw = possible[*rng.pick(&chosen)];
            let at_ns = rng.below(storm_ns);
            // From a blink to several election timeouts.
            let lasting_ns = match rng.weighted(&[3, 4, 3]) {
                0 => rng.between(1, election_ns / 4),
                1 => rng.between(election_ns / 2, election_ns * 2),
                _ => rng.between(election_ns * 2, election_ns * 8),
            };
            faults.push(Fault { at_ns, lasting_ns, kind: draw(rng, members) });
        }
    }
    faults.sort_by_key(|fault| fault.at_ns);
    let triggered_faults = triggered::draw(rng, members, storm_ns, election_ns);
    (faults, triggered_faults)
}

/// Draws faults of checkpoints that no member may die of: a full disk for a while, or a flipped bit in the newest
/// checkpoint of some members. The one before it, or the log, stays sound.
pub fn draw_for_checkpoints(
    rng: &mut Rng,
    members: usize,
    storm_ns: u64,
    election_ns: u64,
    faults: &mut Vec<Fault>,
) {
    let (rots, fills) = (rng.permille(200), rng.permille(150));
    if rots {
        let during = storm_ns / 4..=storm_ns - 1;
        rot_and_boot(rng, members, members, during, election_ns, damage::image_rot, faults);
    }
    if fills {
        let lasting_ns = rng.between(election_ns, election_ns * 20);
        let kind = failing_disk::full_folder(rng, members);
        faults.push(Fault { at_ns: rng.below(storm_ns), lasting_ns, kind });
    }
    faults.sort_by_key(|fault| fault.at_ns);
}

/// Destroys every checkpoint of a minority, which then reboots. Only for runs without permanent failures.
pub fn lose_checkpoints(
    rng: &mut Rng,
    members: usize,
    storm_ns: u64,
    election_ns: u64,
    faults: &mut Vec<Fault>,
) {
    let minority = members.saturating_sub(1) / 2;
    if minority == 0 {
        return;
    }
    // Late enough for the log to be truncated behind a checkpoint.
    let during = storm_ns / 2..=storm_ns - 1;
    rot_and_boot(rng, members, minority, during, election_ns, damage::images_rot, faults);
    faults.sort_by_key(|fault| fault.at_ns);
}

/// Crashes the members that lost their checkpoints again before they have caught up, and then the others, which have to
/// elect a leader.
pub fn crash_while_recovering(rng: &mut Rng, members: usize, election_ns: u64, faults: &mut Vec<Fault>) {
    let lost = faults.iter().filter(|fault| matches!(fault.kind, FaultKind::ImagesRot(_)));
    let lost: Vec<(u64, Slot)> =
        lost.flat_map(|fault| fault.kind.members().into_iter().map(|slot| (fault.at_ns, slot))).collect();
    for (from, member) in lost {
        for _ in 0..3 {
            let at_ns = from + rng.between(1_000_000, election_ns * 6);
            faults.push(Fault { at_ns, lasting_ns: 1_000_000, kind: crash::of(member) });
            let at_ns = at_ns + rng.below(election_ns / 4);
            for other in (0..members).filter(|&other| other != member) {
                faults.push(Fault { at_ns, lasting_ns: 1_000_000, kind: crash::of(other) });
            }
        }
    }
    faults.sort_by_key(|fault| fault.at_ns);
}

/// Damages checkpoints of one to `most` members, and reboots those members: only a boot reads checkpoints.
fn rot_and_boot(
    rng: &mut Rng,
    members: usize,
    most: usize,
    during: RangeInclusive<u64>,
    election_ns: u64,
    rot: fn(&mut Rng, Slot) -> FaultKind,
    faults: &mut Vec<Fault>,
) {
    let hit = rng.between(1, most as u64) as usize;
    for member in rng.subset(members, hit) {
        let at_ns = rng.between(*during.start(), *during.end());
        faults.push(Fault { at_ns, lasting_ns: 0, kind: rot(rng, member) });
        let lasting_ns = rng.between(1_000_000, election_ns);
        faults.push(Fault { at_ns: at_ns + 1, lasting_ns, kind: crash::of(member) });
    }
}
