//! Merges a member's runs of intact WAL records into one Raft log. Disk blocks can be misplaced, so the merge relies on
//! Raft's invariants instead of file positions.
//!
//! The result is the log that the member had when it wrote its newest run. An entry is kept if it is proven to be in
//! that log, and superseded if it contradicts such an entry. Any other entry may have been overwritten by a record that
//! is now unreadable, and counts as lost.
use super::{
    BOOTSTRAP_TERM, CheckpointPosition,
    origin::decode_conf_change,
    runs::{RecordContent, RecordRun},
    salvage::SalvageBase,
};
use crate::{SeededBugs, seeded};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::ops::RangeInclusive;
use detcd_proto::raftpb::{ConfChangeType, Entry, EntryType, HardState};

/// Entries of one term that a later leader has replaced. They were never committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupersededEntries {
    pub indices: RangeInclusive<u64>,
    pub term: u64,
}

pub struct MergedLog {
    /// The salvaged entries after the checkpoint, by ascending index.
    pub kept_entries: Vec<Entry>,
    pub superseded: Vec<SupersededEntries>,
    /// The highest index that is known to be committed.
    pub commit: u64,
    /// The highest index that is committed, or has an entry that is not superseded.
    pub last_index: u64,
}

/// Merges `runs`, which must be in file order, into one log. `newest` is the run among them that was written last.
pub fn merge(
    runs: &[&RecordRun],
    newest: Option<&RecordRun>,
    base: &SalvageBase,
    owner: Option<u64>,
    bugs: SeededBugs,
) -> MergedLog {
    let marks = || runs.iter().flat_map(|run| run.checkpoint_marks()).map(|mark| (mark.index, mark.term));
    let states = || runs.iter().flat_map(|run| run.hard_states());
    let terms = runs.iter().flat_map(|run| run.entries()).map(|entry| entry.term);
    let last_term = terms.chain(states().map(|state| state.term)).fold(base.start.term, u64::max);
    let commit_by_term = commit_by_term(states());

    // A run whose entries another run has committed is an old block that has landed on the end of the WAL.
    let newest = newest.filter(|newest| {
        let others = runs.iter().filter(|run| !core::ptr::eq(**run, *newest));
        let commit = others.flat_map(|run| run.hard_states()).map(|state| state.commit).max().unwrap_or(0);
        newest.header.is_some() || newest.entries().any(|entry| entry.index > commit)
    });
    let (mut candidates, mut restored_index) = (BTreeMap::<EntryId, CandidateEntry>::new(), 0);
    for &run in runs {
        let mut replay = RunReplay::from_run(run);
        seeded!(
            (),
            bugs,
            SalvageMergesByPosition = if let Some(first) = run.entries().next() {
                candidates.split_off(&(first.index, 0));
            }
        );
        restored_index = restored_index.max(replay.restored_index);
        replay.finish(newest.is_some_and(|newest| core::ptr::eq(newest, run)));
        for mut candidate in
            replay.finished_entries.into_iter().filter(|candidate| candidate.entry.index > base.start.index)
        {
            let Entry { index, term, .. } = *candidate.entry;
            // A leader has every entry that was committed before or in its term (Raft paper §5.4.3).
            candidate.is_committed |=
                commit_by_term.range(..=term).next_back().is_some_and(|(_, commit)| *commit >= index);
            let earlier = candidates.remove(&(index, term));
            candidates.insert((index, term), earlier.map_or(candidate, |earlier| candidate.combine(earlier)));
        }
    }

    let CheckpointPosition { index, term } = base.start;
    let mut log =
        ProvenLog { terms: marks().filter(|mark| mark.0 > index).collect(), superseded: BTreeSet::new() };
    log.terms.insert(index, term);
    log.add_proven(&candidates, |candidate| candidate.is_committed);
    let committed = log.clone();
    // A leader never overwrites its own log, so the entries from the last term's leader are final.
    log.add_proven(&candidates, |candidate| candidate.leader_term == last_term);
    let is_newest = |key: &EntryId| candidates[key].is_newest;
    // Not simulated: the last leader's uncommitted entries supersede an entry of the newest run.
    if log.superseded.difference(&committed.superseded).any(is_newest) {
        // Either the newest run is misplaced, or a leader that left no trace has brought back older entries (Raft paper,
        // figure 8).
        log = committed;
    } else {
        log.add_proven(&candidates, |candidate| candidate.is_newest);
        if seeded!(is_only_voter(runs, base, owner), bugs, SalvageKeepsReplacedTail = true) {
            log.add_proven(&candidates, |_| true);
        }
    }

    let commit = marks().map(|mark| mark.0).chain(commit_by_term.values().copied()).fold(index, u64::max);
    let mut merged =
        MergedLog { kept_entries: Vec::new(), superseded: Vec::new(), commit, last_index: commit };
    // Writing an entry truncates all later entries, even if they have a higher term (Raft paper, figure 8).
    let last_written_index =
        candidates.iter().rfind(|(_, candidate)| candidate.is_newest).map(|(key, _)| key.0);
    let log_end =
        last_written_index.filter(|_| newest.is_some_and(|run| run.header.is_some())).unwrap_or(u64::MAX);
    let mut superseded = Vec::new();
    for (&(index, term), candidate) in &candidates {
        if candidate.is_replaced || log.superseded.contains(&(index, term)) {
            superseded.push((term, index));
            continue;
        }
        merged.last_index = merged.last_index.max(index);
        // Skip the first entries of a restored cluster: they only list the members, and the state was in the
        // checkpoint.
        if log.terms.get(&index) == Some(&term) && index > restored_index && index <= log_end.max(commit) {
            merged.kept_entries.push(candidate.entry.clone());
        }
    }
    superseded.sort_unstable();
    let ranges = superseded.chunk_by(|one, next| (one.0, one.1 + 1) == *next);
    let range =
        |all: &[(u64, u64)]| SupersededEntries { indices: all[0].1..=all[all.len() - 1].1, term: all[0].0 };
    merged.superseded = ranges.map(range).collect();
    merged
}

