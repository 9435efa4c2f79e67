//! Size limits for the collections of an idle member.
//!
//! A member names its collections by their field paths. A collection without a rule here must be empty, so new
//! collections in the core are checked automatically.
use super::Surplus;
use crate::world::cluster::Cluster;
use detcd_core::{Limits, View, saved::CollectionSizes};

/// Collections whose items may wait for a timeout.
const WITH_TIMEOUT: [&str; 5] =
    ["proposals.", "reads.", "transfer.", "pending_requests", "compactor.revision_samples"];

/// An upper bound on the next WAL segment's header, which stays buffered until the first write to that segment.
const SEGMENT_HEADER_BYTES: usize = 512;

/// The facts that bound the collections of one member.
#[derive(Default)]
pub struct Bounds<'a> {
    /// The sizes of the replicated state after a fresh start from the log. None if the log is not known.
    fresh: Option<&'a CollectionSizes>,
    members: usize,
    removed: usize,
    /// The number of members that are down or unreachable.
    absent: usize,
    machines: usize,
    leases: usize,
    window: usize,
    limits: Limits,
}

impl<'a> Bounds<'a> {
    pub fn of(cluster: &Cluster, view: &View, fresh: Option<&'a CollectionSizes>) -> Bounds<'a> {
        let (settings, members) = (cluster.settings(), view.members.len());
        Bounds {
            fresh,
            members,
            removed: view.removed.len(),
            absent: members.saturating_sub(cluster.updates().count()),
            machines: cluster.len(),
            leases: view.leases.len(),
            window: settings.max_inflight_messages,
            limits: *settings.limits,
        }
    }

    pub(super) fn surplus(&self, sizes: &CollectionSizes) -> Vec<Surplus> {
        let surplus = |(name, &len): (&String, &usize)| {
            let most = self.most(name, sizes).filter(|&most| len > most)?;
            let text = format!("{name} at a length of {len}, and {most} is enough");
            let has_timeout = WITH_TIMEOUT.iter().any(|start| name.starts_with(start));
            Some(Surplus { name: name.clone(), text, has_timeout })
        };
        sizes.iter().filter_map(surplus).collect()
    }

    /// The size limit of a collection; `None` if it is not checked.
    fn most(&self, name: &str, sizes: &CollectionSizes) -> Option<usize> {
        let len = |name: &str| sizes.get(name).copied().unwrap_or(0);
        let is_under = |start: &str| name.starts_with(start);
        let is_compacting = len("state.store.keyspace.compactions.pending") > 0;
        Some(match name {
            // Settings and counters do not grow.
            _ if is_under("config.") || is_under("state.tally.") => return None,
            "lease_deadlines.limits" | "wal_writes.metadata" | "state.members.earlier_limits" => return None,
            // A compaction has checkers of its own, and may take long.
            _ if is_compacting && (name == "compactions" || is_under("state.store.")) => return None,
            "state.store.keyspace.compactions.hashes" => self.limits.store.compaction_hashes,
            // Loading and relocation fold old versions, so a fresh start from a snapshot can have fewer entries.
            "state.store.keyspace.history" => len("state.store.keyspace.change_log"),
            "state.store.stable_runs.runs" => len("state.store.keyspace.change_log") / 2,
            _ if is_under("state.") => self.fresh?.get(&name["state.".len()..]).copied().unwrap_or(0),
            // Entries are evicted at the next checkpoint, and snapshots in flight delay that.
            "raft.log.slots" | "raft.log.evicted.starts" => return None,
            "raft.log.conf_changes" => len("raft.log.slots"),
            _ if is_under("raft.membership.") => self.members,
            "raft.role.leader.progress" => self.members.saturating_sub(1),
            // A removed member may connect before it learns of its removal.
            "peers_connected_since" => self.members.saturating_sub(1) + self.removed,
            "raft.role.leader.progress.inflight" => self.absent * self.window,
            "reconfig.removal_reported_by" => self.machines,
            // Membership changes have no timeout: the oldest is evicted when the queue is full.
            "reconfig.changes.waiting" | "reconfig.changes.arrivals" => {
                self.limits.requests.member_changes_waiting
            }
            "pending_requests" => len("reconfig.changes.waiting") + len("compactions"),
            _ if is_under("lease_deadlines.") => self.leases,
            "wal_writes.buffer" => SEGMENT_HEADER_BYTES,
            "checkpoints.retained_indexes" => 2,
            "compactor.revision_samples" => 1,
            _ => 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(sizes: &[(&str, usize)]) -> CollectionSizes {
        sizes.iter().map(|&(name, len)| (name.to_owned(), len)).collect()
    }

    fn names(bounds: &Bounds<'_>, of: &[(&str, usize)]) -> Vec<(String, bool)> {
        bounds.surplus(&sizes(of)).into_iter().map(|surplus| (surplus.name, surplus.has_timeout)).collect()
    }

    #[test]
    fn a_collection_without_a_rule_must_be_empty() {
        let found = names(&Bounds::default(), &[("new.list", 1), ("proposals.waiting", 2), ("reads.x", 0)]);
        assert_eq!(found, [("new.list".to_owned(), false), ("proposals.waiting".to_owned(), true)]);
    }

    #[test]
    fn the_state_is_no_larger_than_after_a_fresh_start() {
        let fresh = sizes(&[("store.keyspace.change_log", 5)]);
        let bounds = Bounds { fresh: Some(&fresh), ..Bounds::default() };
        assert_eq!(names(&bounds, &[("state.store.keyspace.change_log", 5)]), []);
        assert_eq!(names(&bounds, &[("state.store.keyspace.change_log", 6)]).len(), 1);
        let compacting =
            [("state.store.keyspace.change_log", 6), ("state.store.keyspace.compactions.pending", 1)];
        assert_eq!(names(&bounds, &compacting), []);
    }

    #[test]
    fn a_leader_knows_only_members_and_leases_that_exist() {
        let bounds = Bounds { members: 3, leases: 1, ..Bounds::default() };
        assert_eq!(names(&bounds, &[("raft.role.leader.progress", 2), ("lease_deadlines.ends", 1)]), []);
        assert_eq!(names(&bounds, &[("raft.role.leader.progress", 3), ("lease_deadlines.ends", 2)]).len(), 2);
    }
}
