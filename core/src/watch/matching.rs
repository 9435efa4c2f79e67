//! Matches the changes of one revision against the watched ranges, over several turns if needed.
//!
//! A revision consists of *runs*: consecutive puts, or consecutive deletions, with ascending keys. A range deletion is
//! one run. A watched range covers a contiguous part of a run, so the range is looked up once per run, not once per
//! change.
use super::{budget::Budget, index::Index};
use crate::{KeyRange, SeededBug, SeededBugs, store::Change};
use alloc::{collections::BTreeMap, vec::Vec};
use core::ops::Range;

/// The changes of one revision that fall into one watched range.
#[derive(Clone, Debug, Default)]
pub struct Matched {
    /// Ascending index ranges into the state update's changes.
    pub runs: Vec<Range<usize>>,
    pub has_put: bool,
    pub has_delete: bool,
}

#[derive(Debug, Default)]
pub struct Matching {
    /// The indexes of the current run of changes. The end grows until `is_run_end_known` is set.
    run: Range<usize>,
    is_measured: bool,
    /// The index of the next change to look up.
    at: usize,
    /// The last watched interval found for the change at `change_index`. The lookup resumes after it.
    last_found: Option<KeyRange>,
    pub matched: BTreeMap<KeyRange, Matched>,
}

impl Matching {
    /// Continues matching the current revision. Returns the revision once all its changes are in `matched`.
    ///
    /// # Panics
    /// If [`RangeMatcher::is_done`].
    pub fn advance(
        &mut self,
        changes: &[Change],
        index: &Index,
        bugs: SeededBugs,
        budget: &mut Budget,
    ) -> Option<i64> {
        let revision = changes[self.at].record.mod_revision();
        while !budget.is_spent() {
            budget.spend(1);
            if !self.is_measured {
                self.run.end += 1;
                let last = &changes[self.run.end - 1];
                self.is_measured = changes.get(self.run.end).is_none_or(|next| !continues(last, next));
                continue;
            }
            self.look_up(changes, index, bugs);
            if self.at == self.run.end {
                (self.run.start, self.is_measured) = (self.at, false);
                if changes.get(self.at).is_none_or(|next| next.record.mod_revision() != revision) {
                    return Some(revision);
                }
            }
        }
        None
    }

    pub fn is_done(&self, changes: &[Change]) -> bool {
        self.at == changes.len()
    }

    /// Records the next watched range whose first match in this run is the current change, or moves on to the next
    /// change.
    fn look_up(&mut self, changes: &[Change], index: &Index, bugs: SeededBugs) {
        let (at, change) = (self.at, &changes[self.at]);
        let key = change.record.key();
        // An interval that also contains the previous key of the run has been found before.
        let previous = (at > self.run.start).then(|| changes[at - 1].record.key());
        let is_skipped =
            |range: &KeyRange| Some(&range.start[..]) <= previous || Some(range) <= self.last_found.as_ref();
        self.last_found = index.first_interval(key, is_skipped).cloned();
        let (range, part) = match &self.last_found {
            Some(range) => {
                let len =
                    changes[at..self.run.end].partition_point(|change| range.contains(change.record.key()));
                let missed = bugs.has(SeededBug::IntervalWatchMissesFirst) && range.start == key;
                (Some(range.clone()), at + usize::from(missed)..at + len)
            }
            None => {
                self.at += 1;
                (index.single(key), at..at + 1)
            }
        };
        if let Some(range) = range.filter(|_| !part.is_empty()) {
            let matched = self.matched.entry(range).or_default();
            matched.runs.push(part);
            *if change.is_delete() { &mut matched.has_delete } else { &mut matched.has_put } = true;
        }
    }
}

fn continues(last: &Change, next: &Change) -> bool {
    last.record.mod_revision() == next.record.mod_revision()
        && last.is_delete() == next.is_delete()
        && last.record.key() < next.record.key()
}
