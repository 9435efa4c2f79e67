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
    read_floors: BTreeMap<u64, u64>,
    pub reads_answered: u64,
}

pub type Holds = Result<(), String>;

impl Invariants {
    pub fn max_commit(&self) -> u64 {
        self.committed.len() as u64
    }

    /// Log matching: index and term identify an entry and all entries before it.
    pub fn entry_seen(&mut self, entry: &Entry, term_before: u64) -> Holds {
        let known =
            self.entries.entry((entry.index, entry.term)).or_insert_with(|| (term_before, entry.clone()));
        if *known == (term_before, entry.clone()) {
            return Ok(());
        }
        Err(format!("log matching: {entry:?} after term {term_before}, but before it was {known:?}"))
    }

    /// Election safety: a term has one leader. Leader completeness: it has all entries that were committed in earlier
    /// terms.
    pub fn became_leader(&mut self, raft: &Raft, life: u64) -> Holds {
        let (term, id) = (raft.term(), raft.id().0);
        let leader = *self.leaders.entry(term).or_insert((id, life));
        if leader != (id, life) {
            return Err(format!("election safety: term {term} is led by {leader:?} and by {:?}", (id, life)));
        }
        for (index, (entry_term, by)) in (1..).zip(&self.committed) {
            if *by < term && index > raft.base().0 && raft.entry_term(index) != Some(*entry_term) {
                return Err(format!("leader completeness: {id} leads term {term} without entry {index}"));
            }
        }
        Ok(())
    }

    /// Durability: newly committed entries are on the disks of a quorum. Call it before the entries are applied.
    pub fn committed(&mut self, raft: &Raft, disks: &BTreeMap<u64, DiskLog<'_>>) -> Holds {
        let known = self.max_commit();
        if raft.commit() <= known {
            return Ok(());
        }
        let conf_state = raft.status().conf_state;
        for index in known + 1..=raft.commit() {
            let term = raft.entry_term(index).ok_or("committed beyond the log")?;
            let holds = |member: &u64| {
                let (base, log) = disks.get(member).copied().unwrap_or_default();
                // Compacted entries were committed earlier, so a newly committed index is above `base`.
                let at = index.checked_sub(base + 1).expect("a base is committed") as usize;
                log.get(at).is_some_and(|entry| entry.term == term)
            };
            if !has_quorum(&conf_state, holds) {
                return Err(format!("durability: {} committed {index} before a quorum held it", raft.id()));
            }
            self.committed.push((term, raft.term()));
        }
        Ok(())
    }

    /// State machine safety: all members apply the same entries in the same order.
    pub fn applied(&mut self, member: u64, entry: &Entry) -> Holds {
        let at = entry.index as usize - 1;
        if at < self.applied.len() {
            let known = &self.applied[at];
            if known != entry {
                return Err(format!("state machine safety: {member} applies {entry:?}, not {known:?}"));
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
    pub fn membership(&mut self, member: u64, index: u64, state: ConfState) -> Holds {
        let known = self.memberships.entry(index).or_insert_with(|| state.clone());
        if *known == state {
            return Ok(());
        }
        Err(format!("membership: {member} has {state:?} at {index}, not {known:?}"))
    }

    /// A restored snapshot must end at a committed entry, and carry the membership as of that entry.
    pub fn restored(&mut self, member: u64, snapshot: &SnapshotMetadata) -> Holds {
        let SnapshotMetadata { index, term, conf_state } = snapshot;
        match self.committed.get(*index as usize - 1) {
            Some((committed, _)) if committed == term => self.membership(member, *index, conf_state.clone()),
            other => Err(format!("state machine safety: {member} restores {index}/{term}, not {other:?}")),
        }
    }

    pub fn read_asked(&mut self, ctx: u64) {
        let before = self.read_floors.insert(ctx, self.max_commit());
        assert_eq!(before, None, "a context is used once");
    }

    /// A read index must be at least the commit index at the time of the request.
    pub fn read_answered(&mut self, member: u64, ctx: u64, index: u64) -> Holds {
        let least = self.read_floors[&ctx];
        self.reads_answered += 1;
        if index < least {
            return Err(format!(
                "read index: {member} may read at {index}, but {least} was committed before"
            ));
        }
        if index > self.max_commit() {
            return Err(format!("read index: {member} is told {index}, which is not committed"));
        }
        Ok(())
    }
}

pub fn has_quorum(state: &ConfState, holds: impl Fn(&u64) -> bool) -> bool {
    let majority = |voters: &[u64]| voters.iter().filter(|voter| holds(voter)).count() > voters.len() / 2;
    majority(&state.voters) && (state.voters_outgoing.is_empty() || majority(&state.voters_outgoing))
}
