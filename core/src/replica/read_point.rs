//! Linearizable reads: one ReadIndex request confirms the leader for all reads that wait. `raft::read_index` has the
//! protocol.
use super::{Replica, reads::Reader};
use crate::{ClientError, Moment, Reply, Span};
use alloc::vec::Vec;

/// A ReadIndex request without a response is retried after this time, as in etcd.
pub const RETRY: Span = Span::millis(500);

impl Replica {
    pub(super) fn read(&mut self, now: Moment, reader: Reader) {
        if self.is_full() {
            return self.reply(reader.ticket(), Err(ClientError::TooManyRequests));
        }
        self.reads.arrive(reader, now);
    }

    /// Starts a ReadIndex round for queued reads unless one is in flight.
    pub(super) fn start_read_round(&mut self, now: Moment) {
        if self.reads.wants_round() {
            let ctx = self.read_ids.next();
            self.reads.begin(ctx, now);
            self.request_read_index(ctx);
        }
    }

    /// Retries the ReadIndex round in flight: its request may have been lost, or there was no leader.
    pub(super) fn retry_read_round(&mut self, now: Moment) {
        if self.reads.asked().is_some() {
            let ctx = self.read_ids.next();
            self.reads.retry(ctx, now);
            self.request_read_index(ctx);
        }
    }

    fn request_read_index(&mut self, ctx: u64) {
        if !self.is_founding {
            // Without a leader the request is repeated later, until the reads time out.
            self.raft.read_index(ctx).ok();
        }
    }

    pub(super) fn confirm_reads(&mut self) {
        for (ctx, index) in self.raft.take_reads() {
            self.reads.confirm(ctx, index);
        }
    }

    /// Responds to the reads whose read index has been applied.
    pub(super) fn reply_to_reads(&mut self, now: Moment) {
        let mut ready = Vec::new();
        self.reads.ready(self.applied, &mut ready);
        for reader in ready {
            match reader {
                Reader::Point(ticket) => self.reply(ticket, Ok(Reply::ReadPoint)),
                Reader::KeepAlive { ticket, lease } => self.renew(now, ticket, lease),
                Reader::TimeToLive { ticket, lease, keys } => {
                    self.reply_time_to_live(now, ticket, lease, keys)
                }
            }
        }
    }

    /// Fails the reads of the ReadIndex round in flight after a leader change, because the old leader may never
    /// respond.
    pub(super) fn abandon_reads(&mut self) {
        let mut abandoned = Vec::new();
        self.reads.abandon(&mut abandoned);
        for reader in abandoned {
            let error = match reader {
                Reader::Point(_) => ClientError::LeaderChanged,
                Reader::KeepAlive { .. } | Reader::TimeToLive { .. } => ClientError::NotPrimary,
            };
            self.reply(reader.ticket(), Err(error));
        }
    }

    pub(super) fn expire_reads(&mut self, now: Moment) {
        if let Some(limit) = self.timed_out_since(now) {
            let mut expired = Vec::new();
            self.reads.expired(limit, &mut expired);
            for reader in expired {
                self.reply(reader.ticket(), Err(ClientError::Timeout));
            }
        }
        if self.reads.asked().is_some_and(|asked| asked + RETRY <= now) {
            self.retry_read_round(now);
        }
    }
}
