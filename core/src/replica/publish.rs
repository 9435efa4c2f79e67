//! After every start, a member publishes its name and client URLs through the Raft log. It serves no clients until
//! then.
use super::{Replica, proposals::Waiter};
use crate::Moment;
use alloc::boxed::Box;
use detcd_proto::{
    etcdserverpb::InternalRaftRequest,
    membershippb::{Attributes, ClusterMemberAttrSetRequest},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishPhase {
    NotProposed,
    Proposed,
    /// The last attempt to publish failed. Retry at the given time.
    RetryAt(Moment),
    Done,
}

impl PublishPhase {
    pub fn retry_deadline(&self) -> Option<Moment> {
        match self {
            PublishPhase::RetryAt(at) => Some(*at),
            PublishPhase::NotProposed | PublishPhase::Proposed | PublishPhase::Done => None,
        }
    }
}

impl Replica {
    pub(super) fn publish_if_due(&mut self, now: Moment) {
        match self.publish_phase {
            PublishPhase::NotProposed => {}
            PublishPhase::RetryAt(at) if at <= now => {}
            PublishPhase::RetryAt(_) | PublishPhase::Proposed | PublishPhase::Done => return,
        }
        let me = &self.config.me;
        let attributes = Attributes { name: me.name.clone(), client_urls: me.client_urls.clone() };
        let request = ClusterMemberAttrSetRequest { member_id: me.id.0, member_attributes: Some(attributes) };
        let cluster_member_attr_set = Some(Box::new(request));
        let request = Box::new(InternalRaftRequest { cluster_member_attr_set, ..Default::default() });
        self.publish_phase = PublishPhase::Proposed;
        if self.propose(now, Waiter::Publish, request).is_err() {
            self.schedule_publish_retry(now);
        }
    }

    pub(super) fn schedule_publish_retry(&mut self, now: Moment) {
        self.publish_phase = PublishPhase::RetryAt(now + self.config.election_timeout);
    }

    pub(super) fn on_attributes_published(&mut self) {
        self.publish_phase = PublishPhase::Done;
        self.is_dirty = true;
    }
}

crate::saved::saved!(enum PublishPhase { 0 NotProposed {} 1 Proposed {} 2 RetryAt { 0: at } 3 Done {} });
