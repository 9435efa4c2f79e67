//! Raft under random faults: a discrete-event simulation of `Raft` clusters, with invariants checked after every turn.
//!
//! A seed determines the cluster, the fault rates and every random choice. A failure prints its seed, and
//! `RAFT_SIM_SEED=n` runs only that seed. `RAFT_SIM_SEEDS=n` overrides the number of seeds.
mod invariants;
mod stats;
mod world;

use detcd_core::SeededBugs;
use stats::Stats;
use std::panic;
use world::{MembershipProfile, World};

/// Runs one seed, and returns its statistics or the reason for its failure.
fn run_seed(seed: u64, profile: MembershipProfile, bugs: SeededBugs) -> Result<Stats, String> {
    match panic::catch_unwind(move || World::new(seed, profile, bugs).run()) {
        Ok(result) => result,
        Err(cause) => {
            let message = cause.downcast_ref::<String>().cloned();
            let message = message.or_else(|| cause.downcast_ref::<&str>().map(|message| message.to_string()));
            Err(format!("panic: {}", message.unwrap_or_default()))
        }
    }
}

fn env_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|value| value.parse().expect("a number"))
}

fn assert_seeds_pass(profile: MembershipProfile, seeds: u64) {
    let seeds = match env_number("RAFT_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..env_number("RAFT_SIM_SEEDS").unwrap_or(seeds),
    };
    let mut total = Stats::default();
    for seed in seeds.clone() {
        match run_seed(seed, profile, SeededBugs::NONE) {
            Ok(stats) => total.add(&stats),
            Err(reason) => panic!("seed {seed} ({profile:?}): {reason}\nreplay: RAFT_SIM_SEED={seed}"),
        }
    }
    println!("{profile:?}: {total:?}");
    if seeds.end - seeds.start >= 50 {
        total.assert_all_counters_nonzero(profile);
    }
}

#[test]
fn invariants_hold_with_fixed_members() {
    assert_seeds_pass(MembershipProfile::Fixed, 50);
}

#[test]
fn invariants_hold_with_changing_members() {
    assert_seeds_pass(MembershipProfile::Changing, 50);
}

#[test]
fn a_seed_repeats_its_run_exactly() {
    for seed in [3, 14, 159] {
        let first = run_seed(seed, MembershipProfile::Changing, SeededBugs::NONE).unwrap();
        let second = run_seed(seed, MembershipProfile::Changing, SeededBugs::NONE).unwrap();
        assert_eq!(first, second, "seed {seed}");
    }
}

/// Each of these seeded bugs must violate an invariant within its number of seeds.
#[cfg(feature = "seeded-bugs")]
mod bugs {
    use super::{MembershipProfile, run_seed};
    use detcd_core::{SeededBug, SeededBugs};

    fn assert_bug_is_caught(bug: SeededBug, seeds: u64) {
        let found = (0..seeds).find_map(|seed| {
            Some((seed, run_seed(seed, MembershipProfile::Fixed, SeededBugs::only(bug)).err()?))
        });
        let (seed, reason) = found.unwrap_or_else(|| panic!("{} was not found in {seeds} seeds", bug.name()));
        println!("{}: seed {seed}: {reason}", bug.name());
    }

    #[test]
    fn leader_ack_before_sync_is_caught() {
        assert_bug_is_caught(SeededBug::LeaderAckBeforeSync, 300);
    }
    #[test]
    fn follower_ack_before_sync_is_caught() {
        assert_bug_is_caught(SeededBug::AckBeforeSync, 300);
    }
    #[test]
    fn commit_without_majority_is_caught() {
        assert_bug_is_caught(SeededBug::CommitWithoutMajority, 300);
    }
    #[test]
    fn vote_not_persisted_is_caught() {
        assert_bug_is_caught(SeededBug::VoteNoSync, 300);
    }
    #[test]
    fn conflicting_tail_kept_is_caught() {
        assert_bug_is_caught(SeededBug::ConflictingTailKept, 300);
    }
    #[test]
    fn read_without_read_index_is_caught() {
        assert_bug_is_caught(SeededBug::ReadWithoutReadIndex, 300);
    }
    #[test]
    fn single_voter_reply_first_is_caught() {
        assert_bug_is_caught(SeededBug::SingleVoterReplyFirst, 300);
    }
    #[test]
    fn no_uptodate_check_is_caught() {
        assert_bug_is_caught(SeededBug::NoUptodateCheck, 300);
    }
    #[test]
    fn truncate_always_is_caught() {
        assert_bug_is_caught(SeededBug::TruncateAlways, 300);
    }
    #[test]
    fn commit_not_clamped_is_caught() {
        assert_bug_is_caught(SeededBug::CommitNotClamped, 300);
    }
    #[test]
    fn ack_beyond_match_is_caught() {
        assert_bug_is_caught(SeededBug::AckBeyondMatch, 300);
    }
    #[test]
    fn nack_as_ack_is_caught() {
        assert_bug_is_caught(SeededBug::NackAsAck, 300);
    }
    #[test]
    fn dup_votes_is_caught() {
        assert_bug_is_caught(SeededBug::DupVotes, 300);
    }
    #[test]
    fn transfer_never_aborts_is_caught() {
        assert_bug_is_caught(SeededBug::TransferNeverAborts, 300);
    }
    #[test]
    fn readindex_before_term_commit_is_caught() {
        assert_bug_is_caught(SeededBug::ReadIndexBeforeTermCommit, 300);
    }
    #[test]
    fn lease_read_no_drift_bound_is_caught() {
        assert_bug_is_caught(SeededBug::LeaseReadNoDriftBound, 300);
    }
    #[test]
    fn prevote_local_term_is_caught() {
        assert_bug_is_caught(SeededBug::PrevoteLocalTerm, 300);
    }
    #[test]
    fn no_checkquorum_asym_is_caught() {
        assert_bug_is_caught(SeededBug::NoCheckQuorumAsym, 300);
    }
    #[test]
    fn recent_active_unset_is_caught() {
        assert_bug_is_caught(SeededBug::RecentActiveUnset, 300);
    }
    #[test]
    fn probe_never_resumes_is_caught() {
        assert_bug_is_caught(SeededBug::ProbeNeverResumes, 300);
    }
    #[test]
    fn pagination_loses_commits_is_caught() {
        assert_bug_is_caught(SeededBug::PaginationLosesCommits, 300);
    }
    #[test]
    fn uncommitted_size_leak_is_caught() {
        assert_bug_is_caught(SeededBug::UncommittedSizeLeak, 300);
    }
    #[test]
    fn async_append_aba_is_caught() {
        assert_bug_is_caught(SeededBug::AsyncAppendAba, 300);
    }
    #[test]
    fn accept_foreign_member_msg_is_caught() {
        assert_bug_is_caught(SeededBug::AcceptForeignMemberMsg, 300);
    }
}
