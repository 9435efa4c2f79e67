//! The list of seeded bugs. Most are bugs that a real system had.
use crate::plan::profile::Profile;
use detcd_core::SeededBug;

/// A bug that can be compiled into the members.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub bug: SeededBug,
    /// `own` for a bug that no other system is known to have had.
    pub number: &'static str,
    pub what: &'static str,
    pub seen_in: &'static str,
}

/// A known bug that cannot be seeded, since the members do not have what it needs.
#[derive(Clone, Copy, Debug)]
pub struct Impossible {
    pub number: &'static str,
    pub name: &'static str,
    pub what: &'static str,
    pub needs: &'static str,
}

const fn entry(bug: SeededBug, number: &'static str, what: &'static str, seen_in: &'static str) -> Entry {
    Entry { bug, number, what, seen_in }
}

pub const BUGS: &[Entry] = &[
    entry(
        SeededBug::VoteNoSync,
        "C01",
        "a vote leaves before it is on disk",
        "what Raft asks of its storage",
    ),
    entry(
        SeededBug::AckBeforeSync,
        "C02",
        "a follower acknowledges what its disk does not have",
        "what Raft asks of its storage",
    ),
    entry(
        SeededBug::SingleVoterReplyFirst,
        "C03",
        "a lone member answers before its disk has the entry",
        "etcd #14370",
    ),
    entry(
        SeededBug::CommitOldTerm,
        "C04",
        "entries of an earlier term are committed by counting copies",
        "Raft, figure 8; CCF",
    ),
    entry(
        SeededBug::NoUptodateCheck,
        "C05",
        "a vote is given without a look at the candidate's log",
        "Raft 5.4.1",
    ),
    entry(
        SeededBug::TruncateAlways,
        "C06",
        "every append cuts the log behind it, a late one too",
        "CCF, early AppendEntries",
    ),
    entry(
        SeededBug::CommitNotClamped,
        "C07",
        "a heartbeat's commit index is taken beyond what matches",
        "Raft, figure 2",
    ),
    entry(
        SeededBug::AckBeyondMatch,
        "C08",
        "an acknowledgement names the end of the log, not what matches",
        "CCF",
    ),
    entry(SeededBug::NackAsAck, "C09", "a rejection counts as progress", "CCF"),
    entry(SeededBug::DupVotes, "C10", "a repeated vote counts twice", "duplicated messages"),
    entry(
        SeededBug::ConfchangeBeforeNoop,
        "C12",
        "a change is accepted before the leader has committed in its term",
        "Ongaro on raft-dev, 2015; copycat #23",
    ),
    entry(
        SeededBug::LearnerRefusesVote,
        "C14",
        "a promoted learner that has not heard of it does not vote",
        "raft abb533c",
    ),
    entry(
        SeededBug::PendingConfStuck,
        "C17",
        "a change that was refused when applied blocks every later one",
        "raft 141a265",
    ),
    entry(
        SeededBug::TransferNeverAborts,
        "C19",
        "a handover to a member that is gone never ends",
        "etcd #11417",
    ),
    entry(
        SeededBug::ReadIndexBeforeTermCommit,
        "C20",
        "a new leader answers reads before it has committed anything",
        "etcd #12680",
    ),
    entry(
        SeededBug::ReadIndexCtxReuse,
        "C21",
        "a late confirmation of an old read counts for a newer index",
        "etcd #20418, raft #397",
    ),
    entry(
        SeededBug::ReadVsLeaderChange,
        "C22",
        "the answer of a leader that was deposed is used after the change",
        "etcd #21375",
    ),
    entry(
        SeededBug::LeaseReadNoDriftBound,
        "C23",
        "a deposed leader answers reads by its own clock",
        "Jepsen on etcd 0.4.1",
    ),
    entry(
        SeededBug::PrevoteLocalTerm,
        "C24",
        "consent to a pre-vote carries the voter's own term",
        "raft d4471b2, etcd #8525",
    ),
    entry(
        SeededBug::NoCheckQuorumAsym,
        "C25",
        "a leader that hears nobody keeps the lead",
        "an outage of 2020 by a switch that failed one way",
    ),
    entry(
        SeededBug::RecentActiveUnset,
        "C26",
        "members that were heard count as silent, and leaders that work step down",
        "raft a3afec7, 7b8cdf3",
    ),
    entry(
        SeededBug::ProbeNeverResumes,
        "C27",
        "one lost probe silences a follower for ever",
        "raft 335903b, 49bac48",
    ),
    entry(
        SeededBug::CompactedTermZero,
        "C28",
        "a probe below what the log holds carries term 0",
        "etcd 76f1249",
    ),
    entry(
        SeededBug::PaginationLosesCommits,
        "C29",
        "committed entries that do not fit into one batch are skipped",
        "raft 8ecce32",
    ),
    entry(SeededBug::UncommittedSizeLeak, "C30", "the count of uncommitted bytes only grows", "raft a370b6f"),
    entry(
        SeededBug::AsyncAppendAba,
        "C31",
        "a late write vouches for entries that replaced what it wrote",
        "raft's play of an ABA",
    ),
    entry(
        SeededBug::WalTailNotZeroed,
        "C32",
        "a torn record stays, and what is appended behind it is lost (nearest kin: etcd's tail that was not zeroed)",
        "etcd #5250",
    ),
    entry(SeededBug::RenameNoDirsync, "C33", "a new segment's name is not synced", "etcd #6368"),
    entry(
        SeededBug::SnapWalOrder,
        "C34",
        "the marker of a checkpoint is durable before the checkpoint",
        "etcd #7628, #11888",
    ),
    entry(SeededBug::FsyncErrorRetry, "C35", "a failed sync is tried again", "fsyncgate, 2018"),
    entry(
        SeededBug::ConsistentIndexOutsideTxn,
        "C36",
        "the applied index is saved apart from the data",
        "etcd #13766",
    ),
    entry(
        SeededBug::ReadonlyEntryKeepsIndex,
        "C38",
        "some entries do not move the applied index",
        "etcd #11651 and kin",
    ),
    entry(
        SeededBug::SnapshotIndexOverwritten,
        "C39",
        "after a jump of the state the member counts on from where it was",
        "etcd #13933",
    ),
    entry(
        SeededBug::LostTailStillVotes,
        "C42",
        "a member that lost synced entries votes as before",
        "etcd #13509 and kin",
    ),
    entry(
        SeededBug::CrcNotChained,
        "C43",
        "damage in the middle of the log is read as valid",
        "misdirected writes",
    ),
    entry(
        SeededBug::RevisionFallsAfterCompactCrash,
        "C44",
        "the revision falls when keys are read back after a compaction",
        "etcd #17780",
    ),
    entry(
        SeededBug::TombstoneAtCompactRev,
        "C45",
        "compaction drops the tombstone at its own revision",
        "etcd #18089",
    ),
    entry(
        SeededBug::LoneTombstoneNotRestored,
        "C46",
        "a key of which only a tombstone is left is forgotten at boot",
        "etcd #19179",
    ),
    entry(
        SeededBug::SlowWatcherSkipsCompacted,
        "C47",
        "a slow watcher jumps over what was compacted",
        "etcd #17529",
    ),
    entry(
        SeededBug::RestoreWatchMinRev,
        "C48",
        "after a jump of the state a watcher hears again what it heard",
        "etcd #9086, #15271",
    ),
    entry(
        SeededBug::FutureRevWatch,
        "C49",
        "a watch from a future revision hears earlier events",
        "etcd #9775, #20221",
    ),
    entry(SeededBug::ProgressOvertakesEvents, "C50", "a progress reply overtakes events", "etcd #15220"),
    entry(
        SeededBug::DupOrGhostEvent,
        "C51",
        "one change of a transaction is shown twice",
        "etcd #17247, #17228",
    ),
    entry(
        SeededBug::SplitRevision,
        "C52",
        "one revision comes in two replies without a mark",
        "etcd's watch guarantees",
    ),
    entry(
        SeededBug::TxnRangeAtCompactedRev,
        "C53",
        "a transaction's read of the past depends on how far this member has compacted",
        "etcd #18667, #21432",
    ),
    entry(
        SeededBug::LeaseIdOrder,
        "C54",
        "negative lease ids are lost when leases are read back",
        "etcd #12535, #13676",
    ),
    entry(SeededBug::OldLeaderRevokes, "C55", "a deposed leader still revokes leases", "etcd #12528, #15247"),
    entry(
        SeededBug::KeepaliveLies,
        "C56",
        "a renewal succeeds for a lease that is going",
        "etcd #15247, #20615",
    ),
    entry(SeededBug::TtlResetOnLeaderChange, "C57", "a lease begins anew with every leader", "etcd #13508"),
    entry(
        SeededBug::ExpiredNotRevoked,
        "C58",
        "a lease whose revocation was lost lives for ever",
        "etcd #10686, #14087",
    ),
    entry(SeededBug::GrantKeepaliveRace, "C59", "a renewal meets a grant that is not applied", "etcd #13932"),
    entry(
        SeededBug::ReattachWrongDelete,
        "C60",
        "a key that moved to another lease goes with the first",
        "leases",
    ),
    entry(
        SeededBug::LockWithoutLeaseCheck,
        "C61",
        "a lock is granted without a look at its lease",
        "Jepsen on etcd 3.4.3",
    ),
    entry(
        SeededBug::PromotionNotPersisted,
        "C62",
        "a promotion is forgotten when the log is read back",
        "etcd #19563, #20387, #20995",
    ),
    entry(SeededBug::PromoteUnstarted, "C63", "a learner that never ran is promoted", "etcd #15096"),
    entry(SeededBug::AcceptForeignMemberMsg, "C64", "a message to another member is taken", "etcd #17813"),
    entry(
        SeededBug::MemberupdatePromotes,
        "C65",
        "an update of addresses makes a learner a voter",
        "etcd #21736",
    ),
    entry(
        SeededBug::AuthNotReplayedEqually,
        "C66",
        "a member that reads its log back has another auth revision than the others",
        "etcd #11651, #14571",
    ),
    entry(
        SeededBug::SnapRenameNoDirsync,
        "own",
        "the files of a checkpoint are renamed and their folder is not synced",
        "",
    ),
    entry(SeededBug::ImageSumsIgnored, "own", "a checkpoint is not held against its checksums", ""),
    entry(SeededBug::ForgetsTooMuch, "own", "the log is forgotten with one checkpoint only", ""),
    entry(SeededBug::PutsAnotherValue, "own", "one member puts another value than it was told", ""),
    entry(SeededBug::HashBoundIgnored, "own", "hashes of differently compacted stores are compared", ""),
    entry(SeededBug::LeaderAckBeforeSync, "own", "a leader counts its own entry before its disk has it", ""),
    entry(SeededBug::CommitWithoutMajority, "own", "a leader commits what it alone holds", ""),
    entry(SeededBug::ConflictingTailKept, "own", "a follower keeps entries that conflict", ""),
    entry(SeededBug::CompactsTooMuch, "own", "automatic compaction leaves only what is current", ""),
    entry(SeededBug::AlarmClearedAlone, "own", "a member takes its alarm back without the log", ""),
    entry(SeededBug::AlarmOfTheDead, "own", "an alarm outlives the member that raised it", ""),
    entry(
        SeededBug::RestoredLogIsWhole,
        "own",
        "the log of a restored cluster is sent as if it led to the state",
        "",
    ),
    entry(
        SeededBug::VotePromiseForgotten,
        "own",
        "a member that lost a part of its log votes again after a restart",
        "",
    ),
    entry(SeededBug::LearnerLimitAtPropose, "own", "more learners join at once than the limit allows", ""),
    entry(
        SeededBug::ValuesMovedInOrder,
        "own",
        "large values move to a checkpoint in order, whatever was compacted since",
        "",
    ),
    entry(SeededBug::ReadWithoutReadIndex, "own", "a linearizable read asks nobody", ""),
    entry(
        SeededBug::HeldProposedTwice,
        "own",
        "a request that waited for room in the log is applied twice",
        "",
    ),
    entry(
        SeededBug::CompactionForgottenAtRestart,
        "own",
        "an unfinished compaction is never finished after a restart",
        "",
    ),
    entry(
        SeededBug::ForeignEncoding,
        "own",
        "a watcher gets events encoded for other options than its own",
        "",
    ),
    entry(
        SeededBug::NestedTxnParentVerdict,
        "own",
        "a nested transaction takes the verdict of the one around it",
        "",
    ),
    entry(SeededBug::RangeCompareOneKey, "own", "a comparison over a range looks at one key only", ""),
    entry(SeededBug::IntervalWatchMissesFirst, "own", "a watch of an interval misses its first key", ""),
    entry(SeededBug::HashWithoutTombstones, "own", "HashKV leaves out tombstones on all members", ""),
    entry(SeededBug::PastCountOffByOne, "own", "a count at an old revision includes the next one", ""),
    entry(
        SeededBug::RenewalOvertakesLeaseCheckpoint,
        "own",
        "a lease renewal overtakes a checkpoint of leases, and the next leader ends the lease too early",
        "",
    ),
    entry(
        SeededBug::WindowFreesOneSlot,
        "own",
        "an acknowledgement of several appends frees one slot of the window",
        "",
    ),
    entry(
        SeededBug::NextRoundWaits,
        "own",
        "reads that came during a round of ReadIndex wait for an input",
        "",
    ),
    entry(
        SeededBug::WritersOutrunCompaction,
        "own",
        "old revisions pile up, because a compaction is no faster with many writers",
        "",
    ),
    entry(
        SeededBug::StopRefusesProposed,
        "own",
        "a member that stops refuses requests that it has proposed",
        "",
    ),
];

