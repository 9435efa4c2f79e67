use crate::{MemberId, raft::membership::Membership, raft::quorum::VoteResult};
use alloc::vec::Vec;

fn membership(voters: &[u64], outgoing: &[u64]) -> Membership {
    let ids = |ids: &[u64]| ids.iter().map(|id| MemberId(*id)).collect::<Vec<_>>();
    Membership { voters: ids(voters), voters_outgoing: ids(outgoing), ..Membership::default() }
}

/// The highest value that a quorum has reached, given that member `i` has reached `values[i - 1]`.
fn quorum_value(voters: &[u64], outgoing: &[u64], values: &[u64]) -> u64 {
    membership(voters, outgoing).quorum_value(|member| values[member.0 as usize - 1])
}

/// Tallies `votes`, one character per member: `y` grants, `n` rejects, anything else is no response.
fn tally(voters: &[u64], outgoing: &[u64], votes: &str) -> VoteResult {
    let votes = votes.as_bytes();
    membership(voters, outgoing).tally_votes(|member| match votes[member.0 as usize - 1] {
        b'y' => Some(true),
        b'n' => Some(false),
        _ => None,
    })
}

#[test]
fn the_quorum_value_is_the_median() {
    assert_eq!(quorum_value(&[1], &[], &[7]), 7);
    assert_eq!(quorum_value(&[1, 2], &[], &[7, 5]), 5);
    assert_eq!(quorum_value(&[1, 2, 3], &[], &[7, 5, 0]), 5);
    assert_eq!(quorum_value(&[1, 2, 3, 4], &[], &[9, 8, 7, 6]), 7);
    assert_eq!(quorum_value(&[1, 2, 3, 4, 5], &[], &[1, 9, 9, 3, 0]), 3);
    assert_eq!(quorum_value(&[], &[], &[]), 0);
}

#[test]
fn a_joint_quorum_value_needs_both_majorities() {
    assert_eq!(quorum_value(&[1, 2, 3], &[3, 4, 5], &[9, 9, 9, 2, 1]), 2);
    assert_eq!(quorum_value(&[1, 2, 3], &[3, 4, 5], &[1, 2, 3, 9, 9]), 2);
    // A majority of the union of incoming and outgoing voters is not a joint quorum.
    assert_eq!(quorum_value(&[1], &[2, 3, 4], &[0, 9, 9, 9]), 0);
}

#[test]
fn an_election_is_pending_until_a_majority_decides() {
    assert_eq!(tally(&[1, 2, 3], &[], "y--"), VoteResult::Pending);
    assert_eq!(tally(&[1, 2, 3], &[], "yny"), VoteResult::Won);
    assert_eq!(tally(&[1, 2, 3], &[], "ynn"), VoteResult::Lost);
    assert_eq!(tally(&[1, 2, 3, 4], &[], "yy--"), VoteResult::Pending);
    assert_eq!(tally(&[1, 2, 3, 4], &[], "yynn"), VoteResult::Lost);
    assert_eq!(tally(&[], &[], ""), VoteResult::Lost, "no voter can elect");
}

#[test]
fn a_joint_election_needs_both_majorities() {
    assert_eq!(tally(&[1, 2, 3], &[3, 4, 5], "yy---"), VoteResult::Pending);
    assert_eq!(tally(&[1, 2, 3], &[3, 4, 5], "yynnn"), VoteResult::Lost);
    assert_eq!(tally(&[1, 2, 3], &[3, 4, 5], "y-yy-"), VoteResult::Won);
}
