//! Proposals, crashes, cut links and leadership transfers, at random.
use super::{Event, MembershipProfile, World};
use bytes::Bytes;
use detcd_core::raft::RoleKind;
use detcd_core::{MemberId, Span};
use detcd_proto::Message as _;
use detcd_proto::raftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, EntryType};

impl World {
    /// Makes a random proposal. Returns whether it was accepted, which does not mean that it will commit.
    pub(super) fn propose(&mut self) -> Result<bool, String> {
        let Some(member) = self.pick_running_member() else { return Ok(false) };
        let changes =
            self.profile == MembershipProfile::Changing && !self.is_healed && self.rng.below(20) == 0;
        let (kind, data) = if changes {
            (EntryType::EntryConfChangeV2, self.random_conf_change().encode_to_vec())
        } else {
            self.last_payload_id += 1;
            let mut data = self.last_payload_id.to_be_bytes().to_vec();
            data.resize(8 + self.rng.below(100) as usize, 0);
            (EntryType::EntryNormal, data)
        };
        let member = if self.is_healed { self.leader().unwrap_or(member) } else { member };
        let mut is_accepted = false;
        self.turn(member, |raft, _| is_accepted = raft.propose(kind, Bytes::from(data)).is_ok())?;
        Ok(is_accepted)
    }

    fn random_conf_change(&mut self) -> ConfChangeV2 {
        use ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};
        let change_count = if self.rng.below(2) == 0 { 1 } else { 1 + self.rng.below(4) };
        let explicit = self.rng.below(8) == 0;
        if self.rng.below(6) == 0 {
            return ConfChangeV2::default();
        }
        let changes = (0..change_count).map(|_| {
            let kinds =
                [ConfChangeAddNode, ConfChangeAddNode, ConfChangeAddLearnerNode, ConfChangeRemoveNode];
            let kind = kinds[self.rng.below(4) as usize];
            ConfChangeSingle { r#type: kind as i32, node_id: 1 + self.rng.below(self.nodes.len() as u64) }
        });
        let changes = changes.collect();
        let transition =
            if explicit { ConfChangeTransition::JointExplicit } else { ConfChangeTransition::Auto };
        ConfChangeV2 { transition: transition as i32, changes, context: None }
    }

    pub(super) fn inject_random_fault(&mut self) -> Result<(), String> {
        let members = self.nodes.len() as u64;
        let target = 1 + self.rng.below(members);
        match self.rng.below(10) {
            0..4 => {
                self.crash(target);
                let pause = self.random_span(Span::millis(1500));
                self.schedule_after(pause, Event::Start { member: target });
            }
            4 => {
                // Crash all members simultaneously.
                for member in 1..=members {
                    self.crash(member);
                    let pause = self.random_span(Span::millis(500));
                    self.schedule_after(pause, Event::Start { member });
                }
            }
            5..8 => {
                let partition_mask = self.rng.u64();
                let one_way = self.rng.below(3) == 0;
                let mut cut_links = Vec::new();
                for from in 1..=members {
                    for to in 1..=members {
                        let (a, b) = (partition_mask >> from & 1, partition_mask >> to & 1);
                        if a != b && (!one_way || a == 0) {
                            cut_links.push((from, to));
                        }
                    }
                }
                self.cut_links.extend(cut_links.iter().copied());
                self.stats.cuts += 1;
                let time = self.random_span(Span::millis(3000));
                self.schedule_after(time, Event::Reconnect { cut_links });
            }
            8 => {
                // Partition the leader from all other members.
                if let Some(leader) = self.leader() {
                    let others = (1..=members).filter(|member| *member != leader);
                    let cut_links: Vec<_> =
                        others.flat_map(|other| [(leader, other), (other, leader)]).collect();
                    self.cut_links.extend(cut_links.iter().copied());
                    self.stats.cuts += 1;
                    let time = self.random_span(Span::millis(2000));
                    self.schedule_after(time, Event::Reconnect { cut_links });
                }
            }
            _ => {
                if let Some(leader) = self.leader() {
                    self.stats.transfers += 1;
                    let to = if self.rng.below(3) == 0 { None } else { Some(MemberId(target)) };
                    self.turn(leader, |raft, now| {
                        // The transfer fails if the target cannot become leader, which is fine here.
                        let _ = raft.transfer_leadership(now, to);
                    })?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn pick_running_member(&mut self) -> Option<u64> {
        let alive: Vec<u64> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.machine.raft.is_some())
            .map(|(member, _)| *member)
            .collect();
        // Pick the leader half of the time, because requests take effect there.
        let leader = alive.iter().copied().find(|member| {
            self.nodes[member].machine.raft.as_ref().is_some_and(|raft| raft.role() == RoleKind::Leader)
        });
        if self.rng.below(2) == 0 && leader.is_some() {
            return leader;
        }
        alive.get(self.rng.below(alive.len() as u64) as usize).copied()
    }
}
