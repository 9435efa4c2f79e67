//! Identifies corrupt members by comparing state hashes. The driver fetches the hashes from the peers
//! (`driver/corruption`).
use crate::MemberId;
use alloc::{collections::BTreeMap, vec::Vec};

/// A peer's state, compared with the local member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// The peer did not respond, or its response is not comparable.
    Silence,
    Same,
    /// The peer has a different state, with this hash.
    Other(u32),
    /// The peer's state, with this hash, lacks changes although the peer has applied all committed entries.
    Fewer(u32),
    /// The peer lacks the data of the snapshot that the cluster was restored from.
    Nothing,
    /// The peer has the restored snapshot's data, and the local member lacks it.
    All,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// All members have the same state.
    Equal,
    /// No mismatch was found, but not all peers have responded.
    Open,
    /// The members whose state differs from the quorum's, sorted by id.
    Differ(Vec<MemberId>),
    /// The members' states differ, and no quorum agrees on a state.
    Split,
    /// The members' states differ, and a peer that has not responded could still complete a quorum.
    Unsure,
}

/// Whether a peer at `peer_revision` lacks the snapshot that the cluster was restored from. `revision` and `applied`
/// are the local member's.
///
/// An entry creates at most one revision. So if there are more revisions than entries, the cluster was restored, and
/// every member with the restored data has a revision beyond the difference. A peer at revision 1 may just be waiting
/// for the data, unless it `is_caught_up`: it has applied all committed entries.
pub fn holds_nothing(theirs: i64, is_settled: bool, revision: i64, applied: u64) -> bool {
    let first = revision.saturating_sub(i64::try_from(applied).unwrap_or(i64::MAX));
    (theirs > 1 && theirs < first) || (theirs <= 1 && is_settled && revision > 1)
}

/// Finds the corrupt members from the peers' responses. The quorum is counted over all members, so two of three outvote
/// the third, even if that is `me`. Members without the restored data have no vote, even as a majority. If no state has
/// a quorum, the members that lack changes are reported.
pub fn find_corrupt(me: MemberId, states: &[(MemberId, PeerState)]) -> Finding {
    if states.iter().any(|(_, state)| *state == PeerState::All) {
        let like_me =
            states.iter().filter(|(_, state)| matches!(state, PeerState::Same | PeerState::Nothing));
        let mut named: Vec<MemberId> = like_me.map(|(member, _)| *member).chain([me]).collect();
        named.sort();
        return Finding::Differ(named);
    }
    let (empty, rest): (Vec<_>, Vec<_>) = states.iter().partition(|(_, state)| *state == PeerState::Nothing);
    if !empty.is_empty() {
        let others = if let Finding::Differ(others) = find_corrupt(me, &rest) { others } else { Vec::new() };
        let mut named: Vec<MemberId> = empty.into_iter().map(|(member, _)| member).chain(others).collect();
        named.sort();
        return Finding::Differ(named);
    }
    let quorum = states.len().div_ceil(2) + 1;
    let mut holders_of: BTreeMap<Option<u32>, Vec<MemberId>> = BTreeMap::from([(None, Vec::from([me]))]);
    let (mut is_whole, mut fewer) = (true, Vec::new());
    for (member, state) in states {
        match state {
            PeerState::Silence | PeerState::Nothing | PeerState::All => is_whole = false,
            PeerState::Same => holders_of.entry(None).or_default().push(*member),
            PeerState::Other(hash) => holders_of.entry(Some(*hash)).or_default().push(*member),
            PeerState::Fewer(hash) => {
                holders_of.entry(Some(*hash)).or_default().push(*member);
                fewer.push(*member);
            }
        }
    }
    if holders_of.len() == 1 {
        return if is_whole { Finding::Equal } else { Finding::Open };
    }
    if !holders_of.values().any(|holders| holders.len() >= quorum) {
        fewer.sort();
        return match (is_whole, fewer.is_empty()) {
            (false, _) => Finding::Unsure,
            (true, true) => Finding::Split,
            (true, false) => Finding::Differ(fewer),
        };
    }
    let few = holders_of.into_values().filter(|holders| holders.len() < quorum);
    let mut few: Vec<MemberId> = few.flatten().collect();
    few.sort();
    Finding::Differ(few)
}

#[cfg(test)]
mod tests {
    use super::*;
    use PeerState::{All, Fewer, Nothing, Other, Same, Silence};

    fn said(states: &[PeerState]) -> Finding {
        let states: Vec<_> = (2..).map(MemberId).zip(states.iter().copied()).collect();
        find_corrupt(MemberId(1), &states)
    }

    fn differ(ids: &[u64]) -> Finding {
        Finding::Differ(ids.iter().copied().map(MemberId).collect())
    }

    #[test]
    fn a_quorum_names_the_members_that_differ_even_the_one_that_asked() {
        assert_eq!(said(&[]), Finding::Equal);
        assert_eq!(said(&[Same, Same]), Finding::Equal);
        assert_eq!(said(&[Same, Silence]), Finding::Open);
        assert_eq!(said(&[Silence, Silence]), Finding::Open);
        assert_eq!(said(&[Same, Other(5)]), differ(&[3]));
        assert_eq!(said(&[Other(5), Other(5)]), differ(&[1]));
        assert_eq!(said(&[Other(5), Other(6)]), Finding::Split);
        assert_eq!(said(&[Other(5), Silence]), Finding::Unsure);
        assert_eq!(said(&[Other(5)]), Finding::Split, "of two either may be right");
        assert_eq!(said(&[Same, Other(5), Other(5)]), Finding::Split, "half of four is no quorum");
        assert_eq!(said(&[Same, Same, Other(5)]), differ(&[4]));
        assert_eq!(said(&[Other(5), Other(5), Other(5), Other(6)]), differ(&[1, 5]));
        assert_eq!(said(&[Same, Silence, Same, Other(6)]), differ(&[5]));
    }

    /// Members that joined a restored cluster without its data agree with each other, but are still corrupt.
    #[test]
    fn members_without_the_restored_data_are_named_even_if_they_are_many() {
        assert_eq!(said(&[Nothing]), differ(&[2]));
        assert_eq!(said(&[Nothing, Nothing]), differ(&[2, 3]));
        assert_eq!(said(&[Nothing, Silence]), differ(&[2]));
        assert_eq!(said(&[Nothing, Same, Other(5)]), differ(&[2, 4]));
        assert_eq!(said(&[All]), differ(&[1]));
        assert_eq!(said(&[Same, All]), differ(&[1, 2]));
    }

    #[test]
    fn members_that_lack_changes_are_named_unless_they_are_a_quorum() {
        assert_eq!(said(&[Fewer(5)]), differ(&[2]));
        assert_eq!(said(&[Same, Fewer(5)]), differ(&[3]));
        assert_eq!(said(&[Fewer(5), Fewer(5)]), differ(&[1]));
        assert_eq!(said(&[Fewer(5), Silence]), Finding::Unsure);
    }

    #[test]
    fn only_a_restored_state_has_more_revisions_than_entries() {
        // Restored at revision 1000, 20 entries ago.
        assert!(holds_nothing(15, false, 1010, 20));
        assert!(!holds_nothing(1000, false, 1010, 20), "it lags");
        assert!(!holds_nothing(1, false, 1010, 20), "it may be getting the snapshot");
        assert!(holds_nothing(1, true, 1010, 20));
        assert!(!holds_nothing(15, true, 19, 20), "the log alone makes as many");
        assert!(!holds_nothing(1, true, 1, 20), "the cluster has no data");
    }
}
