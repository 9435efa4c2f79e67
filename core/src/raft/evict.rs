//! Evicts entries from the in-memory Raft log.
use super::{Raft, Role, progress::Progress};
use detcd_proto::raftpb::Entry;

impl Raft {
    /// Evicts applied, durable entries up to `upto`, which a checkpoint covers. Keeps the entries after a snapshot in
    /// flight. Returns the first remaining index.
    pub fn evict_upto(&mut self, upto: u64) -> u64 {
        let upto = upto.min(self.oldest_inflight_snapshot().unwrap_or(u64::MAX));
        self.log.evict_upto(upto.min(self.applying_index).min(self.durability.durable_index()));
        self.first_index()
    }

    /// Evicts applied, fully replicated entries, keeping at least `bytes` of the log. A follower does not know its
    /// peers' progress, so it also keeps the last `entries` entries, in case it comes to lead lagging members.
    pub fn evict_replicated(&mut self, bytes: u64, entries: u64) {
        self.evict_surplus(bytes, entries, |_| true);
    }

    /// Like [`Raft::evict_replicated`], but keeps no entries for inactive peers.
    pub fn evict_ignoring_inactive_peers(&mut self, bytes: u64) {
        self.evict_surplus(bytes, 0, Progress::is_recently_active);
    }

    /// Evicts applied entries down to `bytes`, even if a lagging peer or the receiver of a snapshot still needs them.
    pub fn evict_ignoring_peers(&mut self, bytes: u64) {
        self.log.evict_upto(
            self.log
                .last_evictable_index(bytes)
                .min(self.applying_index)
                .min(self.durability.durable_index()),
        );
    }

    /// The size of the in-memory log in bytes, including per-entry overhead.
    pub fn log_bytes(&self) -> u64 {
        self.log.bytes_between(0, self.log.last_index())
    }

    /// The size of the entries that are not applied or not durable yet, but will be without further appends. Excludes a
    /// follower's durable but uncommitted entries, which may need another entry to commit.
    pub fn pending_bytes(&self) -> u64 {
        let (last, durable) = (self.log.last_index(), self.durability.durable_index());
        let awaited = if self.is_leader() { durable } else { self.commit.min(durable) };
        self.log.bytes_between(self.applying_index, awaited) + self.log.bytes_between(durable, last)
    }

    fn evict_surplus(&mut self, bytes: u64, entries: u64, retains_entries_for: impl Fn(&Progress) -> bool) {
        let surplus = self.log.last_evictable_index(bytes);
        if surplus <= self.log.base_index() {
            return;
        }
        let upto = match &self.role {
            Role::Leader(leader) => {
                let awaited = leader.progress.values().filter(|progress| retains_entries_for(progress));
                awaited.map(|progress| progress.matched).fold(surplus, u64::min)
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                surplus.min(self.log.last_index().saturating_sub(entries))
            }
        };
        if upto > self.log.base_index() {
            self.evict_upto(upto);
        }
    }

    /// Calls `edit` on every in-memory entry. `edit` may reallocate a payload but must not change its contents.
    pub fn edit_entries(&mut self, edit: impl FnMut(&mut Entry)) {
        self.log.iter_mut().for_each(edit);
    }
}
