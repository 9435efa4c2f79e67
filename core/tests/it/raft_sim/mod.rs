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

#[test]
#[cfg(feature = "seeded-bugs")]
fn seeded_bugs_violate_an_invariant() {
    use detcd_core::SeededBug::*;
    for bug in [
        LeaderAckBeforeSync,
        AckBeforeSync,
        CommitWithoutMajority,
        VoteNoSync,
        ConflictingTailKept,
        ReadWithoutReadIndex,
        SingleVoterReplyFirst,
        NoUptodateCheck,
        TruncateAlways,
        CommitNotClamped,
        AckBeyondMatch,
        NackAsAck,
        DupVotes,
        TransferNeverAborts,
        ReadIndexBeforeTermCommit,
        LeaseReadNoDriftBound,
        PrevoteLocalTerm,
        NoCheckQuorumAsym,
        RecentActiveUnset,
        ProbeNeverResumes,
        PaginationLosesCommits,
        UncommittedSizeLeak,
        AsyncAppendAba,
        AcceptForeignMemberMsg,
    ] {
        let fails = |seed| run_seed(seed, MembershipProfile::Fixed, SeededBugs::only(bug)).is_err();
        assert!((0..300).any(fails), "{} was not found", bug.name());
    }
}
