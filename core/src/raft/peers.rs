//! The leader's replication progress for all peers, including learners.
use super::Progress;
use crate::MemberId;
use alloc::vec::Vec;

/// The progress of each peer, sorted by id. A list, because a leader walks it often, and clusters are small.
#[derive(Clone, Debug)]
pub struct Peers(Vec<(MemberId, Progress)>);

impl FromIterator<(MemberId, Progress)> for Peers {
    /// `peers` must be sorted by member ID.
    fn from_iter<I: IntoIterator<Item = (MemberId, Progress)>>(peers: I) -> Peers {
        Peers(peers.into_iter().collect())
    }
}

impl Peers {
    pub fn get(&self, member: MemberId) -> Option<&Progress> {
        self.0.iter().find(|(id, _)| *id == member).map(|(_, progress)| progress)
    }

    pub fn get_mut(&mut self, member: MemberId) -> Option<&mut Progress> {
        self.0.iter_mut().find(|(id, _)| *id == member).map(|(_, progress)| progress)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (MemberId, &Progress)> {
        self.0.iter().map(|(id, progress)| (*id, progress))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (MemberId, &mut Progress)> {
        self.0.iter_mut().map(|(id, progress)| (*id, progress))
    }

    pub fn values(&self) -> impl Iterator<Item = &Progress> {
        self.0.iter().map(|(_, progress)| progress)
    }

    /// Replaces the peer set with `members`, which must be sorted. Existing peers keep their progress.
    pub fn set_members(&mut self, members: impl Iterator<Item = MemberId>, new: impl Fn() -> Progress) {
        let mut before = core::mem::take(&mut self.0);
        let known_or_new = |member: MemberId| match before.iter().position(|(id, _)| *id == member) {
            Some(at) => before.swap_remove(at),
            None => (member, new()),
        };
        self.0 = members.map(known_or_new).collect();
    }
}

crate::saved::saved!(tuple Peers(peers));
