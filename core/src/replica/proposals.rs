//! Tracks proposed requests until they are applied or time out.
use crate::{
    Moment, Ticket,
    saved::{Damaged, Reader, Saved, Writer},
};
use alloc::collections::{BTreeMap, VecDeque};
use bytes::Bytes;

/// The originator of a proposal, which is notified when the proposal is applied or fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    Client(Ticket),
    /// Publishing this member's name and client URLs.
    Publish,
    /// Raising or clearing a NOSPACE alarm.
    Alarm,
    /// A compaction proposed by the auto-compactor.
    Compaction,
    /// Revoking an expired lease.
    Expiry {
        lease: i64,
    },
    /// Checkpointing the remaining TTL of leases.
    Checkpoint,
    /// A lease renewal that must first clear the lease's checkpointed TTL.
    Renewal {
        ticket: Ticket,
        lease: i64,
    },
}

#[derive(Clone, Debug)]
pub struct Waiting {
    pub waiter: Waiter,
    pub since: Moment,
    /// Whether the request is still queued for lack of a leader, and so cannot be in any log.
    pub is_unsent: bool,
}

/// The pending proposals. All have the same timeout, so they expire in arrival order.
#[derive(Clone, Debug, Default)]
pub struct Proposals {
    waiting: BTreeMap<u64, Waiting>,
    arrivals: VecDeque<(Moment, u64)>,
    /// Requests queued until there is a leader. A proposed request is never retried, because it may already be in a
    /// log.
    unsent: VecDeque<(u64, Bytes)>,
    /// Large requests that are not proposed yet, because the next WAL write is already full.
    held: VecDeque<(u64, Bytes)>,
    /// The total size in bytes of the requests in `throttled`.
    held_bytes: u64,
}

impl Proposals {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_awaited(&self, id: u64) -> bool {
        self.waiting.contains_key(&id)
    }

    pub fn wait(&mut self, id: u64, waiter: Waiter, now: Moment) {
        self.waiting.insert(id, Waiting { waiter, since: now, is_unsent: false });
        self.arrivals.push_back((now, id));
    }

    /// Queues a waiting request until there is a leader.
    pub fn queue(&mut self, id: u64, data: Bytes) {
        self.mark_unsent(id);
        self.unsent.push_back((id, data));
    }

    /// Dequeues the oldest unsent request that still has a waiter.
    pub fn next_unsent(&mut self) -> Option<(u64, Bytes)> {
        loop {
            let (id, data) = self.unsent.pop_front()?;
            if let Some(waiting) = self.waiting.get_mut(&id) {
                waiting.is_unsent = false;
                return Some((id, data));
            }
        }
    }

    pub fn requeue(&mut self, id: u64, data: Bytes) {
        self.mark_unsent(id);
        self.unsent.push_front((id, data));
    }

    fn mark_unsent(&mut self, id: u64) {
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.is_unsent = true;
        }
    }

    /// Queues a large request until the next WAL write has room for it.
    pub fn hold(&mut self, id: u64, data: Bytes) {
        self.held_bytes += data.len() as u64;
        self.held.push_back((id, data));
    }

    pub fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    /// The size in bytes of the oldest throttled request that still has a waiter.
    pub fn next_held_bytes(&mut self) -> Option<usize> {
        loop {
            let (id, data) = self.held.front()?;
            if self.waiting.contains_key(id) {
                return Some(data.len());
            }
            self.take_held();
        }
    }

    pub fn next_held(&mut self) -> Option<(u64, Bytes)> {
        self.next_held_bytes()?;
        self.take_held()
    }

    fn take_held(&mut self) -> Option<(u64, Bytes)> {
        let (id, data) = self.held.pop_front()?;
        self.held_bytes -= data.len() as u64;
        Some((id, data))
    }

    pub fn resolve(&mut self, id: u64) -> Option<Waiter> {
        self.waiting.remove(&id).map(|waiting| waiting.waiter)
    }

    /// The arrival time of the oldest pending request.
    pub fn oldest(&mut self) -> Option<Moment> {
        while let Some((since, id)) = self.arrivals.front() {
            if self.waiting.contains_key(id) {
                return Some(*since);
            }
            self.arrivals.pop_front();
        }
        None
    }

    /// Removes and returns one request that arrived at or before `cutoff`.
    pub fn expired(&mut self, limit: Moment) -> Option<Waiting> {
        let id = self.next_expired(limit)?;
        self.waiting.remove(&id)
    }

    /// For `SeededBug::TimedOutRequestStays`: like `pop_expired`, but a client's proposed request stays registered.
    pub fn expired_and_kept(&mut self, limit: Moment) -> Option<Waiting> {
        let id = self.next_expired(limit)?;
        match self.waiting.get(&id)? {
            kept @ Waiting { waiter: Waiter::Client(_), is_unsent: false, .. } => Some(kept.clone()),
            _ => self.waiting.remove(&id),
        }
    }

    fn next_expired(&mut self, limit: Moment) -> Option<u64> {
        // Fast path: usually even the oldest arrival, resolved or not, has not timed out.
        if self.arrivals.front()?.0 > limit || self.oldest()? > limit {
            return None;
        }
        self.arrivals.pop_front().map(|(_, id)| id)
    }
}

