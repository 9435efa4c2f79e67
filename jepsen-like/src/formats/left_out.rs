//! The sidecar file of an export for etcd's robustness tests. It counts the operations that the export omits.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ReadError;
use crate::history::{History, Request};

/// Counts of what an export leaves out because etcd's reports cannot express it. The file's name is [`LeftOut::FILE`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeftOut {
    pub reads: usize,
    pub writes: usize,
    pub watchers: usize,
    /// Leases that expired, each of which may have deleted keys.
    pub expiries: usize,
}

impl LeftOut {
    pub const FILE: &str = "left-out.json";

    pub fn parse(text: &str) -> Result<Self, ReadError> {
        serde_json::from_str(text).map_err(|error| ReadError::of_json(error.line(), &error))
    }

    /// Whether the export still has every write.
    pub fn is_harmless(self) -> bool {
        self.writes == 0 && self.expiries == 0
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reads, writes, watchers, expiries } = self;
        write!(
            f,
            "left out, because etcd's robustness reports cannot express it: {reads} reads, {writes} writes, \
             {watchers} watchers, {expiries} leases that ran out"
        )
    }
}

/// The first operation of an exported simulated run reads this key in its first nanosecond.
pub const FIRST_READ: &[u8] = b"nothing";

/// Whether `history` is an export of a simulated run. Exports of older versions have no [`LeftOut`] beside them.
pub fn is_unmarked_export(history: &History) -> bool {
    history.ops().first().is_some_and(|op| {
        op.call == 1 && matches!(&op.request, Request::Range(range) if range.key == FIRST_READ && range.range_end.is_empty())
    })
}
