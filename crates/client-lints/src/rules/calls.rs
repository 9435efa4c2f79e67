//! How requests use a key.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::{Call, Edit, Record, Request};

/// Finds the reads and writes of a key without a scan of all calls.
pub struct CallIndex<'r> {
    calls: &'r [Call],
    by_key: BTreeMap<&'r [u8], Vec<usize>>,
    ranges: Vec<usize>,
}

impl<'r> CallIndex<'r> {
    pub fn of(record: &'r Record) -> CallIndex<'r> {
        let mut index = CallIndex { calls: &record.calls, by_key: BTreeMap::new(), ranges: Vec::new() };
        for (number, call) in record.calls.iter().enumerate() {
            let read = if let Request::Read { span, .. } = &call.request { Some(span) } else { None };
            for span in call.edits().iter().map(|edit| &edit.span).chain(read) {
                match span.end.is_empty() {
                    true => index.by_key.entry(&span.key).or_default().push(number),
                    false => index.ranges.push(number),
                }
            }
        }
        index
    }

    /// The calls that name a single key with this prefix.
    pub fn with_prefix(&self, prefix: &'r [u8]) -> impl Iterator<Item = &'r Call> {
        let keys = self.by_key.range(prefix..).take_while(move |(key, _)| key.starts_with(prefix));
        keys.flat_map(|(_, numbers)| numbers).map(|&number| &self.calls[number])
    }

    /// In the order of the requests.
    pub fn about(&self, key: &[u8]) -> Vec<&'r Call> {
        let ranges =
            self.ranges.iter().filter(|&&it| self.calls[it].reads(key) || self.calls[it].deletes(key));
        let numbers = BTreeSet::from_iter(self.by_key.get(key).into_iter().flatten().chain(ranges));
        numbers.into_iter().map(|&number| &self.calls[number]).collect()
    }
}

impl Call {
    /// The intended changes, whether or not they took effect.
    pub(super) fn edits(&self) -> &[Edit] {
        match &self.request {
            Request::Write(write) => &write.edits,
            _ => &[],
        }
    }

    pub(super) fn puts(&self, key: &[u8]) -> bool {
        self.edits().iter().any(|edit| edit.put.is_some() && edit.span.key == key)
    }

    /// Whether it tries to take a lock whose keys have this prefix.
    pub(super) fn competes_for(&self, prefix: &[u8]) -> bool {
        match &self.request {
            Request::Acquire { name, .. } => prefix.strip_suffix(b"/") == Some(name),
            Request::Write(write) => write.absent.iter().any(|key| key.starts_with(prefix)),
            _ => false,
        }
    }

    pub(super) fn deletes(&self, key: &[u8]) -> bool {
        self.edits().iter().any(|edit| edit.put.is_none() && edit.span.contains(key))
    }

    pub(super) fn reads(&self, key: &[u8]) -> bool {
        matches!(&self.request, Request::Read { span, .. } if span.contains(key))
    }

    /// Whether an unfiltered read of the latest revision came back without the key.
    pub(super) fn misses(&self, key: &[u8]) -> bool {
        matches!(self.request, Request::Read { is_complete: true, revision: 0, .. })
            && self.reads(key)
            && self.received().is_some_and(|(_, answer)| answer.found.iter().all(|pair| pair.key != key))
    }
}
