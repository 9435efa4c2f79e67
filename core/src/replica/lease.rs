//! Lease renewal, TimeToLive and expiry, all handled by the leader. [`Replica::expire_leases`] proposes to revoke
//! expired leases.
//!
//! A leader tracks expiry only after applying an entry of its own term, and responds only after a quorum has confirmed
//! its leadership. Otherwise two members could promise conflicting deadlines.
use super::{Replica, proposals::Waiter, reads::ReadWaiter};
use crate::{
    ClientError, Moment, Note, Reply, Ticket,
    lease::{Deadlines, Lease},
    seeded,
    state::revoked_lease,
};
use alloc::{boxed::Box, collections::BTreeSet, vec, vec::Vec};
use detcd_proto::etcdserverpb::{
    InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseTimeToLiveResponse,
};

/// A renewal of an expired lease. Its response waits for the outcome of the revocation.
#[derive(Clone, Debug)]
pub struct ParkedRenewal {
    ticket: Ticket,
    lease: i64,
}

impl Replica {
    pub(super) fn read_as_leader(&mut self, now: Moment, reader: ReadWaiter) {
        if self.is_bootstrapping || !self.raft.is_leader() {
            return self.reply(reader.ticket(), Err(ClientError::NotPrimary));
        }
        seeded!(
            (),
            self.config.bugs,
            KeepaliveLies = if let ReadWaiter::KeepAlive { ticket, lease } = reader {
                return self.renew(now, ticket, lease);
            }
        );
        self.enqueue_read(now, reader);
    }

    /// Starts the lease expiry timers. Called once the leader has applied an entry of its own term.
    pub(super) fn promote_leases(&mut self, now: Moment) {
        let remaining_ttl = |(id, lease): (&i64, &Lease)| {
            (*id, seeded!(lease.ttl_left(), self.config.bugs, TtlResetOnLeaderChange = lease.ttl))
        };
        let leases = self.state.leases.iter().map(remaining_ttl);
        let (grace_period, checkpoint_interval) =
            (self.config.election_timeout, self.config.lease_checkpoint_interval);
        let (limits, bugs) = (self.config.limits, self.config.bugs);
        self.lease_deadlines =
            Some(Deadlines::for_new_leader(limits, now, leases, grace_period, checkpoint_interval, bugs));
    }

    /// Stops the lease expiry timers and fails parked renewals, because another member may be the leader now.
    pub(super) fn demote_leases(&mut self) {
        seeded!((), self.config.bugs, OldLeaderRevokes = return);
        self.lease_deadlines = None;
        for ParkedRenewal { ticket, .. } in core::mem::take(&mut self.parked_renewals) {
            self.reply(ticket, Err(ClientError::NotPrimary));
        }
    }

    pub(super) fn on_lease_granted(&mut self, now: Moment, id: i64) {
        if let (Some(deadlines), Some(lease)) = (&mut self.lease_deadlines, self.state.leases.get(id)) {
            deadlines.grant(now, id, lease.ttl);
            // A faster follower may already have acknowledged the grant, so the lease's first renewal may be waiting.
            self.reads.reset_renewal_scan();
        }
    }

    pub(super) fn on_lease_revoked(&mut self, id: i64) {
        if let Some(deadlines) = &mut self.lease_deadlines {
            deadlines.remove(id);
        }
        let revoked_renewals: Vec<ParkedRenewal> =
            self.parked_renewals.extract_if(.., |parked| parked.lease == id).collect();
        for parked in revoked_renewals {
            self.reply_keep_alive(parked.ticket, id, 0);
        }
    }

