//! A member refuses a membership change that puts the quorum at risk, before it proposes it: etcd's
//! `--strict-reconfig-check`, and its rule for the promotion of learners.
//!
//! The checker uses the world's own records: the connections that it has told the member of, the members that it has
//! ever started, and the entries that each has acknowledged. A member cannot know that a peer is down while their
//! connection is half-open.
use detcd_core::{ClientError, Member, MemberChange, MemberId, Moment, Replica, Span, Ticket};
use detcd_proto::raftpb::MessageType;
use detcd_runtime_sim::{Milestone, Slot, World, observer};
use std::collections::{BTreeMap, BTreeSet};

/// etcd relies on a peer after it has been connected for this long.
const HEALTHY_AFTER: Span = Span::secs(5);

pub struct UnsafeChanges {
    is_strict: bool,
    /// For each machine: the connected peers, and when each connected, on the member's clock.
    links: Vec<BTreeMap<MemberId, Moment>>,
    /// Members whose addition was asked for, and that have never run.
    unstarted: BTreeSet<MemberId>,
    started: BTreeSet<MemberId>,
    /// The highest index that each member has ever acknowledged.
    acknowledged: BTreeMap<MemberId, u64>,
    /// The changes of the current turn that must be refused.
    due: Vec<(Ticket, Danger)>,
}

/// The reason why a change must be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Danger {
    Addition { healthy: usize, voters: usize },
    Removal { healthy: usize, voters: usize },
    Unstarted { started: usize, voters: usize },
    Lag { acknowledged: u64, durable: u64 },
}

/// The member that is asked for a change.
struct Asked<'a> {
    slot: Slot,
    id: MemberId,
    now: Moment,
    members: &'a [Member],
    /// The member's last durable index, if it is the leader.
    durable: Option<u64>,
}

impl Danger {
    fn counted(self) -> &'static str {
        match self {
            Danger::Addition { .. } => "judged: unsafe addition refused",
            Danger::Removal { .. } | Danger::Unstarted { .. } => "judged: unsafe removal refused",
            Danger::Lag { .. } => "judged: early promotion refused",
        }
    }

    fn report(self, slot: Slot, world: &mut World) {
        let what = match self {
            Danger::Addition { healthy, voters } => {
                format!(
                    "an addition, and has been connected for 5 s to only {healthy} of {voters} voters, itself included"
                )
            }
            Danger::Removal { healthy, voters } => format!(
                "the removal of a live voter, and has been connected for 5 s to only {healthy} of the {voters} that stay"
            ),
            Danger::Unstarted { started, voters } => {
                format!("the removal of a voter, and only {started} of the {voters} that stay have ever run")
            }
            Danger::Lag { acknowledged, durable } => format!(
                "the promotion of a learner that has entries up to {acknowledged}, and has itself entries up to {durable}"
            ),
        };
        let rule = if matches!(self, Danger::Lag { .. }) { "readiness" } else { "unsafe-change" };
        world.report_violation(rule, format!("m{} does not refuse {what}", slot + 1));
    }
}

fn is_majority(some: usize, all: usize) -> bool {
    some > all / 2
}

impl UnsafeChanges {
    pub fn new(machines: usize, is_strict: bool) -> UnsafeChanges {
        UnsafeChanges {
            is_strict,
            links: vec![BTreeMap::new(); machines],
            unstarted: BTreeSet::new(),
            started: BTreeSet::new(),
            acknowledged: BTreeMap::new(),
            due: Vec::new(),
        }
    }

    fn danger(&self, asked: &Asked<'_>, change: &MemberChange) -> Option<Danger> {
        let links = &self.links[asked.slot];
        let voters = || asked.members.iter().filter(|member| !member.is_learner).map(|member| member.id);
        let is_healthy = |id: &MemberId| {
            *id == asked.id || links.get(id).is_some_and(|&since| since + HEALTHY_AFTER < asked.now)
        };
        match *change {
            MemberChange::Add { .. } if self.is_strict => {
                let (healthy, voters) = (voters().filter(is_healthy).count(), voters().count());
                // A single voter is exempt. Otherwise its cluster could never grow.
                (voters > 1 && !is_majority(healthy, voters + 1))
                    .then_some(Danger::Addition { healthy, voters })
            }
            MemberChange::Remove(victim) if self.is_strict && voters().any(|id| id == victim) => {
                let staying = || voters().filter(|&id| id != victim);
                let (healthy, voters) = (staying().filter(is_healthy).count(), staying().count());
                let started = staying().filter(|id| !self.unstarted.contains(id)).count();
                if !is_majority(started, voters) {
                    return Some(Danger::Unstarted { started, voters });
                }
                // A voter that is down is part of no quorum, so its removal does no harm.
                let is_live = victim == asked.id || links.contains_key(&victim);
                (is_live && !is_majority(healthy, voters)).then_some(Danger::Removal { healthy, voters })
            }
            MemberChange::Promote(id) if asked.members.iter().any(|it| it.id == id && it.is_learner) => {
                let (acknowledged, durable) =
                    (self.acknowledged.get(&id).copied().unwrap_or(0), asked.durable?);
                (acknowledged * 10 < durable * 9).then_some(Danger::Lag { acknowledged, durable })
            }
            _ => None,
        }
    }

