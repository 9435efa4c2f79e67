//! Disks that report errors: failing syncs, writes and reads, and no space left.
use super::{FaultKind, Injector};
use crate::check::invariants::CHECKPOINTS;
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingSyncs {
    member: Slot,
    permille: u64,
    /// Dropped pages stay readable until the process dies.
    stay_readable: bool,
}

impl fmt::Display for FailingSyncs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seen = if self.stay_readable { ", what they drop can still be read" } else { "" };
        write!(f, "m{}, {} in 1000{seen}", self.member + 1, self.permille)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingWrites {
    member: Slot,
    full: bool,
    permille: u64,
}

impl fmt::Display for FailingWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.full {
            write!(f, "m{}", self.member + 1)
        } else {
            write!(f, "m{}, {} in 1000", self.member + 1, self.permille)
        }
    }
}

pub fn syncs(rng: &mut Rng, members: usize) -> FaultKind {
    let (member, permille) = (rng.index(members), *rng.pick(&[100, 500, 1000]));
    FaultKind::FailingSyncs(FailingSyncs { member, permille, stay_readable: rng.coin() })
}

pub fn writes(rng: &mut Rng, members: usize) -> FaultKind {
    let (member, full) = (rng.index(members), rng.coin());
    FaultKind::FailingWrites(FailingWrites { member, full, permille: *rng.pick(&[100, 500, 1000]) })
}

/// Latent sector errors: a member cannot boot meanwhile, and ends if it has mapped a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingReads {
    member: Slot,
    /// Reboots the member, since only a boot reads the log.
    reboots: bool,
}

impl fmt::Display for FailingReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}{}", self.member + 1, if self.reboots { ", which boots again" } else { "" })
    }
}

pub fn reads(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::FailingReads(FailingReads { member: rng.index(members), reboots: rng.permille(700) })
}

impl Injector for FailingReads {
    fn name(&self) -> &'static str {
        "latent sector error"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.disk_mut(self.member).knobs.read_fails = true;
        if self.reboots {
            world.crash(self.member);
            world.start(self.member);
        } else {
            world.lose_mapped_page(self.member);
        }
    }
    fn end(&self, world: &mut World) {
        world.disk_mut(self.member).knobs.read_fails = false;
        world.start(self.member);
    }
}

/// Checkpoints are on a disk of their own, which is full.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullFolder {
    member: Slot,
}

impl fmt::Display for FullFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.member + 1)
    }
}

pub fn full_folder(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::FullFolder(FullFolder { member: rng.index(members) })
}

impl Injector for FullFolder {
    fn name(&self) -> &'static str {
        "full disk for checkpoints"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.disk_mut(self.member).knobs.full_folder = Some(CHECKPOINTS.to_owned());
    }
    fn end(&self, world: &mut World) {
        world.disk_mut(self.member).knobs.full_folder = None;
    }
}

pub fn mend(world: &mut World, member: Slot) {
    let knobs = &mut world.disk_mut(member).knobs;
    knobs.sync_fails_permille = 0;
    knobs.append_fails_permille = 0;
    knobs.full = false;
    knobs.full_folder = None;
    knobs.read_fails = false;
}

impl Injector for FailingSyncs {
    fn name(&self) -> &'static str {
        "failing syncs"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        let knobs = &mut world.disk_mut(self.member).knobs;
        knobs.sync_fails_permille = self.permille;
        knobs.dropped_stay_readable = self.stay_readable;
    }
    fn end(&self, world: &mut World) {
        world.disk_mut(self.member).knobs.sync_fails_permille = 0;
    }
}

impl Injector for FailingWrites {
    fn name(&self) -> &'static str {
        if self.full { "full disk" } else { "failing writes" }
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        let knobs = &mut world.disk_mut(self.member).knobs;
        if self.full {
            knobs.full = true;
        } else {
            knobs.append_fails_permille = self.permille;
        }
    }
    fn end(&self, world: &mut World) {
        let knobs = &mut world.disk_mut(self.member).knobs;
        knobs.full = false;
        knobs.append_fails_permille = 0;
    }
}
