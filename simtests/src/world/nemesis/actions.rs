//! Carries out the actions of triggered faults.
use crate::plan::faults::{Action, neighbour};
use detcd_runtime_sim::{Event, Slot, World};

/// Carries out an action on a member. `leader` is the member that was last seen to lead.
pub fn perform(world: &mut World, action: Action, member: Slot, leader: Slot, lasting: u64) {
    if world.is_calm || action == Action::Nothing {
        return;
    }
    let line = format!("{action:?} of m{} for {} us", member + 1, lasting / 1000);
    world.record(&Event::Harness { line: &line });
    let all = 0..world.len();
    let others: Vec<Slot> = all.clone().filter(|&other| other != member).collect();
    match action {
        Action::Crash => {
            world.crash(member);
            world.after(lasting, move |world| restart(world, member));
        }
        Action::PowerLoss => {
            world.lose_power(member);
            world.after(lasting, move |world| restart(world, member));
        }
        Action::Blackout => {
            all.clone().for_each(|member| world.lose_power(member));
            world.after(lasting, move |world| all.for_each(|member| restart(world, member)));
        }
        Action::Reset => {
            world.lose_power(member);
            others.iter().for_each(|&other| world.crash(other));
            world.after(lasting, move |world| all.for_each(|member| restart(world, member)));
        }
        Action::Pause => {
            world.pause(member);
            world.after(lasting, move |world| world.resume(member));
        }
        Action::Isolate => isolate(world, member, others, lasting),
        Action::Pair => {
            let neighbour = neighbour(member, world.len());
            let others: Vec<Slot> = others.into_iter().filter(|&other| other != neighbour).collect();
            isolate(world, neighbour, others.clone(), lasting);
            isolate(world, member, others, lasting);
        }
        Action::Late => world.delay_delivery(lasting),
        Action::HoldDisks => {
            let until = world.now() + lasting;
            all.for_each(|member| world.disk_mut(member).knobs.stuck_until_ns = until);
        }
        Action::HoldOtherDisks => {
            let until = world.now() + lasting;
            others.iter().for_each(|&other| world.disk_mut(other).knobs.stuck_until_ns = until);
        }
        Action::Nothing => {}
        Action::LateInIsolation => {
            world.delay_delivery(lasting / 2);
            isolate(world, member, others, lasting);
        }
        Action::Stall => stall(world, member, member, lasting),
        Action::StallAndDepose => stall(world, member, leader, lasting),
        Action::Whisper | Action::Murmur | Action::Gasp => {
            let mut others = others;
            let reached = if action == Action::Whisper { 1 } else { others.len().div_ceil(2) };
            for _ in 0..reached.min(others.len()) {
                // Pick the member from the current time, because a random draw would shift all later draws.
                others.remove((world.now() / 1_000) as usize % others.len());
            }
            isolate(world, member, others, lasting);
            let dies = if action == Action::Gasp { 500_000 + world.now() % 8_000_000 } else { lasting / 2 };
            world.after(dies, move |world| {
                if !world.is_calm {
                    world.crash(member);
                }
            });
            world.after(lasting.max(dies + 1), move |world| restart(world, member));
        }
        Action::IsolateThenPowerLoss => {
            isolate(world, member, others, lasting);
            world.after(lasting / 2, move |world| {
                if !world.is_calm {
                    world.lose_power(member);
                }
            });
            world.after(lasting, move |world| restart(world, member));
        }
    }
}

/// Pauses `member`; soon after, partitions `outcast` for 1.5 times as long.
fn stall(world: &mut World, member: Slot, outcast: Slot, lasting: u64) {
    world.pause(member);
    world.after(lasting, move |world| world.resume(member));
    world.after(lasting / 20, move |world| {
        if !world.is_calm {
            let others = (0..world.len()).filter(|&other| other != outcast).collect();
            isolate(world, outcast, others, lasting + lasting / 2);
        }
    });
}

fn isolate(world: &mut World, member: Slot, others: Vec<Slot>, lasting: u64) {
    for &other in &others {
        world.cut(member, other);
        world.cut(other, member);
    }
    world.after(lasting, move |world| {
        for other in others {
            world.mend(member, other);
            world.mend(other, member);
        }
    });
}

/// Starts the member, except during an epilogue: a storm's timer can fire that late, and the epilogue controls which
/// members run.
fn restart(world: &mut World, member: Slot) {
    if !world.is_in_epilogue {
        world.start(member);
    }
}
