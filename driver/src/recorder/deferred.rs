//! Records that are too expensive to encode during a turn: states of the core, and their checksums. The data is
//! immutable and shared with the member.
use super::{
    format::{
        FORMAT_VERSION, GroupHeader, KIND_CHECKSUM, KIND_HEADER, KIND_STAGED_CHECKPOINT, KIND_STATE, MAGIC,
        record,
    },
    value_encoding,
};
use detcd_core::{
    Replica, View, crc32c,
    saved::{Redactor, Saved, ValueMode, Writer},
    view::RestoredState,
};
use std::sync::Arc;

pub struct DeferredRecords {
    kind: Kind,
    redactor: Option<Arc<Redactor>>,
}

enum Kind {
    Group(GroupHeader, Box<Replica>),
    StagedCheckpoint(Box<RestoredState>),
    StateChecksum { index: u64, view: Box<View> },
}

impl DeferredRecords {
    pub(super) fn group(
        header: GroupHeader,
        replica: Box<Replica>,
        redactor: Option<Arc<Redactor>>,
    ) -> DeferredRecords {
        DeferredRecords { kind: Kind::Group(header, replica), redactor }
    }

    pub(super) fn staged_checkpoint(
        restored: Box<RestoredState>,
        redactor: Option<Arc<Redactor>>,
    ) -> DeferredRecords {
        DeferredRecords { kind: Kind::StagedCheckpoint(restored), redactor }
    }

    pub(super) fn checksum(index: u64, view: Box<View>, redactor: Option<Arc<Redactor>>) -> DeferredRecords {
        DeferredRecords { kind: Kind::StateChecksum { index, view }, redactor }
    }

    /// The name of the new file, if these records start one.
    pub fn file_name(&self) -> Option<String> {
        match &self.kind {
            Kind::Group(header, _) => Some(header.file_name()),
            Kind::StagedCheckpoint(_) | Kind::StateChecksum { .. } => None,
        }
    }

    /// A lower bound of the records' encoded size in bytes, or 0 if unknown.
    pub fn bytes_min(&self) -> u64 {
        // Not in `Limits`: an estimate, which is compared with a limit.
        /// The keyspace's size estimate exceeds the encoded size by at most this many bytes per record.
        const OVERESTIMATE_PER_RECORD: u64 = 48;
        let Kind::Group(_, replica) = &self.kind else { return 0 };
        // The last state update can still have records that a compaction has removed since.
        let keyspace = &replica.view().keyspace;
        keyspace.bytes_total().saturating_sub(OVERESTIMATE_PER_RECORD * keyspace.record_count() as u64)
    }

    /// Encodes the records and passes them to `out` in chunks.
    pub fn write(self, out: &mut dyn FnMut(&[u8])) {
        let redactor = self.redactor.as_deref();
        match self.kind {
            Kind::Group(header, replica) => {
                out(&MAGIC);
                out(&FORMAT_VERSION.to_le_bytes());
                let mut writer = Writer::default();
                header.save(&mut writer);
                out(&record(KIND_HEADER, &writer.finish()));
                write_chunked(KIND_STATE, &*replica, redactor, out);
            }
            Kind::StagedCheckpoint(restored) => {
                write_chunked(KIND_STAGED_CHECKPOINT, &*restored, redactor, out)
            }
            Kind::StateChecksum { index, view } => {
                let mut writer = Writer::default();
                writer.write_varint(index);
                writer.write_fixed32(state_checksum(&*view, value_encoding(redactor)));
                out(&record(KIND_CHECKSUM, &writer.finish()));
            }
        }
    }
}

fn write_chunked(kind: u8, state: &impl Saved, redactor: Option<&Redactor>, out: &mut dyn FnMut(&[u8])) {
    let mut on_chunk = |bytes: &[u8]| out(&record(kind, bytes));
    let mut writer = Writer::streaming(value_encoding(redactor), &mut on_chunk);
    state.save(&mut writer);
    writer.finish();
}

/// The checksum of a serialized state. Large values contribute only their length.
pub fn state_checksum(state: &impl Saved, values: ValueMode<'_>) -> u32 {
    let mut checksum = 0;
    let mut on_chunk = |bytes: &[u8]| checksum = crc32c::chain(checksum, bytes);
    let mut writer = Writer::streaming(values, &mut on_chunk).for_checksum();
    state.save(&mut writer);
    writer.finish();
    checksum
}
