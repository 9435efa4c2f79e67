//! Encodes entries and hard states, and decides when a segment is full.
use super::{
    LearnerLimit, ReplayedWal, SegmentName,
    frame::{self, RecordType, WriteStamp},
    learner_limit,
};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::{Message, etcdserverpb::Metadata, raftpb, walpb};

// Not in `Limits`: an estimate, which is compared with a limit.
/// Buffer space to reserve for a hard state frame, or for an entry frame excluding its payload.
const FRAME_OVERHEAD_BYTES: usize = 96;

/// Encodes WAL records into a buffer. Everything saved between two calls of `take_write` forms one disk write.
#[derive(Clone, Debug)]
pub struct Writer {
    metadata: Vec<u8>,
    state: raftpb::HardState,
    /// The last entry index that replay can find. The next segment is named after `last_index + 1`. Too high a value is
    /// safe: it only delays the purging of segments.
    last_index: u64,
    /// A learner limit to be saved with the next hard state.
    limit: Option<LearnerLimit>,
    limited_upto: u64,
    segment: SegmentName,
    segment_bytes_max: u64,
    /// The segment's length once all bytes from `take_write` are written. Raised to `segment_bytes_max` to force an
    /// early rotation.
    offset: u64,
    crc: u32,
    buffer: Vec<u8>,
    /// The sequence number that is stamped on the frames of the next write. 0 disables stamps, to replay a recording of
    /// a version without them.
    write: u8,
    /// The total bytes returned by `take_write`, across all segments.
    written: u64,
    /// The buffer has records for `take_write` to return. A segment header alone does not count: it is not worth a
    /// write.
    dirty: bool,
    scratch: Vec<u8>,
}

impl Writer {
    /// Starts a new WAL. The first segment's header is buffered for the first `take_write`.
    pub fn create(metadata: &Metadata, segment_bytes_max: u64) -> Writer {
        let mut writer = Writer {
            metadata: metadata.encode_to_vec(),
            state: raftpb::HardState::default(),
            last_index: 0,
            limit: None,
            limited_upto: 0,
            segment: SegmentName::default(),
            segment_bytes_max,
            offset: 0,
            crc: 0,
            buffer: Vec::new(),
            write: WriteStamp::default().next_write_seq(),
            written: 0,
            dirty: false,
            scratch: Vec::new(),
        };
        writer.write_segment_header();
        writer.mark_checkpoint(&walpb::Snapshot::default());
        writer
    }

    /// Continues a replayed WAL. The caller must truncate a torn tail first.
    pub fn resume(wal: &ReplayedWal, segment_bytes_max: u64) -> Writer {
        let highest_index = wal.last_index().max(wal.lost_upto_index);
        Writer {
            metadata: wal.metadata.encode_to_vec(),
            state: wal.hard_state,
            last_index: wal.committed_checkpoints().map(|start| start.index).fold(highest_index, u64::max),
            limit: None,
            limited_upto: wal.learner_limits.last().map_or(0, |limit| limit.upto),
            segment: wal.tail.segment,
            segment_bytes_max,
            offset: wal.tail.valid_bytes,
            crc: wal.tail.crc,
            buffer: Vec::new(),
            write: wal.tail.stamp.next_write_seq(),
            written: 0,
            dirty: false,
            scratch: Vec::new(),
        }
    }

    /// Buffers the entries, then the hard state, in the same order as etcd.
    pub fn save(&mut self, entries: &[raftpb::Entry], state: Option<&raftpb::HardState>) {
        self.dirty |= !entries.is_empty() || state.is_some();
        // Reserve once, to avoid reallocating the buffer as entries are appended.
        let data: usize = entries.iter().filter_map(|entry| entry.data.as_ref()).map(Bytes::len).sum();
        self.buffer.reserve(data + (entries.len() + 1) * FRAME_OVERHEAD_BYTES);
        for entry in entries {
            self.write_message(RecordType::Entry, entry);
            self.last_index = entry.index;
        }
        if let Some(state) = state {
            self.state = *state;
            self.state();
        }
    }

    /// Records the learner limit that applied to the learner added at index `limit.upto`. Call it in log order; limits
    /// that the WAL already has are ignored.
    pub fn set_learner_limit(&mut self, limit: LearnerLimit) {
        if limit.upto > self.limited_upto {
            self.limited_upto = limit.upto;
            self.limit = Some(limit);
        }
    }

    /// Makes the next write the last of its segment.
    pub fn rotate_after_next_write(&mut self) {
        if self.offset > 0 {
            self.offset = self.offset.max(self.segment_bytes_max);
        }
    }