const fn impossible(
    number: &'static str,
    name: &'static str,
    what: &'static str,
    needs: &'static str,
) -> Impossible {
    Impossible { number, name, what, needs }
}

const JOINT: &str = "a request that leads to a joint configuration";
const LISTENING: &str = "members that accept messages from removed members; ours reject them";
const SLOW_APPLY: &str = "a disk on which two changes outlast an election";
const REWRITING: &str = "a defragmentation that rewrites a file";

const OVERLAP: &str = "leaders that send a second checkpoint before the first is answered; ours wait";

pub const IMPOSSIBLE: &[Impossible] = &[
    impossible("C11", "joint_union_quorum", "a joint configuration counts one majority of the union", JOINT),
    impossible(
        "C13",
        "campaign_with_unapplied_conf",
        "a member campaigns that has not applied a change",
        SLOW_APPLY,
    ),
    impossible("C15", "restore_drops_joint", "the joint half is lost on the way through a checkpoint", JOINT),
    impossible("C16", "auto_leave_repeats", "a joint configuration is left more than once", JOINT),
    impossible("C18", "leader_removes_self_stays", "a leader that was removed keeps the lead", LISTENING),
    impossible(
        "C37",
        "defrag_skips_index_hook",
        "defragmentation does not carry the applied index",
        REWRITING,
    ),
    impossible("C40", "apply_snapshot_vs_defrag", "a checkpoint arrives during defragmentation", REWRITING),
    impossible(
        "C41",
        "two_snapshots_quick",
        "a second checkpoint arrives while the first is taken in",
        OVERLAP,
    ),
];