    /// Responds to quorum-confirmed renewals before their read index is applied, which can take longer than a lease's
    /// TTL. This is safe because only a revocation among the unapplied entries could change the result. Unapplied lease
    /// checkpoints come from this leader, and `renew` accounts for them.
    pub(super) fn renew_ahead_of_apply(&mut self, now: Moment) {
        let Some(index) = self.reads.highest_unscanned_index() else { return };
        if seeded!(self.lease_deadlines.is_none(), self.config.bugs, RenewalWaitsForApply = true) {
            return;
        }
        let mut revoked = BTreeSet::new();
        for index in self.applied + 1..=index {
            // The partly applied entry may already be evicted from the log.
            let paused = self.paused_entry.as_ref().filter(|paused| paused.index == index);
            // Not simulated: an unapplied entry up to the read index that is not in the in-memory log.
            let Some(entry) = paused.or_else(|| self.raft.entry(index)) else { return };
            revoked.extend(entry.data.as_deref().and_then(revoked_lease));
        }
        seeded!((), self.config.bugs, RenewalOvertakesRevocation = revoked.clear());
        // Renewals of unknown leases keep waiting: an unapplied entry may grant the lease.
        let leases = &self.state.leases;
        for (ticket, lease) in
            self.reads.take_renewals(|lease| leases.exists(lease) && !revoked.contains(&lease))
        {
            self.renew(now, ticket, lease);
        }
    }

    /// Renews a lease. A quorum must have confirmed this leader, and the lease's state must be current at that read
    /// index.
    pub(super) fn renew(&mut self, now: Moment, ticket: Ticket, id: i64) {
        let Some(deadlines) = &mut self.lease_deadlines else {
            return self.reply(ticket, Err(ClientError::NotPrimary));
        };
        let Some(lease) = self.state.leases.get(id) else {
            let has_deadline = deadlines.remaining_secs(now, id).is_some();
            assert!(!has_deadline, "lease {id} is counted and not granted");
            return self.reply_keep_alive(ticket, id, 0);
        };
        if seeded!(deadlines.is_expired(now, id), self.config.bugs, KeepaliveLies = false) {
            return self.parked_renewals.push(ParkedRenewal { ticket, lease: id });
        }
        let is_checkpointing = seeded!(
            deadlines.is_checkpointing(id),
            self.config.bugs,
            RenewalOvertakesLeaseCheckpoint = false
        );
        if lease.remaining_ttl > 0 || is_checkpointing {
            return self.clear_lease_checkpoint(now, ticket, id);
        }
        let ttl = lease.ttl;
        deadlines.renew(now, id, ttl);
        self.reply_keep_alive(ticket, id, ttl);
    }

    /// Proposes to clear the lease's checkpointed TTL before a renewal is acked. A new leader would otherwise resume
    /// from it.
    fn clear_lease_checkpoint(&mut self, now: Moment, ticket: Ticket, lease: i64) {
        let checkpoint = LeaseCheckpoint { id: lease, remaining_ttl: 0 };
        if let Err(error) =
            self.propose_lease_checkpoints(now, Waiter::LeaseRenewal { ticket, lease }, vec![checkpoint])
        {
            self.reply(ticket, Err(error));
        }
    }

    /// Proposes to checkpoint the remaining TTL of long leases. Failed proposals are retried later.
    pub(super) fn checkpoint_leases(&mut self, now: Moment) {
        // Not simulated: no deadlines; the caller has seen that a lease deadline is due.
        let Some(deadlines) = &mut self.lease_deadlines else { return };
        let mut checkpoints = deadlines.checkpoints(now);
        checkpoints.retain(|checkpoint| {
            self.state.leases.get(checkpoint.id).is_some_and(|lease| checkpoint.remaining_ttl < lease.ttl)
        });
        if !checkpoints.is_empty() {
            // The proposal fails during a leadership transfer, which is harmless: a later lease checkpoint replaces it.
            self.propose_lease_checkpoints(now, Waiter::LeaseCheckpoint, checkpoints).ok();
        }
    }

