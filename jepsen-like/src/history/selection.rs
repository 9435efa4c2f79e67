//! Which pairs of an interval a range shows, and in which order.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use super::{KeyValue, RangeRequest};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

/// The field to sort by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    CreateRevision,
    ModRevision,
    Value,
}

/// The fields that filters and orders look at.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fields<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
}

impl<'a> From<&'a KeyValue> for Fields<'a> {
    fn from(kv: &'a KeyValue) -> Self {
        let &KeyValue { create_revision, mod_revision, version, .. } = kv;
        Self { key: &kv.key, value: &kv.value, create_revision, mod_revision, version }
    }
}

/// Whether `candidate` is among the keys that a request selects by `key` and `range_end`.
pub(crate) fn is_in_interval(candidate: &[u8], key: &[u8], range_end: &[u8]) -> bool {
    match range_end {
        [] => candidate == key,
        [0] => candidate >= key,
        end => key <= candidate && candidate < end,
    }
}

impl RangeRequest {
    /// Whether the response has all pairs of the interval in the order of their keys, up to the limit.
    pub fn is_natural(&self) -> bool {
        self.sort_target == SortTarget::Key && self.sort_order != SortOrder::Descend && !self.has_filters()
    }

    fn has_filters(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds != [0; 4]
    }

    fn passes(&self, pair: Fields<'_>) -> bool {
        let is_between = |min: i64, max: i64, revision: i64| {
            (min == 0 || min <= revision) && (max == 0 || revision <= max)
        };
        is_between(self.min_mod_revision, self.max_mod_revision, pair.mod_revision)
            && is_between(self.min_create_revision, self.max_create_revision, pair.create_revision)
    }

    /// The order of two pairs in the response. Equal ones can come in any order.
    pub(crate) fn order(&self, one: Fields<'_>, other: Fields<'_>) -> Ordering {
        let ordering = match self.sort_target {
            SortTarget::Key => one.key.cmp(other.key),
            SortTarget::Version => one.version.cmp(&other.version),
            SortTarget::CreateRevision => one.create_revision.cmp(&other.create_revision),
            SortTarget::ModRevision => one.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => one.value.cmp(other.value),
        };
        if self.sort_order == SortOrder::Descend { ordering.reverse() } else { ordering }
    }

    pub(crate) fn limit(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX)
    }

    /// Filters and sorts `pairs`, which must be in key order. The response is the result's prefix, up to the limit.
    pub(crate) fn arrange<T>(&self, mut pairs: Vec<T>, fields: impl Fn(&T) -> Fields<'_>) -> Vec<T> {
        if self.sort_order == SortOrder::None && !self.has_filters() {
            // etcd applies the limit before it sorts by a target without an order.
            pairs.truncate(self.limit().saturating_add(1));
        }
        pairs.retain(|pair| self.passes(fields(pair)));
        pairs.sort_by(|one, other| self.order(fields(one), fields(other)));
        pairs
    }
}
