//! Begins and ends each kind of fault.
use super::{damage, flips};
use crate::plan::faults::FaultKind;
use detcd_runtime_sim::{Slot, World};
use detcd_testkit::wal::CHECKPOINTS;

/// Begins a fault that [`end`] will undo after `lasting_ns`.
pub fn begin(world: &mut World, kind: &FaultKind, lasting_ns: u64) {
    let (now, until) = (world.now(), world.now().saturating_add(lasting_ns));
    if let FaultKind::FullFolder { member }
    | FaultKind::OtherProgram { member, .. }
    | FaultKind::FailingWrites { member, full: true, .. } = *kind
    {
        world.disk_mut(member).space.was_crowded = true;
    }
    match *kind {
        FaultKind::Crash { ref members } => members.iter().for_each(|&member| world.crash(member)),
        FaultKind::PowerLoss { ref members, .. } => {
            members.iter().for_each(|&member| world.lose_power(member))
        }
        FaultKind::Pause { ref members } => members.iter().for_each(|&member| world.pause(member)),
        FaultKind::Restart { ref members, pause_ns, patience_ns } => {
            for (i, &member) in (0..).zip(members) {
                world.after(pause_ns * i, move |world| restart(world, member, patience_ns));
            }
        }
        FaultKind::RestartStorm { member, ref lives_ns, power } => {
            kill_repeatedly(world, member, power, lives_ns, until);
        }
        FaultKind::Fuse { member, effect, skip, power, from_boot } => {
            if from_boot {
                reboot(world, member);
            }
            world.light_fuse(member, effect, skip, power);
        }
        FaultKind::Partition { ref cuts, .. } => cuts.iter().for_each(|&(from, to)| world.cut(from, to)),
        FaultKind::Weather { weather } => world.links.set_weather(weather),
        FaultKind::Flapping { a, b, down_ns, up_ns } => flap(world, (a, b), down_ns, up_ns, until),
        FaultKind::Swizzle { ref clogged, ref unclogged, of } => {
            let gap_ns = lasting_ns / (2 * clogged.len() as u64 + 1);
            for (i, &member) in (0..).zip(clogged) {
                world.after(gap_ns * i, move |world| change_links(world, member, of, World::clog));
            }
            for (i, &member) in (0..).zip(unclogged) {
                let after_ns = lasting_ns / 2 + gap_ns * i;
                world.after(after_ns, move |world| change_links(world, member, of, World::unclog));
            }
        }
        FaultKind::SlowLink { from, to, both_ways, slowness_ns } => {
            set_slowness(world, (from, to), both_ways, slowness_ns);
        }
        FaultKind::FullBuffers { member, ref others, window, incoming } => {
            set_window(world, member, others, incoming, window);
        }
        FaultKind::HalfOpen { noticing, other } => world.cut_half_open(noticing, other),
        FaultKind::Echo { ref links } => links.iter().for_each(|&(from, to)| world.overhear(from, to)),
        FaultKind::Misrouted { from, to, stray } => world.links.of_mut(from, to).stray = Some(stray),
        FaultKind::LeadershipTransfer { to, dies } => {
            world.transfer_leadership(to);
            if dies {
                world.crash(to);
            }
        }
        FaultKind::StepForward { member, by_ns } => {
            world.set_clock(member, |clock, now| clock.step(now, by_ns))
        }
        FaultKind::Freeze { member, .. } => world.set_clock(member, |clock, now| clock.freeze(now)),
        FaultKind::StepWall { member, by_ns } => world.set_clock(member, |clock, _| clock.step_wall(by_ns)),
        FaultKind::SlowDisk { member, slowness } => world.disk_mut(member).knobs.slowness = slowness,
        FaultKind::StuckDisk { member, for_ns } => world.disk_mut(member).knobs.stuck_until_ns = now + for_ns,
        FaultKind::FailingSyncs { member, permille, stay_readable } => {
            let knobs = &mut world.disk_mut(member).knobs;
            knobs.sync_fails_permille = permille;
            knobs.dropped_stay_readable = stay_readable;
        }
        FaultKind::FailingWrites { member, full: true, .. } => world.disk_mut(member).knobs.full = true,
        FaultKind::FailingWrites { member, permille, .. } => {
            world.disk_mut(member).knobs.append_fails_permille = permille;
        }
        FaultKind::FailingReads { member, reboots } => {
            world.disk_mut(member).knobs.read_fails = true;
            if reboots { reboot(world, member) } else { world.lose_mapped_page(member) }
        }
        FaultKind::BitRot { member, place } => damage::rot_log(world, member, place),
        FaultKind::Misdirected { member, place } => damage::misdirect_write(world, member, place),
        FaultKind::ImageRot { member, place } => damage::rot_backend(world, member, place),
        FaultKind::ImagesRot { member, place } => damage::rot_every_page(world, member, place),
        FaultKind::FullFolder { member } => {
            world.disk_mut(member).knobs.full_folder = Some(CHECKPOINTS.to_owned());
        }
        FaultKind::OtherProgram { member, leaves_bytes } => {
            let disk = world.disk_mut(member);
            disk.space.foreign += disk.free_bytes().unwrap_or(0).saturating_sub(leaves_bytes);
        }
        FaultKind::LyingDisk { member } => world.disk_mut(member).knobs.sync_lies = true,
        FaultKind::FlippedBit { member, field, place } => {
            flips::flip_and_restart(world, member, field, place)
        }
        FaultKind::ChangedPages { member, bit, reboots } if !world.is_calm => {
            world.disk_mut(member).change_pages(Some(bit));
            if reboots {
                reboot(world, member);
            }
        }
        FaultKind::ChangedPages { .. } => {}
    }
}

