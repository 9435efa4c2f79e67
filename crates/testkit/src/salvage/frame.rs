//! A frame of an undamaged WAL.
use detcd_proto::{
    raftpb::{Entry, HardState},
    walpb,
};
use std::ops::Range;

pub struct Frame {
    pub segment: usize,
    /// The length word and the record, without padding.
    pub bytes: Range<usize>,
    pub content: Content,
    /// The request ID of an entry without the low bits of its counter.
    pub process: Option<u64>,
}

impl Frame {
    /// The segment and the offset.
    pub fn start(&self) -> (usize, usize) {
        (self.segment, self.bytes.start)
    }

    /// The segment and the offset after the padding.
    pub fn end(&self) -> (usize, usize) {
        (self.segment, self.bytes.end.next_multiple_of(8))
    }

    pub fn mark(&self) -> Option<&walpb::Snapshot> {
        if let Content::Mark(mark) = &self.content { Some(mark) } else { None }
    }

    pub fn entry(&self) -> Option<&Entry> {
        if let Content::Entry(entry) = &self.content { Some(entry) } else { None }
    }

    pub fn state(&self) -> Option<&HardState> {
        if let Content::State(state) = &self.content { Some(state) } else { None }
    }
}

pub enum Content {
    Entry(Entry),
    State(HardState),
    Mark(walpb::Snapshot),
    Header,
}
