//! Revisions relative to the newest or to the compacted one, which become numbers when a request is sent. So a workload
//! depends on its seed alone, and a request keeps its meaning when the shrinker removes earlier ones.
//!
//! A relative revision is encoded as an `i64` beyond any revision that a round reaches.

use prost_reflect::{DynamicMessage, Value};

use super::schema::each_value;

const NEWEST: i64 = 1 << 62;
const COMPACTED: i64 = NEWEST + (1 << 61);
const SPAN: i64 = 1 << 20;

/// The newest revision plus `offset`.
pub const fn newest(offset: i64) -> i64 {
    NEWEST + offset
}

/// The compacted revision plus `offset`.
pub const fn compacted(offset: i64) -> i64 {
    COMPACTED + offset
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    pub newest: i64,
    /// The revision of the last compaction; 0 before the first compaction.
    pub compacted: i64,
}

impl Revisions {
    /// Resolves a relative revision; other values pass unchanged. A resolved revision is never negative, since etcd
    /// gives negative revisions another meaning.
    pub fn resolve(&self, value: i64) -> i64 {
        let offset = |base: i64| value.checked_sub(base).filter(|offset| (-SPAN..SPAN).contains(offset));
        if let Some(offset) = offset(NEWEST) {
            (self.newest + offset).max(0)
        } else if let Some(offset) = offset(COMPACTED) {
            (self.compacted + offset).max(0)
        } else {
            value
        }
    }

    /// Resolves every number of a message.
    pub fn resolve_all(&self, message: &mut DynamicMessage) {
        each_value(message, &mut |value| {
            if let Value::I64(number) = value {
                *number = self.resolve(*number);
            }
        });
    }
}