/// Undoes what [`begin`] did, and nothing else.
pub fn end(world: &mut World, kind: &FaultKind) {
    match *kind {
        FaultKind::Crash { ref members } | FaultKind::PowerLoss { ref members, .. } => {
            members.iter().for_each(|&member| world.start(member));
        }
        FaultKind::Pause { ref members } => members.iter().for_each(|&member| world.resume(member)),
        FaultKind::Fuse { member, .. } => {
            world.put_out_fuse(member);
            world.start(member);
        }
        FaultKind::Partition { ref cuts, .. } => cuts.iter().for_each(|&(from, to)| world.mend(from, to)),
        FaultKind::Weather { .. } => world.links.set_weather(world.links.fine()),
        FaultKind::SlowLink { from, to, both_ways, .. } => set_slowness(world, (from, to), both_ways, 0),
        FaultKind::FullBuffers { member, ref others, incoming, .. } => {
            set_window(world, member, others, incoming, u32::MAX);
        }
        FaultKind::HalfOpen { noticing, other } => {
            world.mend(noticing, other);
            world.mend(other, noticing);
        }
        FaultKind::Echo { ref links } => {
            links.iter().for_each(|&(from, to)| world.repeat_overheard(from, to))
        }
        FaultKind::Misrouted { from, to, .. } => world.links.of_mut(from, to).stray = None,
        FaultKind::LeadershipTransfer { to, .. } => world.start(to),
        FaultKind::Freeze { member, catches_up } => {
            world.set_clock(member, |clock, now| clock.thaw(now, catches_up));
        }
        FaultKind::StepWall { member, by_ns } => world.set_clock(member, |clock, _| clock.step_wall(-by_ns)),
        FaultKind::SlowDisk { member, .. } => world.disk_mut(member).knobs.slowness = 1,
        FaultKind::StuckDisk { member, .. } => world.disk_mut(member).knobs.stuck_until_ns = 0,
        FaultKind::FailingSyncs { member, .. } => world.disk_mut(member).knobs.sync_fails_permille = 0,
        FaultKind::FailingWrites { member, .. } => {
            let knobs = &mut world.disk_mut(member).knobs;
            knobs.full = false;
            knobs.append_fails_permille = 0;
        }
        FaultKind::FailingReads { member, .. } => {
            world.disk_mut(member).knobs.read_fails = false;
            world.start(member);
        }
        FaultKind::FullFolder { member } => world.disk_mut(member).knobs.full_folder = None,
        FaultKind::OtherProgram { member, .. } => world.disk_mut(member).space.foreign = 0,
        FaultKind::LyingDisk { member } => {
            // Without a power loss, the lie would have no effect.
            if !world.is_calm {
                world.lose_power(member);
                world.start(member);
            }
            world.disk_mut(member).knobs.sync_lies = false;
        }
        FaultKind::ChangedPages { member, .. } => drop_changed_pages(world, member),
        // These faults end by themselves, or cannot be undone.
        FaultKind::Restart { .. }
        | FaultKind::RestartStorm { .. }
        | FaultKind::Flapping { .. }
        | FaultKind::Swizzle { .. }
        | FaultKind::StepForward { .. }
        | FaultKind::BitRot { .. }
        | FaultKind::Misdirected { .. }
        | FaultKind::ImageRot { .. }
        | FaultKind::ImagesRot { .. }
        | FaultKind::FlippedBit { .. } => {}
    }
}

