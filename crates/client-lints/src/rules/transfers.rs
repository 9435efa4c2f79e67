//! Writes that move an amount between keys, and so intend to keep their total.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::changes::{Changes, Version};
use super::values::step;
use crate::record::Call;

/// The values from which puts were computed, by revision and key.
#[derive(Default)]
pub struct Transfers<'r>(BTreeMap<(i64, &'r Bytes), &'r [u8]>);

impl<'r> Transfers<'r> {
    pub fn note(&mut self, call: &Call, key: &'r Bytes, read: &'r [u8]) {
        self.0.extend(call.applied().map(|(_, answer)| ((answer.revision, key), read)));
    }

    /// Whether the write keeps the total of the values that its process had read.
    pub fn keeps_total(&self, call: &Call) -> bool {
        let is_transfer = call.edits().len() > 1;
        is_transfer && growth(call, |revision, key| self.0.get(&(revision, key)).copied()) == Some(0)
    }
}

/// Whether the write changes the total of the values that it replaces.
pub fn changes_total(call: &Call, changes: &Changes<'_>) -> bool {
    let replaced = |revision, key: &Bytes| {
        Some(changes.before(key, revision).and_then(Version::value).map_or(&[][..], |value| value))
    };
    growth(call, replaced).is_some_and(|growth| growth != 0)
}

/// `None` unless each value differs from its `base` in numbers only.
fn growth<'c, 'v>(call: &'c Call, base: impl Fn(i64, &'c Bytes) -> Option<&'v [u8]>) -> Option<i128> {
    let (_, answer) = call.applied()?;
    let steps = answer.changes.iter().map(|change| {
        let (before, after) = (base(answer.revision, &change.key)?, &change.put.as_ref()?.value);
        if before == after { Some(0) } else { Some(step(before, after)?.iter().sum::<i128>()) }
    });
    steps.sum()
}
