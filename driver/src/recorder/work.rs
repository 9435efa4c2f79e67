//! Records that are too expensive to encode during a turn: states of the core, and their checksums. The data is
//! immutable and shared with the member.
use super::{
    format::{FORMAT, HEAD, Head, MAGIC, STAGED, STATE, SUM, record},
    values,
};
use detcd_core::{
    Replica, View, crc32c,
    saved::{Hider, Saved, Values, Writer},
    view::Restored,
};
use std::sync::Arc;

pub struct Work {
    kind: Kind,
    hider: Option<Arc<Hider>>,
}

enum Kind {
    Group(Head, Box<Replica>),
    Staged(Box<Restored>),
    Sum { index: u64, view: Box<View> },
}

impl Work {
    pub(super) fn group(head: Head, replica: Box<Replica>, hider: Option<Arc<Hider>>) -> Work {
        Work { kind: Kind::Group(head, replica), hider }
    }

    pub(super) fn staged(restored: Box<Restored>, hider: Option<Arc<Hider>>) -> Work {
        Work { kind: Kind::Staged(restored), hider }
    }

    pub(super) fn sum(index: u64, view: Box<View>, hider: Option<Arc<Hider>>) -> Work {
        Work { kind: Kind::Sum { index, view }, hider }
    }

    /// The name of the new file, if these records start one.
    pub fn file_name(&self) -> Option<String> {
        match &self.kind {
            Kind::Group(head, _) => Some(head.file_name()),
            Kind::Staged(_) | Kind::Sum { .. } => None,
        }
    }

    /// A lower bound of the records' encoded size in bytes, or 0 if unknown.
    pub fn bytes_min(&self) -> u64 {
        /// The keyspace's size estimate exceeds the encoded size by at most this many bytes per record.
        const MORE: u64 = 48;
        let Kind::Group(_, replica) = &self.kind else { return 0 };
        let update = replica.update();
        let keyspace = &update.view.keyspace;
        keyspace.bytes_total().saturating_sub(MORE * keyspace.records() as u64)
    }

    /// Encodes the records and passes them to `out` in chunks.
    pub fn write(self, out: &mut dyn FnMut(&[u8])) {
        let hider = self.hider.as_deref();
        match self.kind {
            Kind::Group(head, replica) => {
                out(&MAGIC);
                out(&FORMAT.to_le_bytes());
                let mut writer = Writer::default();
                head.save(&mut writer);
                out(&record(HEAD, &writer.finish()));
                write_pieces(STATE, &*replica, hider, out);
            }
            Kind::Staged(restored) => write_pieces(STAGED, &*restored, hider, out),
            Kind::Sum { index, view } => {
                let mut writer = Writer::default();
                writer.number(index);
                writer.fixed(sum_of(&*view, values(hider)));
                out(&record(SUM, &writer.finish()));
            }
        }
    }
}

fn write_pieces(kind: u8, state: &impl Saved, hider: Option<&Hider>, out: &mut dyn FnMut(&[u8])) {
    let mut piece = |bytes: &[u8]| out(&record(kind, bytes));
    let mut writer = Writer::in_pieces(values(hider), &mut piece);
    state.save(&mut writer);
    writer.finish();
}

/// The checksum of a serialized state. Large values contribute only their length.
pub fn sum_of(state: &impl Saved, values: Values<'_>) -> u32 {
    let mut sum = 0;
    let mut piece = |bytes: &[u8]| sum = crc32c::chain(sum, bytes);
    let mut writer = Writer::in_pieces(values, &mut piece).for_sum();
    state.save(&mut writer);
    writer.finish();
    sum
}
