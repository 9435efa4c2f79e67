//! Merges a member's runs of intact WAL records into one Raft log. Disk blocks can be misplaced, so the merge relies on
//! Raft's invariants instead of file positions.
//!
//! The result is the log that the member had when it wrote its newest run. An entry is kept if it is proven to be in
//! that log, and superseded if it contradicts such an entry. Any other entry may have been overwritten by a record that
//! is now unreadable, and counts as lost.
use super::{
    FOUNDING_TERM, Start,
    account::Base,
    origin::conf_change,
    runs::{Content, Run},
};
use crate::{SeededBug, SeededBugs};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::ops::RangeInclusive;
use detcd_proto::raftpb::{ConfChangeType, Entry, EntryType, HardState};

/// Entries of one term that a later leader has replaced. They were never committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superseded {
    pub indices: RangeInclusive<u64>,
    pub term: u64,
}

pub struct Merged {
    /// The salvaged entries after the checkpoint, by ascending index.
    pub kept: Vec<Entry>,
    pub superseded: Vec<Superseded>,
    /// The highest index that is known to be committed.
    pub commit: u64,
    /// The highest index that is committed, or has an entry that is not superseded.
    pub last_index: u64,
}

/// Merges `runs`, which must be in file order, into one log. `newest` is the run among them that was written last.
pub fn merge(
    runs: &[&Run],
    newest: Option<&Run>,
    base: &Base,
    owner: Option<u64>,
    bugs: SeededBugs,
) -> Merged {
    let marks = || runs.iter().flat_map(|run| run.marks()).map(|mark| (mark.index, mark.term));
    let states = || runs.iter().flat_map(|run| run.states());
    let terms = runs.iter().flat_map(|run| run.entries()).map(|entry| entry.term);
    let last_term = terms.chain(states().map(|state| state.term)).fold(base.start.term, u64::max);
    let commits = commits(states());

    let (mut candidates, mut restored) = (BTreeMap::<Key, Candidate>::new(), 0);
    for &run in runs {
        let mut replay = Replay::of(run);
        if let Some(first) = run.entries().next().filter(|_| bugs.has(SeededBug::SalvageMergesByPosition)) {
            candidates.split_off(&(first.index, 0));
        }
        restored = restored.max(replay.restored);
        replay.finish(newest.is_some_and(|newest| core::ptr::eq(newest, run)));
        for mut found in replay.closed.into_iter().filter(|found| found.entry.index > base.start.index) {
            let Entry { index, term, .. } = *found.entry;
            // A leader has every entry that was committed before or in its term (Raft paper §5.4.3).
            found.is_committed |=
                commits.range(..=term).next_back().is_some_and(|(_, commit)| *commit >= index);
            let earlier = candidates.remove(&(index, term));
            candidates.insert((index, term), earlier.map_or(found, |earlier| found.joined(earlier)));
        }
    }

    let Start { index, term } = base.start;
    let mut log = Log { terms: marks().filter(|mark| mark.0 > index).collect(), superseded: BTreeSet::new() };
    log.terms.insert(index, term);
    log.accept(&candidates, |found| found.is_committed);
    let committed = log.clone();
    // A leader never overwrites its own log, so the entries from the last term's leader are final.
    log.accept(&candidates, |found| found.leader_term == last_term);
    let is_newest = |key: &Key| candidates[key].is_newest;
    if log.superseded.difference(&committed.superseded).any(is_newest) {
        // Either the newest run is misplaced, or a leader that left no trace has brought back older entries (Raft paper,
        // figure 8).
        log = committed;
    } else {
        log.accept(&candidates, |found| found.is_newest);
        if is_only_voter(runs, base, owner) || bugs.has(SeededBug::SalvageKeepsReplacedTail) {
            log.accept(&candidates, |_| true);
        }
    }

    let commit = marks().map(|mark| mark.0).chain(commits.values().copied()).fold(index, u64::max);
    let mut merged = Merged { kept: Vec::new(), superseded: Vec::new(), commit, last_index: commit };
    // Writing an entry truncates all later entries, even if they have a higher term (Raft paper, figure 8).
    let written_last = candidates.iter().rfind(|(_, found)| found.is_newest).map(|(key, _)| key.0);
    let log_end = written_last.filter(|_| newest.is_some_and(|run| run.head.is_some())).unwrap_or(u64::MAX);
    let mut superseded = Vec::new();
    for (&(index, term), found) in &candidates {
        if found.is_replaced || log.superseded.contains(&(index, term)) {
            superseded.push((term, index));
            continue;
        }
        merged.last_index = merged.last_index.max(index);
        // Skip the first entries of a restored cluster: they only list the members, and the state was in the
        // checkpoint.
        if log.terms.get(&index) == Some(&term) && index > restored && index <= log_end.max(commit) {
            merged.kept.push(found.entry.clone());
        }
    }
    superseded.sort_unstable();
    let ranges = superseded.chunk_by(|one, next| (one.0, one.1 + 1) == *next);
    let range = |all: &[(u64, u64)]| Superseded { indices: all[0].1..=all[all.len() - 1].1, term: all[0].0 };
    merged.superseded = ranges.map(range).collect();
    merged
}

