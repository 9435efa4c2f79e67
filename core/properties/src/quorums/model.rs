//! A model of Raft configurations, joint configurations included (Raft paper §6).
use detcd_proto::raftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};
use detcd_runtime_sim::Rng;
use std::{collections::BTreeSet, ops::RangeInclusive};

pub const IDS: RangeInclusive<u64> = 1..=5;

pub type Ids = BTreeSet<u64>;

#[derive(Clone, Debug, Default)]
pub struct Model {
    incoming: Ids,
    outgoing: Ids,
    /// Includes demoted voters, which vote until the joint configuration is left.
    learners: Ids,
    pub auto_leave: bool,
}

pub fn draw_ids(with: u64, rng: &mut Rng) -> Ids {
    IDS.filter(|id| *id == with || rng.permille(600)).collect()
}

/// Any change, also with the member ID 0 or of an unknown type.
pub fn draw_change(rng: &mut Rng) -> ConfChangeV2 {
    let (transition, count) = (rng.weighted(&[4, 1, 2]) as i32, rng.below(4));
    let single = |_| ConfChangeSingle {
        r#type: rng.weighted(&[6, 6, 1, 6, 1]) as i32,
        node_id: rng.below(IDS.end() + 1),
    };
    ConfChangeV2 { transition, changes: (0..count).map(single).collect(), context: None }
}

impl Model {
    pub fn draw(voter: u64, rng: &mut Rng) -> Model {
        let incoming = draw_ids(voter, rng);
        let outgoing = if rng.coin() { draw_ids(0, rng) } else { Ids::new() };
        Model { learners: &draw_ids(0, rng) - &incoming, incoming, outgoing, auto_leave: false }
    }

    pub fn voters(&self) -> Ids {
        &self.incoming | &self.outgoing
    }

    pub fn members(&self) -> Ids {
        &self.voters() | &self.learners
    }

    pub fn is_quorum(&self, ids: &Ids) -> bool {
        [&self.incoming, &self.outgoing]
            .into_iter()
            .all(|half| half.is_empty() || 2 * (half & ids).len() > half.len())
    }

    /// The next configuration; `None` if the change is not allowed.
    pub fn after(&self, change: &ConfChangeV2) -> Option<Model> {
        let (is_joint, is_auto) =
            (!self.outgoing.is_empty(), change.transition() == ConfChangeTransition::Auto);
        let mut next = Model { outgoing: Ids::new(), auto_leave: false, ..self.clone() };
        if is_auto && change.changes.is_empty() {
            return is_joint.then_some(next);
        }
        if !is_auto || change.changes.len() > 1 {
            next.outgoing = Some(self.incoming.clone()).filter(|voters| !voters.is_empty())?;
            next.auto_leave = change.transition() != ConfChangeTransition::JointExplicit;
        }
        for single in change.changes.iter().filter(|single| single.node_id != 0) {
            let (kind, id) = (ConfChangeType::try_from(single.r#type).ok()?, single.node_id);
            if kind != ConfChangeType::ConfChangeUpdateNode {
                next.incoming.remove(&id);
                next.learners.remove(&id);
                next.incoming.extend((kind == ConfChangeType::ConfChangeAddNode).then_some(id));
                next.learners.extend((kind == ConfChangeType::ConfChangeAddLearnerNode).then_some(id));
            }
        }
        (!is_joint && !next.incoming.is_empty()).then_some(next)
    }

    pub fn conf_state(&self) -> ConfState {
        ConfState {
            voters: Vec::from_iter(self.incoming.clone()),
            voters_outgoing: Vec::from_iter(self.outgoing.clone()),
            learners: Vec::from_iter(&self.learners - &self.outgoing),
            learners_next: Vec::from_iter(&self.learners & &self.outgoing),
            auto_leave: self.auto_leave,
        }
    }
}
