//! In a run without faults, the first leader stays and every renewed lease lives, whatever the clients ask for.
use crate::{
    plan::{Plan, heavy::Load},
    world::{
        client::events::{ClientEvent, ClientObserver, Finding},
        cluster::Cluster,
    },
};
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};

/// No member campaigns during the storm, once all followers have answered a heartbeat of one leader.
pub struct NoElection {
    /// The term in which each member answered a heartbeat last, or 0.
    answered: Vec<u64>,
    has_leader: bool,
}

impl NoElection {
    /// `None` if the plan can cause a legitimate election.
    pub fn of(plan: &Plan) -> Option<NoElection> {
        let keeps_leader = plan.is_fault_free() && plan.heavy?.load != Load::HungLeader;
        keeps_leader.then(|| NoElection { answered: vec![0; plan.settings.members], has_leader: false })
    }

    fn sending(&mut self, from: Slot, message: &Message, world: &mut World) {
        match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgHeartbeatResp) if !self.has_leader => {
                self.answered[from] = message.term;
                let followers = self.answered.iter().filter(|term| **term == message.term).count();
                self.has_leader = followers + 1 == self.answered.len();
                world.count_many("judged: leaders under heavy load", u64::from(self.has_leader));
            }
            Ok(MessageType::MsgPreVote | MessageType::MsgVote) if self.has_leader && !world.is_calm => {
                world.report_violation(
                    "stable-leader",
                    format!("m{} campaigns in a run without faults", from + 1),
                );
            }
            _ => {}
        }
    }
}

observer! {
    impl Observer for NoElection (&mut self, world) {
        Sending { from, message, .. } => { self.sending(from, message, world) }
    }
}

/// A lease that is renewed at a healthy member lives, even if the leader hangs: the next leader extends it.
pub struct NoLostLease {
    pub is_fault_free: bool,
}

impl ClientObserver for NoLostLease {
    fn observe(&self, event: ClientEvent<'_>, _: &Cluster) -> Option<Finding> {
        let ClientEvent::LeaseLost { member, lease } = event else { return None };
        let text = format!("lease {lease} is gone, although it was renewed in time at m{}", member + 1);
        self.is_fault_free.then_some(("lease-lost", text))
    }
}
