//! Proposed membership changes, and the clients that wait for them.
//!
//! There is no timeout: a change proposed while another is pending becomes a no-op entry, and its client decides when
//! to give up, as in etcd.
use crate::Ticket;
use alloc::collections::{BTreeMap, VecDeque};
use bytes::Bytes;

#[derive(Clone, Debug, Default)]
pub struct PendingMemberChanges {
    waiting: BTreeMap<u64, Ticket>,
    arrivals: VecDeque<u64>,
    /// Membership changes queued until there is a leader. Each is proposed only once.
    unsent: VecDeque<(u64, Bytes)>,
}

impl PendingMemberChanges {
    /// Registers a waiting client. Clients that give up are never removed, so beyond `limit` the oldest ticket is
    /// evicted and returned.
    pub fn register_waiter(&mut self, id: u64, ticket: Ticket, limit: usize) -> Option<Ticket> {
        self.waiting.insert(id, ticket);
        self.arrivals.push_back(id);
        self.arrivals.retain(|id| self.waiting.contains_key(id));
        if self.waiting.len() <= limit {
            return None;
        }
        self.arrivals.pop_front().and_then(|oldest| self.resolve(oldest))
    }

    /// Queues a change until there is a leader.
    pub fn queue(&mut self, id: u64, data: Bytes) {
        self.unsent.push_back((id, data));
    }

    /// Dequeues the oldest unsent membership change that still has a waiting client.
    pub fn next_unsent(&mut self) -> Option<(u64, Bytes)> {
        while let Some((id, data)) = self.unsent.pop_front() {
            if self.waiting.contains_key(&id) {
                return Some((id, data));
            }
        }
        None
    }

    pub fn requeue(&mut self, id: u64, data: Bytes) {
        self.unsent.push_front((id, data));
    }

    pub fn resolve(&mut self, id: u64) -> Option<Ticket> {
        self.waiting.remove(&id)
    }
}

crate::saved::saved!(struct PendingMemberChanges { waiting, arrivals, unsent });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_resolved_once_and_the_oldest_waiter_is_evicted() {
        let mut changes = PendingMemberChanges::default();
        for id in 1..=3 {
            assert_eq!(changes.register_waiter(id, Ticket(id), 3), None);
        }
        assert_eq!(changes.resolve(1), Some(Ticket(1)));
        assert_eq!(changes.resolve(1), None);
        assert_eq!(changes.register_waiter(4, Ticket(4), 3), None);
        assert_eq!(changes.register_waiter(5, Ticket(5), 3), Some(Ticket(2)));
    }

    #[test]
    fn queued_changes_are_proposed_once_and_in_order() {
        let mut changes = PendingMemberChanges::default();
        for id in 1..=3 {
            changes.register_waiter(id, Ticket(id), 3);
            changes.queue(id, Bytes::new());
        }
        changes.resolve(2);
        let first = changes.next_unsent().unwrap();
        changes.requeue(first.0, first.1);
        let sent: alloc::vec::Vec<u64> =
            core::iter::from_fn(|| changes.next_unsent()).map(|(id, _)| id).collect();
        assert_eq!(sent, [1, 3]);
    }
}
