//! Identifies corrupt members by comparing state hashes. The driver fetches the hashes from the peers
//! (`driver/src/member/corruption`).
use crate::MemberId;
use alloc::{collections::BTreeMap, vec::Vec};

/// A peer's state, compared with the local member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// The peer did not respond, or its response is not comparable.
    Unknown,
    Same,
    /// The peer has a different state, with this hash.
    DifferentHash(u32),
    /// The peer's state, with this hash, lacks changes although the peer has applied all committed entries.
    MissingChanges(u32),
    /// The peer lacks the data of the snapshot that the cluster was restored from.
    LacksRestoredData,
    /// The peer has the restored snapshot's data, and the local member lacks it.
    HasRestoredData,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CorruptionVerdict {
    /// All members have the same state.
    Equal,
    /// No mismatch was found, but not all peers have responded.
    NoMismatchYet,
    /// The members whose state differs from the quorum's, sorted by id.
    Corrupt(Vec<MemberId>),
    /// The members' states differ, and no quorum agrees on a state.
    NoMajority,
    /// The members' states differ, and a peer that has not responded could still complete a quorum.
    Inconclusive,
}

/// Whether a peer at `peer_revision` lacks the snapshot that the cluster was restored from. `revision` and `applied`
/// are the local member's.
///
/// An entry creates at most one revision. So if there are more revisions than entries, the cluster was restored, and
/// every member with the restored data has a revision beyond the difference. A peer at revision 1 may just be waiting
/// for the data, unless it `is_caught_up`: it has applied all committed entries.
pub fn lacks_restored_data(peer_revision: i64, is_caught_up: bool, revision: i64, applied: u64) -> bool {
    let restored_revision_min = revision.saturating_sub(i64::try_from(applied).unwrap_or(i64::MAX));
    (peer_revision > 1 && peer_revision < restored_revision_min)
        || (peer_revision <= 1 && is_caught_up && revision > 1)
}

