//! Checkpoints: the WAL marks only states that are durable, and a member removes nothing that its next start could need
//! (Raft paper §7).
use super::images::Images;
use detcd_core::{
    checkpoint::snap,
    wal::{CheckpointPosition, ReplayedWal},
};
use detcd_runtime_sim::{Slot, World, disk::DiskContents, observer};
use detcd_testkit::wal::{CHECKPOINTS, FOLDER, Record, is_log, outline, position_of, read, records};

#[derive(Default)]
pub struct Checkpoints(Images);

fn durable<'a>(disk: &'a DiskContents, name: &str) -> Option<&'a [u8]> {
    disk.durable(CHECKPOINTS).find(|(path, _)| path.rsplit('/').next() == Some(name)).map(|(_, bytes)| bytes)
}

impl Checkpoints {
    /// Checks that a checkpoint is durable before the WAL refers to it.
    fn marking(&mut self, member: Slot, index: u64, term: u64, world: &mut World) {
        let disk = world.disk(member);
        let file = durable(disk, &snap::image_name(index)).or(durable(disk, snap::BACKEND_FILE));
        let wrong = match self.0.position(file.unwrap_or_default()) {
            Err(why) => why,
            Ok(at) if at.index < index || at.index == index && at.term != term => {
                format!("the backend is of index {} and term {}", at.index, at.term)
            }
            Ok(_) if durable(disk, &snap::file_name(term, index)).is_none() => {
                "the small file beside it is not safe".to_owned()
            }
            Ok(_) => return,
        };
        if !disk.damaged().any(|name| name.ends_with("db")) {
            world.report_violation(
                "checkpoint-durable",
                format!("m{} marks a checkpoint at index {index} of term {term}: {wrong}", member + 1),
            );
        }
    }
}

/// Checks that the member can still recover after a WAL segment was removed.
fn removed(member: Slot, name: &str, world: &mut World) {
    let disk = world.disk(member);
    let files = disk
        .durable(CHECKPOINTS)
        .filter(|(path, _)| path.ends_with("db") && !path.contains(snap::TEMP_PREFIX));
    let starts = Vec::from_iter(
        files.filter_map(|(_, file)| position_of(file)).chain([CheckpointPosition::default()]),
    );
    let can_start = |log: ReplayedWal| starts.iter().any(|start| log.check_continues_from(*start).is_ok());
    if !(disk.damaged().any(|name| name.contains("db"))
        || outline(disk.cached(FOLDER)).is_some_and(can_start)
        || read(disk.cached(FOLDER)).flatten().is_none_or(can_start))
    {
        world.report_violation(
            "forgets-safely",
            format!("m{} removes {name}, and its log continues none of {starts:?}", member + 1),
        );
    }
}

observer! {
    impl Observer for Checkpoints (&mut self, world) {
        Appending { member, name, bytes } if is_log(name) => {
            for (index, term) in records(bytes).iter().filter_map(Record::checkpoint) {
                self.marking(member, index, term, world);
            }
        }
        Removed { member, name } if name.ends_with(".wal") => { removed(member, name, world) }
    }
}
