//! The invariants that hold in every run, whatever the faults, with their names from the Raft paper, figure 3.
use detcd_core::raft::Raft;
use detcd_proto::raftpb::{ConfState, Entry, SnapshotMetadata};
use std::collections::BTreeMap;

/// The durable log of one member: the index before its first entry, and its entries.
pub type DiskLog<'a> = (u64, &'a [Entry]);

#[derive(Default)]
pub struct Invariants {
    /// The leader of each term, as its member ID and boot count.
    leaders: BTreeMap<u64, (u64, u64)>,
    /// Every entry ever seen, keyed by index and term, with the term of the preceding entry.
    entries: BTreeMap<(u64, u64), (u64, Entry)>,
    /// For each committed index from 1 on: the entry's term, and the term in which it was committed.
    committed: Vec<(u64, u64)>,
    applied: Vec<Entry>,
    /// The membership after each entry, from the first member that applied it.
    memberships: BTreeMap<u64, ConfState>,
    /// For each ReadIndex request the commit index when it was made.
    commit_at_read_request: BTreeMap<u64, u64>,
    pub reads_served: u64,
}

pub type CheckResult = Result<(), String>;

impl Invariants {
    pub fn max_commit(&self) -> u64 {
        self.committed.len() as u64
    }

    /// Log matching: index and term identify an entry and all entries before it.
    pub fn check_log_matching(&mut self, entry: &Entry, term_before: u64) -> CheckResult {
        let recorded =
            self.entries.entry((entry.index, entry.term)).or_insert_with(|| (term_before, entry.clone()));
        if *recorded == (term_before, entry.clone()) {
            return Ok(());
        }
        Err(format!("log matching: {entry:?} after term {term_before}, but before it was {recorded:?}"))
    }

    /// Election safety: a term has one leader. Leader completeness: it has all entries that were committed in earlier
    /// terms.
    pub fn check_new_leader(&mut self, raft: &Raft, boot_count: u64) -> CheckResult {
        let (term, id) = (raft.term(), raft.id().0);
        let leader = *self.leaders.entry(term).or_insert((id, boot_count));
        if leader != (id, boot_count) {
            return Err(format!(
                "election safety: term {term} is led by {leader:?} and by {:?}",
                (id, boot_count)
            ));
        }
        for (index, (entry_term, commit_term)) in (1..).zip(&self.committed) {
            if *commit_term < term && index > raft.base().0 && raft.entry_term(index) != Some(*entry_term) {
                return Err(format!("leader completeness: {id} leads term {term} without entry {index}"));
            }
        }
        Ok(())
    }

    /// Durability: newly committed entries are on the disks of a quorum. Call it before the entries are applied.
    pub fn committed(&mut self, raft: &Raft, disks: &BTreeMap<u64, DiskLog<'_>>) -> CheckResult {
        let recorded = self.max_commit();
        if raft.commit() <= recorded {
            return Ok(());
        }
        let conf_state = raft.status().conf_state;
        for index in recorded + 1..=raft.commit() {
            let term = raft.entry_term(index).ok_or("committed beyond the log")?;
            let has_entry = |member: &u64| {
                let (base, log) = disks.get(member).copied().unwrap_or_default();
                // Compacted entries were committed earlier, so a newly committed index is above `base`.
                let at = index.checked_sub(base + 1).expect("a base is committed") as usize;
                log.get(at).is_some_and(|entry| entry.term == term)
            };
            if !has_quorum(&conf_state, has_entry) {
                return Err(format!("durability: {} committed {index} before a quorum held it", raft.id()));
            }
            self.committed.push((term, raft.term()));
        }
        Ok(())
    }

    /// State machine safety: all members apply the same entries in the same order.
    pub fn applied(&mut self, member: u64, entry: &Entry) -> CheckResult {
        let at = entry.index as usize - 1;
        if at < self.applied.len() {
            let recorded = &self.applied[at];
            if recorded != entry {
                return Err(format!("state machine safety: {member} applies {entry:?}, not {recorded:?}"));
            }
        } else if at == self.applied.len() {
            self.applied.push(entry.clone());
        } else {
            return Err(format!("state machine safety: {member} skips to {}", entry.index));
        }
        if entry.index > self.max_commit() {
            return Err(format!("{member} applies {} before it is committed", entry.index));
        }
        Ok(())
    }

    /// The membership depends only on the log.
    pub fn check_membership(&mut self, member: u64, index: u64, state: ConfState) -> CheckResult {
        let recorded = self.memberships.entry(index).or_insert_with(|| state.clone());
        if *recorded == state {
            return Ok(());
        }
        Err(format!("membership: {member} has {state:?} at {index}, not {recorded:?}"))
    }

    /// A restored snapshot must end at a committed entry, and carry the membership as of that entry.
    pub fn check_restored_snapshot(&mut self, member: u64, snapshot: &SnapshotMetadata) -> CheckResult {
        let SnapshotMetadata { index, term, conf_state } = snapshot;
        match self.committed.get(*index as usize - 1) {
            Some((committed, _)) if committed == term => {
                self.check_membership(member, *index, conf_state.clone())
            }
            other => Err(format!("state machine safety: {member} restores {index}/{term}, not {other:?}")),
        }
    }

    pub fn record_read_request(&mut self, ctx: u64) {
        let before = self.commit_at_read_request.insert(ctx, self.max_commit());
        assert_eq!(before, None, "a context is used once");
    }

    /// A read index must be at least the commit index at the time of the request.
    pub fn check_read_index(&mut self, member: u64, ctx: u64, index: u64) -> CheckResult {
        let index_min = self.commit_at_read_request[&ctx];
        self.reads_served += 1;
        if index < index_min {
            return Err(format!(
                "read index: {member} may read at {index}, but {index_min} was committed before"
            ));
        }
        if index > self.max_commit() {
            return Err(format!("read index: {member} is told {index}, which is not committed"));
        }
        Ok(())
    }
}

pub fn has_quorum(state: &ConfState, has_entry: impl Fn(&u64) -> bool) -> bool {
    let majority = |voters: &[u64]| voters.iter().filter(|voter| has_entry(voter)).count() > voters.len() / 2;
    majority(&state.voters) && (state.voters_outgoing.is_empty() || majority(&state.voters_outgoing))
}
