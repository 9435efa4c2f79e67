//! Scans damaged WAL segments for runs of intact records, at any offset and regardless of which member wrote them.
use super::{
    Damage, LearnerLimit, SegmentName,
    bit_flip::{self, CorrectedRecord},
    damage::DamageReason,
    frame::{self, Frame, FrameHeader, RecordType, SECTOR_BYTES, WORD_BYTES, WriteStamp},
    learner_limit, torn_write,
};
use alloc::{collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message,
    etcdserverpb::Metadata,
    raftpb::{Entry, HardState},
    walpb,
};

/// A byte offset in a segment. `segment` is an index into the list of scanned segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentPosition {
    pub segment: usize,
    pub offset: usize,
}

#[derive(Debug)]
pub enum RecordContent {
    Crc,
    Metadata(Metadata),
    Entry(Entry),
    HardState(HardState, Option<LearnerLimit>),
    CheckpointMark(walpb::Snapshot),
}

#[derive(Debug)]
pub struct Record {
    pub position: SegmentPosition,
    /// The length of the record's frame in bytes.
    pub len: usize,
    pub crc: u32,
    pub stamp: WriteStamp,
    pub content: RecordContent,
}

impl Record {
    pub fn end(&self) -> SegmentPosition {
        SegmentPosition { offset: self.position.offset + self.len, ..self.position }
    }
}

/// Consecutive WAL records from one writer: each record continues the CRC chain of the previous record.
#[derive(Debug, Default)]
pub struct RecordRun {
    /// The records in write order. Never empty.
    pub records: Vec<Record>,
    /// The first record follows a hole, so no checksum covers its payload.
    pub is_first_unverified: bool,
    /// The owner metadata, if the run contains a segment header whose CRC is plausible for that segment's sequence
    /// number.
    pub header: Option<Metadata>,
    /// The index of the preceding run, if only one record with a damaged body separates the two runs.
    pub preceding_run: Option<usize>,
    /// The length word after the run is zero, or the file ends there.
    pub is_followed_by_zeros: bool,
    /// The single-bit flips that were corrected. The affected records have their original content.
    pub corrected_bit_flips: Vec<Damage>,
    /// The offsets, within and after the run, at which the next record was expected but could not be read.
    pub damages: Vec<Damage>,
}

impl RecordRun {
    pub fn first(&self) -> &Record {
        self.records.first().expect("a run has a record")
    }

    pub fn last(&self) -> &Record {
        self.records.last().expect("a run has a record")
    }

    pub fn total_bytes(&self) -> usize {
        self.records.iter().map(|record| record.len).sum()
    }

    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.records.iter().filter_map(|record| {
            let RecordContent::Entry(entry) = &record.content else { return None };
            Some(entry)
        })
    }

    pub fn hard_states(&self) -> impl DoubleEndedIterator<Item = &HardState> {
        self.records.iter().filter_map(|record| {
            let RecordContent::HardState(state, _) = &record.content else { return None };
            Some(state)
        })
    }

    pub fn checkpoint_marks(&self) -> impl Iterator<Item = &walpb::Snapshot> {
        self.records.iter().filter_map(|record| {
            let RecordContent::CheckpointMark(mark) = &record.content else { return None };
            Some(mark)
        })
    }
}

/// Returns the runs of intact records in all segments, and any damage found at the start of a segment.
pub fn scan(segments: &[(SegmentName, Bytes)]) -> (Vec<RecordRun>, Vec<Damage>) {
    let (mut runs, mut damages) = (Vec::new(), Vec::new());
    for (segment, (name, bytes)) in segments.iter().enumerate() {
        let expected_seq = segment.checked_sub(1).map(|previous| segments[previous].0.seq + 1);
        let mut scan = SegmentScanner {
            segment,
            name: *name,
            bytes,
            runs: &mut runs,
            unverified_frames: BTreeMap::new(),
        };
        let (mut at, reason) = scan.read_first_run(expected_seq == Some(name.seq));
        let missing = expected_seq.filter(|seq| *seq != name.seq);
        let reason = missing.map(|expected_seq| DamageReason::SegmentMissing { expected_seq }).or(reason);
        damages.extend(reason.map(|reason| scan.damage_at(0, reason)));
        while let Some(end) = scan.next_run(at) {
            at = end;
        }
    }
    (runs, damages)
}

struct SegmentScanner<'a> {
    segment: usize,
    name: SegmentName,
    bytes: &'a Bytes,
    runs: &'a mut Vec<RecordRun>,
    /// Frames that belong to no run, keyed by the offset of the following frame. Their stored CRC can verify that
    /// following frame.
    unverified_frames: BTreeMap<usize, UnverifiedFrame>,
}

struct UnverifiedFrame {
    header: FrameHeader,
    /// The frame does not continue the previous frame's CRC, or its sector is known to be damaged.
    is_suspect: bool,
    /// The index of the run that ends right before this frame, in the sector that also stores this frame's CRC.
    preceding_run: Option<usize>,
}

