//! Sets of keys, and whether several of them together cover an interval without a gap.
use crate::{KeyRange, key::End};
use alloc::vec::Vec;
use bytes::Bytes;

/// Sorted key intervals that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<Interval>);

/// The half-open key interval `[start, end)`; unbounded if `end` is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Interval {
    start: Bytes,
    end: Option<Bytes>,
}

impl Interval {
    fn from_range(range: &KeyRange) -> Interval {
        let end = match &range.end {
            End::Single => Some(successor(&range.start)),
            End::Open => None,
            End::Before(end) => Some(end.clone()),
        };
        Interval { start: range.start.clone(), end }
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| end[..] > *key)
    }
}

/// The smallest key greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    key.iter().copied().chain([0]).collect()
}

impl Ranges {
    pub fn from_ranges(ranges: impl IntoIterator<Item = KeyRange>) -> Ranges {
        let mut intervals: Vec<Interval> = ranges
            .into_iter()
            .filter(|range| !range.is_empty())
            .map(|range| Interval::from_range(&range))
            .collect();
        intervals.sort_by(|a, b| a.start.cmp(&b.start));
        let mut merged: Vec<Interval> = Vec::new();
        for next in intervals {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| *end >= next.start) => {
                    let reaches_further = match &next.end {
                        Some(end) => !last.ends_after(end),
                        None => true,
                    };
                    if reaches_further {
                        last.end = next.end;
                    }
                }
                _ => merged.push(next),
            }
        }
        Ranges(merged)
    }

    fn interval_containing(&self, key: &[u8]) -> Option<&Interval> {
        let next_index = self.0.partition_point(|interval| interval.start[..] <= *key);
        // Not simulated: an index past the end; `partition_point` returns at most the length.
        let interval = self.0.get(next_index.checked_sub(1)?)?;
        interval.ends_after(key).then_some(interval)
    }
}

/// The furthest end of the intervals that contain `key`. `None` if such an interval is unbounded, or no interval
/// contains `key`.
pub fn furthest_end<'a>(sets: impl Iterator<Item = &'a Ranges>, key: &[u8]) -> Option<&'a Bytes> {
    let mut ends = sets.filter_map(|set| set.interval_containing(key)).map(|interval| interval.end.as_ref());
    // Not simulated: a key that none of the sets contains; `permit_keys` has checked that a role grants it.
    let first = ends.next()??;
    ends.try_fold(first, |furthest, end| Some(furthest.max(end?)))
}

/// Whether the union of `sets` covers `requested_range`. As in etcd, an empty range is covered if one interval contains
/// both its ends.
pub fn is_covered<'a, I: Iterator<Item = &'a Ranges>>(
    sets: impl Fn() -> I,
    requested_range: &KeyRange,
) -> bool {
    let (mut covered_until, end) = match &requested_range.end {
        End::Single => return sets().any(|set| set.interval_containing(&requested_range.start).is_some()),
        End::Open => (&requested_range.start, None),
        End::Before(end) => (&requested_range.start, Some(end)),
    };
    if requested_range.is_empty() {
        let end = end.expect("only an interval with an end can be empty");
        return sets().any(|set| {
            set.interval_containing(&requested_range.start).is_some_and(|interval| interval.start < *end)
        });
    }
    loop {
        let mut furthest: Option<&Interval> = None;
        for interval in sets().filter_map(|set| set.interval_containing(covered_until)) {
            let Some(end) = &interval.end else { return true };
            if furthest.is_none_or(|furthest| !furthest.ends_after(end)) {
                furthest = Some(interval);
            }
        }
        let Some(next) = furthest.and_then(|interval| interval.end.as_ref()) else { return false };
        if end.is_some_and(|end| next >= end) {
            return true;
        }
        covered_until = next;
    }
}
