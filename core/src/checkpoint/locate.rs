//! Reads the log position of a backend file, and none of its keys.
use super::{Damage, INDEX_MAX, Sink, Walk, page::u64_at};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Located {
    /// The last entry applied to it, 0 for none.
    pub index: u64,
    /// The term of the last applied entry; 0 if the file lacks it, as before etcd 3.5.
    pub term: u64,
    /// The file was changed after it was written: a running etcd commits transactions to it, and
    /// [`Image`](super::Image) writes it once.
    pub is_changed: bool,
}

#[derive(Debug, Default)]
pub struct Locating {
    index: u64,
    term: u64,
}

impl Sink for Locating {
    fn enter(&mut self, bucket: &[u8]) -> bool {
        bucket == b"meta"
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let number = || u64_at(value, 0).map(u64::swap_bytes).filter(|number| *number <= INDEX_MAX);
        match key {
            b"consistent_index" => self.index = number().ok_or("a log index that is none")?,
            b"term" => self.term = number().ok_or("a term that is none")?,
            _ => {}
        }
        Ok(())
    }
}

pub type Locator = Walk<Locating>;

impl Locator {
    pub fn new(file_len: u64) -> Locator {
        Walk::through(file_len, Locating::default())
    }

    pub fn finish(self) -> Result<Located, Damage> {
        // A new file has the transactions 0 and 1 on its two meta pages.
        let is_changed = self.transaction() > 1;
        let Locating { index, term } = self.into_sink()?;
        Ok(Located { index, term, is_changed })
    }
}