/// An entry's `(index, term)`.
type Key = (u64, u64);

#[derive(Clone, Copy)]
struct Candidate<'a> {
    entry: &'a Entry,
    /// The term of the preceding entry, if the same run contains it.
    previous_term: Option<u64>,
    /// A lower bound on the term of the leader that sent this entry.
    leader_term: u64,
    is_committed: bool,
    /// Whether a later record in the same run overwrote this entry.
    is_replaced: bool,
    /// Whether this entry is in the log at the end of the newest run.
    is_newest: bool,
}

impl Candidate<'_> {
    /// Combines the evidence from two copies of the same entry in the WAL.
    fn joined(self, earlier: Self) -> Self {
        Candidate {
            entry: if self.is_replaced { earlier.entry } else { self.entry },
            previous_term: self.previous_term.or(earlier.previous_term),
            leader_term: self.leader_term.max(earlier.leader_term),
            is_committed: self.is_committed || earlier.is_committed,
            is_replaced: self.is_replaced && earlier.is_replaced,
            is_newest: self.is_newest || earlier.is_newest,
        }
    }
}

/// Maps each term to the highest commit index recorded in or before it.
fn commits<'a>(states: impl Iterator<Item = &'a HardState>) -> BTreeMap<u64, u64> {
    let mut commits = BTreeMap::new();
    for state in states {
        let commit = commits.entry(state.term).or_default();
        *commit = state.commit.max(*commit);
    }
    let mut highest = 0;
    for commit in commits.values_mut() {
        highest = highest.max(*commit);
        *commit = highest;
    }
    commits
}

/// Replays one run of WAL records in write order, to find its committed and overwritten entries.
#[derive(Default)]
struct Replay<'a> {
    /// The contiguous suffix of the member's log at this point of the replay.
    tail: Vec<Candidate<'a>>,
    /// A snapshot from the leader may have replaced `tail`.
    is_doubtful: bool,
    closed: Vec<Candidate<'a>>,
    term: u64,
    commit: u64,
    /// The index of the snapshot that the cluster was restored from, or 0.
    restored: u64,
}

impl<'a> Replay<'a> {
    fn of(run: &'a Run) -> Replay<'a> {
        let mut replay = Replay::default();
        for record in &run.records {
            match &record.content {
                Content::Entry(entry) => replay.entry(entry),
                Content::State(state, _) => replay.state(state),
                Content::Mark(mark) => match replay.place(mark.index) {
                    Some(place) if replay.tail.get(place).is_none_or(|held| held.entry.term != mark.term) => {
                        replay.replace_from(place);
                        replay.is_doubtful = true;
                    }
                    Some(_) | None => {}
                },
                Content::Crc | Content::Metadata(_) => {}
            }
        }
        replay
    }

    /// The position of log index `index` in `tail`, possibly past its end. `None` if `tail` is empty or starts later.
    fn place(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.tail.first()?.entry.index)?).ok()
    }

    fn entry(&mut self, entry: &'a Entry) {
        (self.is_doubtful, self.term) = (false, self.term.max(entry.term));
        match self.place(entry.index).filter(|place| *place <= self.tail.len()) {
            // A duplicate: the member had lost its state and received the entry again.
            Some(place) if self.tail.get(place).is_some_and(|held| held.entry == entry) => return,
            Some(place) => self.replace_from(place),
            // The entry overwrites the log from before the start of `tail`. A committed index would instead mean that
            // the member had lost its state and is catching up.
            None if self.place(entry.index).is_none() && entry.index > self.commit.max(1) => {
                self.replace_from(0)
            }
            None => self.closed.append(&mut self.tail),
        }
        self.tail.push(Candidate {
            entry,
            previous_term: self.tail.last().map(|previous| previous.entry.term),
            leader_term: self.term,
            is_committed: false,
            is_replaced: false,
            is_newest: false,
        });
    }

    fn state(&mut self, state: &HardState) {
        (self.term, self.commit) = (self.term.max(state.term), self.commit.max(state.commit));
        let Some(place) = self.place(state.commit) else { return };
        let is_last = place + 1 == self.tail.len();
        match self.tail.get_mut(place) {
            Some(held) => held.is_committed = true,
            None => self.is_doubtful = true,
        }
        // Only `snapshot restore` writes a vote in the bootstrap term, directly after the membership entries.
        let names_members = |held: &Candidate| held.entry.r#type == EntryType::EntryConfChange as i32;
        if state.term == FOUNDING_TERM && state.vote != 0 && is_last && self.tail.iter().all(names_members) {
            self.restored = state.commit;
        }
    }

    fn replace_from(&mut self, place: usize) {
        let replaced = self.tail.drain(place.min(self.tail.len())..);
        let replaced = replaced.map(|held| Candidate { is_replaced: true, is_committed: false, ..held });
        self.closed.extend(replaced);
    }

    fn finish(&mut self, is_newest: bool) {
        let is_newest = is_newest && !self.is_doubtful;
        self.closed.extend(self.tail.drain(..).map(|held| Candidate { is_newest, ..held }));
    }
}

