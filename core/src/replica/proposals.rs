//! Tracks proposed requests until they are applied or time out.
use crate::{
    Moment, Ticket,
    saved::{Reader, Saved, SavedStateError, Writer},
};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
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
    LeaseExpiry {
        lease: i64,
    },
    /// Checkpointing the remaining TTL of leases.
    LeaseCheckpoint,
    /// A lease renewal that must first clear the lease's checkpointed TTL.
    LeaseRenewal {
        ticket: Ticket,
        lease: i64,
    },
}

#[derive(Clone, Debug)]
pub struct PendingProposal {
    pub waiter: Waiter,
    pub arrived_at: Moment,
    /// Whether the request is still queued for lack of a leader, and so cannot be committed.
    pub is_unsent: bool,
    bound: Option<Bound>,
}

/// A proposed request that can become an entry of `term` only.
#[derive(Clone, Debug)]
struct Bound {
    term: u64,
    data: Bytes,
}

/// The pending proposals. All have the same timeout, so they expire in arrival order.
#[derive(Clone, Debug, Default)]
pub struct Proposals {
    waiting: BTreeMap<u64, PendingProposal>,
    arrivals: VecDeque<(Moment, u64)>,
    /// Requests queued until there is a leader. A proposed request returns here only if it is provably lost.
    unsent: VecDeque<(u64, Bytes)>,
    /// Large requests that are not proposed yet, because the next WAL write is already full.
    throttled: VecDeque<(u64, Bytes)>,
    /// The total size in bytes of the requests in `throttled`.
    throttled_bytes: u64,
}

impl Proposals {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn has_waiter(&self, id: u64) -> bool {
        self.waiting.contains_key(&id)
    }

    pub fn register_waiter(&mut self, id: u64, waiter: Waiter, now: Moment) {
        self.waiting.insert(id, PendingProposal { waiter, arrived_at: now, is_unsent: false, bound: None });
        self.arrivals.push_back((now, id));
    }

    /// Queues a waiting request until there is a leader.
    pub fn queue(&mut self, id: u64, data: Bytes) {
        self.mark_unsent(id);
        self.unsent.push_back((id, data));
    }

    /// Records that a request was proposed for `term`. A leader's own decisions must not reach its successor.
    pub fn bind(&mut self, id: u64, term: Option<u64>, data: Bytes) {
        if let Some(term) = term
            && let Some(waiting @ PendingProposal { waiter: Waiter::Client(_) | Waiter::Publish, .. }) =
                self.waiting.get_mut(&id)
        {
            waiting.bound = Some(Bound { term, data });
        }
    }

    /// Queues the requests of earlier terms again. Terms never fall along a log, so all their entries are applied.
    pub fn requeue_lost(&mut self, applied_term: u64) {
        for (id, waiting) in self.waiting.iter_mut().rev() {
            if let Some(bound) = waiting.bound.take_if(|bound| bound.term < applied_term) {
                waiting.is_unsent = true;
                self.unsent.push_front((*id, bound.data));
            }
        }
    }

    /// Leaves the outcome of all proposed requests unknown, because a snapshot may contain them.
    pub fn unbind_all(&mut self) {
        self.waiting.values_mut().for_each(|waiting| waiting.bound = None);
    }

    pub fn unsent(&self) -> impl Iterator<Item = Waiter> {
        // Not simulated: a queued request whose waiter is already gone.
        self.unsent.iter().filter_map(|(id, _)| Some(self.waiting.get(id)?.waiter))
    }

