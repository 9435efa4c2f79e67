//! Draws corruption that a member could mistake for valid data: flipped bits in each kind of field, and in mmapped
//! pages.
use super::{Scale, kinds};
use crate::plan::{
    Plan,
    faults::{Fault, FaultKind, Field},
};
use detcd_runtime_sim::{Concern, Rng, Slot};
use detcd_testkit::origin::plan::Origin;

/// Thousandths of the plans that get flipped bits.
const FLIPS_PERMILLE: u64 = 150;

/// The fields with their weights. Lengths and types weigh most, because no checksum covers them.
const FIELDS: [(Field, u64); 22] = [
    (Field::Length, 20),
    (Field::PaddingSize, 3),
    (Field::Stamp, 4),
    (Field::Padding, 2),
    (Field::RecordType, 12),
    (Field::Checksum, 3),
    (Field::Framing, 4),
    (Field::EntryTerm, 3),
    (Field::EntryIndex, 3),
    (Field::EntryData, 3),
    (Field::HardState, 3),
    (Field::Metadata, 3),
    (Field::Mark, 3),
    (Field::MetaPage, 4),
    (Field::PageHeader, 4),
    (Field::Element, 4),
    (Field::Key, 4),
    (Field::Value, 4),
    (Field::Unused, 4),
    (Field::Sums, 4),
    (Field::SnapFile, 4),
    (Field::Leftover, 4),
];

pub fn add(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 300);
    if rng.permille(FLIPS_PERMILLE) {
        flip_bits(plan, rng);
    }
    change_pages(plan, &mut Rng::split(plan.seed, Concern::Plan, 301));
    plan.faults.sort_by_key(|fault| fault.at_ns);
}

/// Partitions a minority, so that every write needs the victim's acknowledgement. Then flips bits on the victim's disk
/// while the other up-to-date members are down. The lagging members can win an election only with the victim's vote.
fn flip_bits(plan: &mut Plan, rng: &mut Rng) {
    let Scale { members, storm_ns, election_ns } = Scale::of(plan);
    let order = rng.shuffled((0..members).collect::<Vec<Slot>>());
    let (member, others) = (order[0], &order[1..]);
    if has_other_damage(plan, member) {
        return;
    }
    let (lagging, away) = others.split_at(others.len() / 2);
    let mut at_ns = rng.between(storm_ns / 3, storm_ns * 2 / 3);
    if !lagging.is_empty() {
        let lag_ns = rng.between(election_ns, election_ns * 4).min(at_ns);
        let kind = kinds::partition(lagging, plan.settings.slots());
        plan.faults.push(Fault { at_ns: at_ns - lag_ns, lasting_ns: lag_ns, kind });
        let lasting_ns = rng.between(election_ns * 2, election_ns * 4);
        plan.faults.push(Fault { at_ns, lasting_ns, kind: FaultKind::Crash { members: away.to_vec() } });
    }
    for number in 0..rng.between(2, 10) {
        let field = match number {
            0 if rng.permille(300) => Field::Length,
            _ if plan.origin != Origin::New && rng.permille(350) => Field::Backend,
            _ => FIELDS[rng.weighted(&FIELDS.map(|(_, weight)| weight))].0,
        };
        let kind = FaultKind::FlippedBit { member, field, place: rng.below(1 << 48) };
        if at_ns < storm_ns {
            plan.faults.push(Fault { at_ns, lasting_ns: 0, kind });
        }
        // On most disks, this is enough time for a failed start and a retry.
        at_ns += rng.between(20_000_000, 20_000_000 + election_ns / 2);
    }
}

/// Whether the member's disk destroys data in another way. Two faults together could leave it nothing to start from.
fn has_other_damage(plan: &Plan, member: Slot) -> bool {
    let rots = |fault: &Fault| {
        matches!(fault.kind, FaultKind::ImageRot { .. } | FaultKind::ImagesRot { .. })
            && fault.kind.members() == [member]
    };
    plan.permanent.damaged.contains(&member) || plan.permanent.liar.is_some() || plan.faults.iter().any(rots)
}

/// Adds a fault that corrupts mmapped pages. Large values are mmapped in every plan.
fn change_pages(plan: &mut Plan, rng: &mut Rng) {
    let Scale { members, storm_ns, election_ns } = Scale::of(plan);
    let permille = match plan.large_permille {
        500.. => 600,
        300.. => 100,
        _ => 0,
    };
    if plan.settings.snapshot_count > 40 || !rng.permille(permille) {
        return;
    }
    // Most large values start near the top of a page, after the page header and their key.
    let bit = rng.between(8 * 256, 8 * 2048);
    // Without a reboot, the values that move to the member's next checkpoint are hit.
    let kind = FaultKind::ChangedPages { member: rng.index(members), bit, reboots: rng.permille(300) };
    let lasting_ns = rng.between(election_ns * 2, election_ns * 6);
    plan.faults.push(Fault { at_ns: rng.between(storm_ns / 8, storm_ns * 2 / 3), lasting_ns, kind });
}
