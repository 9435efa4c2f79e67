//! Replays WAL segments. Returns every record that was fsynced, and never a torn record.
#![deny(clippy::indexing_slicing)]
use super::{
    SegmentName, bit_flip,
    damage::{Damage, DamageReason},
    frame::{self, Frame, RecordType, WriteStamp},
    learner_limit,
    replayed::{BOOTSTRAP_TERM, CheckpointPosition, IndexGap, ReplayedWal, WalTail},
    torn_write,
};
use crate::{SeededBugs, seeded};
use bytes::Bytes;
use detcd_proto::{Message, etcdserverpb::Metadata, raftpb, walpb};

/// Reads the member and cluster ID from the header of any segment. Does not verify the WAL.
pub fn read_owner(segment_prefix: &[u8]) -> Option<Metadata> {
    let mut at = 0;
    while let Frame::Record { record, next, .. } = frame::decode(segment_prefix, at) {
        if RecordType::from_number(record.r#type) == Some(RecordType::Metadata) {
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
    wal: ReplayedWal,
    metadata: Option<Metadata>,
    tail: Option<WalTail>,
    /// Set when the commit index passes the last entry: the number of entries known to be committed before that. The
    /// log is truncated to this length, unless the next entry continues it without a gap.
    committed_prefix_len: Option<usize>,
    crc: u32,
    /// The stamp of the last record read, which identifies the disk write that contained it.
    stamp: WriteStamp,
    /// The number of records read from the current segment.
    records_in_segment: usize,
    /// The current segment has sequence number 0, so its CRC chain must start at zero.
    is_first_segment: bool,
    /// Entries before this index need not be kept.
    keep_from_index: u64,

    bugs: SeededBugs,
}

impl Reader {
    pub fn new(bugs: SeededBugs) -> Reader {
        Reader { bugs, ..Reader::default() }
    }

    /// Verifies the entries before `index` without keeping them, as if their segments were removed.
    pub fn keep_entries_from(self, index: u64) -> Reader {
        Reader { keep_from_index: index, ..self }
    }

    /// Reads one whole segment file. Only the last segment may end in a torn record.
    pub fn read_segment(&mut self, name: SegmentName, bytes: &[u8], is_last: bool) -> Result<(), Damage> {
        self.check_segment_sequence(name)?;
        self.read_records(name, bytes, |at| frame::decode(bytes, at), is_last)
    }

    /// Zero-copy variant of [`Reader::read_segment`]: entry payloads are slices of `bytes`.
    pub fn read_segment_zero_copy(
        &mut self,
        name: SegmentName,
        bytes: &Bytes,
        is_last: bool,
    ) -> Result<(), Damage> {
        self.check_segment_sequence(name)?;
        self.read_records(name, bytes, |at| frame::decode_shared(bytes, at), is_last)
    }

    fn check_segment_sequence(&self, name: SegmentName) -> Result<(), Damage> {
        if let Some(tail) = self.tail
            && name.seq != tail.segment.seq + 1
        {
            let reason = DamageReason::SegmentMissing { expected_seq: tail.segment.seq + 1 };
            return Err(Damage { segment: name, offset: 0, reason });
        }
        Ok(())
    }

    /// Replays the records of one segment. `decode` returns the frame at a byte offset.
    fn read_records(
        &mut self,
        name: SegmentName,
        bytes: &[u8],
        decode: impl Fn(usize) -> Frame,
        is_last: bool,
    ) -> Result<(), Damage> {
        let (mut end_offset, mut write_start_min, mut is_torn) = (0, 0, false);
        (self.records_in_segment, self.is_first_segment) = (0, name.seq == 0);
        let earlier_marks = self.wal.snapshots.iter().map(|mark| mark.index);
        self.wal.purgeable_marks.extend(earlier_marks.filter(|index| *index >= name.first_index));
        loop {
            let reason = match decode(end_offset) {
                Frame::Record { record, next, stamp } => match self.verify_and_apply_record(record) {
                    Ok(()) => {
                        (end_offset, self.stamp) = (next, stamp);
                        if stamp.may_end_write() {
                            write_start_min = next;
                        }
                        continue;
                    }
                    Err(reason) => reason,
                },
                // Zeros mark the end of a preallocated file. If an earlier segment ends too soon, the next segment's
                // CRC reveals it.
                Frame::End if !is_last || torn_write::is_zero(bytes, end_offset..bytes.len()) => break,
                Frame::End | Frame::Unreadable => DamageReason::UnreadableFrame,
            };
            let marks = self.wal.snapshots.iter().map(|mark| mark.index);
            let known =
                [self.wal.last_index(), self.wal.hard_state.commit, name.first_index.saturating_sub(1)];
            let last_index = marks.chain(known).max().unwrap_or(0);
            let end = torn_write::IntactPrefix {
                end_offset,
                write_start_min,
                stamp: self.stamp,
                crc: self.crc,
                last_index,
            };
            // A segment header cannot be torn: it is fsynced before the file gets its final name.
            is_torn = is_last
                && self.expected_header_record().is_none()
                && matches!(reason, DamageReason::UnreadableFrame | DamageReason::CrcMismatch)
                && torn_write::is_torn_write(bytes, &end, &[], self.bugs);
            if is_torn {
                break;
            }
            return Err(Damage { segment: name, offset: end_offset as u64, reason });
        }
        // Records appended behind half a header could not be read at the next start.
        let is_header_cut = is_last && self.metadata.is_some() && self.expected_header_record().is_some();
        if end_offset == 0 || is_header_cut {
            return Err(Damage {
                segment: name,
                offset: end_offset as u64,
                reason: DamageReason::UnreadableFrame,
            });
        }
        self.tail = Some(WalTail {
            segment: name,
            valid_bytes: end_offset as u64,
            trailing_bytes: (bytes.len() - end_offset) as u64,
            is_torn,
            crc: self.crc,
            stamp: self.stamp,
        });
        Ok(())
    }

    /// Whether a single flipped bit explains `damage`.
    pub fn is_single_bit_flip(&self, damage: &Damage, bytes: &[u8]) -> bool {
        let at = usize::try_from(damage.offset);
        at.is_ok_and(|at| {
            bit_flip::corrected_record(bytes, at, self.crc, self.expected_header_record()).is_some()
        })
    }

    /// Returns the WAL's content, up to the damage if there was any. [`ReplayedWal::check_continues_from`] tells
    /// whether a member can start from it.
    pub fn finish(mut self) -> Result<ReplayedWal, Damage> {
        self.truncate_to_committed_prefix();
        let tail = self.tail.unwrap_or_default();
        let damage =
            Damage { segment: tail.segment, offset: tail.valid_bytes, reason: DamageReason::MetadataMissing };
        Ok(ReplayedWal { metadata: self.metadata.ok_or(damage)?, tail, ..self.wal })
    }

    /// The record type that must come next in a segment header: the previous segment's CRC, then the metadata. `None`
    /// after the header.
    fn expected_header_record(&self) -> Option<RecordType> {
        [RecordType::Crc, RecordType::Metadata].get(self.records_in_segment).copied()
    }

    fn verify_and_apply_record(&mut self, record: walpb::Record) -> Result<(), DamageReason> {
        let kind = RecordType::from_number(record.r#type);
        if kind.is_none() || self.expected_header_record().is_some_and(|expected| kind != Some(expected)) {
            return Err(DamageReason::UnknownRecord(record.r#type));
        }
        if kind == Some(RecordType::Crc) {
            // The first segment read may start with any CRC, because its predecessors may have been purged. Segment 0
            // has no predecessor.
            if (self.crc != 0 || self.is_first_segment) && self.crc != record.crc {
                return Err(DamageReason::CrcMismatch);
            }
            self.crc = record.crc;
            self.records_in_segment += 1;
            return Ok(());
        }
        let crc = frame::chain(self.crc, record.data.as_deref().unwrap_or_default());
        if seeded!(record.crc != crc, self.bugs, CrcNotChained = false) {
            return Err(DamageReason::CrcMismatch);
        }
        let crc = record.crc;
        self.apply_record(record)?;
        self.crc = crc;
        self.records_in_segment += 1;
        Ok(())
    }

    /// Decodes and applies a record whose checksum has been verified.
    fn apply_record(&mut self, record: walpb::Record) -> Result<(), DamageReason> {
        let data = record.data.unwrap_or_default();
        let decode = |error: prost::DecodeError| DamageReason::UndecodableRecord(alloc::format!("{error}"));
        match RecordType::from_number(record.r#type) {
            Some(RecordType::Metadata) => self.metadata(Metadata::decode(&data[..]).map_err(decode)?),
            Some(RecordType::Entry) => {
                // Zero-copy: the entry's payload is a slice of the record's data.
                let entry = match frame::decode_entry_fast(&data) {
                    Some(entry) => entry,
                    None => raftpb::Entry::decode(data).map_err(decode)?,
                };
                if seeded!(bit_flip::is_plausible_entry(&entry), self.bugs, RecordTypeTrusted = true) {
                    self.append_entry(entry)
                } else {
                    Err(DamageReason::UnknownRecord(record.r#type))
                }
            }
            Some(RecordType::HardState) => {
                let fast_decoded = frame::decode_hard_state_fast(&data);
                let state =
                    fast_decoded.map_or_else(|| raftpb::HardState::decode(&data[..]), Ok).map_err(decode)?;
                let is_entry = !bit_flip::is_plausible_hard_state(&state)
                    || (fast_decoded.is_none() && bit_flip::has_payload(&data));
                if seeded!(is_entry, self.bugs, RecordTypeTrusted = false) {
                    return Err(DamageReason::UnknownRecord(record.r#type));
                }
                self.apply_hard_state(state);
                self.wal
                    .learner_limits
                    .extend(learner_limit::decode(&data).filter(|_| fast_decoded.is_none()));
                Ok(())
            }
            Some(RecordType::Snapshot) => {
                self.apply_checkpoint_mark(walpb::Snapshot::decode(&data[..]).map_err(decode)?);
                Ok(())
            }
            // Not simulated: a CRC record or an unknown type; `verify_and_apply_record` has handled both.
            Some(RecordType::Crc) | None => Ok(()),
        }
    }

    fn metadata(&mut self, found: Metadata) -> Result<(), DamageReason> {
        match &self.metadata {
            Some(known) if *known != found => Err(DamageReason::MetadataConflict),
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
    fn apply_hard_state(&mut self, state: raftpb::HardState) {
        // Only `snapshot restore` (etcd's and ours) writes a vote in the bootstrap term, right after the entries that
        // add the members.
        let is_conf_change =
            |entry: &raftpb::Entry| entry.r#type == raftpb::EntryType::EntryConfChange as i32;
        if state.term == BOOTSTRAP_TERM
            && state.vote != 0
            && self.wal.entries.first().is_some_and(|first| first.index == 1)
            && self.wal.entries.last().is_some_and(|last| last.index == state.commit)
            && self.wal.entries.iter().all(is_conf_change)
        {
            self.wal
                .restored_snapshot
                .get_or_insert(CheckpointPosition { index: state.commit, term: state.term });
        }
        if let (Some(first), Some(last)) = (self.wal.entries.first(), self.wal.entries.last())
            && state.commit > last.index
        {
            let committed = self.wal.hard_state.commit.saturating_add(1).saturating_sub(first.index);
            // Each new segment repeats the hard state, so keep the count from its first occurrence.
            self.committed_prefix_len.get_or_insert(usize::try_from(committed).unwrap_or(usize::MAX));
        }
        self.wal.hard_state = state;
    }

    fn truncate_to_committed_prefix(&mut self) {
        if let Some(committed_len) = self.committed_prefix_len.take() {
            self.wal.entries.truncate(committed_len);
        }
    }

    /// Applies a checkpoint mark, and truncates the entries that conflict with it.
    ///
    /// A checkpoint covers only committed entries. If the log has a different term at the checkpoint's index, or an
    /// older term after it, the checkpoint is a snapshot from the leader, and no local entry from that index on was
    /// ever committed.
    fn apply_checkpoint_mark(&mut self, mark: walpb::Snapshot) {
        if let Some(first) = self.wal.entries.first() {
            let conflicts = if mark.index < first.index {
                first.term < mark.term
            } else {
                let place = mark.index.checked_sub(first.index).and_then(|place| usize::try_from(place).ok());
                let existing_entry = place.and_then(|place| self.wal.entries.get(place));
                existing_entry.is_some_and(|existing_entry| existing_entry.term != mark.term)
            };
            if conflicts {
                self.wal.entries.truncate(mark.index.saturating_sub(first.index) as usize);
            }
        }
        self.wal.purgeable_marks.remove(&mark.index);
        self.wal.snapshots.push(mark);
    }

    /// Appends `entry`. Existing entries from its index on are truncated, as when a new leader overwrites a conflicting
    /// tail.
    fn append_entry(&mut self, entry: raftpb::Entry) -> Result<(), DamageReason> {
        if entry.index <= self.wal.highest_index {
            self.wal.overwritten_upto = self.wal.highest_index;
        }
        self.wal.highest_index = self.wal.highest_index.max(entry.index);
        if entry.index > self.wal.last_index().saturating_add(1) {
            self.truncate_to_committed_prefix();
        }
        // An entry without a gap means that the leader is resending what the disk lost, so no truncation is needed.
        self.committed_prefix_len = None;
        if let (Some(first), Some(last)) = (self.wal.entries.first(), self.wal.entries.last()) {
            let (first, first_term, last_index) = (first.index, first.term, last.index);
            if entry.index > last_index.saturating_add(1) {
                // A gap in the indexes is legal only if a marked checkpoint covers the missing entries.
                let found_index = entry.index;
                if !self.wal.snapshots.iter().any(|mark| mark.index.checked_add(1) == Some(found_index)) {
                    return Err(DamageReason::IndexGap { last_index, found_index });
                }
                self.wal.gap = Some(IndexGap { last_index, found_index });
                self.wal.entries.clear();
            } else {
                let place = entry.index.checked_sub(first).and_then(|place| usize::try_from(place).ok());
                let existing_entry = place.and_then(|place| self.wal.entries.get(place));
                let is_repeated =
                    existing_entry.is_some_and(|existing_entry| existing_entry.term == entry.term);
                // A member that lost its state restarts its log at index 1 or right after a snapshot. Any other entry
                // below `first`, or an entry of a later term, overwrites a conflicting tail that began in a purged
                // segment.
                let follows = |mark: &walpb::Snapshot| mark.index.checked_add(1) == Some(entry.index);
                let restarts_log = entry.index < first
                    && entry.term <= first_term
                    && (entry.index == 1 || self.wal.snapshots.iter().any(follows));
                if restarts_log || seeded!(is_repeated, self.bugs, VotePromiseForgotten = false) {
                    // A leader never sends an entry that the member has, so the member must have lost its state.
                    // Remember the highest index that it may have acknowledged, until its log is that long again.
                    self.wal.lost_upto_index = self.wal.lost_upto_index.max(last_index);
                }
                self.wal.entries.truncate(entry.index.saturating_sub(first) as usize);
            }
        }
        // Keep the entries of the bootstrap term: all of them are needed to recognize a restored cluster.
        if entry.index <= self.keep_from_index && entry.term > BOOTSTRAP_TERM {
            self.wal.entries.clear();
        }
        self.wal.entries.push(entry);
        Ok(())
    }
}
