//! Administrative requests from the operator or the server itself: leadership transfer. Membership changes are in
//! `members`.
use super::Replica;
use crate::{AdminRequest, ClientError, MemberId, Moment, Outcome, Reply, Ticket};
use alloc::vec::Vec;

/// Clients that wait for a leadership transfer.
#[derive(Clone, Debug)]
pub struct PendingTransfer {
    tickets: Vec<Ticket>,
    to: MemberId,
    pub deadline: Moment,
}

impl Replica {
    pub(super) fn handle_admin_request(&mut self, now: Moment, ticket: Ticket, order: AdminRequest) {
        match order {
            AdminRequest::TransferLeadership { to } => self.transfer(now, ticket, to),
            AdminRequest::ChangeMembers(change) => self.change_members(now, ticket, change),
        }
    }

    fn transfer(&mut self, now: Moment, ticket: Ticket, to: Option<MemberId>) {
        if self.is_bootstrapping || !self.raft.is_leader() {
            return self.reply(ticket, Err(ClientError::NotLeader));
        }
        if to == Some(self.config.me.id) {
            return self.reply(ticket, Ok(Reply::Done));
        }
        // Only a connected voter is chosen as the default transfer target.
        let to =
            to.or_else(|| self.raft.transfer_target(|voter| self.peers_connected_since.contains_key(&voter)));
        let to = match to
            .ok_or(ClientError::Unhealthy)
            .and_then(|to| self.raft.transfer_leadership(now, Some(to)))
        {
            Ok(to) => to,
            Err(error) => return self.reply(ticket, Err(error)),
        };
        match &mut self.transfer {
            Some(transfer) if transfer.to == to => transfer.tickets.push(ticket),
            _ => {
                // Raft has aborted any transfer to another target, so fail the clients that wait for it.
                self.end_transfer(Err(ClientError::TransferTookTooLong));
                let deadline = now + self.config.request_timeout();
                self.transfer = Some(PendingTransfer { tickets: alloc::vec![ticket], to, deadline });
            }
        }
    }

    fn end_transfer(&mut self, outcome: Outcome) {
        for ticket in self.transfer.take().into_iter().flat_map(|transfer| transfer.tickets) {
            self.reply(ticket, outcome.clone());
        }
    }

    /// Completes or fails the pending leadership transfer when `leader` becomes the leader.
    pub(super) fn resolve_transfer(&mut self, leader: MemberId) {
        let Some(transfer) = &self.transfer else { return };
        if transfer.to == leader {
            self.end_transfer(Ok(Reply::Done));
        } else if leader != self.config.me.id {
            self.end_transfer(Err(ClientError::TransferTookTooLong));
        }
    }

    /// Fails the transfer if Raft has aborted it, or if there is no leader and the target is not connected.
    pub(super) fn detect_failed_transfer(&mut self) {
        let Some(PendingTransfer { to, .. }) = &self.transfer else { return };
        let has_failed = if self.raft.is_leader() {
            self.raft.status().transferee.is_none()
        } else {
            self.raft.leader().is_none() && !self.peers_connected_since.contains_key(to)
        };
        if has_failed {
            self.end_transfer(Err(ClientError::TransferTookTooLong));
        }
    }

    pub(super) fn expire_transfer(&mut self, now: Moment) {
        if self.transfer.as_ref().is_some_and(|transfer| transfer.deadline <= now) {
            self.end_transfer(Err(ClientError::TransferTookTooLong));
        }
    }
}

crate::saved::saved!(struct PendingTransfer { tickets, to, deadline });
