//! Dropping entries from memory.
use super::{Raft, Role, progress::Progress};
use detcd_proto::raftpb::Entry;

impl Raft {
    /// Drops the entries up to `upto`, as far as they are applied and durable, from memory: a checkpoint contains
    /// them. Entries behind a snapshot under way stay. Returns the first index that is left.
    pub fn forget(&mut self, upto: u64) -> u64 {
        let upto = upto.min(self.snapshot_pending().unwrap_or(u64::MAX));
        self.log.forget_upto(upto.min(self.applying).min(self.durability.durable()));
        self.first_index()
    }

    /// Drops applied entries that no member is known to lack from memory, as long as the others cost at least `bytes`. A
    /// follower knows less than a leader, and keeps `entries`, too: it may lead members that lag.
    pub fn forget_replicated(&mut self, bytes: u64, entries: u64) {
        self.forget_surplus(bytes, entries, |_| true);
    }

    /// Like [`Raft::forget_replicated`], but keeps nothing for members that this one does not hear.
    pub fn forget_for_silent(&mut self, bytes: u64) {
        self.forget_surplus(bytes, 0, Progress::is_heard);
    }

    /// Like [`Raft::forget_replicated`], but keeps nothing for any member, not even behind a snapshot under way.
    pub fn forget_beyond(&mut self, bytes: u64) {
        self.log.forget_upto(self.log.last_surplus(bytes).min(self.applying).min(self.durability.durable()));
    }

    /// The cost of the entries in memory, in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.log.cost_between(0, self.log.last_index())
    }

    /// The cost of the entries that cannot be dropped yet, and that need no further entry to get there. A follower's
    /// uncommitted entries may need one.
    pub fn pending_bytes(&self) -> u64 {
        let (last, durable) = (self.log.last_index(), self.durability.durable());
        let awaited = if self.is_leader() { durable } else { self.commit.min(durable) };
        self.log.cost_between(self.applying, awaited) + self.log.cost_between(durable, last)
    }

    fn forget_surplus(&mut self, bytes: u64, entries: u64, is_awaited: impl Fn(&Progress) -> bool) {
        let surplus = self.log.last_surplus(bytes);
        if surplus <= self.log.base_index() {
            return;
        }
        let upto = match &self.role {
            Role::Leader(leader) => {
                let awaited = leader.progress.values().filter(|progress| is_awaited(progress));
                awaited.map(|progress| progress.matched).fold(surplus, u64::min)
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                surplus.min(self.log.last_index().saturating_sub(entries))
            }
        };
        if upto > self.log.base_index() {
            self.forget(upto);
        }
    }

    /// `edit` may move the data of an entry, and must not change them.
    pub fn edit_entries(&mut self, edit: impl FnMut(&mut Entry)) {
        self.log.iter_mut().for_each(edit);
    }
}
