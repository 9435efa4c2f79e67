//! Draws the parameters of each kind of fault.
use crate::plan::faults::{Extent, FaultKind, Shape};
use detcd_runtime_sim::{Latency, Rng, Slot, fuse::Effect, links::Weather};

/// Draws a fault for a cluster of this size.
pub type Draw = fn(&mut Rng, usize) -> FaultKind;

/// Every kind, and whether it makes sense in a cluster of one member. Some are listed twice to be more frequent.
pub const KINDS: [(Draw, bool); 35] = [
    (leadership_transfer, false),
    (leadership_transfer, false),
    (misrouted, false),
    (|rng, members| crash(rng.index(members)), true),
    (|rng, members| FaultKind::Crash { members: some_of(rng, members) }, false),
    (|rng, members| power_loss(rng.index(members)), true),
    (|rng, members| FaultKind::PowerLoss { members: some_of(rng, members), extent: Extent::Some }, false),
    (|_, members| blackout(members), true),
    (|rng, members| pause(rng.index(members)), true),
    (|rng, members| FaultKind::Pause { members: all_but(rng.index(members), members) }, false),
    (restart, true),
    (rolling_restart, false),
    (restart_storm, true),
    (fuse, true),
    (fuse, true),
    (|rng, members| partition(&some_of(rng, members), members), false),
    (bridge, false),
    (one_way_cut, false),
    (bad_weather, false),
    (flapping, false),
    (swizzle, false),
    (slow_link, false),
    (full_buffers, false),
    (half_open, false),
    (echo, false),
    (clock_step, true),
    (|rng, members| FaultKind::Freeze { member: rng.index(members), catches_up: rng.coin() }, true),
    (wall_clock_step, true),
    (slow_disk, true),
    (stuck_disk, true),
    (failing_syncs, true),
    (failing_writes, true),
    (|rng, members| FaultKind::FailingReads { member: rng.index(members), reboots: rng.permille(700) }, true),
    (|rng, members| power_loss(rng.index(members)), true),
    (|rng, members| partition(&some_of(rng, members), members), false),
];

pub fn crash(member: Slot) -> FaultKind {
    FaultKind::Crash { members: vec![member] }
}

pub fn power_loss(member: Slot) -> FaultKind {
    FaultKind::PowerLoss { members: vec![member], extent: Extent::One }
}

pub fn blackout(members: usize) -> FaultKind {
    FaultKind::PowerLoss { members: (0..members).collect(), extent: Extent::All }
}

pub fn pause(member: Slot) -> FaultKind {
    FaultKind::Pause { members: vec![member] }
}

fn restart(rng: &mut Rng, members: usize) -> FaultKind {
    let members = vec![rng.index(members)];
    FaultKind::Restart { members, pause_ns: 0, patience_ns: rng.between(1, 500) * 1_000_000 }
}

fn rolling_restart(rng: &mut Rng, members: usize) -> FaultKind {
    let first = rng.index(members);
    let members = (0..members).map(|i| (first + i) % members).collect();
    let (pause, patience) = (rng.between(1, 600), rng.between(1, 500));
    FaultKind::Restart { members, pause_ns: pause * 1_000_000, patience_ns: patience * 1_000_000 }
}

fn restart_storm(rng: &mut Rng, members: usize) -> FaultKind {
    let member = rng.index(members);
    let longest = *rng.pick(&[1_000_000, 10_000_000, 100_000_000]);
    let lives_ns = (0..rng.between(3, 12)).map(|_| rng.between(20_000, longest)).collect();
    FaultKind::RestartStorm { member, lives_ns, power: rng.permille(300) }
}

fn fuse(rng: &mut Rng, members: usize) -> FaultKind {
    let effect = *rng.pick(&[Effect::Append, Effect::Sync, Effect::Send]);
    let skip_max = *rng.pick(&[3, 30, 300]);
    let (member, skip) = (rng.index(members), rng.below(skip_max));
    FaultKind::Fuse { member, effect, skip, power: rng.coin(), from_boot: rng.coin() }
}

fn leadership_transfer(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::LeadershipTransfer { to: rng.index(members), dies: rng.coin() }
}

/// Separates the members of one side from all others.
pub fn partition(side: &[Slot], members: usize) -> FaultKind {
    FaultKind::Partition { shape: Shape::Halves, cuts: links_across(side, members).collect() }
}

fn bridge(rng: &mut Rng, members: usize) -> FaultKind {
    let bridge = rng.index(members);
    let side = some_of(rng, members);
    let cuts = links_across(&side, members).filter(|&(a, b)| a != bridge && b != bridge).collect();
    FaultKind::Partition { shape: Shape::Bridge, cuts }
}

/// Cuts one direction between a member and some or all of the others.
fn one_way_cut(rng: &mut Rng, members: usize) -> FaultKind {
    let (member, incoming) = (rng.index(members), rng.coin());
    let others = all_but(member, members);
    let count = rng.between(1, others.len() as u64) as usize;
    let link = |i: usize| if incoming { (others[i], member) } else { (member, others[i]) };
    let cuts = rng.subset(others.len(), count).into_iter().map(link).collect();
    FaultKind::Partition { shape: Shape::OneWay, cuts }
}

