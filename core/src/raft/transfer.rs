//! Leadership transfer. Ongaro's thesis §3.10.
//!
//! The leader catches the target up and then tells it to campaign immediately (MsgTimeoutNow). It drops proposals
//! meanwhile, and aborts the transfer after an election timeout.
use super::candidate::CampaignType;
use super::progress::Progress;
use super::{Raft, Role, message};
use crate::{ClientError, MemberId, Moment, Note, Span, seeded};
use detcd_proto::raftpb::MessageType;

#[derive(Clone, Debug)]
pub struct Transfer {
    pub to: MemberId,
    pub deadline: Moment,
    is_timeout_now_sent: bool,
}

impl Raft {
    /// Starts a leadership transfer to `to`, or to the best suited voter, and returns the target. The outcome shows in
    /// `status` or a [`Note`]. Errors: `NotLeader`; `BadLeaderTransferee` if there is no such voter.
    pub fn transfer_leadership(
        &mut self,
        now: Moment,
        to: Option<MemberId>,
    ) -> Result<MemberId, ClientError> {
        let Role::Leader(leader) = &self.role else { return Err(ClientError::NotLeader) };
        let current_target = leader.transfer.as_ref().map(|transfer| transfer.to);
        let to = to.or_else(|| self.transfer_target(|_| true)).ok_or(ClientError::BadLeaderTransferee)?;
        if to == self.id || current_target == Some(to) {
            return Ok(to);
        }
        if !self.membership.is_voter(to) {
            return Err(ClientError::BadLeaderTransferee);
        }
        self.abort_transfer();
        let last = self.log.last_index();
        // Not simulated: another role; it has returned `NotLeader` above.
        if let Role::Leader(leader) = &mut self.role {
            let deadline = now
                + seeded!(self.settings.election_timeout, self.bugs, TransferNeverAborts = Span(u64::MAX));
            leader.transfer = Some(Transfer { to, deadline, is_timeout_now_sent: false });
        }
        self.notes.push(Note::TransferStarted { to });
        self.finish_transfer_when_ready();
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(to).filter(|progress| progress.matched < last)
        {
            progress.force_append();
        }
        Ok(to)
    }

    /// Sends `MsgTimeoutNow` once the transfer target has the whole log and so can win an election.
    pub(super) fn finish_transfer_when_ready(&mut self) {
        let last = self.log.last_index();
        // Not simulated: another role; both callers run only on the leader.
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        let is_ready = leader.progress.get(transfer.to).is_some_and(|progress| progress.matched == last);
        let target = transfer.to;
        if is_ready && !transfer.is_timeout_now_sent {
            transfer.is_timeout_now_sent = true;
            self.send(message::to(MessageType::MsgTimeoutNow, target));
        }
    }

    pub(super) fn abort_transfer(&mut self) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(transfer) = leader.transfer.take()
        {
            self.notes.push(Note::TransferAborted { to: transfer.to });
        }
    }

    /// Picks the best allowed voter for a leadership transfer: by recent activity, then match index, then lowest ID.
    ///
    /// A live voter with all committed entries comes first. Each quorum check clears `active`, and the first peer to
    /// respond afterwards may have a hung disk.
    pub fn transfer_target(&self, is_allowed: impl Fn(MemberId) -> bool) -> Option<MemberId> {
        let Role::Leader(leader) = &self.role else { return None };
        let is_allowed = |member: MemberId| self.membership.is_voter(member) && is_allowed(member);
        let voters = leader.progress.iter().filter(|(member, _)| is_allowed(*member));
        // `max_by_key` returns the last maximum, so iterate in reverse to prefer the lowest ID.
        let rank = |(_, peer): &(MemberId, &Progress)| {
            let is_current =
                self.decides_as_layout_7 && peer.is_recently_active() && peer.matched >= self.commit;
            (is_current, peer.active, peer.was_active, peer.matched)
        };
        voters.rev().max_by_key(rank).map(|(member, _)| member)
    }

    pub(super) fn handle_transfer_request(&mut self, now: Moment, from: MemberId) {
        if self.transfer_leadership(now, Some(from)).is_err() {
            self.refuse_message(from, "it cannot become leader by transfer");
        }
    }

    pub(super) fn handle_timeout_now(&mut self, now: Moment) {
        let is_follower = matches!(self.role, Role::Follower(_));
        if is_follower && self.may_campaign() && !self.has_unapplied_conf_change() {
            self.campaign(now, CampaignType::Transfer);
        }
    }
}

crate::saved::saved!(struct Transfer { to, deadline, is_timeout_now_sent });
