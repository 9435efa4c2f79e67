//! A disk destroys fsynced data: a bit flips, or a write lands in the wrong place. Raft survives that on a minority of
//! disks only, so only members with permanent failures have such disks.
//!
//! This damage stays, and hits the data of an entry that is not the last record of its segment. `flips` hits every
//! other field.
use super::fields::{PAGE, STAMP};
use detcd_core::wal::CheckpointPosition;
use detcd_runtime_sim::{
    Slot, World,
    disk::{DiskContents, SECTOR},
};
use detcd_testkit::wal::{CHECKPOINTS, FOLDER, backend, entry_data, position_of, read};
use std::ops::Range;

pub const BACKEND: &str = "member/snap/db";

pub fn rot_log(world: &mut World, member: Slot, place: u64) {
    let Some(target) = target(world.disk(member), place) else { return };
    let data = &target.entries[(place / 7919) as usize % target.entries.len()];
    let at = data.start + (place / 104_729) as usize % data.len();
    let byte = target.bytes[at] ^ 1 << (place % 8);
    if world.disk_mut(member).damage(&target.name, at, &[byte]) {
        world.count("disk: bit flipped");
    }
}

pub fn misdirect_write(world: &mut World, member: Slot, place: u64) {
    let Some(target) = target(world.disk(member), place) else { return };
    let data = &target.entries[(place / 7919) as usize % target.entries.len()];
    let last = &target.bytes[target.end..];
    let len = last.len().min(target.end - data.start);
    let mut hit = target.bytes.clone();
    hit[data.start..][..len].copy_from_slice(&last[..len]);
    let sectors = hit.chunks(SECTOR).take(data.end.div_ceil(SECTOR)).skip(data.start / SECTOR);
    if sectors.into_iter().any(|sector| sector.iter().all(|byte| *byte == 0)) {
        // The last record has a hole from a power loss, and would make the entry look like a torn write.
        return;
    }
    if world.disk_mut(member).damage(&target.name, data.start, &last[..len]) {
        world.count("disk: write misdirected");
    }
}

/// Flips a bit in the backend file, if the member can recover from that. The member restarts immediately, because its
/// next purge would remove the WAL that recovery needs.
pub fn rot_backend(world: &mut World, member: Slot, place: u64) {
    let at = (place / 104_729) as usize % backend(world, member).len().max(1);
    if survives_damage(world.disk(member), at) && flip(world, member, at, place) && world.is_up(member) {
        world.crash(member);
        world.start(member);
    }
}

/// Flips a bit in every page after the meta pages. The member must rewrite the file, or exit on a corrupt value and
/// fetch the state from its leader.
pub fn rot_every_page(world: &mut World, member: Slot, place: u64) {
    if has_checksums(backend(world, member)) {
        for at in (2 * PAGE + (place / 8) as usize % PAGE..backend(world, member).len()).step_by(PAGE) {
            flip(world, member, at, place);
        }
    }
}

fn flip(world: &mut World, member: Slot, at: usize, bit: u64) -> bool {
    let byte = backend(world, member)[at] ^ 1 << (bit % 8);
    let is_flipped = world.disk_mut(member).damage(BACKEND, at, &[byte]);
    if is_flipped {
        world.count("disk: bit flipped in a checkpoint");
    }
    is_flipped
}

/// A restored backend file has no checksums until a member has committed to it.
fn has_checksums(file: &[u8]) -> bool {
    [0, PAGE].iter().all(|page| file.get(page + STAMP.start).is_some_and(|byte| *byte != 0))
}

/// Whether the member can recover all entries if byte `at` of its backend is corrupt: from a complete WAL, or from the
/// other meta page.
pub fn survives_damage(disk: &DiskContents, at: usize) -> bool {
    let file = disk.cached(CHECKPOINTS).find(|(name, file)| *name == BACKEND && has_checksums(file));
    let (Some((_, file)), Some(Some(log))) = (file, read(disk.cached(FOLDER))) else { return false };
    let start = if at < 2 * PAGE {
        let mut file = file.to_vec();
        file[at / PAGE * PAGE..][..PAGE].fill(0);
        position_of(&file)
    } else {
        Some(CheckpointPosition::default())
    };
    let has_entries = position_of(file).is_some_and(|position| position.index <= log.last_index());
    has_entries
        && !disk.damaged().any(|name| name == BACKEND)
        && start.is_some_and(|start| log.check_continues_from(start).is_ok())
}

/// A segment with the positions of its entries' data, except the last record.
struct Target {
    name: String,
    bytes: Vec<u8>,
    entries: Vec<Range<usize>>,
    /// The offset of the last record.
    end: usize,
}

/// Picks a segment with fsynced entries that are not its last record.
fn target(disk: &DiskContents, place: u64) -> Option<Target> {
    let targets = disk.durable(FOLDER).filter(|(name, _)| name.ends_with(".wal"));
    let mut targets: Vec<Target> = targets
        .filter_map(|(name, bytes)| {
            let (entries, end) = entry_data(bytes);
            let entries: Vec<_> =
                entries.into_iter().filter(|data| data.end <= end && !data.is_empty()).collect();
            let target = Target { name: name.to_owned(), bytes: bytes.to_vec(), entries, end };
            (!target.entries.is_empty()).then_some(target)
        })
        .collect();
    if targets.is_empty() {
        return None;
    }
    // The prime makes this choice independent of the position within the segment.
    let at = (place % 7919) as usize % targets.len();
    Some(targets.swap_remove(at))
}