    fn reached(&mut self, slot: Slot, milestone: Milestone<'_>, replica: &Replica, world: &mut World) {
        match milestone {
            Milestone::PeerConnected(peer, now) => {
                self.links[slot].entry(peer).or_insert(now);
            }
            Milestone::PeerDisconnected(peer) => {
                self.links[slot].remove(&peer);
            }
            Milestone::MemberChangeRequested(ticket, change, now) => {
                let (raft, update) = (replica.raft(), replica.last_update());
                let durable = raft.is_leader().then(|| raft.status().durable);
                let asked = Asked { slot, id: raft.id(), now, members: &update.view.members, durable };
                let danger = self.danger(&asked, change);
                self.due.extend(danger.map(|danger| (ticket, danger)));
                if let MemberChange::Add { id, .. } = *change
                    && !self.started.contains(&id)
                {
                    self.unstarted.insert(id);
                }
            }
            Milestone::MemberChangeChecked(ticket, error) => {
                let Some(at) = self.due.iter().position(|(due, _)| *due == ticket) else { return };
                let (_, danger) = self.due.swap_remove(at);
                if error.is_some_and(ClientError::is_refusal) {
                    world.count(danger.counted());
                } else {
                    danger.report(slot, world);
                }
            }
            _ => {}
        }
    }
}

observer! {
    impl Observer for UnsafeChanges (&mut self, world) {
        Booting { member } => {
            self.links[member].clear();
            self.started.insert(world.id_of(member));
            self.unstarted.remove(&world.id_of(member));
            // Discard the changes left over from a turn that panicked.
            self.due.clear();
        }
        Sending { message, .. } if message.r#type == MessageType::MsgAppResp as i32 && !message.reject => {
            let highest = self.acknowledged.entry(MemberId(message.from)).or_default();
            *highest = message.index.max(*highest);
        }
        Reached { member, milestone, replica } => { self.reached(member, milestone, replica, world) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_runtime_sim::founder;

    const LEARNER: MemberId = MemberId(9);
    const NOW: Moment = Moment(60_000_000_000);

    /// The danger of a change at member 1, which leads these voters and a learner.
    fn danger(checker: &UnsafeChanges, voters: u64, change: &MemberChange) -> Option<Danger> {
        let member = |id| Member { id, is_learner: id == LEARNER, ..founder(0) };
        let members: Vec<Member> = (1..=voters).map(MemberId).chain([LEARNER]).map(member).collect();
        checker.danger(
            &Asked { slot: 0, id: MemberId(1), now: NOW, members: &members, durable: Some(100) },
            change,
        )
    }

    fn connected_to(peers: &[u64]) -> UnsafeChanges {
        let mut checker = UnsafeChanges::new(1, true);
        checker.links[0].extend(peers.iter().map(|&peer| (MemberId(peer), Moment(0))));
        checker
    }

    #[test]
    fn an_addition_needs_the_next_quorum_connected_for_a_while() {
        let add = MemberChange::Add { id: MemberId(7), peer_urls: Vec::new(), is_learner: false };
        assert_eq!(danger(&connected_to(&[2, 3]), 3, &add), None);
        assert_eq!(danger(&connected_to(&[]), 1, &add), None);
        let mut checker = connected_to(&[2, LEARNER.0]);
        checker.links[0].insert(MemberId(3), NOW);
        assert_eq!(danger(&checker, 3, &add), Some(Danger::Addition { healthy: 2, voters: 3 }));
        checker.is_strict = false;
        assert_eq!(danger(&checker, 3, &add), None);
    }

    #[test]
    fn a_removal_leaves_a_quorum() {
        let (mut checker, remove) = (connected_to(&[2]), |id| MemberChange::Remove(MemberId(id)));
        assert_eq!(danger(&checker, 3, &remove(2)), Some(Danger::Removal { healthy: 1, voters: 2 }));
        assert_eq!(danger(&checker, 3, &remove(3)), None);
        assert_eq!(danger(&checker, 3, &remove(LEARNER.0)), None);
        assert_eq!(danger(&checker, 1, &remove(1)), Some(Danger::Unstarted { started: 0, voters: 0 }));
        checker.unstarted.insert(MemberId(2));
        assert_eq!(danger(&checker, 3, &remove(3)), Some(Danger::Unstarted { started: 1, voters: 2 }));
    }

    #[test]
    fn a_learner_needs_nine_tenths_of_the_log() {
        let (mut checker, promote) = (connected_to(&[]), MemberChange::Promote(LEARNER));
        checker.acknowledged.insert(LEARNER, 89);
        assert_eq!(danger(&checker, 1, &promote), Some(Danger::Lag { acknowledged: 89, durable: 100 }));
        checker.acknowledged.insert(LEARNER, 90);
        assert_eq!(danger(&checker, 1, &promote), None);
    }
}
