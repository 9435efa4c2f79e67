//! Flips a bit in a chosen field of a member's files, and restarts the member.
//!
//! If the member refuses to start, the bit is corrected, as if by an operator. So no member is lost, the fault fits any
//! cluster, and one run can try many bits. Damage to a checkpoint stays, since the member can rebuild its state.
use super::{
    damage::{BACKEND, survives_damage},
    fields::{self, Bits},
};
use crate::plan::faults::{Field, FileKind};
use detcd_core::checkpoint::snap;
use detcd_runtime_sim::{
    Event, Slot, World,
    disk::{DiskContents, Flip, SECTOR},
};
use detcd_testkit::wal::{CHECKPOINTS, FOLDER};

/// A bit of a file.
struct Target {
    name: String,
    at: usize,
    mask: u8,
    /// The byte with the bit flipped.
    byte: u8,
    /// The name of the counter for the part of the WAL that was hit.
    part: Option<&'static str>,
}

impl Target {
    fn new((name, bytes): (&str, &[u8]), bits: &Bits, place: &mut Place) -> Target {
        let (at, mask) = bits.pick(place.0);
        Target { name: name.to_owned(), at, mask, byte: bytes[at] ^ mask, part: None }
    }
}

/// A number from which several choices are derived. Drawing from a generator would shift the run's later random
/// choices.
struct Place(u64);

impl Place {
    fn below(&mut self, n: usize) -> usize {
        let chosen = self.0 % n as u64;
        self.0 /= n as u64;
        chosen as usize
    }

    fn take<T>(&mut self, mut all: Vec<T>) -> Option<T> {
        (!all.is_empty()).then(|| all.swap_remove(self.below(all.len())))
    }
}

pub fn flip_and_restart(world: &mut World, member: Slot, field: Field, place: u64) {
    let (disk, place) = (world.disk(member), &mut Place(place));
    // Until the member has booted, its WAL may have a torn tail. Afterwards, all durable data comes from completed
    // fsyncs.
    if !world.has_booted(member) || disk.knobs.sync_lies || disk.flipped().is_some() {
        return;
    }
    let target = if field.file() == FileKind::Log {
        in_log(disk, field, place)
    } else {
        beside_log(disk, field, place)
    };
    let Some(Target { name, at, mask, byte, part }) = target else { return };
    let is_flipped = if field.file() == FileKind::Image
        || matches!(field, Field::Sums | Field::SnapFile | Field::Backend)
    {
        world.disk_mut(member).damage(&name, at, &[byte])
    } else {
        let (changes_meaning, is_continued) = (field.has_meaning(), field == Field::Stamp);
        world
            .disk_mut(member)
            .flip(&name, Flip { at, mask, field: field.name(), changes_meaning, is_continued })
    };
    if is_flipped {
        let line = format!("m{}: bit {} of byte {at} flips in {name}", member + 1, mask.trailing_zeros());
        world.record(&Event::Harness { line: &line });
        [field.counted()].into_iter().chain(part).for_each(|what| world.count(what));
        world.crash(member);
        world.start(member);
    }
}

fn in_log(disk: &DiskContents, field: Field, place: &mut Place) -> Option<Target> {
    let mut segments: Vec<_> = disk.durable(FOLDER).filter(|(name, _)| name.ends_with(".wal")).collect();
    let last = segments.pop()?;
    // A quarter of the bits each is in an older segment and in the last write, if these have such a field.
    let part = place.below(4);
    let older = if part == 0 { place.take(segments) } else { None };
    let file = older.unwrap_or(last);
    let mut found = fields::of_segment(file.1, field);
    if part == 1 && found.iter().any(|field| field.is_in_last_write) {
        found.retain(|field| field.is_in_last_write);
    }
    let found = place.take(found)?;
    let part = match older {
        Some(_) => "flipped: in an older segment",
        None if found.is_in_last_write => "flipped: in the last write",
        None => "flipped: in the last segment",
    };
    let target = Target { part: Some(part), ..Target::new(file, &found.bits, place) };
    (!looks_torn(file.1, target.at, target.byte)).then_some(target)
}

/// Whether writing `byte` leaves the sector all zeros. A power loss can do the same, so no reader can recognize that as
/// corruption. Any other flipped bit can be told from a torn write, even in the last record.
fn looks_torn(segment: &[u8], at: usize, byte: u8) -> bool {
    let mut sector = segment.iter().enumerate().skip(at / SECTOR * SECTOR).take(SECTOR);
    byte == 0 && sector.all(|(other, byte)| other == at || *byte == 0)
}

fn beside_log(disk: &DiskContents, field: Field, place: &mut Place) -> Option<Target> {
    let files = || disk.durable(CHECKPOINTS).filter(|(_, bytes)| !bytes.is_empty());
    let newest = |suffix: &str| files().filter(|(name, _)| name.ends_with(suffix) && !is_draft(name)).last();
    let file = match field {
        Field::SnapFile => newest(".snap")?,

        Field::Leftover => {
            let all = files().chain(disk.durable(FOLDER).filter(|(_, bytes)| !bytes.is_empty()));
            place.take(
                all.filter(|(name, _)| name.ends_with(snap::BROKEN_SUFFIX) || is_draft(name)).collect(),
            )?
        }
        _ => newest(BACKEND)?,
    };
    let bits = match field {
        Field::SnapFile | Field::Leftover => Bits::all(0..file.1.len()),
        _ => place.take(fields::of_image(file.1, field))?,
    };
    Some(Target::new(file, &bits, place))
        .filter(|target| target.name != BACKEND || survives_damage(disk, target.at))
}

fn is_draft(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|name| name.starts_with(snap::TEMP_PREFIX))
}

/// Whether `why` names the file that currently has a flipped bit.
pub fn names_flip(world: &World, member: Slot, why: &str) -> bool {
    let name = world.disk(member).flipped().and_then(|(_, name)| name?.rsplit('/').next());
    name.is_some_and(|name| why.contains(name))
}

/// Corrects the flipped bit after the member has refused to start, and starts the member again.
pub fn correct_and_start(world: &mut World, member: Slot) {
    world.count("flipped: the member refuses to start");
    world.record(&Event::Harness { line: &format!("m{}: the flipped bit is corrected", member + 1) });
    world.disk_mut(member).correct_flip();
    world.after(1_000_000, move |world| world.start(member));
}

/// Called when the member has started despite a flipped bit.
pub fn accepted(world: &mut World, member: Slot, flip: Flip) {
    world.count("flipped: the member starts");
    let disk = world.disk_mut(member);
    if flip.is_continued { disk.keep_flip() } else { disk.correct_flip() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_flip_that_empties_its_sector_looks_torn() {
        let mut segment = vec![7; SECTOR];
        segment.extend([4, 0, 0, 0, 0, 0, 0, 0]);
        assert!(looks_torn(&segment, SECTOR, 0));
        assert!(!looks_torn(&segment, SECTOR, 5));
        assert!(!looks_torn(&segment, SECTOR - 1, 0));
    }
}
