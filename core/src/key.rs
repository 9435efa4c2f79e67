//! Key ranges, as etcd encodes them in `key` and `range_end`.
use bytes::Bytes;

/// A range of keys in bytewise order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    pub start: Bytes,
    pub end: End,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// Only the start key.
    Single,
    /// All keys from the start on.
    Open,
    /// An exclusive end key. The range is empty unless this key is greater than the start.
    Before(Bytes),
}

impl KeyRange {
    /// An empty `range_end` selects a single key; `\0` selects all keys from `key` on.
    pub fn new(key: Bytes, range_end: Bytes) -> KeyRange {
        let end = match &range_end[..] {
            [] => End::Single,
            [0] => End::Open,
            _ => End::Before(range_end),
        };
        KeyRange { start: key, end }
    }

    pub fn single(key: Bytes) -> KeyRange {
        KeyRange { start: key, end: End::Single }
    }

    pub fn all() -> KeyRange {
        KeyRange { start: Bytes::new(), end: End::Open }
    }

    pub fn is_single(&self) -> bool {
        self.end == End::Single
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Single => key == self.start,
            End::Open => key >= &self.start[..],
            End::Before(end) => key >= &self.start[..] && key < &end[..],
        }
    }

    /// Whether the range's end is at or before its start.
    pub fn is_empty(&self) -> bool {
        matches!(&self.end, End::Before(end) if *end <= self.start)
    }
}