    /// Removes those of the requests that are unsent, and returns them.
    pub fn withdraw(&mut self, tickets: &BTreeSet<Ticket>) -> Vec<Ticket> {
        let mut withdrawn = Vec::new();
        self.unsent.retain(|(id, _)| match self.waiting.get(id).map(|waiting| waiting.waiter) {
            Some(Waiter::Client(ticket)) if tickets.contains(&ticket) => {
                self.waiting.remove(id);
                withdrawn.push(ticket);
                false
            }
            waiter => waiter.is_some(),
        });
        withdrawn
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
        // Not simulated: a request that is queued without a registered waiter.
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.is_unsent = true;
        }
    }

    /// Queues a large request until the next WAL write has room for it.
    pub fn throttle(&mut self, id: u64, data: Bytes) {
        self.throttled_bytes += data.len() as u64;
        self.throttled.push_back((id, data));
    }

    pub fn throttled_bytes(&self) -> u64 {
        self.throttled_bytes
    }

    /// The size in bytes of the oldest throttled request that still has a waiter.
    pub fn next_throttled_bytes(&mut self) -> Option<usize> {
        loop {
            let (id, data) = self.throttled.front()?;
            if self.waiting.contains_key(id) {
                return Some(data.len());
            }
            self.pop_throttled();
        }
    }

    pub fn next_throttled(&mut self) -> Option<(u64, Bytes)> {
        // Not simulated: an empty queue; the caller checks `can_propose_throttled` first.
        self.next_throttled_bytes()?;
        self.pop_throttled()
    }

    fn pop_throttled(&mut self) -> Option<(u64, Bytes)> {
        // Not simulated: an empty queue; both callers have seen its front.
        let (id, data) = self.throttled.pop_front()?;
        self.throttled_bytes -= data.len() as u64;
        Some((id, data))
    }

    pub fn resolve(&mut self, id: u64) -> Option<Waiter> {
        self.waiting.remove(&id).map(|waiting| waiting.waiter)
    }

    /// The arrival time of the oldest pending request.
    pub fn oldest_arrival(&mut self) -> Option<Moment> {
        while let Some((arrived_at, id)) = self.arrivals.front() {
            if self.waiting.contains_key(id) {
                return Some(*arrived_at);
            }
            self.arrivals.pop_front();
        }
        None
    }

    /// Removes and returns one request that arrived at or before `cutoff`.
    pub fn pop_expired(&mut self, cutoff: Moment) -> Option<PendingProposal> {
        let id = self.next_expired(cutoff)?;
        self.waiting.remove(&id)
    }

    /// For `SeededBug::TimedOutRequestStays`: like `pop_expired`, but a client's proposed request stays registered.
    pub fn pop_expired_keeping_waiter(&mut self, cutoff: Moment) -> Option<PendingProposal> {
        // Not simulated: this function; only the seeded bug calls it.
        let id = self.next_expired(cutoff)?;
        match self.waiting.get(&id)? {
            kept @ PendingProposal { waiter: Waiter::Client(_), is_unsent: false, .. } => Some(kept.clone()),
            _ => self.waiting.remove(&id),
        }
    }

    fn next_expired(&mut self, cutoff: Moment) -> Option<u64> {
        // Fast path: usually even the oldest arrival, resolved or not, has not timed out.
        if self.arrivals.front()?.0 > cutoff || self.oldest_arrival()? > cutoff {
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
    4 LeaseExpiry { lease: lease }
    5 LeaseCheckpoint {}
    6 LeaseRenewal { ticket: ticket, lease: lease }
});
crate::saved::saved!(struct PendingProposal { waiter, arrived_at, is_unsent } since 10 { bound });

impl Saved for Bound {
    fn save(&self, to: &mut Writer<'_>) {
        self.term.save(to);
        to.write_request(&self.data);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        // Not simulated: loading a state that was saved while a proposal was bound to a term.
        Ok(Bound { term: Saved::load(from)?, data: Saved::load(from)? })
    }
}

