//! The files that a member may keep: no temporary file, no image beside the backend, and nothing that its two newest
//! checkpoints replace.
//!
//! A crash can interrupt the removal of old files, and the next checkpoint makes up for it. So the rules for
//! checkpoints and segments follow from what the member did in its current life.
use super::Surplus;
use detcd_core::{checkpoint::snap, wal::SegmentName};
use detcd_runtime_sim::{Slot, disk::DiskContents, observer};
use detcd_testkit::{
    shared::Shared,
    wal::{self, Record},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default)]
pub struct Folders(Shared<BTreeMap<Slot, Life>>);

#[derive(Default)]
struct Life {
    /// The indexes of the checkpoints that the member has marked in its WAL.
    marks: BTreeSet<u64>,
    /// For each checkpoint with a file that was renamed into place, the size of `marks` at that time.
    named: BTreeMap<u64, usize>,

    /// After sending a snapshot, the member may retain its WAL for a while, even if the recipient has gone silent.
    has_sent_snapshot: bool,
    /// The log is shorter than before the member lost its state. Only the old segments show how long it was.
    lacks_tail: bool,
}

/// The index of the checkpoint that a file belongs to.
fn checkpoint_of(name: &str) -> Option<u64> {
    let image = name.strip_suffix(".sums").unwrap_or(name);
    snap::parse_image_name(image).or(snap::parse_name(name).map(|(_, index)| index))
}

impl Life {
    /// The older and the newer of the checkpoints that the member must keep, if it has marked both.
    fn kept(&self) -> Option<(u64, u64)> {
        let mut marks = self.marks.iter().rev().copied();
        let (newer, older) = (marks.next()?, marks.next()?);
        (!self.lacks_tail).then_some((older, newer))
    }

    fn surplus(&self, checkpoints: &[String], segments: &[String], catchup_entries: u64) -> Vec<Surplus> {
        let of_checkpoints = checkpoints.iter().filter_map(|name| {
            let what = self.fault_of_checkpoint(name)?;
            // A partly received snapshot is kept until a timeout, so that the next transfer can resume it.
            Some((snap::SNAP_DIR, name, what, name.contains("received")))
        });
        let of_log = segments.iter().filter_map(|name| {
            Some((
                wal::FOLDER,
                name,
                self.fault_of_segment(name, segments, catchup_entries)?,
                self.has_sent_snapshot,
            ))
        });
        let surplus = |(folder, name, what, has_timeout)| {
            let name = format!("{folder}/{name}");
            Surplus { text: format!("{name}, {what}"), name, has_timeout }
        };
        of_checkpoints.chain(of_log).map(surplus).collect()
    }

    fn fault_of_checkpoint(&self, name: &str) -> Option<&'static str> {
        if name.starts_with(snap::TEMP_PREFIX) {
            return Some("a temporary file");
        }
        let index = checkpoint_of(name)?;
        let named = self.named.get(&index);

        // A leader's snapshot can be obsolete on arrival. It is removed only at the next checkpoint.
        let is_late = named == Some(&self.marks.len());
        if self.kept().is_some_and(|(older, _)| index < older) && !is_late {
            Some("although it has two newer checkpoints")
        } else if name.contains(".db") {
            Some("an image beside the backend")
        } else {
            None
        }
    }

    fn fault_of_segment(&self, name: &str, all: &[String], catchup_entries: u64) -> Option<&'static str> {
        if name.ends_with(".tmp") {
            return Some("a temporary file");
        }
        let (segment, (older, newer)) = (SegmentName::parse(name)?, self.kept()?);
        let needed_from = older.min(newer.saturating_sub(catchup_entries));
        let mut others = all.iter().filter_map(|other| SegmentName::parse(other));
        others
            .any(|other| other.seq > segment.seq && other.first_index <= needed_from)
            .then_some("although its checkpoints replace every entry in it")
    }
}

impl Folders {
    pub(super) fn surplus(&self, member: Slot, disk: &DiskContents, catchup_entries: u64) -> Vec<Surplus> {
        let (checkpoints, segments) = (disk.list(snap::SNAP_DIR), disk.list(wal::FOLDER));
        self.edit(member, |life| life.surplus(&checkpoints, &segments, catchup_entries))
    }

    fn edit<T>(&self, member: Slot, edit: impl FnOnce(&mut Life) -> T) -> T {
        edit(self.0.lock().entry(member).or_default())
    }

    fn appending(&self, member: Slot, bytes: &[u8]) {
        for (index, _) in wal::records(bytes).iter().filter_map(Record::checkpoint) {
            // Every WAL begins with a mark at index 0, which has no checkpoint.
            if index > 0 {
                self.edit(member, |life| life.marks.insert(index));
            }
        }
    }

    fn renamed(&self, member: Slot, path: &str) {
        if let Some(index) = path.rsplit('/').next().and_then(checkpoint_of) {
            self.edit(member, |life| life.named.insert(index, life.marks.len()));
        }
    }
}

observer! {
    impl Observer for Folders (&mut self, _) {
        Booting { member } => { self.edit(member, |life| *life = Life::default()) }
        Appending { member, name, bytes } if wal::is_log(name) => { self.appending(member, bytes) }
        Renamed { member, name } => { self.renamed(member, name) }
        Noted { member, line } if line.contains("sending snapshot") => {
            self.edit(member, |life| life.has_sent_snapshot = true)
        }
        Noted { member, line } if line.contains("the log ends before the commit index") => {
            self.edit(member, |life| life.lacks_tail = true)
        }
        Noted { member, line } if line.contains("the log is whole again") => {
            self.edit(member, |life| life.lacks_tail = false)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(indexes: &[u64]) -> Vec<String> {
        indexes.iter().map(|index| snap::file_name(1, *index)).collect()
    }

    fn life(marks: &[u64]) -> Life {
        let named = marks.iter().enumerate().map(|(before, &index)| (index, before)).collect();
        Life { marks: marks.iter().copied().collect(), named, ..Life::default() }
    }

    #[test]
    fn two_checkpoints_stay_once_both_are_of_this_life() {
        assert_eq!(life(&[10, 20, 30]).surplus(&files(&[20, 30]), &[], 0), []);
        assert_eq!(life(&[10, 20, 30]).surplus(&files(&[10, 20, 30]), &[], 0).len(), 1);
        assert_eq!(life(&[30]).surplus(&files(&[10, 20, 30]), &[], 0), []);
    }

    #[test]
    fn temporary_files_and_images_must_go() {
        let names = ["tmp.received.1".to_owned(), "tmp.x".to_owned(), snap::image_name(10), "db".to_owned()];
        let found = life(&[10]).surplus(&names, &["x.wal.tmp".to_owned()], 0);
        let timeouts: Vec<bool> = found.iter().map(|surplus| surplus.has_timeout).collect();
        assert_eq!(timeouts, [true, false, false, false]);
    }

    #[test]
    fn the_log_stays_from_the_older_checkpoint_on_or_for_members_that_lag() {
        let name = |(seq, first_index)| SegmentName { seq, first_index }.file_name();
        let segments = [(0, 0), (1, 15), (2, 25)].map(name);
        assert_eq!(life(&[20, 30]).surplus(&[], &segments, 0).len(), 1);
        assert_eq!(life(&[20, 30]).surplus(&[], &segments[1..], 0), []);
        assert_eq!(life(&[20, 30]).surplus(&[], &segments, 16), []);
        assert_eq!(Life { lacks_tail: true, ..life(&[20, 30]) }.surplus(&[], &segments, 0), []);
    }
}