fn bad_weather(rng: &mut Rng, _: usize) -> FaultKind {
    let weather = Weather {
        latency: *rng.pick(&[
            Latency::new(100, 1_000, 100, 50_000),
            Latency::new(5_000, 30_000, 100, 200_000),
            Latency::new(100, 300, 300, 500_000),
        ]),
        loss_permille: *rng.pick(&[0, 50, 200, 500]),
        repeat_permille: *rng.pick(&[0, 100, 400]),
        in_order: rng.permille(300),
    };
    FaultKind::Weather { weather }
}

fn flapping(rng: &mut Rng, members: usize) -> FaultKind {
    let (a, b) = pair_of(rng, members);
    let longest = *rng.pick(&[2_000_000, 20_000_000, 200_000_000]);
    FaultKind::Flapping { a, b, down_ns: rng.between(100_000, longest), up_ns: rng.between(100_000, longest) }
}

fn swizzle(rng: &mut Rng, members: usize) -> FaultKind {
    let count = rng.between(1, members as u64) as usize;
    let some = rng.subset(members, count);
    FaultKind::Swizzle { clogged: rng.shuffled(some.clone()), unclogged: rng.shuffled(some), of: members }
}

pub fn slow_link(rng: &mut Rng, members: usize) -> FaultKind {
    let (from, to) = pair_of(rng, members);
    let slowest = *rng.pick(&[20, 150, 1_000]);
    let slowness_ns = rng.between(1, slowest) * 1_000_000;
    FaultKind::SlowLink { from, to, both_ways: rng.coin(), slowness_ns }
}

fn full_buffers(rng: &mut Rng, members: usize) -> FaultKind {
    let (member, window) = (rng.index(members), rng.between(1, 4) as u32);
    FaultKind::FullBuffers { member, others: all_but(member, members), window, incoming: rng.coin() }
}

fn half_open(rng: &mut Rng, members: usize) -> FaultKind {
    let (noticing, other) = pair_of(rng, members);
    FaultKind::HalfOpen { noticing, other }
}

fn echo(rng: &mut Rng, members: usize) -> FaultKind {
    let (from, to) = pair_of(rng, members);
    let links = match rng.below(3) {
        0 => vec![(from, to)],
        1 => vec![(from, to), (to, from)],
        _ => all_but(to, members).into_iter().map(|other| (other, to)).collect(),
    };
    FaultKind::Echo { links }
}

fn misrouted(rng: &mut Rng, members: usize) -> FaultKind {
    let (from, to) = pair_of(rng, members);
    let others: Vec<Slot> = (0..members).filter(|&slot| slot != from && slot != to).collect();
    if others.is_empty() {
        return FaultKind::Partition { shape: Shape::OneWay, cuts: vec![(from, to)] };
    }
    FaultKind::Misrouted { from, to, stray: *rng.pick(&others) }
}

fn clock_step(rng: &mut Rng, members: usize) -> FaultKind {
    let ms_max = *rng.pick(&[50, 1_000, 10_000]);
    let by_ns = rng.between(1, ms_max) * 1_000_000;
    FaultKind::StepForward { member: rng.index(members), by_ns }
}

fn wall_clock_step(rng: &mut Rng, members: usize) -> FaultKind {
    let by_ms = rng.between(1, 7_200_000) as i64 - 3_600_000;
    FaultKind::StepWall { member: rng.index(members), by_ns: by_ms * 1_000_000 }
}

fn slow_disk(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::SlowDisk { member: rng.index(members), slowness: *rng.pick(&[5, 30, 200]) }
}

fn stuck_disk(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::StuckDisk { member: rng.index(members), for_ns: rng.between(10, 1_500) * 1_000_000 }
}

fn failing_syncs(rng: &mut Rng, members: usize) -> FaultKind {
    let (member, permille) = (rng.index(members), *rng.pick(&[100, 500, 1000]));
    FaultKind::FailingSyncs { member, permille, stay_readable: rng.coin() }
}

fn failing_writes(rng: &mut Rng, members: usize) -> FaultKind {
    let (member, full) = (rng.index(members), rng.coin());
    FaultKind::FailingWrites { member, full, permille: *rng.pick(&[100, 500, 1000]) }
}

/// The `place` of damage to a disk.
pub fn place(rng: &mut Rng) -> u64 {
    rng.u64() >> 1
}

pub fn all_but(member: Slot, members: usize) -> Vec<Slot> {
    (0..members).filter(|&other| other != member).collect()
}

/// The links between one side and all other members, in both directions.
fn links_across(side: &[Slot], members: usize) -> impl Iterator<Item = (Slot, Slot)> {
    let links = (0..members).flat_map(move |a| (0..members).map(move |b| (a, b)));
    links.filter(|(a, b)| side.contains(a) != side.contains(b))
}

/// Two different members.
fn pair_of(rng: &mut Rng, members: usize) -> (Slot, Slot) {
    let a = rng.index(members);
    let b = (a + 1 + rng.index(members.saturating_sub(1).max(1))) % members;
    (a, b)
}

/// Some members, but neither none nor all if there is a choice.
fn some_of(rng: &mut Rng, members: usize) -> Vec<Slot> {
    let k = rng.between(1, members.saturating_sub(1).max(1) as u64) as usize;
    rng.subset(members, k)
}
