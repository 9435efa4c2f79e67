//! Encodes entries and hard states, and decides when a segment is full.
use super::{
    LearnerLimit, Replayed, SegmentName,
    frame::{self, Kind, Stamp},
    limits,
};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::{Message, etcdserverpb::Metadata, raftpb, walpb};

/// Room for all of a frame but the data of its entry, or for a hard state.
const FRAME_BYTES: usize = 96;

/// The writing end of the log. Everything saved between two calls of `take` is one write to the disk.
#[derive(Clone, Debug)]
pub struct Writer {
    metadata: Vec<u8>,
    state: raftpb::HardState,
    /// The last entry that a reader can find in the files: the next segment's name promises all up to it to earlier ones.
    /// Higher than necessary is safe, since segments are only removed later.
    last_index: u64,
    /// A limit of learners that is saved with the next hard state.
    limit: Option<LearnerLimit>,
    limited_upto: u64,
    segment: SegmentName,
    segment_bytes_max: u64,
    /// The length of the segment once everything taken so far is written, or the maximum if it is to end early.
    offset: u64,
    crc: u32,
    buffer: Vec<u8>,
    /// The number of the next write, for [`Stamp`](frame::Stamp); 0 in a replay of a version without stamps.
    write: u8,
    /// The bytes taken so far, in all segments.
    written: u64,
    /// Something was saved and not taken yet. A segment's head alone is not worth a write.
    dirty: bool,
    scratch: Vec<u8>,
}

impl Writer {
    /// A new log, its first segment's head still to be taken and written.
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
            write: Stamp::default().next_write(),
            written: 0,
            dirty: false,
            scratch: Vec::new(),
        };
        writer.head();
        writer.mark(&walpb::Snapshot::default());
        writer
    }

    /// Continues a log that was read back. A torn end must be cut from the file first.
    pub fn resume(log: &Replayed, segment_bytes_max: u64) -> Writer {
        let known = log.last_index().max(log.forgotten);
        Writer {
            metadata: log.metadata.encode_to_vec(),
            state: log.hard_state,
            last_index: log.starts().map(|start| start.index).fold(known, u64::max),
            limit: None,
            limited_upto: log.learner_limits.last().map_or(0, |limit| limit.upto),
            segment: log.tail.segment,
            segment_bytes_max,
            offset: log.tail.good_bytes,
            crc: log.tail.crc,
            buffer: Vec::new(),
            write: log.tail.stamp.next_write(),
            written: 0,
            dirty: false,
            scratch: Vec::new(),
        }
    }

    /// The entries come before the hard state, as in etcd.
    pub fn save(&mut self, entries: &[raftpb::Entry], state: Option<&raftpb::HardState>) {
        self.dirty |= !entries.is_empty() || state.is_some();
        // A buffer that grows with each entry is copied again and again.
        let data: usize = entries.iter().filter_map(|entry| entry.data.as_ref()).map(Bytes::len).sum();
        self.buffer.reserve(data + (entries.len() + 1) * FRAME_BYTES);
        for entry in entries {
            self.message(Kind::Entry, entry);
            self.last_index = entry.index;
        }
        if let Some(state) = state {
            self.state = *state;
            self.state();
        }
    }

    /// Notes that the learner addition at entry `upto` was applied under this limit. Call it in the order of the
    /// entries; limits that the log already has are ignored.
    pub fn set_learner_limit(&mut self, limit: LearnerLimit) {
        if limit.upto > self.limited_upto {
            self.limited_upto = limit.upto;
            self.limit = Some(limit);
        }
    }

    /// Makes the next write the last of its segment.
    pub fn cut_after_next_write(&mut self) {
        if self.offset > 0 {
            self.offset = self.offset.max(self.segment_bytes_max);
        }
    }

    /// Whether a limit is not in the log yet.
    pub fn has_unsaved_limit(&self) -> bool {
        self.limit.is_some()
    }

    /// Marks that a checkpoint is on disk. A mark counts only if a hard state saved before it commits its index.
    pub fn mark(&mut self, checkpoint: &walpb::Snapshot) {
        self.message(Kind::Snapshot, checkpoint);
        // An installed checkpoint may be ahead of all entries here.
        self.last_index = self.last_index.max(checkpoint.index);
        self.dirty = true;
    }

    /// Marks that an installed checkpoint replaces this log. With a hard state that commits its index, conflicting
    /// entries and those after them are dropped. Others stay, and a reader finds them.
    pub fn restore(&mut self, checkpoint: &walpb::Snapshot) {
        self.mark(checkpoint);
    }

    /// The bytes saved since this writer began, heads of segments included.
    pub fn written(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// The bytes saved since the last call, and their segment; none if nothing was saved.
    pub fn take(&mut self) -> Option<(SegmentName, Bytes)> {
        if self.limit.is_some() {
            self.state();
            self.dirty = true;
        }
        if !self.dirty {
            return None;
        }
        self.dirty = false;
        if self.write > 0 {
            frame::seal(&mut self.buffer);
            self.write = Stamp { write: self.write, is_last: true }.next_write();
        }
        let segment = self.segment;
        let bytes = Bytes::from(core::mem::take(&mut self.buffer));
        self.offset += bytes.len() as u64;
        self.written += bytes.len() as u64;
        if self.offset >= self.segment_bytes_max {
            self.cut();
        }
        Some((segment, bytes))
    }

    /// Starts the next segment. Its head waits in the buffer for the next save: until then the segment holds nothing
    /// that the log would miss.
    fn cut(&mut self) {
        self.segment = SegmentName { seq: self.segment.seq + 1, first_index: self.last_index + 1 };
        self.offset = 0;
        self.head();
        self.state();
    }

    /// Writes as etcd does. Call it before anything is saved.
    #[cfg(test)]
    pub fn without_stamps(mut self) -> Writer {
        self.write = 0;
        if !core::mem::take(&mut self.buffer).is_empty() {
            self.crc = 0;
            self.head();
            self.mark(&walpb::Snapshot::default());
        }
        self
    }

    /// A copy whose checksums do not depend on the entries. For a replay of this member, not for its log.
    pub fn without_sums(&self) -> Writer {
        // Most checksums take as many bytes as this one.
        let mut writer = Writer { crc: u32::MAX, buffer: Vec::new(), limit: None, ..self.clone() };
        // Between two writes, nothing but the head of a segment waits.
        if !self.buffer.is_empty() {
            writer.head();
            writer.state();
        }
        writer.limit = self.limit;
        writer
    }

    fn state(&mut self) {
        self.scratch.clear();
        limits::encode(&self.state, self.limit.take(), &mut self.scratch);
        self.record(Kind::State);
    }

    fn head(&mut self) {
        frame::encode(Kind::Crc, self.crc, None, self.write, &mut self.buffer);
        self.crc = frame::chain(self.crc, &self.metadata);
        frame::encode(Kind::Metadata, self.crc, Some(&self.metadata), self.write, &mut self.buffer);
    }

    fn message(&mut self, kind: Kind, message: &impl Message) {
        self.scratch.clear();
        message.encode(&mut self.scratch).expect("a Vec grows as needed");
        self.record(kind);
    }

    /// Saves the content of `scratch`.
    fn record(&mut self, kind: Kind) {
        self.crc = frame::chain(self.crc, &self.scratch);
        frame::encode(kind, self.crc, Some(&self.scratch), self.write, &mut self.buffer);
    }
}

crate::saved::saved!(struct Writer {
    metadata, state, last_index, limit, limited_upto, segment, segment_bytes_max, offset, crc, buffer, written, dirty;
    scratch
} since 2 { write });