/// The entries that are proven to be in the member's log, or to be superseded.
#[derive(Clone)]
struct Log {
    /// The term at each index.
    terms: BTreeMap<u64, u64>,
    superseded: BTreeSet<Key>,
}

impl Log {
    /// Whether an entry with this index and term is consistent with the log, in which terms never decrease.
    fn fits(&self, (index, term): Key) -> bool {
        self.terms.range(..=index).next_back().is_none_or(|(_, before)| *before <= term)
            && self.terms.range(index..).next().is_none_or(|(_, after)| term <= *after)
    }

    /// Adds the proven candidates and, by the Log Matching Property, the entries before them.
    fn accept(&mut self, candidates: &BTreeMap<Key, Candidate>, is_proven: impl Fn(&Candidate) -> bool) {
        for (&(index, term), found) in candidates.iter().rev() {
            let key = (index, term);
            if found.is_replaced || self.terms.contains_key(&index) || self.superseded.contains(&key) {
                continue;
            }
            let precedes = self.terms.range(index..).next().is_some_and(|(&next, &next_term)| {
                let told = candidates.get(&(next, next_term)).and_then(|next| next.previous_term);
                next_term == term || (next, told) == (index + 1, Some(term))
            });
            if (precedes || is_proven(found)) && self.fits(key) {
                self.terms.insert(index, term);
            }
        }
        for (&(index, term), found) in candidates {
            let key = (index, term);
            let previous = found.previous_term.map(|term| (index - 1, term));
            let is_orphan = previous.is_some_and(|key| !self.fits(key) || self.superseded.contains(&key));
            if self.terms.get(&index) != Some(&term) && (is_orphan || !self.fits(key)) {
                self.superseded.insert(key);
            }
        }
    }
}

/// Whether the WAL's owner has been the only voter since the checkpoint. If so, every entry on its disk is committed.
fn is_only_voter(runs: &[&Run], base: &Base, owner: Option<u64>) -> bool {
    let mut voters: BTreeSet<u64> = base.voters.iter().copied().collect();
    let mut votes = BTreeSet::new();
    for run in runs {
        let marked = run.marks().filter(|mark| mark.index > base.start.index);
        voters.extend(marked.filter_map(|mark| mark.conf_state.as_ref()).flat_map(|members| &members.voters));
        for entry in run.entries().filter(|entry| entry.index > base.start.index) {
            if entry.r#type == EntryType::EntryConfChangeV2 as i32 {
                return false;
            }
            let added =
                conf_change(entry).filter(|change| change.r#type == ConfChangeType::ConfChangeAddNode as i32);
            voters.extend(added.map(|change| change.node_id));
        }
        // If a voter's addition was lost to damage, it shows up as a term in which the owner did not vote for itself.
        let states = run.states().filter(|state| state.term > base.start.term.max(FOUNDING_TERM));
        votes.extend(states.map(|state| state.vote));
    }
    owner.is_some_and(|owner| voters == BTreeSet::from([owner]) && votes.is_subset(&voters))
}
