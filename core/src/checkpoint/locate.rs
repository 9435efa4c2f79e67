//! Reads the log position of a backend file without loading its keys.
use super::{Damage, INDEX_MAX, PageWalker, RowSink, page::u64_at};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackendPosition {
    /// The index of the last entry applied to the backend; 0 if there is none.
    pub index: u64,
    /// The term of the last applied entry; 0 if the file lacks it, as before etcd 3.5.
    pub term: u64,
    /// Whether the file was modified after its creation. A running etcd commits transactions to it, whereas
    /// [`Image`](super::Image) writes it only once.
    pub is_modified: bool,
}

#[derive(Debug, Default)]
pub struct PositionSink {
    index: u64,
    term: u64,
}

impl RowSink for PositionSink {
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool {
        bucket == b"meta"
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let number = || u64_at(value, 0).map(u64::swap_bytes).filter(|number| *number <= INDEX_MAX);
        match key {
            b"consistent_index" => self.index = number().ok_or("a log index that is none")?,
            b"term" => self.term = number().ok_or("a term that is none")?,
            _ => {}
        }
        Ok(())
    }
}

pub type PositionReader = PageWalker<PositionSink>;

impl PositionReader {
    pub fn new(file_len: u64) -> PositionReader {
        PageWalker::with_sink(file_len, PositionSink::default())
    }

    pub fn finish(self) -> Result<BackendPosition, Damage> {
        // A new bbolt file has transaction ids 0 and 1 in its two meta pages.
        let is_modified = self.transaction_id() > 1;
        // Not simulated: finishing before the walk is complete.
        let PositionSink { index, term } = self.into_sink()?;
        Ok(BackendPosition { index, term, is_modified })
    }
}
