//! Linearizable reads: one ReadIndex request confirms the leader for all reads that wait. `raft::read_index` has the
//! protocol.
use super::{Replica, reads::ReadWaiter};
use crate::{ClientError, Moment, Reply};
use alloc::vec::Vec;

impl Replica {
    pub(super) fn enqueue_read(&mut self, now: Moment, reader: ReadWaiter) {
        if self.is_at_request_limit() {
            return self.reply(reader.ticket(), Err(ClientError::TooManyRequests));
        }
        self.reads.enqueue(reader, now);
    }

    /// Starts a ReadIndex round for queued reads unless one is in flight.
    pub(super) fn start_read_round(&mut self, now: Moment) {
        if self.reads.should_start_round() {
            let ctx = self.read_ids.next();
            self.reads.start_round(ctx, now);
            self.request_read_index(ctx);
        }
    }

    /// Retries the ReadIndex round in flight: its request may have been lost, or there was no leader.
    pub(super) fn retry_read_round(&mut self, now: Moment) {
        if self.reads.requested_at().is_some() {
            let ctx = self.read_ids.next();
            self.reads.retry(ctx, now);
            self.request_read_index(ctx);
        }
    }

    fn request_read_index(&mut self, ctx: u64) {
        // Not simulated: a linearizable read during bootstrap.
        if !self.is_bootstrapping {
            // Without a leader the request is repeated later, until the reads time out.
            self.raft.read_index(ctx).ok();
        }
    }

    pub(super) fn confirm_reads(&mut self) {
        for (ctx, index) in self.raft.take_read_states() {
            self.reads.confirm(ctx, index);
        }
    }

    /// Responds to the reads whose read index has been applied.
    pub(super) fn reply_to_reads(&mut self, now: Moment) {
        let mut ready = Vec::new();
        self.reads.take_ready(self.applied, &mut ready);
        for reader in ready {
            match reader {
                ReadWaiter::Linearizable(ticket) => self.reply(ticket, Ok(Reply::ReadPoint)),
                ReadWaiter::KeepAlive { ticket, lease } => self.renew(now, ticket, lease),
                ReadWaiter::TimeToLive { ticket, lease, keys } => {
                    self.reply_time_to_live(now, ticket, lease, keys)
                }
            }
        }
    }

    /// Fails or repeats the reads of the ReadIndex round in flight after a leader change, because the old leader may never
    /// respond.
    pub(super) fn abandon_reads(&mut self, now: Moment) {
        let mut abandoned = Vec::new();
        self.reads.abandon_round(self.config.fast_failover, &mut abandoned);
        for reader in abandoned {
            let error = match reader {
                ReadWaiter::Linearizable(_) => ClientError::LeaderChanged,
                ReadWaiter::KeepAlive { .. } | ReadWaiter::TimeToLive { .. } => ClientError::NotPrimary,
            };
            self.reply(reader.ticket(), Err(error));
        }
        self.retry_read_round(now);
    }

    pub(super) fn expire_reads(&mut self, now: Moment) {
        if let Some(cutoff) = self.timeout_cutoff(now) {
            let mut expired = Vec::new();
            self.reads.take_expired(cutoff, &mut expired);
            for reader in expired {
                self.reply(reader.ticket(), Err(ClientError::Timeout));
            }
        }
        if self
            .reads
            .requested_at()
            .is_some_and(|requested_at| requested_at + self.config.limits.requests.read_index_retry <= now)
        {
            self.retry_read_round(now);
        }
    }
}
