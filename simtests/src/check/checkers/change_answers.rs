//! Responses to membership changes agree with the log. A change takes effect at most as often as it was asked for and
//! not refused, and at least as often as it was acknowledged.
//!
//! `world::membership_log` decides which entries take effect. So an acknowledgement fails this check if its change
//! names an unknown member or a peer URL that is taken, adds a learner too many, or promotes a voter.
use crate::world::{
    client::events::{ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
    membership_log::Change,
};
use detcd_core::ClientError;
use detcd_testkit::shared::Shared;
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub struct ChangeAnswers(Shared<BTreeMap<Change, Requests>>);

/// The requests for one change.
#[derive(Default)]
struct Requests {
    /// How often the change had taken effect before the first request.
    before: usize,
    asked: usize,
    acknowledged: usize,
    refusals: Vec<ClientError>,
}

impl Requests {
    fn check_refusals(&self, change: &Change, effects: usize) -> Option<String> {
        let refusal = self.refusals.last()?;
        (effects > self.before + self.asked - self.refusals.len())
            .then(|| format!("{change} was refused with \"{refusal}\", and took effect"))
    }

    fn check_acknowledgements(&self, change: &Change, effects: usize) -> Option<String> {
        // A member that forwards a promotion and loses the answer acknowledges it once it sees the voter.
        let is_explained = match change {
            Change::Promote(_) => self.acknowledged == 0 || effects > 0,
            Change::Add(_) | Change::Remove(_) | Change::Update(..) => {
                self.before + self.acknowledged <= effects
            }
        };
        (!is_explained).then(|| format!("{change} was acknowledged, and by the log it must fail"))
    }
}

impl ChangeAnswers {
    /// Compares all responses with the log, at the end of a run.
    pub fn check(&self, cluster: &Cluster) -> Option<String> {
        let log = cluster.membership_log();
        let is_read = cluster.updates().all(|(_, update)| log.at(update.raft_status.applied).is_some());
        self.0.lock().iter().find_map(|(change, requests)| {
            let effects = log.effects(change);
            let unexplained = || requests.check_acknowledgements(change, effects.all).filter(|_| is_read);
            requests.check_refusals(change, effects.unforced).or_else(unexplained)
        })
    }
}

impl ClientObserver for ChangeAnswers {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        match event {
            ClientEvent::ChangeAsked(change) => {
                let effects = cluster.membership_log().effects(change).unforced;
                self.0.with(|all| {
                    // Automatic promotion counts as one request that never gets a response.
                    let asked = usize::from(
                        cluster.settings().promotes_learners && matches!(change, Change::Promote(_)),
                    );
                    let first = || Requests { before: effects, asked, ..Requests::default() };
                    let requests = all.entry(change.clone()).or_insert_with(first);
                    // Check before counting this request, which could otherwise excuse an earlier effect.
                    let broken = requests.check_refusals(change, effects);
                    requests.asked += 1;
                    Some(("membership", broken?))
                })
            }
            ClientEvent::ChangeAnswered { change, error } => {
                if error.is_some_and(ClientError::is_refusal) {
                    cluster.handle().enter(|world| world.count("judged: refused membership changes"));
                }
                self.0.with(|all| {
                    let requests = all.get_mut(change)?;
                    requests.acknowledged += usize::from(error.is_none());
                    requests.refusals.extend(error.filter(|error| error.is_refusal()).cloned());
                    None
                })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::MemberId;

    const REMOVAL: Change = Change::Remove(MemberId(7));

    #[test]
    fn an_effect_needs_a_request_that_was_not_refused() {
        let refused = Requests { asked: 1, refusals: vec![ClientError::Unhealthy], ..Requests::default() };
        assert_eq!(refused.check_refusals(&REMOVAL, 0), None);
        assert!(refused.check_refusals(&REMOVAL, 1).is_some());
        assert_eq!(Requests { asked: 2, ..refused }.check_refusals(&REMOVAL, 1), None);
    }

    #[test]
    fn an_acknowledgement_needs_an_effect() {
        let acknowledged = Requests { asked: 1, acknowledged: 1, ..Requests::default() };
        for change in [REMOVAL, Change::Promote(MemberId(7))] {
            assert_eq!(acknowledged.check_acknowledgements(&change, 1), None);
            assert!(acknowledged.check_acknowledgements(&change, 0).is_some());
        }
        assert!(Requests { before: 1, ..acknowledged }.check_acknowledgements(&REMOVAL, 1).is_some());
    }
}