crate::saved::saved!(enum Waiter {
    0 Client { 0: ticket }
    1 Publish {}
    2 Alarm {}
    3 Compaction {}
    4 Expiry { lease: lease }
    5 Checkpoint {}
    6 Renewal { ticket: ticket, lease: lease }
});
crate::saved::saved!(struct Waiting { waiter, since, is_unsent });

impl Saved for Proposals {
    fn save(&self, to: &mut Writer<'_>) {
        let Proposals { waiting, arrivals, unsent, held, held_bytes } = self;
        to.field("waiting", waiting);
        to.field("arrivals", arrivals);
        for (name, requests) in [("unsent", unsent), ("held", held)] {
            to.length_of(name, requests.len());
            to.number(requests.len() as u64);
            for (id, request) in requests {
                id.save(to);
                to.request(request);
            }
        }
        held_bytes.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        Ok(Proposals {
            waiting: Saved::load(from)?,
            arrivals: Saved::load(from)?,
            unsent: Saved::load(from)?,
            held: Saved::load(from)?,
            held_bytes: Saved::load(from)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn a_request_is_resolved_once_and_the_oldest_expire_first() {
        let mut proposals = Proposals::default();
        for id in 1..=4 {
            proposals.wait(id, Waiter::Client(Ticket(id)), Moment(id * 10));
        }
        assert_eq!(proposals.resolve(1), Some(Waiter::Client(Ticket(1))));
        assert_eq!(proposals.resolve(1), None);
        assert_eq!(proposals.resolve(9), None, "another member's");
        assert_eq!(proposals.oldest(), Some(Moment(20)));
        let late: Vec<Waiter> =
            core::iter::from_fn(|| proposals.expired(Moment(30)).map(|w| w.waiter)).collect();
        assert_eq!(late, [Waiter::Client(Ticket(2)), Waiter::Client(Ticket(3))]);
        assert_eq!((proposals.len(), proposals.oldest()), (1, Some(Moment(40))));
    }

    #[test]
    fn queued_requests_are_proposed_in_order_while_a_client_waits() {
        let mut proposals = Proposals::default();
        for id in 1..=3 {
            proposals.wait(id, Waiter::Alarm, Moment(id));
            proposals.queue(id, Bytes::new());
        }
        proposals.wait(4, Waiter::Alarm, Moment(4));
        assert!(proposals.expired(Moment(1)).is_some_and(|expired| expired.is_unsent));
        let (id, data) = proposals.next_unsent().expect("two are left");
        assert_eq!(id, 2);
        proposals.requeue(id, data);
        let sent: Vec<u64> = core::iter::from_fn(|| proposals.next_unsent().map(|(id, _)| id)).collect();
        assert_eq!(sent, [2, 3]);
        while let Some(expired) = proposals.expired(Moment(9)) {
            assert!(!expired.is_unsent, "all were sent, or need not be");
        }
        assert_eq!(proposals.len(), 0);
    }

    #[test]
    fn a_held_request_is_unsent_only_without_a_leader() {
        let mut proposals = Proposals::default();
        for id in 1..=3 {
            proposals.wait(id, Waiter::Alarm, Moment(id));
            proposals.hold(id, Bytes::from(alloc::vec![0; id as usize]));
        }
        assert!(proposals.expired(Moment(1)).is_some_and(|expired| !expired.is_unsent));
        assert_eq!((proposals.next_held_bytes(), proposals.held_bytes()), (Some(2), 5));
        let (id, data) = proposals.next_held().expect("two are left");
        assert_eq!((id, proposals.held_bytes()), (2, 3));
        proposals.queue(id, data);
        assert!(proposals.expired(Moment(2)).is_some_and(|expired| expired.is_unsent));
        assert!(proposals.expired(Moment(3)).is_some_and(|expired| !expired.is_unsent));
        assert_eq!((proposals.next_held_bytes(), proposals.held_bytes()), (None, 0));
    }
}
