//! Checkpoints: the log names only checkpoints that are complete on the disk, and a member removes nothing that its
//! next start could need (Raft paper, section 7).
use super::images::Images;
use crate::plan::machine::DISK_FLOOR_BYTES;
use detcd_core::{
    checkpoint::snap,
    wal::{CheckpointPosition, ReplayedWal},
};
use detcd_runtime_sim::{Slot, World, disk::DiskContents, observer};
use detcd_testkit::wal::{CHECKPOINTS, FOLDER, Record, has_entry, is_log, outline, read, records};
use std::collections::{BTreeMap, BTreeSet};

/// The checkpoints that must be there before the log that leads to the older one may go.
const KEPT: usize = 2;

pub struct Checkpoints {
    /// Also report broken causes, not only broken consequences.
    causes: bool,
    /// Checkpoints received from a leader, by member and index: no older data leads to them.
    jumped: BTreeSet<(Slot, u64)>,
    images: Images,
    /// The members whose disks have been full enough to give up the older checkpoint, with their checkpoints since.
    crowded: BTreeMap<Slot, BTreeSet<u64>>,
}

impl Checkpoints {
    pub fn new(causes: bool) -> Checkpoints {
        Checkpoints { causes, jumped: BTreeSet::new(), images: Images::default(), crowded: BTreeMap::new() }
    }

    fn note_usage(&mut self, member: Slot, world: &World) {
        let disk = world.disk(member);
        if disk.space.size.zip(disk.free_bytes()).is_some_and(|(size, free)| {
            disk.knobs.full || disk.space.was_crowded || size - free > DISK_FLOOR_BYTES / 2
        }) {
            self.crowded.insert(member, BTreeSet::new());
        }
    }

    fn appending(&mut self, member: Slot, bytes: &[u8], world: &mut World) {
        for (index, term) in records(bytes).iter().filter_map(Record::checkpoint) {
            self.crowded.entry(member).and_modify(|since| since.extend([index]));
            self.marking(member, index, term, world);
        }
    }

    /// Checks a checkpoint that the log is about to name.
    fn marking(&mut self, member: Slot, index: u64, term: u64, world: &mut World) {
        let disk = world.disk(member);
        let is_sound = disk.damaged().next().is_none();
        let leads = if is_sound && !self.jumped.iter().any(|(slot, _)| *slot == member) {
            has_entry(disk.cached(FOLDER), index, term)
        } else {
            // A damaged log may have led there or not.
            let log = if is_sound { outline(disk.cached(FOLDER)) } else { None };
            let log = log.or_else(|| read(disk.cached(FOLDER)).flatten());
            log.is_some_and(|log| log.entries.iter().any(|entry| (entry.index, entry.term) == (index, term)))
        };
        if !leads {
            self.jumped.insert((member, index));
        }
        let files: BTreeMap<&str, &[u8]> = disk
            .durable(CHECKPOINTS)
            .filter_map(|(name, bytes)| Some((name.rsplit('/').next()?, bytes)))
            .collect();
        let is_damaged = disk.damaged().any(|name| name.contains(&snap::image_name(index)));
        let wrong = match self.images.position(&files, index) {
            Err(why) => why,
            Ok(log_position) if (log_position.index, log_position.term) != (index, term) => {
                format!("it is of index {} and term {}", log_position.index, log_position.term)
            }
            Ok(_) if !files.contains_key(snap::file_name(term, index).as_str()) => {
                "the small file beside it is not safe".to_owned()
            }
            Ok(_) => return,
        };
        if !is_damaged {
            let who = member + 1;
            let text = format!("m{who} marks a checkpoint at index {index} of term {term}: {wrong}");
            world.report_violation("checkpoint-durable", text);
        }
    }

    /// Checks that a start is still possible after a file was removed.
    fn removed(&self, member: Slot, name: &str, world: &mut World) {
        let disk = world.disk(member);
        if outline(disk.cached(FOLDER)).is_some_and(|log| self.too_few_starts(member, &log, disk).is_none()) {
            return;
        }
        let Some(Some(log)) = read(disk.cached(FOLDER)) else { return };
        if let Some(indexes) = self.too_few_starts(member, &log, disk) {
            let text =
                format!("m{} removes {name}, and what is left to start from is {indexes:?}", member + 1);
            world.report_violation("forgets-safely", text);
        }
    }

    /// The checkpoints that the member can start from with this log, if they do not suffice.
    fn too_few_starts(&self, member: Slot, log: &ReplayedWal, disk: &DiskContents) -> Option<Vec<u64>> {
        if log.check_continues_from(CheckpointPosition::default()).is_ok() {
            return None;
        }
        let usable = log.committed_checkpoints().filter(|start| {
            let image = format!("{CHECKPOINTS}/{}", snap::image_name(start.index));
            start.index > 0 && disk.exists(&image) && log.check_continues_from(*start).is_ok()
        });
        let mut indexes: Vec<u64> = usable.map(|start| start.index).collect();
        indexes.sort_unstable();
        indexes.dedup();
        if indexes.len() >= KEPT {
            return None;
        }
        let checkpoints = disk.list(CHECKPOINTS);
        // Members rename damaged checkpoints, which leaves one less.
        let is_damaged =
            disk.damaged().next().is_some() || checkpoints.iter().any(|name| name.ends_with(".broken"));
        let has_jumped = matches!(indexes[..], [index] if self.jumped.contains(&(member, index)));
        let images = checkpoints.iter().filter(|name| name.ends_with(".db")).count();
        // A member without a checkpoint, or with only the first one from the leader, can get everything from there.
        let needed = match (is_damaged, images) {
            (true, 0 | 1) => 0,
            (true, _) => 1,
            (false, _)
                if has_jumped || self.crowded.get(&member).is_some_and(|since| since.len() <= KEPT) =>
            {
                1
            }
            (false, _) => KEPT,
        };
        (indexes.len() < needed).then_some(indexes)
    }
}

observer! {
    impl Observer for Checkpoints (&mut self, world) {
        Appending { member, name, bytes } if self.causes => {
            self.note_usage(member, world);
            if is_log(name) {
                self.appending(member, bytes, world);
            }
        }
        Removed { member, name } if self.causes => {
            self.note_usage(member, world);
            if name.ends_with(".wal") {
                self.removed(member, name, world);
            }
        }
    }
}