    fn propose_lease_checkpoints(
        &mut self,
        now: Moment,
        waiter: Waiter,
        checkpoints: Vec<LeaseCheckpoint>,
    ) -> Result<(), ClientError> {
        if !self.raft.is_leader() {
            return Err(ClientError::NotPrimary);
        }
        let leases: Vec<i64> = checkpoints.iter().map(|checkpoint| checkpoint.id).collect();
        let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
        let request = Box::new(InternalRaftRequest { lease_checkpoint, ..Default::default() });
        let id = self.propose(now, waiter, request)?;
        // A renewal does not prolong the wait for a checkpoint in flight. Overlapping renewals of one lease would
        // otherwise wait for each other's entries, and propose new entries, until the lease expires.
        if let Some(deadlines) = &mut self.lease_deadlines
            && !(self.raft.decides_as_layout_7
                && matches!(waiter, Waiter::LeaseRenewal { lease, .. } if deadlines.is_checkpointing(lease)))
        {
            deadlines.checkpointing(id, &leases);
        }
        Ok(())
    }

    pub(super) fn on_leases_checkpointed(&mut self, request: u64, leases: &[i64]) {
        if let Some(deadlines) = &mut self.lease_deadlines {
            deadlines.on_checkpoint_applied(request, leases);
        }
    }

    pub(super) fn reply_time_to_live(&mut self, now: Moment, ticket: Ticket, id: i64, with_keys: bool) {
        let Some(deadlines) = &self.lease_deadlines else {
            return self.reply(ticket, Err(ClientError::NotPrimary));
        };
        let header = Some(self.config.header(self.state.revision(), self.raft.term()));
        let response = match self.state.leases.get(id) {
            None => LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() },
            Some(lease) => LeaseTimeToLiveResponse {
                header,
                id,
                ttl: deadlines.remaining_secs(now, id).unwrap_or(0),
                granted_ttl: lease.ttl,
                keys: if with_keys {
                    lease.keys().map(bytes::Bytes::copy_from_slice).collect()
                } else {
                    Vec::new()
                },
            },
        };
        self.reply(ticket, Ok(Reply::TimeToLive(response)));
    }

    pub(super) fn reply_leases(&mut self, ticket: Ticket) {
        let outcome = match &self.lease_deadlines {
            Some(deadlines) => Ok(Reply::Leases(deadlines.ends())),
            None => Err(ClientError::NotPrimary),
        };
        self.reply(ticket, outcome);
    }

    pub(super) fn lease_deadline(&self) -> Option<Moment> {
        self.lease_deadlines.as_ref().and_then(Deadlines::next_wakeup)
    }

    /// Proposes to revoke expired leases; failures are retried. A revocation is never forwarded to another leader,
    /// whose deadlines may be later.
    pub(super) fn expire_leases(&mut self, now: Moment) {
        if seeded!(!self.raft.is_leader(), self.config.bugs, OldLeaderRevokes = false) {
            return;
        }
        let retry = self.config.request_timeout();
        let expired = self.lease_deadlines.as_mut().map(|deadlines| deadlines.poll_expired(now, retry));
        for id in expired.unwrap_or_default() {
            let lease_revoke = Some(LeaseRevokeRequest { id });
            let header = self.internal_request_header();
            let request = Box::new(InternalRaftRequest { header, lease_revoke, ..Default::default() });
            match self.propose(now, Waiter::LeaseExpiry { lease: id }, request) {
                Ok(_) => self.notes.push(Note::LeaseExpired { lease: id }),
                Err(error) => self.on_revocation_failed(now, id, error),
            }
        }
    }

    /// Handles the failed revocation of an expired lease: the leader dropped the proposal, or apply rejected it because
    /// authentication was enabled in the meantime.
    pub(super) fn on_revocation_failed(&mut self, now: Moment, lease: i64, error: ClientError) {
        if let Some(deadlines) = &mut self.lease_deadlines
            && self.state.leases.exists(lease)
        {
            deadlines.on_revocation_rejected(now, lease);
            self.notes.push(Note::LeaseNotRevoked { lease, error });
        }
    }

    fn reply_keep_alive(&mut self, ticket: Ticket, id: i64, ttl: i64) {
        let header = Some(self.config.header(self.state.revision(), self.raft.term()));
        self.reply(ticket, Ok(Reply::KeepAlive(LeaseKeepAliveResponse { header, id, ttl })));
    }
}

crate::saved::saved!(struct ParkedRenewal { ticket, lease });