impl SegmentScanner<'_> {
    /// Reads the run at the start of the segment. Returns the run's end offset, and any damage to the segment header.
    fn read_first_run(&mut self, has_previous: bool) -> (usize, Option<DamageReason>) {
        let previous = self.runs.last().map(|run| run.last().crc).filter(|_| has_previous);
        let expected = if self.name.seq == 0 { Some(0) } else { previous };
        let mended =
            expected.and_then(|crc| bit_flip::corrected_record(self.bytes, 0, crc, Some(RecordType::Crc)));
        let (crc, next) = match (&mended, FrameHeader::read(self.bytes, 0)) {
            (Some(mended), _) => (mended.record.crc, mended.next_offset),
            (None, Some(header)) if header.kind == RecordType::Crc => (header.crc, header.next_offset()),
            (None, _) => return (0, Some(DamageReason::UnreadableFrame)),
        };
        let (run, is_new) = self.find_or_create_run(crc);
        let record = self.make_record(0, next, crc, RecordContent::Crc);
        self.runs[run].records.push(record);
        if mended.is_some() {
            let damage = self.damage_at(0, DamageReason::CrcMismatch);
            self.runs[run].corrected_bit_flips.push(damage);
        }
        let count = self.runs[run].records.len();
        let end = self.extend_run(run, next, crc);
        let run = &mut self.runs[run];
        // Only the first segment starts the checksum at zero.
        let is_crc_plausible = (crc == 0) == (self.name.seq == 0);
        if let Some(Record { content: RecordContent::Metadata(metadata), .. }) = run.records.get(count)
            && is_crc_plausible
        {
            run.header = Some(*metadata);
        }
        (end, (!is_crc_plausible || is_new && has_previous).then_some(DamageReason::CrcMismatch))
    }

    /// Reads the next run at or after `from`, the end of the previous run. Returns the new run's end offset.
    fn next_run(&mut self, from: usize) -> Option<usize> {
        let position = SegmentPosition { segment: self.segment, offset: from };
        let ended_run = self.runs.iter().rposition(|run| run.last().end() == position);
        let mut at = from;
        while at < self.bytes.len() {
            if at.is_multiple_of(SECTOR_BYTES) && torn_write::is_zero(self.bytes, at..at + SECTOR_BYTES) {
                at += SECTOR_BYTES;
                continue;
            }
            if let Some(header) = FrameHeader::read(self.bytes, at) {
                let previous = self.unverified_frames.remove(&at);
                // If the previous run broke off within this sector, the sector is partly corrupt, and its other frames
                // are suspect too.
                let is_in_damaged_sector = at == from
                    || !from.is_multiple_of(SECTOR_BYTES) && from / SECTOR_BYTES == at / SECTOR_BYTES;
                let is_suspect = previous.is_some() || is_in_damaged_sector && ended_run.is_some();
                if let Some(previous) = previous
                    && let Ok(record) =
                        self.read_record(at, previous.header.crc, previous.header.kind == RecordType::Crc)
                {
                    return Some(self.start_run(&previous, record));
                }
                // The sector links two runs only if it holds a CRC or a request ID of the first run. The last few bytes of a
                // record can be the same in another cluster's WAL.
                let link_bytes = 4 * WORD_BYTES;
                let preceding_run = ended_run.filter(|_| {
                    at == from
                        && at.saturating_sub(link_bytes) / SECTOR_BYTES == (at + WORD_BYTES) / SECTOR_BYTES
                });
                self.unverified_frames
                    .insert(header.next_offset(), UnverifiedFrame { header, is_suspect, preceding_run });
            }
            at += WORD_BYTES;
        }
        None
    }

    /// Starts a run with `record`, which was verified against the CRC stored in `previous`. Returns the run's end
    /// offset.
    fn start_run(&mut self, previous: &UnverifiedFrame, record: Record) -> usize {
        let UnverifiedFrame { header, is_suspect, preceding_run } = previous;
        let (run, is_new) = self.find_or_create_run(header.crc);
        if is_new {
            // The payload of `previous` cannot be verified. But the two CRCs chain, so the sectors that store them
            // belong together: accept the payload if it lies within these sectors.
            let verified_sectors =
                [header.offset, record.position.offset].map(|at| (at + WORD_BYTES) / SECTOR_BYTES);
            let mut sectors = header.data.start / SECTOR_BYTES..header.data.end.div_ceil(SECTOR_BYTES);
            let is_intact = !is_suspect && sectors.all(|sector| verified_sectors.contains(&sector));
            let content = decode(header.kind as i64, self.bytes.slice(header.data.clone()), false);
            let first = content
                .filter(|_| is_intact)
                .map(|it| self.make_record(header.offset, header.next_offset(), header.crc, it));
            self.runs[run].is_first_unverified = first.is_some();
            self.runs[run].records.extend(first);
            self.runs[run].preceding_run = *preceding_run;
        }
        let (end, crc) = (record.end().offset, record.crc);
        self.runs[run].records.push(record);
        self.extend_run(run, end, crc)
    }

    /// Finds the longest run that ends with `crc`, or creates a run. Returns its index and whether it is new.
    fn find_or_create_run(&mut self, crc: u32) -> (usize, bool) {
        let ending = self.runs.iter().enumerate().filter(|(_, run)| crc != 0 && run.last().crc == crc);
        if let Some((run, _)) = ending.max_by_key(|(_, run)| run.records.len()) {
            return (run, false);
        }
        self.runs.push(RecordRun::default());
        (self.runs.len() - 1, true)
    }

    /// Appends records from offset `at` on to the run while they continue the CRC chain. Returns the offset after the
    /// last record.
    fn extend_run(&mut self, run: usize, mut at: usize, mut crc: u32) -> usize {
        loop {
            let is_after_crc = matches!(self.runs[run].last().content, RecordContent::Crc);
            self.runs[run].is_followed_by_zeros = torn_write::is_zero(self.bytes, at..at + WORD_BYTES);
            let record = match self.read_record(at, crc, is_after_crc) {
                Ok(record) => record,
                Err(_) if torn_write::is_zero(self.bytes, at..self.bytes.len()) => return at,
                Err(reason) => {
                    let damage = self.damage_at(at, reason);
                    let Some(record) = self.read_corrected_record(at, crc, is_after_crc) else {
                        self.runs[run].damages.push(damage);
                        return at;
                    };
                    self.runs[run].corrected_bit_flips.push(damage);
                    record
                }
            };
            (at, crc) = (record.end().offset, record.crc);
            self.runs[run].records.push(record);
        }
    }

    fn read_record(&self, at: usize, previous_crc: u32, is_after_crc: bool) -> Result<Record, DamageReason> {
        let Frame::Record { record, next, .. } = frame::decode_shared(self.bytes, at) else {
            return Err(DamageReason::UnreadableFrame);
        };
        let data = record.data.unwrap_or_default();
        if data.is_empty() || frame::chain(previous_crc, &data) != record.crc {
            return Err(DamageReason::CrcMismatch);
        }
        let content =
            decode(record.r#type, data, is_after_crc).ok_or(DamageReason::UnknownRecord(record.r#type))?;
        Ok(self.make_record(at, next, record.crc, content))
    }

    fn read_corrected_record(&self, at: usize, previous_crc: u32, is_after_crc: bool) -> Option<Record> {
        let CorrectedRecord { record, next_offset, .. } = bit_flip::corrected_record(
            self.bytes,
            at,
            previous_crc,
            is_after_crc.then_some(RecordType::Metadata),
        )?;
        // Larger damage can look like a single bit flip by chance, so reject the correction if the next frame is
        // corrupt too.
        let is_next_frame_valid = torn_write::is_zero(self.bytes, next_offset..next_offset + WORD_BYTES)
            || FrameHeader::read(self.bytes, next_offset).is_some()
            || bit_flip::corrected_record(self.bytes, next_offset, record.crc, None).is_some();
        // Not simulated: a corrected record without data, that is, a CRC record.
        let content = decode(record.r#type, record.data?, is_after_crc).filter(|_| is_next_frame_valid)?;
        Some(self.make_record(at, next_offset, record.crc, content))
    }

    fn make_record(&self, at: usize, next: usize, crc: u32, content: RecordContent) -> Record {
        let stamp = frame::word_at(self.bytes, at).and_then(frame::decode_length_word).unwrap_or_default().1;
        Record {
            position: SegmentPosition { segment: self.segment, offset: at },
            len: next - at,
            crc,
            stamp,
            content,
        }
    }

    fn damage_at(&self, at: usize, reason: DamageReason) -> Damage {
        Damage { segment: self.name, offset: at as u64, reason }
    }
}

/// Decodes a record's payload. `None` if it is invalid for the record type. A CRC record must be followed by metadata,
/// and metadata is valid nowhere else.
fn decode(kind: i64, data: Bytes, is_after_crc: bool) -> Option<RecordContent> {
    match RecordType::from_number(kind).filter(|kind| (*kind == RecordType::Metadata) == is_after_crc)? {
        RecordType::Crc => data.is_empty().then_some(RecordContent::Crc),
        RecordType::Metadata => Metadata::decode(data).ok().map(RecordContent::Metadata),
        RecordType::Entry => {
            let entry = frame::decode_entry_fast(&data).or_else(|| Entry::decode(data).ok());
            entry.filter(bit_flip::is_plausible_entry).map(RecordContent::Entry)
        }
        RecordType::HardState => {
            // Not simulated: a hard state record whose data does not decode.
            let state = HardState::decode(&data[..]).ok()?;
            let is_state = bit_flip::is_plausible_hard_state(&state) && !bit_flip::has_payload(&data);
            is_state.then(|| RecordContent::HardState(state, learner_limit::decode(&data)))
        }
        RecordType::Snapshot => walpb::Snapshot::decode(data).ok().map(RecordContent::CheckpointMark),
    }
}
