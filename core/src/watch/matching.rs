//! Matches the changes of one revision against the watched ranges, over several turns if needed.
//!
//! A revision consists of *runs*: consecutive puts, or consecutive deletions, with ascending keys. A range deletion is
//! one run. A watched range covers a contiguous part of a run, so the range is looked up once per run, not once per
//! change.
use super::{budget::TurnBudget, index::WatcherIndex};
use crate::{KeyRange, SeededBugs, seeded, store::Change};
use alloc::{collections::BTreeMap, vec::Vec};
use core::ops::Range;

/// The changes of one revision that fall into one watched range.
#[derive(Clone, Debug, Default)]
pub struct MatchedChanges {
    /// Ascending index ranges into the state update's changes.
    pub index_ranges: Vec<Range<usize>>,
    pub has_put: bool,
    pub has_delete: bool,
}

#[derive(Debug, Default)]
pub struct RangeMatcher {
    /// The indexes of the current run of changes. The end grows until `is_run_end_known` is set.
    current_run: Range<usize>,
    is_run_end_known: bool,
    /// The index of the next change to look up.
    change_index: usize,
    /// The last watched interval found for the change at `change_index`. The lookup resumes after it.
    last_interval: Option<KeyRange>,
    pub matched: BTreeMap<KeyRange, MatchedChanges>,
}

impl RangeMatcher {
    /// Continues matching the current revision. Returns the revision once all its changes are in `matched`.
    ///
    /// # Panics
    /// If [`RangeMatcher::is_done`].
    pub fn advance(
        &mut self,
        changes: &[Change],
        index: &WatcherIndex,
        bugs: SeededBugs,
        budget: &mut TurnBudget,
    ) -> Option<i64> {
        let revision = changes[self.change_index].record.mod_revision();
        while !budget.is_spent() {
            budget.spend(1);
            if !self.is_run_end_known {
                self.current_run.end += 1;
                let last = &changes[self.current_run.end - 1];
                self.is_run_end_known =
                    changes.get(self.current_run.end).is_none_or(|next| !continues_run(last, next));
                continue;
            }
            self.match_next_range(changes, index, bugs);
            if self.change_index == self.current_run.end {
                (self.current_run.start, self.is_run_end_known) = (self.change_index, false);
                if changes.get(self.change_index).is_none_or(|next| next.record.mod_revision() != revision) {
                    return Some(revision);
                }
            }
        }
        None
    }

    pub fn is_done(&self, changes: &[Change]) -> bool {
        self.change_index == changes.len()
    }

    /// Records the next watched range whose first match in this run is the current change, or moves on to the next
    /// change.
    fn match_next_range(&mut self, changes: &[Change], index: &WatcherIndex, bugs: SeededBugs) {
        let (change_index, change) = (self.change_index, &changes[self.change_index]);
        let key = change.record.key();
        // An interval that also contains the previous key of the run has been found before.
        let previous =
            (change_index > self.current_run.start).then(|| changes[change_index - 1].record.key());
        let is_skipped = |range: &KeyRange| {
            Some(&range.start[..]) <= previous || Some(range) <= self.last_interval.as_ref()
        };
        self.last_interval = index.first_interval(key, is_skipped).cloned();
        let (range, part) = match &self.last_interval {
            Some(range) => {
                let len = changes[change_index..self.current_run.end]
                    .partition_point(|change| range.contains(change.record.key()));
                let first = seeded!(
                    change_index,
                    bugs,
                    IntervalWatchMissesFirst = change_index + usize::from(range.start == key)
                );
                (Some(range.clone()), first..change_index + len)
            }
            None => {
                self.change_index += 1;
                (index.single_key_range(key), change_index..change_index + 1)
            }
        };
        if let Some(range) = range.filter(|_| !part.is_empty()) {
            let matched = self.matched.entry(range).or_default();
            matched.index_ranges.push(part);
            *if change.is_delete() { &mut matched.has_delete } else { &mut matched.has_put } = true;
        }
    }
}

fn continues_run(last: &Change, next: &Change) -> bool {
    last.record.mod_revision() == next.record.mod_revision()
        && last.is_delete() == next.is_delete()
        && last.record.key() < next.record.key()
}
