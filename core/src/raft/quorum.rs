//! Quorum calculations for simple and joint configurations.
use super::membership::Membership;
use crate::MemberId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    Won,
    Lost,
    Pending,
}

impl Membership {
    /// The highest value that a quorum has reached, in both halves of a joint configuration; 0 without voters.
    pub fn quorum_value(&self, value: impl Fn(MemberId) -> u64) -> u64 {
        let incoming = majority_value(&self.voters, &value);
        if self.is_joint() { incoming.min(majority_value(&self.voters_outgoing, &value)) } else { incoming }
    }

    /// The result of an election. Each voter counts once, other members do not count.
    pub fn tally_votes(&self, vote: impl Fn(MemberId) -> Option<bool>) -> VoteResult {
        let incoming = majority_tally(&self.voters, &vote);
        if !self.is_joint() {
            return incoming;
        }
        match (incoming, majority_tally(&self.voters_outgoing, &vote)) {
            (VoteResult::Won, VoteResult::Won) => VoteResult::Won,
            (VoteResult::Lost, _) | (_, VoteResult::Lost) => VoteResult::Lost,
            _ => VoteResult::Pending,
        }
    }

    /// Whether the members that satisfy `predicate` form a quorum.
    pub fn has_quorum(&self, predicate: impl Fn(MemberId) -> bool) -> bool {
        self.tally_votes(|member| Some(predicate(member))) == VoteResult::Won
    }
}

/// The largest value that more than half of the voters have reached. Quadratic instead of sorting, because voter sets
/// are tiny and this avoids an allocation.
fn majority_value(voters: &[MemberId], value: &impl Fn(MemberId) -> u64) -> u64 {
    let mut best = 0;
    for candidate in voters.iter().map(|voter| value(*voter)) {
        if candidate > best {
            let reached = voters.iter().filter(|voter| value(**voter) >= candidate).count();
            if reached > voters.len() / 2 {
                best = candidate;
            }
        }
    }
    best
}

fn majority_tally(voters: &[MemberId], vote: &impl Fn(MemberId) -> Option<bool>) -> VoteResult {
    let needed = voters.len() / 2 + 1;
    let (mut yes, mut no) = (0, 0);
    for voter in voters {
        match vote(*voter) {
            Some(true) => yes += 1,
            Some(false) => no += 1,
            None => {}
        }
    }
    if yes >= needed {
        VoteResult::Won
    } else if no + needed > voters.len() {
        VoteResult::Lost
    } else {
        VoteResult::Pending
    }
}