/// Ends every fault of a member's disk.
pub fn heal_disk(world: &mut World, member: Slot) {
    let knobs = &mut world.disk_mut(member).knobs;
    knobs.sync_fails_permille = 0;
    knobs.append_fails_permille = 0;
    knobs.full = false;
    knobs.full_folder = None;
    knobs.read_fails = false;
    knobs.slowness = 1;
    knobs.stuck_until_ns = 0;
    knobs.sync_lies = false;
    world.disk_mut(member).space.foreign = 0;
    drop_changed_pages(world, member);
}

/// Restarts a member that has not noticed its changed pages yet: checkers could not read its state.
fn drop_changed_pages(world: &mut World, member: Slot) {
    world.disk_mut(member).change_pages(None);
    if world.disk(member).has_changed_pages() {
        reboot(world, member);
    }
}

fn reboot(world: &mut World, member: Slot) {
    world.crash(member);
    world.start(member);
}

/// Asks a member to shut down, and starts it again after `patience_ns`.
fn restart(world: &mut World, member: Slot, patience_ns: u64) {
    if world.is_calm {
        return;
    }
    world.stop(member);
    let (life, was_asked) = (world.life_of(member), world.is_stopping(member));
    world.after(patience_ns, move |world| {
        // After the storm, a member that was still booting and could not be asked is left alone. One that was asked may
        // be shutting down, and must be started again.
        if (was_asked || !world.is_calm) && world.life_of(member) == life {
            reboot(world, member);
        }
    });
}

/// Kills and restarts a member now, and again after each of `lives_ns`.
fn kill_repeatedly(world: &mut World, member: Slot, power: bool, lives_ns: &[u64], until: u64) {
    if world.is_calm || world.now() > until {
        return;
    }
    world.count("process: killed in a storm");
    if power {
        world.lose_power(member);
    } else {
        world.crash(member);
    }
    world.start(member);
    if let Some((&life_ns, rest)) = lives_ns.split_first() {
        let rest = rest.to_vec();
        world.after(life_ns, move |world| kill_repeatedly(world, member, power, &rest, until));
    }
}

/// Takes a link down and up again and again. It ends with the link up.
fn flap(world: &mut World, (a, b): (Slot, Slot), down_ns: u64, up_ns: u64, until: u64) {
    if world.is_calm || world.now() >= until {
        return;
    }
    world.count("net: link flapped");
    world.cut(a, b);
    world.cut(b, a);
    world.after(down_ns, move |world| {
        // The end of the storm has healed every link.
        if world.is_calm {
            return;
        }
        world.mend(a, b);
        world.mend(b, a);
        world.after(up_ns, move |world| flap(world, (a, b), down_ns, up_ns, until));
    });
}

/// Changes every link from and to a member, unless the storm is over.
fn change_links(world: &mut World, member: Slot, members: usize, change: fn(&mut World, Slot, Slot)) {
    if world.is_calm {
        return;
    }
    for other in (0..members).filter(|&other| other != member) {
        change(world, member, other);
        change(world, other, member);
    }
}

fn set_slowness(world: &mut World, (from, to): (Slot, Slot), both_ways: bool, slowness_ns: u64) {
    world.links.of_mut(from, to).slowness_ns = slowness_ns;
    if both_ways {
        world.links.of_mut(to, from).slowness_ns = slowness_ns;
    }
}

fn set_window(world: &mut World, member: Slot, others: &[Slot], incoming: bool, window: u32) {
    for &other in others {
        let (from, to) = if incoming { (other, member) } else { (member, other) };
        world.links.of_mut(from, to).window = window;
    }
}