/// An entry's `(index, term)`.
type EntryId = (u64, u64);

#[derive(Clone, Copy)]
struct CandidateEntry<'a> {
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

impl CandidateEntry<'_> {
    /// Combines the evidence from two copies of the same entry in the WAL.
    fn combine(self, earlier: Self) -> Self {
        CandidateEntry {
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
fn commit_by_term<'a>(states: impl Iterator<Item = &'a HardState>) -> BTreeMap<u64, u64> {
    let mut commit_by_term = BTreeMap::new();
    for state in states {
        let commit = commit_by_term.entry(state.term).or_default();
        *commit = state.commit.max(*commit);
    }
    let mut highest = 0;
    for commit in commit_by_term.values_mut() {
        highest = highest.max(*commit);
        *commit = highest;
    }
    commit_by_term
}

/// Replays one run of WAL records in write order, to find its committed and overwritten entries.
#[derive(Default)]
struct RunReplay<'a> {
    /// The contiguous suffix of the member's log at this point of the replay.
    tail: Vec<CandidateEntry<'a>>,
    /// A snapshot from the leader may have replaced `tail`.
    is_tail_uncertain: bool,
    finished_entries: Vec<CandidateEntry<'a>>,
    term: u64,
    commit: u64,
    /// The index of the snapshot that the cluster was restored from, or 0.
    restored_index: u64,
}

impl<'a> RunReplay<'a> {
    fn from_run(run: &'a RecordRun) -> RunReplay<'a> {
        let mut replay = RunReplay::default();
        for record in &run.records {
            match &record.content {
                RecordContent::Entry(entry) => replay.replay_entry(entry),
                RecordContent::HardState(state, _) => replay.replay_hard_state(state),
                RecordContent::CheckpointMark(mark) => match replay.tail_position(mark.index) {
                    Some(tail_position)
                        if replay
                            .tail
                            .get(tail_position)
                            .is_none_or(|candidate| candidate.entry.term != mark.term) =>
                    {
                        replay.replace_from(tail_position);
                        replay.is_tail_uncertain = true;
                    }
                    Some(_) | None => {}
                },
                RecordContent::Crc | RecordContent::Metadata(_) => {}
            }
        }
        replay
    }

    /// The position of log index `index` in `tail`, possibly past its end. `None` if `tail` is empty or starts later.
    fn tail_position(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.tail.first()?.entry.index)?).ok()
    }

    fn replay_entry(&mut self, entry: &'a Entry) {
        (self.is_tail_uncertain, self.term) = (false, self.term.max(entry.term));
        match self.tail_position(entry.index).filter(|tail_position| *tail_position <= self.tail.len()) {
            // A duplicate: the member had lost its state and received the entry again.
            Some(tail_position)
                if self.tail.get(tail_position).is_some_and(|candidate| candidate.entry == entry) =>
            {
                return;
            }
            Some(tail_position) => self.replace_from(tail_position),
            // The entry overwrites the log from before the start of `tail`. A committed index would instead mean that
            // the member had lost its state and is catching up.
            None if self.tail_position(entry.index).is_none() && entry.index > self.commit.max(1) => {
                self.replace_from(0)
            }
            None => self.finished_entries.append(&mut self.tail),
        }
        self.tail.push(CandidateEntry {
            entry,
            previous_term: self.tail.last().map(|previous| previous.entry.term),
            leader_term: self.term,
            is_committed: false,
            is_replaced: false,
            is_newest: false,
        });
    }

    fn replay_hard_state(&mut self, state: &HardState) {
        (self.term, self.commit) = (self.term.max(state.term), self.commit.max(state.commit));
        let Some(tail_position) = self.tail_position(state.commit) else { return };
        let is_last = tail_position + 1 == self.tail.len();
        match self.tail.get_mut(tail_position) {
            Some(candidate) => candidate.is_committed = true,
            None => self.is_tail_uncertain = true,
        }
        // Only `snapshot restore` writes a vote in the bootstrap term, directly after the membership entries.
        let is_conf_change =
            |candidate: &CandidateEntry| candidate.entry.r#type == EntryType::EntryConfChange as i32;
        if state.term == BOOTSTRAP_TERM && state.vote != 0 && is_last && self.tail.iter().all(is_conf_change)
        {
            self.restored_index = state.commit;
        }
    }

    fn replace_from(&mut self, tail_position: usize) {
        let replaced = self.tail.drain(tail_position.min(self.tail.len())..);
        let replaced =
            replaced.map(|candidate| CandidateEntry { is_replaced: true, is_committed: false, ..candidate });
        self.finished_entries.extend(replaced);
    }

    fn finish(&mut self, is_newest: bool) {
        let is_newest = is_newest && !self.is_tail_uncertain;
        self.finished_entries
            .extend(self.tail.drain(..).map(|candidate| CandidateEntry { is_newest, ..candidate }));
    }
}

