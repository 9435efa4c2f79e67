//! A disk destroys synced data: a bit flips, or a write lands in the wrong place. Raft survives that on a minority of
//! disks only, so only members with permanent failures have such disks.
//!
//! This damage stays, and hits the data of an entry that is not the last record of its segment. `flips` hits every other
//! field.
use detcd_core::checkpoint::snap;
use detcd_runtime_sim::{
    Slot, World,
    disk::{DiskContents, SECTOR},
};
use detcd_testkit::wal::{CHECKPOINTS, FOLDER, entry_data, read};
use std::{collections::BTreeSet, ops::Range};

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

pub fn rot_newest_checkpoint(world: &mut World, member: Slot, place: u64) {
    let disk = world.disk(member);
    let files = checkpoints(disk);
    let image = files.iter().rfind(|(name, bytes)| name.ends_with(".db") && !bytes.is_empty());
    let Some((image, _)) = image else { return };
    // The damage hits the image, or the checksums beside it.
    let sums = format!("{image}.sums");
    let of_sums = place.is_multiple_of(8);
    if !has_another_start(disk) || replaces_log(disk, &files, image) {
        // A member that loses the checkpoint from its leader has lost entries.
        return;
    }
    let Some((name, bytes)) =
        files.iter().find(|(name, _)| *name == if of_sums { sums.as_str() } else { image.as_str() })
    else {
        return;
    };
    flip(world, member, (name, bytes), place / 104_729, place / 8);
}

pub fn rot_every_checkpoint(world: &mut World, member: Slot, place: u64) {
    let files = checkpoints(world.disk(member));
    for (name, bytes) in files.iter().filter(|(name, _)| name.ends_with(".db")) {
        flip(world, member, (name, bytes), place / 8, place);
    }
}

/// Durable files of checkpoints, by name.
fn checkpoints(disk: &DiskContents) -> Vec<(String, Vec<u8>)> {
    disk.durable(CHECKPOINTS).map(|(name, bytes)| (name.to_owned(), bytes.to_vec())).collect()
}

/// Flips a bit. Both numbers wrap around; an empty file stays as it is.
fn flip(world: &mut World, member: Slot, (name, bytes): (&str, &[u8]), at: u64, bit: u64) {
    let at = at as usize % bytes.len().max(1);
    let Some(byte) = bytes.get(at) else { return };
    if world.disk_mut(member).damage(name, at, &[byte ^ 1 << (bit % 8)]) {
        world.count("disk: bit flipped in a checkpoint");
    }
}

/// Whether the member can start from an older checkpoint without losing entries. The log does not lead from older ones
/// to a checkpoint that came from the leader.
pub fn has_another_start(disk: &DiskContents) -> bool {
    // On a small disk, a purge that is not durable yet may have removed the way from an older checkpoint.
    let log = if disk.space.size.is_some() { read(disk.cached(FOLDER)) } else { read(disk.durable(FOLDER)) };
    let Some(Some(log)) = log else { return false };
    let usable = log.committed_checkpoints().filter(|start| {
        // A power loss can undo a part of a purge.
        let files = [snap::image_name(start.index), snap::checksums_name(start.index)];
        let is_whole = files.iter().all(|name| disk.exists(&format!("{CHECKPOINTS}/{name}")));
        log.check_continues_from(*start).is_ok() && (start.index == 0 || is_whole)
    });
    let usable: BTreeSet<u64> = usable.map(|start| start.index).collect();
    usable.len() > 1 && usable.last().is_some_and(|newest| log.last_index() >= *newest)
}

/// Whether the durable log lacks the last entry of this image: it came from the leader, and its mark may be on its way to
/// the disk.
fn replaces_log(disk: &DiskContents, files: &[(String, Vec<u8>)], image: &str) -> bool {
    let base = |name: &'_ str| name.rsplit('/').next().unwrap_or_default().to_owned();
    let index = snap::parse_image_name(&base(image));
    let mut named = files.iter().filter_map(|(name, _)| snap::parse_name(&base(name)));
    let Some((term, index)) = named.find(|(_, named)| Some(*named) == index) else { return false };
    let Some(Some(log)) = read(disk.durable(FOLDER)) else { return false };
    index > log.last_index() || log.entries.iter().any(|entry| entry.index == index && entry.term != term)
}

/// A segment with the positions of its entries' data, except the last record.
struct Target {
    name: String,
    bytes: Vec<u8>,
    entries: Vec<Range<usize>>,
    /// The offset of the last record.
    end: usize,
}

/// Picks a segment with synced entries that are not its last record.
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
