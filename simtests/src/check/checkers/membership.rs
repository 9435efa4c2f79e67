//! Membership: every member shows the list of members that follows from the entries it has applied. Every change that
//! was acknowledged is in the log, and none is acknowledged that must be rejected.
use super::change_answers::ChangeAnswers;
use crate::world::{
    client::events::{ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
    membership_log::{Acknowledged, ListedMember},
};
use detcd_core::{Member, MemberId, StateUpdate};
use detcd_runtime_sim::Slot;
use detcd_testkit::shared::Shared;

#[derive(Clone, Default)]
pub struct Membership(Shared<Inner>);

#[derive(Default)]
struct Inner {
    acknowledged: Vec<Acknowledged>,
    answers: ChangeAnswers,
    compared: u64,
}

impl Membership {
    /// Compares the member list in a published state with the list that the log implies.
    pub fn check_state(&self, cluster: &Cluster, slot: Slot, update: &StateUpdate) -> Option<String> {
        let (applied, members) = (update.raft_status.applied, &update.view.members);
        let expected = cluster.membership_log().at(applied)?;
        self.0.lock().compared += 1;
        let is_same = |(listed, member): (&ListedMember, &Member)| {
            (listed.id, listed.is_learner, &listed.peer_urls)
                == (member.id, member.is_learner, &member.peer_urls)
        };
        if members.len() == expected.len() && expected.iter().zip(members.iter()).all(is_same) {
            return None;
        }
        let shown: String = members.iter().map(|it| describe(it.id, it.is_learner, &it.peer_urls)).collect();
        let logged: String =
            expected.iter().map(|it| describe(it.id, it.is_learner, &it.peer_urls)).collect();
        Some(format!("m{} lists after {applied} entries{shown}, and the log says{logged}", slot + 1))
    }

    /// Finds an acknowledged change that is not in the log, or a refused one that is.
    pub fn lost_change(&self, cluster: &Cluster) -> Option<String> {
        if let Some(text) = self.answers().check(cluster) {
            return Some(text);
        }
        let lost =
            *self.0.lock().acknowledged.iter().find(|&&change| !cluster.membership_log().contains(change))?;
        Some(format!("an operator was told of {lost:?}, and the log does not say so"))
    }

    fn answers(&self) -> ChangeAnswers {
        self.0.lock().answers.clone()
    }

    /// The number of compared lists.
    pub fn compared(&self) -> u64 {
        self.0.lock().compared
    }
}

impl ClientObserver for Membership {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        match event {
            ClientEvent::Answering(answer) => {
                Some(("membership", self.check_state(cluster, answer.member, answer.state)?))
            }
            ClientEvent::ChangeAsked(_) | ClientEvent::ChangeAnswered { .. } => {
                self.answers().observe(event, cluster)
            }
            ClientEvent::MembershipChanged(change) => {
                self.0.lock().acknowledged.push(change);
                None
            }
            ClientEvent::AddedAtOnce { url, added } if added.len() > 1 => {
                Some(("membership", format!("{url} was added more than once: {added:?}")))
            }
            ClientEvent::PromotedBeforeStart(id) => {
                Some(("readiness", format!("{id} was promoted and never started")))
            }
            ClientEvent::PromotedAtOnce([first, ..]) => {
                Some(("readiness", format!("{first:?}, and it was never started")))
            }
            _ => None,
        }
    }
}

fn describe(id: MemberId, is_learner: bool, peer_urls: &[String]) -> String {
    let role = if is_learner { " (learner)" } else { "" };
    format!(" {id}{role} at {}", peer_urls.join(","))
}