impl Saved for Proposals {
    fn save(&self, to: &mut Writer<'_>) {
        let Proposals { waiting, arrivals, unsent, throttled, throttled_bytes } = self;
        to.write_field("waiting", waiting);
        to.write_field("arrivals", arrivals);
        for (name, requests) in [("unsent", unsent), ("held", throttled)] {
            to.record_field_len(name, requests.len());
            to.write_varint(requests.len() as u64);
            for (id, request) in requests {
                id.save(to);
                to.write_request(request);
            }
        }
        throttled_bytes.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Ok(Proposals {
            waiting: Saved::load(from)?,
            arrivals: Saved::load(from)?,
            unsent: Saved::load(from)?,
            throttled: Saved::load(from)?,
            throttled_bytes: Saved::load(from)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_resolved_once_and_the_oldest_expire_first() {
        let mut proposals = Proposals::default();
        for id in 1..=4 {
            proposals.register_waiter(id, Waiter::Client(Ticket(id)), Moment(id * 10));
        }
        assert_eq!(proposals.resolve(1), Some(Waiter::Client(Ticket(1))));
        assert_eq!(proposals.resolve(1), None);
        assert_eq!(proposals.resolve(9), None, "another member's");
        assert_eq!(proposals.oldest_arrival(), Some(Moment(20)));
        let late: Vec<Waiter> =
            core::iter::from_fn(|| proposals.pop_expired(Moment(30)).map(|w| w.waiter)).collect();
        assert_eq!(late, [Waiter::Client(Ticket(2)), Waiter::Client(Ticket(3))]);
        assert_eq!((proposals.len(), proposals.oldest_arrival()), (1, Some(Moment(40))));
    }

    #[test]
    fn queued_requests_are_proposed_in_order_while_a_client_waits() {
        let mut proposals = Proposals::default();
        for id in 1..=3 {
            proposals.register_waiter(id, Waiter::Alarm, Moment(id));
            proposals.queue(id, Bytes::new());
        }
        proposals.register_waiter(4, Waiter::Alarm, Moment(4));
        assert!(proposals.pop_expired(Moment(1)).is_some_and(|expired| expired.is_unsent));
        let (id, data) = proposals.next_unsent().expect("two are left");
        assert_eq!(id, 2);
        proposals.requeue(id, data);
        let sent: Vec<u64> = core::iter::from_fn(|| proposals.next_unsent().map(|(id, _)| id)).collect();
        assert_eq!(sent, [2, 3]);
        while let Some(expired) = proposals.pop_expired(Moment(9)) {
            assert!(!expired.is_unsent, "all were sent, or need not be");
        }
        assert_eq!(proposals.len(), 0);
    }

    fn reloaded<T: Saved>(value: &T) -> T {
        let mut writer = Writer::new(crate::saved::ValueMode::Plain);
        value.save(&mut writer);
        let bytes = writer.finish();
        let mut reader = Reader::new(&bytes);
        let loaded = T::load(&mut reader).unwrap();
        assert!(reader.is_at_end());
        loaded
    }

    #[test]
    fn a_recording_keeps_the_inputs_and_the_state_of_a_failover() {
        use crate::{Input, MemberId};
        assert!(matches!(reloaded(&Input::Gone { peer: MemberId(7) }), Input::Gone { peer: MemberId(7) }));
        let left = BTreeSet::from([Ticket(1), Ticket(300)]);
        let withdrawal = reloaded(&Input::Withdraw { tickets: left.clone() });
        assert!(matches!(withdrawal, Input::Withdraw { tickets } if tickets == left));

        let mut proposals = Proposals::default();
        proposals.register_waiter(1, Waiter::Client(Ticket(1)), Moment(1));
        proposals.bind(1, Some(5), "put".into());
        let mut proposals = reloaded(&proposals);
        proposals.requeue_lost(5);
        assert_eq!(proposals.next_unsent(), None);
        proposals.requeue_lost(6);
        assert_eq!(proposals.next_unsent(), Some((1, "put".into())));
    }

    #[test]
    fn a_throttled_request_counts_as_unsent_only_without_a_leader() {
        let mut proposals = Proposals::default();
        for id in 1..=3 {
            proposals.register_waiter(id, Waiter::Alarm, Moment(id));
            proposals.throttle(id, Bytes::from(alloc::vec![0; id as usize]));
        }
        assert!(proposals.pop_expired(Moment(1)).is_some_and(|expired| !expired.is_unsent));
        assert_eq!((proposals.next_throttled_bytes(), proposals.throttled_bytes()), (Some(2), 5));
        let (id, data) = proposals.next_throttled().expect("two are left");
        assert_eq!((id, proposals.throttled_bytes()), (2, 3));
        proposals.queue(id, data);
        assert!(proposals.pop_expired(Moment(2)).is_some_and(|expired| expired.is_unsent));
        assert!(proposals.pop_expired(Moment(3)).is_some_and(|expired| !expired.is_unsent));
        assert_eq!((proposals.next_throttled_bytes(), proposals.throttled_bytes()), (None, 0));
    }
}
