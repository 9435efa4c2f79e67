//! Reads segments back: every record that was ever synced, and no torn one.
#![deny(clippy::indexing_slicing)]
use super::{
    SegmentName,
    damage::{Damage, Why},
    frame::{self, Frame, Kind, Stamp},
    limits, mend,
    replayed::{FOUNDING_TERM, Gap, Replayed, Start, Tail},
    tear,
};
use crate::{SeededBug, SeededBugs};
use bytes::Bytes;
use detcd_proto::{Message, etcdserverpb::Metadata, raftpb, walpb};

/// The owner of the log, from the beginning of any of its segments. Promises nothing about the rest of the log.
pub fn owner(beginning: &[u8]) -> Option<Metadata> {
    let mut at = 0;
    while let Frame::Record { record, next, .. } = frame::decode(beginning, at) {
        if Kind::of(record.r#type) == Some(Kind::Metadata) {
            return Metadata::decode(record.data.unwrap_or_default()).ok();
        }
        at = next;
    }
    None
}

/// Takes the segments in order; then `finish`.
#[derive(Debug, Default)]
pub struct Reader {
    /// Metadata and tail are set by `finish`.
    log: Replayed,
    metadata: Option<Metadata>,
    tail: Option<Tail>,
    /// The commit index has passed the end of the log: only so many entries stay, unless the next one
    /// follows the last.
    sure_entries: Option<usize>,
    crc: u32,
    /// The write of the last record.
    stamp: Stamp,
    /// The number of records of this segment so far.
    place: usize,
    /// The current segment is the first that the log ever had.
    is_first: bool,
    /// Entries before this index need not be kept.
    needed_from: u64,
    bugs: SeededBugs,
}

impl Reader {
    pub fn new(bugs: SeededBugs) -> Reader {
        Reader { bugs, ..Reader::default() }
    }

    /// Verifies the entries before `index` without keeping them, as if their segments were removed.
    pub fn keeping_from(self, index: u64) -> Reader {
        Reader { needed_from: index, ..self }
    }

    /// Reads one whole segment file. Only the last one may end in a torn record.
    pub fn segment(&mut self, name: SegmentName, bytes: &[u8], is_last: bool) -> Result<(), Damage> {
        self.follows(name)?;
        self.records(name, bytes, |at| frame::decode(bytes, at), is_last)
    }

    /// Like [`Reader::segment`], but the entries' data are parts of `bytes` instead of copies.
    pub fn shared_segment(&mut self, name: SegmentName, bytes: &Bytes, is_last: bool) -> Result<(), Damage> {
        self.follows(name)?;
        self.records(name, bytes, |at| frame::decode_shared(bytes, at), is_last)
    }

    fn follows(&self, name: SegmentName) -> Result<(), Damage> {
        if let Some(tail) = self.tail
            && name.seq != tail.segment.seq + 1
        {
            let why = Why::SegmentMissing { expected_seq: tail.segment.seq + 1 };
            return Err(Damage { segment: name, offset: 0, why });
        }
        Ok(())
    }

    /// `decode`: the frame at an offset of the segment.
    fn records(
        &mut self,
        name: SegmentName,
        bytes: &[u8],
        decode: impl Fn(usize) -> Frame,
        is_last: bool,
    ) -> Result<(), Damage> {
        let (mut at, mut write_start, mut torn) = (0, 0, false);
        (self.place, self.is_first) = (0, name.seq == 0);
        loop {
            let why = match decode(at) {
                Frame::Record { record, next, stamp } => match self.record(record) {
                    Ok(()) => {
                        (at, self.stamp) = (next, stamp);
                        if stamp.may_end_write() {
                            write_start = next;
                        }
                        continue;
                    }
                    Err(why) => why,
                },
                // Zeros of a preallocated file. An earlier segment is followed by the next one's checksum.
                Frame::End if !is_last || tear::is_zero(bytes, at..bytes.len()) => break,
                Frame::End | Frame::Broken => Why::Frame,
            };
            let marks = self.log.snapshots.iter().map(|mark| mark.index);
            let known =
                [self.log.last_index(), self.log.hard_state.commit, name.first_index.saturating_sub(1)];
            let last_index = marks.chain(known).max().unwrap_or(0);
            let end = tear::End { at, write_start, stamp: self.stamp, crc: self.crc, last_index };
            // A segment gets its name after its head is synced.
            torn = is_last
                && self.expected().is_none()
                && matches!(why, Why::Frame | Why::Crc)
                && tear::is_interrupted(bytes, &end, &[], self.bugs);
            if torn {
                break;
            }
            return Err(Damage { segment: name, offset: at as u64, why });
        }
        if at == 0 {
            return Err(Damage { segment: name, offset: 0, why: Why::Frame });
        }
        self.tail = Some(Tail {
            segment: name,
            good_bytes: at as u64,
            extra_bytes: (bytes.len() - at) as u64,
            torn,
            crc: self.crc,
            stamp: self.stamp,
        });
        Ok(())
    }

