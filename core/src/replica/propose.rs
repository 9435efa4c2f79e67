//! Proposes requests to Raft, and chooses the error for a request that is not applied in time.
use super::{Replica, proposals::Waiter};
use crate::{ClientError, Moment, Ticket, auth::Principal, seeded};
use alloc::boxed::Box;
use bytes::Bytes;
use detcd_proto::{
    Message,
    etcdserverpb::{InternalRaftRequest, RequestHeader},
    raftpb::EntryType,
};

// Not in `Limits`: relative to a setting or a measurement.
/// A request larger than `max_write_bytes / LARGE_REQUEST_DIVISOR` waits until a WAL write has room for it.
const LARGE_REQUEST_DIVISOR: u64 = 64;

impl Replica {
    pub(super) fn propose_for_client(
        &mut self,
        now: Moment,
        ticket: Ticket,
        request: Box<InternalRaftRequest>,
    ) {
        let gaps =
            if request.lease_revoke.is_some() { self.config.limits.requests.revocation_gaps } else { 1 };
        let is_behind = self.raft.commit() - self.applied
            > self.config.limits.requests.apply_gap.saturating_mul(gaps) as u64;
        if is_behind || self.is_at_request_limit() {
            return self.reply(ticket, Err(ClientError::TooManyRequests));
        }
        if self.is_disk_full && self.raft.is_leader() {
            // Fail fast: a request that waited for disk space could time out with an unknown outcome.
            return self.reply(ticket, Err(ClientError::NoSpace));
        }
        if let Err(error) = self.propose(now, Waiter::Client(ticket), request) {
            self.reply(ticket, Err(error));
        }
    }

    /// The header for internal requests. With authentication enabled they run as root, since users may lack permission.
    pub(super) fn internal_request_header(&self) -> Option<RequestHeader> {
        let auth = &self.state.auth;
        let Principal { name, revision } =
            if auth.is_enabled() { Principal::root(auth.revision()) } else { Principal::default() };
        Some(RequestHeader { id: 0, username: name, auth_revision: revision })
    }

    /// Proposes a request and returns its ID. On error, the request is in no log and `waiter` is not registered.
    pub(super) fn propose(
        &mut self,
        now: Moment,
        waiter: Waiter,
        mut request: Box<InternalRaftRequest>,
    ) -> Result<u64, ClientError> {
        let id = self.request_ids.next();
        if let Some(grant) = &mut request.lease_grant
            && grant.id == 0
        {
            grant.id = self.unused_lease_id();
        }
        seeded!(
            (),
            self.config.bugs,
            GrantKeepaliveRace =
                if let (Some(grant), Some(deadlines)) = (&request.lease_grant, &mut self.lease_deadlines) {
                    // Seeded bug: start the lease's timer before its grant is applied.
                    deadlines.renew(now, grant.id, grant.ttl);
                }
        );
        request.header.get_or_insert_with(RequestHeader::default).id = id;
        let data = request.encode_to_vec();
        if data.len() > self.config.max_request_bytes {
            return Err(ClientError::RequestTooLarge);
        }
        let data = Bytes::from(data);
        // Throttle only client requests. A delayed leader decision, such as a lease expiry, could reach the next
        // leader.
        if matches!(waiter, Waiter::Client(_)) && self.must_throttle(data.len()) {
            if self.proposals.throttled_bytes() + data.len() as u64 > self.config.max_uncommitted_bytes {
                return Err(ClientError::ProposalDropped);
            }
            self.proposals.register_waiter(id, waiter, now);
            self.proposals.throttle(id, data);
            return Ok(id);
        }
        let sent = self.propose_to_raft(EntryType::EntryNormal, data.clone());
        if !matches!(sent, Ok(()) | Err(ClientError::NoLeader)) {
            return sent.map(|()| id);
        }
        self.proposals.register_waiter(id, waiter, now);
        if sent.is_err() {
            self.proposals.queue(id, data);
        } else {
            self.proposals.bind(id, self.raft.proposal_term(), data);
        }
        Ok(id)
    }

    /// The clients' proposals that wait for a leader, for the first time or again.
    pub fn unsent_tickets(&self) -> impl Iterator<Item = Ticket> {
        self.proposals
            .unsent()
            .filter_map(|waiter| if let Waiter::Client(ticket) = waiter { Some(ticket) } else { None })
    }

    /// Lost proposals wait for the next turn, so that the driver can withdraw those whose callers have left.
    pub(super) fn can_propose_again(&self) -> bool {
        self.config.fast_failover
            && self.raft.reachable_leader().is_some()
            && self.proposals.unsent().next().is_some()
    }

    /// Whether a large request must wait for a later WAL write. This keeps large requests from causing head-of-line
    /// blocking for small requests.
    fn must_throttle(&mut self, bytes: usize) -> bool {
        let is_large = bytes as u64 > self.config.max_write_bytes / LARGE_REQUEST_DIVISOR;
        is_large && (self.proposals.next_throttled_bytes().is_some() || !self.fits_next_wal_write(bytes))
    }