/// Finds the corrupt members from the peers' responses. The quorum is counted over all members, so two of three outvote
/// the third, even if that is `me`. Members without the restored data have no vote, even as a majority. If no state has
/// a quorum, the members that lack changes are reported.
pub fn find_corrupt(me: MemberId, states: &[(MemberId, PeerState)]) -> CorruptionVerdict {
    if states.iter().any(|(_, state)| *state == PeerState::HasRestoredData) {
        let peers_without_data = states
            .iter()
            .filter(|(_, state)| matches!(state, PeerState::Same | PeerState::LacksRestoredData));
        let mut corrupt: Vec<MemberId> = peers_without_data.map(|(member, _)| *member).chain([me]).collect();
        corrupt.sort();
        return CorruptionVerdict::Corrupt(corrupt);
    }
    let (empty, rest): (Vec<_>, Vec<_>) =
        states.iter().partition(|(_, state)| *state == PeerState::LacksRestoredData);
    if !empty.is_empty() {
        // Not simulated: a member lacks the restored data while another member is corrupt in a different way.
        let others = if let CorruptionVerdict::Corrupt(others) = find_corrupt(me, &rest) {
            others
        } else {
            Vec::new()
        };
        let mut corrupt: Vec<MemberId> = empty.into_iter().map(|(member, _)| member).chain(others).collect();
        corrupt.sort();
        return CorruptionVerdict::Corrupt(corrupt);
    }
    let quorum = states.len().div_ceil(2) + 1;
    let mut members_by_hash: BTreeMap<Option<u32>, Vec<MemberId>> = BTreeMap::from([(None, Vec::from([me]))]);
    let (mut all_responded, mut missing_changes) = (true, Vec::new());
    for (member, state) in states {
        match state {
            PeerState::Unknown | PeerState::LacksRestoredData | PeerState::HasRestoredData => {
                all_responded = false
            }
            PeerState::Same => members_by_hash.entry(None).or_default().push(*member),
            PeerState::DifferentHash(hash) => members_by_hash.entry(Some(*hash)).or_default().push(*member),
            PeerState::MissingChanges(hash) => {
                members_by_hash.entry(Some(*hash)).or_default().push(*member);
                missing_changes.push(*member);
            }
        }
    }
    if members_by_hash.len() == 1 {
        return if all_responded { CorruptionVerdict::Equal } else { CorruptionVerdict::NoMismatchYet };
    }
    if !members_by_hash.values().any(|members| members.len() >= quorum) {
        missing_changes.sort();
        return match (all_responded, missing_changes.is_empty()) {
            (false, _) => CorruptionVerdict::Inconclusive,
            (true, true) => CorruptionVerdict::NoMajority,
            (true, false) => CorruptionVerdict::Corrupt(missing_changes),
        };
    }
    let minority = members_by_hash.into_values().filter(|members| members.len() < quorum);
    let mut minority: Vec<MemberId> = minority.flatten().collect();
    minority.sort();
    CorruptionVerdict::Corrupt(minority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use PeerState::{DifferentHash, HasRestoredData, LacksRestoredData, MissingChanges, Same, Unknown};

    fn verdict_for(states: &[PeerState]) -> CorruptionVerdict {
        let states: Vec<_> = (2..).map(MemberId).zip(states.iter().copied()).collect();
        find_corrupt(MemberId(1), &states)
    }

    fn corrupt_members(ids: &[u64]) -> CorruptionVerdict {
        CorruptionVerdict::Corrupt(ids.iter().copied().map(MemberId).collect())
    }

    #[test]
    fn a_quorum_outvotes_diverging_members_including_the_local_member() {
        assert_eq!(verdict_for(&[]), CorruptionVerdict::Equal);
        assert_eq!(verdict_for(&[Same, Same]), CorruptionVerdict::Equal);
        assert_eq!(verdict_for(&[Same, Unknown]), CorruptionVerdict::NoMismatchYet);
        assert_eq!(verdict_for(&[Unknown, Unknown]), CorruptionVerdict::NoMismatchYet);
        assert_eq!(verdict_for(&[Same, DifferentHash(5)]), corrupt_members(&[3]));
        assert_eq!(verdict_for(&[DifferentHash(5), DifferentHash(5)]), corrupt_members(&[1]));
        assert_eq!(verdict_for(&[DifferentHash(5), DifferentHash(6)]), CorruptionVerdict::NoMajority);
        assert_eq!(verdict_for(&[DifferentHash(5), Unknown]), CorruptionVerdict::Inconclusive);
        assert_eq!(
            verdict_for(&[DifferentHash(5)]),
            CorruptionVerdict::NoMajority,
            "of two either may be right"
        );
        assert_eq!(
            verdict_for(&[Same, DifferentHash(5), DifferentHash(5)]),
            CorruptionVerdict::NoMajority,
            "half of four is no quorum"
        );
        assert_eq!(verdict_for(&[Same, Same, DifferentHash(5)]), corrupt_members(&[4]));
        assert_eq!(
            verdict_for(&[DifferentHash(5), DifferentHash(5), DifferentHash(5), DifferentHash(6)]),
            corrupt_members(&[1, 5])
        );
        assert_eq!(verdict_for(&[Same, Unknown, Same, DifferentHash(6)]), corrupt_members(&[5]));
    }

    /// Members that joined a restored cluster without its data agree with each other, but are still corrupt.
    #[test]
    fn members_without_the_restored_data_are_corrupt_even_as_a_majority() {
        assert_eq!(verdict_for(&[LacksRestoredData]), corrupt_members(&[2]));
        assert_eq!(verdict_for(&[LacksRestoredData, LacksRestoredData]), corrupt_members(&[2, 3]));
        assert_eq!(verdict_for(&[LacksRestoredData, Unknown]), corrupt_members(&[2]));
        assert_eq!(verdict_for(&[LacksRestoredData, Same, DifferentHash(5)]), corrupt_members(&[2, 4]));
        assert_eq!(verdict_for(&[HasRestoredData]), corrupt_members(&[1]));
        assert_eq!(verdict_for(&[Same, HasRestoredData]), corrupt_members(&[1, 2]));
    }

    #[test]
    fn members_that_lack_changes_are_corrupt_unless_they_are_a_quorum() {
        assert_eq!(verdict_for(&[MissingChanges(5)]), corrupt_members(&[2]));
        assert_eq!(verdict_for(&[Same, MissingChanges(5)]), corrupt_members(&[3]));
        assert_eq!(verdict_for(&[MissingChanges(5), MissingChanges(5)]), corrupt_members(&[1]));
        assert_eq!(verdict_for(&[MissingChanges(5), Unknown]), CorruptionVerdict::Inconclusive);
    }

    #[test]
    fn only_a_restored_state_has_more_revisions_than_entries() {
        // Restored at revision 1000, 20 entries ago.
        assert!(lacks_restored_data(15, false, 1010, 20));
        assert!(!lacks_restored_data(1000, false, 1010, 20), "it lags");
        assert!(!lacks_restored_data(1, false, 1010, 20), "it may be getting the snapshot");
        assert!(lacks_restored_data(1, true, 1010, 20));
        assert!(!lacks_restored_data(15, true, 19, 20), "the log alone makes as many");
        assert!(!lacks_restored_data(1, true, 1, 20), "the cluster has no data");
    }
}