impl Entry {
    /// The profile whose runs can reach it.
    pub fn profile(&self) -> Profile {
        match self.bug {
            SeededBug::AuthNotReplayedEqually | SeededBug::ReadonlyEntryKeepsIndex => Profile::Auth,
            SeededBug::ConfchangeBeforeNoop
            | SeededBug::LearnerRefusesVote
            | SeededBug::PendingConfStuck
            | SeededBug::PromotionNotPersisted
            | SeededBug::PromoteUnstarted
            | SeededBug::MemberupdatePromotes => Profile::Members,
            SeededBug::RestoredLogIsWhole
            | SeededBug::LearnerLimitAtPropose
            | SeededBug::VotePromiseForgotten => Profile::Restore,
            SeededBug::CompactsTooMuch | SeededBug::AlarmClearedAlone | SeededBug::AlarmOfTheDead => {
                Profile::Space
            }
            SeededBug::ValuesMovedInOrder => Profile::Values,
            SeededBug::IntervalWatchMissesFirst => Profile::Watch,
            _ => Profile::Swarm,
        }
    }
}

pub fn of(bug: SeededBug) -> Option<&'static Entry> {
    BUGS.iter().find(|entry| entry.bug == bug)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seeded_bug_is_listed_once() {
        for bug in SeededBug::ALL {
            let times = BUGS.iter().filter(|entry| entry.bug == bug).count();
            assert_eq!(times, 1, "{}", bug.name());
        }
    }

    #[test]
    fn numbers_are_unique_and_complete() {
        let numbers = BUGS.iter().map(|entry| entry.number).chain(IMPOSSIBLE.iter().map(|row| row.number));
        let mut numbers: Vec<&str> = numbers.filter(|&number| number != "own").collect();
        numbers.sort_unstable();
        let all: Vec<String> = (1..=66).map(|number| format!("C{number:02}")).collect();
        assert_eq!(numbers, all);
    }
}