    /// Whether the next WAL write has room for `bytes` more. Always true on a non-leader, which only forwards
    /// proposals.
    fn fits_next_wal_write(&self, bytes: usize) -> bool {
        let unwritten = self.raft.unwritten_bytes();
        !self.raft.is_leader() || unwritten == 0 || unwritten + bytes as u64 <= self.config.max_write_bytes
    }

    /// Whether the oldest throttled request now fits into the next WAL write.
    pub(super) fn can_propose_throttled(&mut self) -> bool {
        self.proposals.throttled_bytes() > 0
            && self.proposals.next_throttled_bytes().is_some_and(|bytes| self.fits_next_wal_write(bytes))
    }

    /// Proposes the requests that waited for a leader or for room in a WAL write.
    pub(super) fn propose_queued_requests(&mut self, now: Moment) {
        while let Some((id, data)) = self.proposals.next_unsent() {
            if !self.propose_dequeued(now, id, &data) {
                self.proposals.requeue(id, data);
                break;
            }
        }
        self.propose_throttled(now);
    }

    /// Proposes the throttled large requests that fit into the next WAL write. Runs at the start of every turn, the
    /// only time when that write is empty under a steady stream of small requests.
    pub(super) fn propose_throttled(&mut self, now: Moment) {
        while self.can_propose_throttled()
            && let Some((id, data)) = self.proposals.next_throttled()
        {
            seeded!(
                (),
                self.config.bugs,
                HeldProposedTwice = {
                    self.propose_dequeued(now, id, &data);
                }
            );
            if !self.propose_dequeued(now, id, &data) {
                self.proposals.queue(id, data);
            }
        }
    }

    /// Proposes a request taken from a queue. Returns false if there is no leader.
    fn propose_dequeued(&mut self, now: Moment, id: u64, data: &Bytes) -> bool {
        match self.propose_to_raft(EntryType::EntryNormal, data.clone()) {
            Ok(()) => self.proposals.bind(id, self.raft.proposal_term(), data.clone()),
            Err(ClientError::NoLeader) => return false,
            Err(error) => {
                // Not simulated: a dropped request without a waiter; the queues skip such requests.
                if let Some(waiter) = self.proposals.resolve(id) {
                    self.fail_waiter(now, waiter, error);
                }
            }
        }
        true
    }

    pub(super) fn propose_to_raft(&mut self, kind: EntryType, data: Bytes) -> Result<(), ClientError> {
        if self.is_bootstrapping {
            return Err(ClientError::NoLeader);
        }
        self.raft.propose(kind, data)
    }

    pub(super) fn expire_proposals(&mut self, now: Moment) {
        let Some(cutoff) = self.timeout_cutoff(now) else { return };
        while let Some(waiting) = seeded!(
            self.proposals.pop_expired(cutoff),
            self.config.bugs,
            TimedOutRequestStays = self.proposals.pop_expired_keeping_waiter(cutoff)
        ) {
            // Match etcd, where a proposal blocks without a leader and the client gets a plain deadline error.
            let error = if waiting.is_unsent {
                ClientError::DeadlineExceeded
            } else {
                self.timeout_error(waiting.arrived_at)
            };
            self.fail_waiter(now, waiting.waiter, error);
        }
    }

    /// Reports to `waiter` that its request has timed out or was dropped.
    fn fail_waiter(&mut self, now: Moment, waiter: Waiter, error: ClientError) {
        match waiter {
            Waiter::Client(ticket) | Waiter::LeaseRenewal { ticket, .. } => self.reply(ticket, Err(error)),
            Waiter::Publish => self.schedule_publish_retry(now),
            Waiter::Compaction => self.auto_compaction_ended(now, Err(error)),
            // These requests are proposed again if they are still needed.
            Waiter::Alarm | Waiter::LeaseExpiry { .. } | Waiter::LeaseCheckpoint => {}
        }
    }

    /// Chooses etcd's timeout error, by likely cause, for a request that arrived at `since`.
    fn timeout_error(&self, since: Moment) -> ClientError {
        if let Some(elected) = self.elected_at
            && since < elected
            && elected - since < self.config.election_timeout.times(2)
        {
            return ClientError::TimeoutDueToLeaderFail;
        }
        let was_connected =
            |peer| self.peers_connected_since.get(&peer).is_some_and(|linked| *linked < since);
        let connected = match self.raft.leader() {
            None => true,
            Some(leader) if leader == self.config.me.id => {
                let members = self.state.members.to_arc();
                let me = self.config.me.id;
                let connected = members.iter().filter(|m| m.id == me || was_connected(m.id)).count();
                connected > members.len() / 2
            }
            Some(leader) => was_connected(leader),
        };
        if connected { ClientError::Timeout } else { ClientError::TimeoutDueToConnectionLost }
    }

    /// A lease id that is not in use. It is positive, as in etcd.
    fn unused_lease_id(&mut self) -> i64 {
        loop {
            let id = (self.lease_ids.next() & (u64::MAX >> 1)) as i64;
            // Not simulated: a generated ID that is 0 or belongs to an existing lease.
            if id != 0 && !self.state.leases.exists(id) {
                return id;
            }
        }
    }
}