/// The entries that are proven to be in the member's log, or to be superseded.
#[derive(Clone)]
struct ProvenLog {
    /// The term at each index.
    terms: BTreeMap<u64, u64>,
    superseded: BTreeSet<EntryId>,
}

impl ProvenLog {
    /// Whether an entry with this index and term is consistent with the log, in which terms never decrease.
    fn is_consistent_with(&self, (index, term): EntryId) -> bool {
        self.terms.range(..=index).next_back().is_none_or(|(_, before)| *before <= term)
            && self.terms.range(index..).next().is_none_or(|(_, after)| term <= *after)
    }

    /// Adds the proven candidates and, by the Log Matching Property, the entries before them.
    fn add_proven(
        &mut self,
        candidates: &BTreeMap<EntryId, CandidateEntry>,
        is_proven: impl Fn(&CandidateEntry) -> bool,
    ) {
        for (&(index, term), candidate) in candidates.iter().rev() {
            let key = (index, term);
            if candidate.is_replaced || self.terms.contains_key(&index) || self.superseded.contains(&key) {
                continue;
            }
            let precedes = self.terms.range(index..).next().is_some_and(|(&next, &next_term)| {
                let previous_term = candidates.get(&(next, next_term)).and_then(|next| next.previous_term);
                next_term == term || (next, previous_term) == (index + 1, Some(term))
            });
            if (precedes || is_proven(candidate)) && self.is_consistent_with(key) {
                self.terms.insert(index, term);
            }
        }
        for (&(index, term), candidate) in candidates {
            let key = (index, term);
            let previous = candidate.previous_term.map(|term| (index - 1, term));
            let is_orphan =
                previous.is_some_and(|key| !self.is_consistent_with(key) || self.superseded.contains(&key));
            if self.terms.get(&index) != Some(&term) && (is_orphan || !self.is_consistent_with(key)) {
                self.superseded.insert(key);
            }
        }
    }
}

/// Whether the WAL's owner has been the only voter since the checkpoint. If so, every entry on its disk is committed.
fn is_only_voter(runs: &[&RecordRun], base: &SalvageBase, owner: Option<u64>) -> bool {
    let mut voters: BTreeSet<u64> = base.voters.iter().copied().collect();
    let mut votes = BTreeSet::new();
    for run in runs {
        let later_marks = run.checkpoint_marks().filter(|mark| mark.index > base.start.index);
        voters.extend(
            later_marks.filter_map(|mark| mark.conf_state.as_ref()).flat_map(|members| &members.voters),
        );
        for entry in run.entries().filter(|entry| entry.index > base.start.index) {
            if entry.r#type == EntryType::EntryConfChangeV2 as i32 {
                return false;
            }
            let added = decode_conf_change(entry)
                .filter(|change| change.r#type == ConfChangeType::ConfChangeAddNode as i32);
            voters.extend(added.map(|change| change.node_id));
        }
        // If a voter's addition was lost to damage, it shows up as a term in which the owner did not vote for itself.
        let states = run.hard_states().filter(|state| state.term > base.start.term.max(BOOTSTRAP_TERM));
        votes.extend(states.map(|state| state.vote));
    }
    owner.is_some_and(|owner| voters == BTreeSet::from([owner]) && votes.is_subset(&voters))
}