    /// Whether a learner limit is waiting to be written to the WAL.
    pub fn has_unsaved_learner_limit(&self) -> bool {
        self.limit.is_some()
    }

    /// Buffers the mark which records that a checkpoint is on disk. The mark is valid only if an earlier hard state
    /// commits its index.
    pub fn mark_checkpoint(&mut self, checkpoint: &walpb::Snapshot) {
        self.write_message(RecordType::Snapshot, checkpoint);
        // A snapshot installed from the leader may be ahead of all local entries.
        self.last_index = self.last_index.max(checkpoint.index);
        self.dirty = true;
    }

    /// Buffers the mark of a snapshot installed from the leader. Once a hard state commits its index, replay drops the
    /// entries from the first conflict on, and keeps all other entries.
    pub fn mark_installed_snapshot(&mut self, checkpoint: &walpb::Snapshot) {
        self.mark_checkpoint(checkpoint);
    }

    /// The total bytes encoded by this writer, including segment headers.
    pub fn written(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Takes the bytes saved since the last call, with the segment to append them to. `None` if nothing was saved.
    pub fn take_write(&mut self) -> Option<(SegmentName, Bytes)> {
        if self.limit.is_some() {
            self.state();
            self.dirty = true;
        }
        if !self.dirty {
            return None;
        }
        self.dirty = false;
        if self.write > 0 {
            frame::seal_write(&mut self.buffer);
            self.write = WriteStamp { write_seq: self.write, is_last: true }.next_write_seq();
        }
        let segment = self.segment;
        let bytes = Bytes::from(core::mem::take(&mut self.buffer));
        self.offset += bytes.len() as u64;
        self.written += bytes.len() as u64;
        if self.offset >= self.segment_bytes_max {
            self.rotate_segment();
        }
        Some((segment, bytes))
    }

    /// Starts the next segment. Its header stays in the buffer until the next save, because it holds nothing that
    /// recovery needs.
    fn rotate_segment(&mut self) {
        self.segment = SegmentName { seq: self.segment.seq + 1, first_index: self.last_index + 1 };
        self.offset = 0;
        self.write_segment_header();
        self.state();
    }

    /// Disables write stamps, so the output matches etcd's. Call it before anything is saved.
    #[cfg(test)]
    pub fn without_stamps(mut self) -> Writer {
        self.write = 0;
        if !core::mem::take(&mut self.buffer).is_empty() {
            self.crc = 0;
            self.write_segment_header();
            self.mark_checkpoint(&walpb::Snapshot::default());
        }
        self
    }

    /// Returns a copy whose running checksum does not depend on earlier entries. Only for replaying a recording: its
    /// output does not continue the real WAL.
    pub fn without_checksums(&self) -> Writer {
        // As a varint, `u32::MAX` has the same length as most real checksums.
        let mut writer = Writer { crc: u32::MAX, buffer: Vec::new(), limit: None, ..self.clone() };
        // Between two writes, the buffer can hold only a segment header. Encode it again with the new checksum.
        if !self.buffer.is_empty() {
            writer.write_segment_header();
            writer.state();
        }
        // That may change the header's length, but the offsets of checkpoints count the real header.
        writer.written = self.written().saturating_sub(writer.buffer.len() as u64);
        writer.limit = self.limit;
        writer
    }

    fn state(&mut self) {
        self.scratch.clear();
        learner_limit::encode(&self.state, self.limit.take(), &mut self.scratch);
        self.write_record(RecordType::HardState);
    }

    fn write_segment_header(&mut self) {
        frame::encode(RecordType::Crc, self.crc, None, self.write, &mut self.buffer);
        self.crc = frame::chain(self.crc, &self.metadata);
        frame::encode(RecordType::Metadata, self.crc, Some(&self.metadata), self.write, &mut self.buffer);
    }

    fn write_message(&mut self, kind: RecordType, message: &impl Message) {
        self.scratch.clear();
        message.encode(&mut self.scratch).expect("a Vec grows as needed");
        self.write_record(kind);
    }

    /// Appends `scratch` to the buffer as one record, and advances the CRC chain.
    fn write_record(&mut self, kind: RecordType) {
        self.crc = frame::chain(self.crc, &self.scratch);
        frame::encode(kind, self.crc, Some(&self.scratch), self.write, &mut self.buffer);
    }
}

crate::saved::saved!(struct Writer {
    metadata, state, last_index, limit, limited_upto, segment, segment_bytes_max, offset, crc, buffer, written, dirty;
    scratch
} since 2 { write });
