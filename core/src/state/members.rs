//! The cluster's membership, as defined by the applied log entries.
use super::member_json;
use crate::{ClientError, Member, MemberId, SeededBugs, seeded, wal::LearnerLimit};
use alloc::{collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use detcd_proto::{membershippb::Attributes, raftpb};

/// The cluster's members, sorted by id; shared with the views.
#[derive(Clone, Debug)]
pub struct Members {
    members: Arc<Vec<Member>>,
    /// Ids of removed members are never used again.
    removed: Arc<BTreeSet<MemberId>>,
    /// The maximum number of learners. As in etcd, each member uses its local `--max-learners`.
    learners_max: usize,
    /// The learner limits under which entries were applied before this restart, by ascending log index.
    earlier_limits: Vec<LearnerLimit>,
    bugs: SeededBugs,
    /// For `SeededBug::PromotionNotPersisted`: the log is being replayed.
    pub ignores_promotions: bool,
}

impl Members {
    /// `members` must be sorted by ID and disjoint from `removed`.
    pub fn new(
        members: Arc<Vec<Member>>,
        removed: Arc<BTreeSet<MemberId>>,
        learners_max: usize,
        bugs: SeededBugs,
    ) -> Members {
        let earlier_limits = Vec::new();
        Members { members, removed, learners_max, earlier_limits, bugs, ignores_promotions: false }
    }

    /// Restores past learner limits, so that a replayed entry has its original outcome even if `--max-learners` has
    /// changed.
    pub fn restore_learner_limits(&mut self, limits: Vec<LearnerLimit>) {
        self.earlier_limits = limits;
    }

    /// The past and current learner limits, by ascending log index.
    pub fn learner_limits(&self) -> Vec<LearnerLimit> {
        let current = LearnerLimit { upto: u64::MAX, max: self.learners_max as u64 };
        self.earlier_limits.iter().copied().chain([current]).collect()
    }

    fn learners_max_at(&self, index: u64) -> usize {
        let earlier = self.earlier_limits.iter().find(|limit| index <= limit.upto);
        earlier.map_or(self.learners_max, |limit| usize::try_from(limit.max).unwrap_or(usize::MAX))
    }

    pub fn to_arc(&self) -> Arc<Vec<Member>> {
        self.members.clone()
    }

    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.position(id).ok().map(|position| &self.members[position])
    }

    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.iter()
    }

    pub fn peers_of(&self, me: MemberId) -> Vec<Member> {
        self.members.iter().filter(|member| member.id != me).cloned().collect()
    }

    pub fn removed(&self) -> Arc<BTreeSet<MemberId>> {
        self.removed.clone()
    }

    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    #[cfg(test)]
    pub fn voter_count(&self) -> usize {
        self.members.iter().filter(|member| !member.is_learner).count()
    }

    /// Applies the membership change of the entry at `index`. On an error, Raft must be told that nothing changed.
    /// [`ClientError::NotBuilt`] means a malformed change, which no member proposes and which stops etcd's members too.
    pub fn apply_conf_change(&mut self, index: u64, change: &raftpb::ConfChange) -> Result<(), ClientError> {
        use raftpb::ConfChangeType::{
            ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode, ConfChangeUpdateNode,
        };
        let id = MemberId(change.node_id);
        if self.removed.contains(&id) {
            return Err(ClientError::MemberNotFound);
        }
        let member_context = || {
            let context = change.context.as_deref().unwrap_or_default();
            member_json::decode(context)
                .filter(|member_context| member_context.member.id == id)
                .ok_or(ClientError::NotBuilt("it changes a member and does not describe it"))
        };
        match raftpb::ConfChangeType::try_from(change.r#type) {
            Ok(ConfChangeAddNode) => {
                let member_context = member_context()?;
                if member_context.is_promote {
                    self.promote(id)
                } else {
                    self.add(member_context.member, false)
                }
            }
            Ok(ConfChangeAddLearnerNode) => {
                let member = member_context()?.member;
                self.check_new_member(&member)?;
                let learners = self.members.iter().filter(|member| member.is_learner).count();
                if seeded!(learners >= self.learners_max_at(index), self.bugs, LearnerLimitAtPropose = false)
                {
                    return Err(ClientError::TooManyLearners);
                }
                self.add(member, true)
            }
            Ok(ConfChangeUpdateNode) => {
                let urls = member_context()?.member.peer_urls;
                self.position(id).map_err(|_| ClientError::MemberNotFound)?;
                if self.members.iter().any(|other| other.id != id && shares_url(other, &urls)) {
                    return Err(ClientError::PeerURLExist);
                }
                // Not simulated: an unknown member; `position` has found it above.
                self.get_mut(id)?.peer_urls = urls;
                seeded!(
                    (),
                    self.bugs,
                    MemberupdatePromotes = {
                        self.get_mut(id)?.is_learner = false;
                    }
                );
                Ok(())
            }
            Ok(ConfChangeRemoveNode) => {
                let position = self.position(id).map_err(|_| ClientError::MemberNotFound)?;
                Arc::make_mut(&mut self.members).remove(position);
                Arc::make_mut(&mut self.removed).insert(id);
                Ok(())
            }
            Err(_) => Err(ClientError::NotBuilt("it changes the members in an unknown way")),
        }
    }

    /// Stores a member's name and client URLs. Returns `None` if `id` is not a member.
    pub fn set_attributes(&mut self, id: MemberId, attributes: Attributes) -> Option<&Member> {
        let position = self.position(id).ok()?;
        let member = &mut Arc::make_mut(&mut self.members)[position];
        member.name = attributes.name;
        member.client_urls = attributes.client_urls;
        Some(member)
    }

    fn add(&mut self, member: Member, is_learner: bool) -> Result<(), ClientError> {
        let position = self.check_new_member(&member)?;
        Arc::make_mut(&mut self.members).insert(position, Member { is_learner, ..member });
        Ok(())
    }

    /// Checks that the member's ID and peer URLs are unused, and returns its insertion position.
    fn check_new_member(&self, member: &Member) -> Result<usize, ClientError> {
        let Err(position) = self.position(member.id) else { return Err(ClientError::MemberExist) };
        if self.members.iter().any(|other| shares_url(other, &member.peer_urls)) {
            return Err(ClientError::PeerURLExist);
        }
        Ok(position)
    }

    fn promote(&mut self, id: MemberId) -> Result<(), ClientError> {
        let is_ignored = seeded!(false, self.bugs, PromotionNotPersisted = self.ignores_promotions);
        let member = self.get_mut(id)?;
        if !member.is_learner {
            return Err(ClientError::MemberNotLearner);
        }
        // Not simulated: an ignored promotion, which needs the seeded bug `PromotionNotPersisted`.
        if !is_ignored {
            member.is_learner = false;
        }
        Ok(())
    }

    fn get_mut(&mut self, id: MemberId) -> Result<&mut Member, ClientError> {
        let position = self.position(id).map_err(|_| ClientError::MemberNotFound)?;
        Ok(&mut Arc::make_mut(&mut self.members)[position])
    }

    fn position(&self, id: MemberId) -> Result<usize, usize> {
        self.members.binary_search_by_key(&id, |member| member.id)
    }
}

pub fn shares_url(member: &Member, urls: &[String]) -> bool {
    member.peer_urls.iter().any(|url| urls.contains(url))
}

crate::saved::saved!(struct Members {
    members, removed, learners_max, earlier_limits, bugs, ignores_promotions
});

#[cfg(test)]
mod tests;
