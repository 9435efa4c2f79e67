//! Replays WAL segments. Returns every record that was fsynced, and never a torn record.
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

/// Reads the member and cluster ID from the header of any segment. Does not verify the WAL.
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

/// Replays a WAL. Pass it the segments in order, then call `finish`.
#[derive(Debug, Default)]
pub struct Reader {
    /// The records replayed so far. `finish` fills in the `metadata` and `tail` fields.
    log: Replayed,
    metadata: Option<Metadata>,
    tail: Option<Tail>,
    /// Set when the commit index passes the last entry: the number of entries known to be committed before that. The
    /// log is truncated to this length, unless the next entry continues it without a gap.
    sure_entries: Option<usize>,
    crc: u32,
    /// The stamp of the last record read, which identifies the disk write that contained it.
    stamp: Stamp,
    /// The number of records read from the current segment.
    place: usize,
    /// The current segment has sequence number 0, so its CRC chain must start at zero.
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

    /// Reads one whole segment file. Only the last segment may end in a torn record.
    pub fn segment(&mut self, name: SegmentName, bytes: &[u8], is_last: bool) -> Result<(), Damage> {
        self.follows(name)?;
        self.records(name, bytes, |at| frame::decode(bytes, at), is_last)
    }

    /// Zero-copy variant of [`Reader::read_segment`]: entry payloads are slices of `bytes`.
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

    /// Replays the records of one segment. `decode` returns the frame at a byte offset.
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
                // Zeros mark the end of a preallocated file. If an earlier segment ends too soon, the next segment's
                // CRC reveals it.
                Frame::End if !is_last || tear::is_zero(bytes, at..bytes.len()) => break,
                Frame::End | Frame::Broken => Why::Frame,
            };
            let marks = self.log.snapshots.iter().map(|mark| mark.index);
            let known =
                [self.log.last_index(), self.log.hard_state.commit, name.first_index.saturating_sub(1)];
            let last_index = marks.chain(known).max().unwrap_or(0);
            let end = tear::End { at, write_start, stamp: self.stamp, crc: self.crc, last_index };
            // A segment header cannot be torn: it is fsynced before the file gets its final name.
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

    /// Whether a single flipped bit explains `damage`.
    pub fn is_one_bit(&self, damage: &Damage, bytes: &[u8]) -> bool {
        let at = usize::try_from(damage.offset);
        at.is_ok_and(|at| mend::mended(bytes, at, self.crc, self.expected()).is_some())
    }

    /// Returns the WAL's content, up to the damage if there was any. [`ReplayedWal::check_continues_from`] tells
    /// whether a member can start from it.
    pub fn finish(mut self) -> Result<Replayed, Damage> {
        self.drop_unsure();
        let tail = self.tail.unwrap_or_default();
        let damage = Damage { segment: tail.segment, offset: tail.good_bytes, why: Why::MetadataMissing };
        Ok(Replayed { metadata: self.metadata.ok_or(damage)?, tail, ..self.log })
    }

    /// The record type that must come next in a segment header: the previous segment's CRC, then the metadata. `None`
    /// after the header.
    fn expected(&self) -> Option<Kind> {
        [Kind::Crc, Kind::Metadata].get(self.place).copied()
    }

    fn record(&mut self, record: walpb::Record) -> Result<(), Why> {
        let kind = Kind::of(record.r#type);
        if kind.is_none() || self.expected().is_some_and(|expected| kind != Some(expected)) {
            return Err(Why::UnknownRecord(record.r#type));
        }
        if kind == Some(Kind::Crc) {
            // The first segment read may start with any CRC, because its predecessors may have been purged. Segment 0
            // has no predecessor.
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

    /// Decodes and applies a record whose checksum has been verified.
    fn content(&mut self, record: walpb::Record) -> Result<(), Why> {
        let data = record.data.unwrap_or_default();
        let decode = |error: prost::DecodeError| Why::Decode(alloc::format!("{error}"));
        match Kind::of(record.r#type) {
            Some(Kind::Metadata) => self.metadata(Metadata::decode(&data[..]).map_err(decode)?),
            Some(Kind::Entry) => {
                // Zero-copy: the entry's payload is a slice of the record's data.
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

    /// Applies a hard state record.
    ///
    /// The commit index passes the end of the log when a snapshot is installed, or when the disk has lost entries.
    /// Entries that were uncommitted until then may conflict with the snapshot, and must not count as committed if the
    /// snapshot is lost.
    fn state(&mut self, state: raftpb::HardState) {
        // Only `snapshot restore` (etcd's and ours) writes a vote in the bootstrap term, right after the entries that
        // add the members.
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
            // Each new segment repeats the hard state, so keep the count from its first occurrence.
            self.sure_entries.get_or_insert(usize::try_from(committed).unwrap_or(usize::MAX));
        }
        self.log.hard_state = state;
    }

    fn drop_unsure(&mut self) {
        if let Some(sure) = self.sure_entries.take() {
            self.log.entries.truncate(sure);
        }
    }

    /// Applies a checkpoint mark, and truncates the entries that conflict with it.
    ///
    /// A checkpoint covers only committed entries. If the log has a different term at the checkpoint's index, or an
    /// older term after it, the checkpoint is a snapshot from the leader, and no local entry from that index on was
    /// ever committed.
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

    /// Appends `entry`. Existing entries from its index on are truncated, as when a new leader overwrites a conflicting
    /// tail.
    fn entry(&mut self, entry: raftpb::Entry) -> Result<(), Why> {
        if entry.index > self.log.last_index().saturating_add(1) {
            self.drop_unsure();
        }
        // An entry without a gap means that the leader is resending what the disk lost, so no truncation is needed.
        self.sure_entries = None;
        if let (Some(first), Some(last)) = (self.log.entries.first(), self.log.entries.last()) {
            let (first, first_term, have) = (first.index, first.term, last.index);
            if entry.index > have.saturating_add(1) {
                // A gap in the indexes is legal only if a marked checkpoint covers the missing entries.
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
                // A member that lost its state restarts its log at index 1 or right after a snapshot. Any other entry
                // below `first`, or an entry of a later term, overwrites a conflicting tail that began in a purged
                // segment.
                let follows = |mark: &walpb::Snapshot| mark.index.checked_add(1) == Some(entry.index);
                let begins_again = entry.index < first
                    && entry.term <= first_term
                    && (entry.index == 1 || self.log.snapshots.iter().any(follows));
                if begins_again || (is_repeated && !self.bugs.has(SeededBug::VotePromiseForgotten)) {
                    // A leader never sends an entry that the member has, so the member must have lost its state.
                    // Remember the highest index that it may have acknowledged, until its log is that long again.
                    self.log.forgotten = self.log.forgotten.max(have);
                }
                self.log.entries.truncate(entry.index.saturating_sub(first) as usize);
            }
        }
        // Keep the entries of the bootstrap term: all of them are needed to recognize a restored cluster.
        if entry.index <= self.needed_from && entry.term > FOUNDING_TERM {
            self.log.entries.clear();
        }
        self.log.entries.push(entry);
        Ok(())
    }
}