    /// Whether only one bit is wrong at a damaged place.
    pub fn is_one_bit(&self, damage: &Damage, bytes: &[u8]) -> bool {
        let at = usize::try_from(damage.offset);
        at.is_ok_and(|at| mend::mended(bytes, at, self.crc, self.expected()).is_some())
    }

    /// The content up to the damage, if there was any. [`Replayed::check`] tells whether a member can start from it.
    pub fn finish(mut self) -> Result<Replayed, Damage> {
        self.drop_unsure();
        let tail = self.tail.unwrap_or_default();
        let damage = Damage { segment: tail.segment, offset: tail.good_bytes, why: Why::MetadataMissing };
        Ok(Replayed { metadata: self.metadata.ok_or(damage)?, tail, ..self.log })
    }

    /// A segment begins with the checksum of the last one and the owner.
    fn expected(&self) -> Option<Kind> {
        [Kind::Crc, Kind::Metadata].get(self.place).copied()
    }

    fn record(&mut self, record: walpb::Record) -> Result<(), Why> {
        let kind = Kind::of(record.r#type);
        if kind.is_none() || self.expected().is_some_and(|expected| kind != Some(expected)) {
            return Err(Why::UnknownRecord(record.r#type));
        }
        if kind == Some(Kind::Crc) {
            // Segments before this one may have been removed, but not before the first.
            if (self.crc != 0 || self.is_first) && self.crc != record.crc {
                return Err(Why::Crc);
            }
            self.crc = record.crc;
            self.place += 1;
            return Ok(());
        }
        let crc = frame::chain(self.crc, record.data.as_deref().unwrap_or_default());
        if record.crc != crc && !self.bugs.has(SeededBug::CrcNotChained) {
            return Err(Why::Crc);
        }
        let crc = record.crc;
        self.content(record)?;
        self.crc = crc;
        self.place += 1;
        Ok(())
    }

    /// Takes in a record whose checksum is right.
    fn content(&mut self, record: walpb::Record) -> Result<(), Why> {
        let data = record.data.unwrap_or_default();
        let decode = |error: prost::DecodeError| Why::Decode(alloc::format!("{error}"));
        match Kind::of(record.r#type) {
            Some(Kind::Metadata) => self.metadata(Metadata::decode(&data[..]).map_err(decode)?),
            Some(Kind::Entry) => {
                // The entry's data are a part of the record's.
                let entry = match frame::usual_entry(&data) {
                    Some(entry) => entry,
                    None => raftpb::Entry::decode(data).map_err(decode)?,
                };
                if mend::is_entry(&entry) || self.bugs.has(SeededBug::RecordTypeTrusted) {
                    self.entry(entry)
                } else {
                    Err(Why::UnknownRecord(record.r#type))
                }
            }
            Some(Kind::State) => {
                let usual = frame::usual_state(&data);
                let state = usual.map_or_else(|| raftpb::HardState::decode(&data[..]), Ok).map_err(decode)?;
                let is_entry = !mend::is_state(&state) || (usual.is_none() && mend::has_payload(&data));
                if is_entry && !self.bugs.has(SeededBug::RecordTypeTrusted) {
                    return Err(Why::UnknownRecord(record.r#type));
                }
                self.state(state);
                self.log.learner_limits.extend(limits::decode(&data).filter(|_| usual.is_none()));
                Ok(())
            }
            Some(Kind::Snapshot) => {
                self.mark(walpb::Snapshot::decode(&data[..]).map_err(decode)?);
                Ok(())
            }
            Some(Kind::Crc) | None => Ok(()),
        }
    }

    fn metadata(&mut self, found: Metadata) -> Result<(), Why> {
        match &self.metadata {
            Some(known) if *known != found => Err(Why::MetadataConflict),
            _ => {
                self.metadata = Some(found);
                Ok(())
            }
        }
    }

    /// The commit index passes the end of the log when a snapshot is installed, or when the disk has lost
    /// entries. Entries not known to be committed until then may conflict with the snapshot, and must not count
    /// as committed if it is lost.
    fn state(&mut self, state: raftpb::HardState) {
        // `snapshot restore`, etcd's and this one, writes a vote in the founding term after the members. Nothing
        // else does.
        let names_members = |entry: &raftpb::Entry| entry.r#type == raftpb::EntryType::EntryConfChange as i32;
        if state.term == FOUNDING_TERM
            && state.vote != 0
            && self.log.entries.first().is_some_and(|first| first.index == 1)
            && self.log.entries.last().is_some_and(|last| last.index == state.commit)
            && self.log.entries.iter().all(names_members)
        {
            self.log.restored.get_or_insert(Start { index: state.commit, term: state.term });
        }
        if let (Some(first), Some(last)) = (self.log.entries.first(), self.log.entries.last())
            && state.commit > last.index
        {
            let committed = self.log.hard_state.commit.saturating_add(1).saturating_sub(first.index);
            // A new segment repeats the state: the first one counts.
            self.sure_entries.get_or_insert(usize::try_from(committed).unwrap_or(usize::MAX));
        }
        self.log.hard_state = state;
    }

    fn drop_unsure(&mut self) {
        if let Some(sure) = self.sure_entries.take() {
            self.log.entries.truncate(sure);
        }
    }

    /// A checkpoint's entries are committed. If the log has another term at the checkpoint's index, or an older term
    /// after it, the checkpoint is an installed one, and no entry from that index on was ever committed.
    fn mark(&mut self, mark: walpb::Snapshot) {
        if let Some(first) = self.log.entries.first() {
            let conflicts = if mark.index.checked_add(1) == Some(first.index) {
                first.term < mark.term
            } else {
                let place = mark.index.checked_sub(first.index).and_then(|place| usize::try_from(place).ok());
                let held = place.and_then(|place| self.log.entries.get(place));
                held.is_some_and(|held| held.term != mark.term)
            };
            if conflicts {
                self.log.entries.truncate(mark.index.saturating_sub(first.index) as usize);
            }
        }
        self.log.snapshots.push(mark);
    }

    /// Replaces this entry and everything after it: a new leader has overwritten a conflicting tail.
    fn entry(&mut self, entry: raftpb::Entry) -> Result<(), Why> {
        if entry.index > self.log.last_index().saturating_add(1) {
            self.drop_unsure();
        }
        // Otherwise the leader has sent again what the disk had lost.
        self.sure_entries = None;
        if let (Some(first), Some(last)) = (self.log.entries.first(), self.log.entries.last()) {
            let (first, first_term, have) = (first.index, first.term, last.index);
            if entry.index > have.saturating_add(1) {
                // Allowed after the mark of a checkpoint that holds the missing entries.
                let found = entry.index;
                if !self.log.snapshots.iter().any(|mark| mark.index.checked_add(1) == Some(found)) {
                    return Err(Why::Gap { have, found });
                }
                self.log.gap = Some(Gap { have, found });
                self.log.entries.clear();
            } else {
                let place = entry.index.checked_sub(first).and_then(|place| usize::try_from(place).ok());
                let held = place.and_then(|place| self.log.entries.get(place));
                let is_repeated = held.is_some_and(|held| held.term == entry.term);
                // A member without a state begins again at the first entry, or behind a snapshot. Any other entry
                // below the first, or one of a later term, replaces a conflicting tail that began in a removed segment.
                let follows = |mark: &walpb::Snapshot| mark.index.checked_add(1) == Some(entry.index);
                let begins_again = entry.index < first
                    && entry.term <= first_term
                    && (entry.index == 1 || self.log.snapshots.iter().any(follows));
                if begins_again || (is_repeated && !self.bugs.has(SeededBug::VotePromiseForgotten)) {
                    // A leader never sends an entry that the member has. So the member had lost its state, and it
                    // must remember what it may have acknowledged until it has as much again.
                    self.log.forgotten = self.log.forgotten.max(have);
                }
                self.log.entries.truncate(entry.index.saturating_sub(first) as usize);
            }
        }
        // A restored cluster is recognized by all entries of its founding term.
        if entry.index <= self.needed_from && entry.term > FOUNDING_TERM {
            self.log.entries.clear();
        }
        self.log.entries.push(entry);
        Ok(())
    }
}
