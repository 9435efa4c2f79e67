//! Evicts entries from the in-memory Raft log.
use super::{Raft, Role, progress::Progress};
use detcd_proto::raftpb::Entry;

impl Raft {
    /// Evicts applied, durable entries up to `upto`, which a checkpoint covers. Keeps the entries after a snapshot in
    /// flight. Returns the first remaining index.
    pub fn forget(&mut self, upto: u64) -> u64 {
        let upto = upto.min(self.snapshot_pending().unwrap_or(u64::MAX));
        self.log.forget_upto(upto.min(self.applying).min(self.durability.durable()));
        self.first_index()
    }

    /// Evicts applied, fully replicated entries, keeping at least `bytes` of the log. A follower does not know its
    /// peers' progress, so it also keeps the last `entries` entries, in case it comes to lead lagging members.
    pub fn forget_replicated(&mut self, bytes: u64, entries: u64) {
        self.forget_surplus(bytes, entries, |_| true);
    }

    /// Like [`Raft::evict_replicated`], but keeps no entries for inactive peers.
    pub fn forget_for_silent(&mut self, bytes: u64) {
        self.forget_surplus(bytes, 0, Progress::is_heard);
    }

    /// Evicts applied entries down to `bytes`, even if a lagging peer or the receiver of a snapshot still needs them.
    pub fn forget_beyond(&mut self, bytes: u64) {
        self.log.forget_upto(self.log.last_surplus(bytes).min(self.applying).min(self.durability.durable()));
    }

    /// The size of the in-memory log in bytes, including per-entry overhead.
    pub fn log_bytes(&self) -> u64 {
        self.log.cost_between(0, self.log.last_index())
    }

    /// The size of the entries that are not applied or not durable yet, but will be without further appends. Excludes a
    /// follower's durable but uncommitted entries, which may need another entry to commit.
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

    /// Calls `edit` on every in-memory entry. `edit` may reallocate a payload but must not change its contents.
    pub fn edit_entries(&mut self, edit: impl FnMut(&mut Entry)) {
        self.log.iter_mut().for_each(edit);
    }
}
