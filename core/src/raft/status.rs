//! Reports Raft's current state to operators and tests.
use super::{ProgressMode, Raft, Role, progress::Progress};
use crate::MemberId;
use alloc::vec::Vec;
use detcd_proto::raftpb::{ConfState, Entry};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Status {
    pub id: MemberId,
    pub role: RoleKind,
    pub term: u64,
    pub vote: Option<MemberId>,
    pub leader: Option<MemberId>,
    pub commit: u64,
    /// The index of the last entry passed to the state machine.
    pub applied: u64,
    /// The index of the last locally durable entry.
    pub durable: u64,
    pub last_index: u64,
    pub last_term: u64,
    pub conf_state: ConfState,
    /// The target of the leadership transfer in progress.
    pub transferee: Option<MemberId>,
    /// The replication progress of each peer, sorted by ID. Empty unless this member is the leader.
    pub peers: Vec<PeerStatus>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: MemberId,
    pub matched: u64,
    pub next: u64,
    pub mode: ProgressMode,
    /// The number of append messages in flight to the peer.
    pub inflight: usize,
    /// Whether the peer has responded since the last quorum check.
    pub active: bool,
}

impl Raft {
    pub fn role(&self) -> RoleKind {
        match self.role {
            Role::Follower(_) => RoleKind::Follower,
            Role::PreCandidate(_) => RoleKind::PreCandidate,
            Role::Candidate(_) => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    /// The voters, sorted by ID. In a joint configuration, only the incoming voters.
    pub fn voters(&self) -> &[MemberId] {
        &self.membership.voters
    }

    /// The log in memory, ascending by index.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.log.iter()
    }

    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.log.get(index)
    }

    /// Whether this member is the leader and `peer` has responded within the last two quorum check intervals.
    pub fn is_peer_active(&self, peer: MemberId) -> bool {
        // Not simulated: another role; `clearable_alarms` asks only on the leader.
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress.get(peer).is_some_and(Progress::is_recently_active)
    }

    pub fn status(&self) -> Status {
        let (mut peers, mut transferee) = (Vec::new(), None);
        if let Role::Leader(leader) = &self.role {
            transferee = leader.transfer.as_ref().map(|transfer| transfer.to);
            peers.extend(leader.progress.iter().map(|(id, progress)| PeerStatus {
                id,
                matched: progress.matched,
                next: progress.next,
                mode: progress.mode,
                inflight: progress.inflight(),
                active: progress.active,
            }));
        }
        Status {
            id: self.id,
            role: self.role(),
            term: self.ballot.term,
            vote: self.ballot.vote,
            leader: self.leader,
            commit: self.commit,
            applied: self.applying_index,
            durable: self.durability.durable_index(),
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
            conf_state: self.membership.conf_state(),
            transferee,
            peers,
        }
    }
}
