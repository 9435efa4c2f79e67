//! This member's own proposals, and the term to which they are bound (ADR 22).
use super::{Raft, Role, follower::Follower};
use crate::ClientError;
use bytes::Bytes;
use detcd_proto::raftpb::{Entry, EntryType};

impl Raft {
    /// Appends an entry to the log, or forwards it to the leader. `Ok` guarantees nothing: the entry may still be lost,
    /// and a disallowed membership change becomes a no-op entry, as in etcd.
    ///
    /// Errors: `NoLeader`; `ProposalDropped` during a leadership transfer or beyond `max_uncommitted_bytes`.
    pub fn propose(&mut self, kind: EntryType, data: Bytes) -> Result<(), ClientError> {
        let data = (!data.is_empty()).then_some(data);
        let entry = Entry { r#type: kind as i32, data, ..Entry::default() };
        self.needs_flush = true;
        match &mut self.role {
            Role::Leader(_) => self.propose_as_leader(entry),
            Role::Follower(follower) if self.leader.is_some() && follower.suspicion.is_none() => {
                follower.proposals_to_forward.push(entry);
                Ok(())
            }
            _ => Err(ClientError::NoLeader),
        }
    }

    /// The only term in which a proposal of this moment can enter a log. `None` if any later leader may append it.
    pub fn proposal_term(&self) -> Option<u64> {
        let is_bound = matches!(
            self.role,
            Role::Leader(_) | Role::Follower(Follower { leader_accepts_bound: true, .. })
        );
        (is_bound && self.binds_proposals).then_some(self.ballot.term)
    }
}
