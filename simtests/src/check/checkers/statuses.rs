//! Status responses: while a member runs, its term, commit index, applied index and revision never decrease, and it has
//! applied nothing that is not committed.
use crate::world::{
    client::events::{ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
};
use detcd_proto::etcdserverpb::StatusResponse;
use detcd_runtime_sim::Slot;
use detcd_testkit::shared::Shared;
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub struct Statuses(Shared<Inner>);

#[derive(Default)]
struct Inner {
    /// For each member: its life, and its last status in that life.
    told: BTreeMap<Slot, (u64, [u64; 4])>,
    checked: u64,
}

const NAMES: [&str; 4] = ["term", "commit index", "applied index", "revision"];

impl Statuses {
    pub fn checked(&self) -> u64 {
        self.0.lock().checked
    }

    /// Checks a status. Each member's statuses must come in order.
    fn check(&self, member: Slot, life: u64, status: &StatusResponse) -> Option<String> {
        let revision = status.header.map_or(0, |header| header.revision).cast_unsigned();
        let told = [status.raft_term, status.raft_index, status.raft_applied_index, revision];
        let mut inner = self.0.lock();
        inner.checked += 1;
        let before = inner.told.insert(member, (life, told)).filter(|(known, _)| *known == life);
        let name = format!("m{}", member + 1);
        if status.raft_applied_index > status.raft_index {
            return Some(format!("{name} has applied {} and committed {}", told[2], told[1]));
        }
        let (_, before) = before?;
        let fell = NAMES.iter().zip(before.iter().zip(&told)).find(|(_, (before, now))| now < before);
        fell.map(|(what, (before, now))| format!("the {what} of {name} went back from {before} to {now}"))
    }
}

impl ClientObserver for Statuses {
    fn observe(&self, event: ClientEvent<'_>, _: &Cluster) -> Option<Finding> {
        match event {
            ClientEvent::Status { member, life, status } => {
                return Some(("status", self.check(member, life, status)?));
            }
            // The poller's other responses are only counted here; other checkers verify them.
            ClientEvent::TimeToLive { .. } | ClientEvent::LeaderNamed(_) => self.0.lock().checked += 1,
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::etcdserverpb::ResponseHeader;

    fn status(term: u64, commit: u64, applied: u64, revision: i64) -> StatusResponse {
        let header = Some(ResponseHeader { revision, ..Default::default() });
        StatusResponse {
            header,
            raft_term: term,
            raft_index: commit,
            raft_applied_index: applied,
            ..Default::default()
        }
    }

    #[test]
    fn a_status_does_not_go_back_while_a_member_runs() {
        let statuses = Statuses::default();
        assert_eq!(statuses.check(0, 1, &status(2, 9, 8, 5)), None);
        assert_eq!(statuses.check(1, 1, &status(1, 3, 3, 2)), None, "another member");
        assert_eq!(statuses.check(0, 2, &status(2, 7, 7, 4)), None, "another life");
        assert!(statuses.check(0, 2, &status(2, 7, 7, 3)).unwrap().contains("revision of m1"));
        assert!(statuses.check(0, 3, &status(3, 7, 8, 9)).unwrap().contains("applied 8"));
        assert_eq!(statuses.checked(), 5);
    }
}
