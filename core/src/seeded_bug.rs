//! Seeded bugs: switches that reintroduce a known bug, to prove that the simulator finds it.
//!
//! The list is closed: these names are released. A new seeded bug is a patch (`cargo xtask patches`).

/// `seeded!(correct, bugs, Name = wrong)` is `correct`, unless the bug `Name` is on. Without the feature `seeded-bugs`,
/// which no release enables, the compiler removes `wrong`.
#[macro_export]
macro_rules! seeded {
    ($correct:expr, $bugs:expr, $($bug:ident = $wrong:expr),+ $(,)?) => {
        match () {
            $(() if $bugs.has($crate::SeededBug::$bug) => $wrong,)+
            () => $correct,
        }
    };
}

macro_rules! bugs {
    ($($bug:ident = $name:literal, $number:literal, $seen_in:literal: $what:literal;)*) => {
        /// A bug that can be switched on in the members. Over a third come from other systems or papers.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum SeededBug {
            $(#[doc = $what] $bug,)*
        }

        impl SeededBug {
            pub const ALL: [SeededBug; [$($name),*].len()] = [$(SeededBug::$bug,)*];

            /// The bug's name on the command line.
            pub const fn name(self) -> &'static str {
                [$($name),*][self as usize]
            }

            /// The bug's number in `etcdsim`'s list, or `own` if no other system is known to have had it.
            pub const fn number(self) -> &'static str {
                [$($number),*][self as usize]
            }

            /// A one-line description of the bug.
            pub const fn what(self) -> &'static str {
                [$($what),*][self as usize]
            }

            /// The system that had the bug, or the paper that describes it. Empty if the bug's number is `own`.
            pub const fn seen_in(self) -> &'static str {
                [$($seen_in),*][self as usize]
            }
        }
    };
}

// Format: `Variant = name, number, seen in: description;`
bugs! {
    VoteNoSync = "vote_no_sync", "C01", "Raft's durability rules":
        "a vote is sent before it is durable";
    AckBeforeSync = "ack_before_sync", "C02", "Raft's durability rules":
        "a follower acknowledges entries before the fsync";
    SingleVoterReplyFirst = "single_voter_reply_first", "C03", "etcd #14370":
        "a single voter responds before the entry is durable";
    CommitOldTerm = "commit_old_term", "C04", "Raft, figure 8; CCF":
        "entries of an earlier term are committed by counting replicas";
    NoUptodateCheck = "no_uptodate_check", "C05", "Raft 5.4.1":
        "a vote is granted without checking the candidate's log";
    TruncateAlways = "truncate_always", "C06", "CCF, early AppendEntries":
        "every append, even if stale, truncates the log after it";
    CommitNotClamped = "commit_not_clamped", "C07", "Raft, figure 2":
        "a heartbeat's commit index is not clamped to the match index";
    AckBeyondMatch = "ack_beyond_match", "C08", "CCF":
        "an acknowledgement carries the last index, not the match index";
    NackAsAck = "nack_as_ack", "C09", "CCF":
        "a rejection counts as progress";
    DupVotes = "dup_votes", "C10", "duplicated messages":
        "a duplicate vote counts twice";
    ConfchangeBeforeNoop = "confchange_before_noop", "C12", "Ongaro on raft-dev, 2015; copycat #23":
        "a membership change is accepted before the leader commits in its term";
    LearnerRefusesVote = "learner_refuses_vote", "C14", "raft abb533c":
        "a learner unaware of its promotion does not vote";
    PendingConfStuck = "pending_conf_stuck", "C17", "raft 141a265":
        "a membership change rejected at apply blocks all later changes";
    TransferNeverAborts = "transfer_never_aborts", "C19", "etcd #11417":
        "a leadership transfer to a dead member never aborts";
    ReadIndexBeforeTermCommit = "readindex_before_term_commit", "C20", "etcd #12680":
        "a new leader serves reads before it commits in its term";
    ReadIndexCtxReuse = "readindex_ctx_reuse", "C21", "etcd #20418, raft #397":
        "a late confirmation of an old read counts for a newer index";
    ReadVsLeaderChange = "read_vs_leader_change", "C22", "etcd #21375":
        "a deposed leader's ReadIndex response is used after the leader change";
    LeaseReadNoDriftBound = "lease_read_no_drift_bound", "C23", "Jepsen on etcd 0.4.1":
        "a deposed leader serves reads by its own clock";
    PrevoteLocalTerm = "prevote_local_term", "C24", "raft d4471b2, etcd #8525":
        "a granted pre-vote carries the voter's own term";
    NoCheckQuorumAsym = "no_checkquorum_asym", "C25", "a 2020 outage from a one-way switch failure":
        "a leader that hears no peer does not step down";
    RecentActiveUnset = "recent_active_unset", "C26", "raft a3afec7, 7b8cdf3":
        "active members count as inactive, so healthy leaders step down";
    ProbeNeverResumes = "probe_never_resumes", "C27", "raft 335903b, 49bac48":
        "one lost probe stalls a follower forever";
    CompactedTermZero = "compacted_term_zero", "C28", "etcd 76f1249":
        "a probe at a compacted index carries term 0";
    PaginationLosesCommits = "pagination_loses_commits", "C29", "raft 8ecce32":
        "committed entries that do not fit into one batch are skipped";
    UncommittedSizeLeak = "uncommitted_size_leak", "C30", "raft a370b6f":
        "the count of uncommitted bytes only grows";
    AsyncAppendAba = "async_append_aba", "C31", "raft's ABA scenario":
        "a late write marks the entries that replaced its own as durable";
    WalTailNotZeroed = "wal_tail_not_zeroed", "C32", "etcd #5250":
        "a torn record stays in the WAL, and records appended after it are lost (like etcd's unzeroed tail)";
    RenameNoDirsync = "rename_no_dirsync", "C33", "etcd #6368":
        "a new WAL segment's directory is not fsynced";
    SnapWalOrder = "snap_wal_order", "C34", "etcd #7628, #11888":
        "a checkpoint's marker is durable before the checkpoint";
    FsyncErrorRetry = "fsync_error_retry", "C35", "fsyncgate, 2018":
        "a failed fsync is retried";
    ConsistentIndexOutsideTxn = "consistent_index_outside_txn", "C36", "etcd #13766":
        "the applied index is not saved atomically with the data";
    ReadonlyEntryKeepsIndex = "readonly_entry_keeps_index", "C38", "etcd #11651 and related":
        "some entries do not advance the applied index";
    SnapshotIndexOverwritten = "snapshot_index_overwritten", "C39", "etcd #13933":
        "a member keeps its old applied index after installing a snapshot";
    LostTailStillVotes = "lost_tail_still_votes", "C42", "etcd #13509 and related":
        "a member that lost fsynced entries still votes";
    CrcNotChained = "crc_not_chained", "C43", "misdirected writes":
        "corruption in the middle of the WAL is read as valid";
    RevisionFallsAfterCompactCrash = "revision_falls_after_compact_crash", "C44", "etcd #17780":
        "the revision decreases when keys are reloaded after a compaction";
    TombstoneAtCompactRev = "tombstone_at_compact_rev", "C45", "etcd #18089":
        "compaction drops the tombstone at its own revision";
    LoneTombstoneNotRestored = "lone_tombstone_not_restored", "C46", "etcd #19179":
        "a key with only a tombstone left is dropped at startup";
    SlowWatcherSkipsCompacted = "slow_watcher_skips_compacted", "C47", "etcd #17529":
        "a slow watcher skips compacted revisions";
    RestoreWatchMinRev = "restore_watch_min_rev", "C48", "etcd #9086, #15271":
        "a watcher receives events again after a snapshot is installed";
    FutureRevWatch = "future_rev_watch", "C49", "etcd #9775, #20221":
        "a watch from a future revision receives earlier events";
    ProgressOvertakesEvents = "progress_overtakes_events", "C50", "etcd #15220":
        "a progress notification overtakes events";
    DupOrGhostEvent = "dup_or_ghost_event", "C51", "etcd #17247, #17228":
        "one event of a transaction is delivered twice";
    SplitRevision = "split_revision", "C52", "etcd's watch guarantees":
        "a revision spans two responses not marked as fragments";
    TxnRangeAtCompactedRev = "txn_range_at_compacted_rev", "C53", "etcd #18667, #21432":
        "a transaction's historical read depends on how far this member has compacted";
    LeaseIdOrder = "lease_id_order", "C54", "etcd #12535, #13676":
        "negative lease IDs are lost when leases are reloaded";
    OldLeaderRevokes = "old_leader_revokes", "C55", "etcd #12528, #15247":
        "a deposed leader still revokes leases";
    KeepaliveLies = "keepalive_lies", "C56", "etcd #15247, #20615":
        "a renewal succeeds for an expired lease";
    TtlResetOnLeaderChange = "ttl_reset_on_leader_change", "C57", "etcd #13508":
        "every leader change resets a lease's TTL";
    ExpiredNotRevoked = "expired_not_revoked", "C58", "etcd #10686, #14087":
        "a lease whose revocation was lost never expires";
    GrantKeepaliveRace = "grant_keepalive_race", "C59", "etcd #13932":
        "a renewal races with an unapplied grant";
    ReattachWrongDelete = "reattach_wrong_delete", "C60", "leases":
        "a key moved to another lease is deleted with the old lease";
    LockWithoutLeaseCheck = "lock_without_lease_check", "C61", "Jepsen on etcd 3.4.3":
        "a lock is granted without checking its lease";
    PromotionNotPersisted = "promotion_not_persisted", "C62", "etcd #19563, #20387, #20995":
        "a promotion is lost on WAL replay";
    PromoteUnstarted = "promote_unstarted", "C63", "etcd #15096":
        "a learner that never ran is promoted";
    AcceptForeignMemberMsg = "accept_foreign_member_msg", "C64", "etcd #17813":
        "a message for another member is accepted";
    MemberupdatePromotes = "memberupdate_promotes", "C65", "etcd #21736":
        "updating its peer URLs makes a learner a voter";
    AuthNotReplayedEqually = "auth_not_replayed_equally", "C66", "etcd #11651, #14571":
        "a member's auth revision differs from its peers' after WAL replay";
    SnapRenameNoDirsync = "snap_rename_no_dirsync", "own", "":
        "checkpoint files are renamed without an fsync of their directory";
    ImageSumsIgnored = "image_sums_ignored", "own", "":
        "the backend's checksums are not verified";
    ForgetsTooMuch = "forgets_too_much", "own", "":
        "the WAL is purged beyond the checkpoint";
    PutsAnotherValue = "puts_another_value", "own", "":
        "one member applies a put with the wrong value";
    HashBoundIgnored = "hash_bound_ignored", "own", "":
        "hashes of differently compacted stores are compared";
    LeaderAckBeforeSync = "leader_ack_before_sync", "own", "":
        "a leader counts its own entry before the fsync";
    CommitWithoutMajority = "commit_without_majority", "own", "":
        "a leader commits without a quorum";
    ConflictingTailKept = "conflicting_tail_kept", "own", "":
        "a follower keeps conflicting entries";
    CompactsTooMuch = "compacts_too_much", "own", "":
        "auto-compaction keeps only the current revision";
    AlarmClearedAlone = "alarm_cleared_alone", "own", "":
        "a member clears its alarm locally, bypassing Raft";
    AlarmOfTheDead = "alarm_of_the_dead", "own", "":
        "an alarm outlives the member that raised it";
    RestoredLogIsWhole = "restored_log_is_whole", "own", "":
        "a restored cluster's log is sent where a snapshot is needed";
    VotePromiseForgotten = "vote_promise_forgotten", "own", "":
        "a member that lost a part of its log votes again after a restart";
    LearnerLimitAtPropose = "learner_limit_at_propose", "own", "":
        "concurrent additions exceed the learner limit";
    ValuesMovedInOrder = "values_moved_in_order", "own", "":
        "values that outlive a compaction move to the backend without checksums";
    ReadWithoutReadIndex = "read_without_read_index", "own", "":
        "a linearizable read skips ReadIndex";
    HeldProposedTwice = "held_proposed_twice", "own", "":
        "a request that waited for room in the log is applied twice";
    CompactionForgottenAtRestart = "compaction_forgotten_at_restart", "own", "":
        "an unfinished compaction is never finished after a restart";
    ForeignEncoding = "foreign_encoding", "own", "":
        "a watcher gets events encoded for another watcher's options";
    NestedTxnParentVerdict = "nested_txn_parent_verdict", "own", "":
        "a nested transaction reuses its parent's comparison result";
    RangeCompareOneKey = "range_compare_one_key", "own", "":
        "a range comparison checks only one key";
    IntervalWatchMissesFirst = "interval_watch_misses_first", "own", "":
        "a range watch misses its first key";
    HashWithoutTombstones = "hash_without_tombstones", "own", "":
        "HashKV leaves out tombstones on all members";
    PastCountOffByOne = "past_count_off_by_one", "own", "":
        "a count at an old revision includes the next revision";
    RenewalOvertakesLeaseCheckpoint = "renewal_overtakes_lease_checkpoint", "own", "":
        "a renewal overtakes a lease checkpoint, and the next leader expires the lease too early";
    WindowFreesOneSlot = "window_frees_one_slot", "own", "":
        "an acknowledgement of several appends frees one in-flight slot";
    NextRoundWaits = "next_round_waits", "own", "":
        "reads that arrive during a ReadIndex round wait for an input";
    WritersOutrunCompaction = "writers_outrun_compaction", "own", "":
        "old revisions pile up, because a compaction is no faster with many writers";
    StopRefusesProposed = "stop_refuses_proposed", "own", "":
        "a stopping member rejects requests that it has proposed";
    LearnerConfirmsRead = "learner_confirms_read", "own", "":
        "a learner's heartbeat response counts towards a read's quorum";
    RemovalCountsVictim = "removal_counts_victim", "own", "":
        "the member being removed counts towards the remaining quorum";
    AdditionKeepsOldQuorum = "addition_keeps_old_quorum", "own", "":
        "an addition is checked against the old quorum, so a member that is down goes unnoticed";
    LaggingLearnerPromoted = "lagging_learner_promoted", "own", "":
        "a learner counts as ready once it has acknowledged any entry";
    RefusedRemovalProposed = "refused_removal_proposed", "own", "":
        "a removal rejected as unsafe is still proposed";
    TokenSurvivesPasswordChange = "token_survives_password_change", "own", "":
        "a token stays valid when its user gets a new password";
    TokenSurvivesUserDeletion = "token_survives_user_deletion", "own", "":
        "a token stays valid when its user is deleted, and serves the next user of that name";
    TokensSurviveSnapshot = "tokens_survive_snapshot", "own", "":
        "a member that installs a snapshot keeps tokens that the skipped entries invalidated";
    LoginRacesPasswordChange = "login_races_password_change", "own", "":
        "a login gets its token although the password changed while it was checked";
    SnapshotForAnyUser = "snapshot_for_any_user", "own", "":
        "Snapshot requires a login, but not the root role";
    LeaseRevokeUnchecked = "lease_revoke_unchecked", "own", "":
        "a user revokes a lease with keys that it may not write";
    DeniedGrantTakesEffect = "denied_grant_takes_effect", "own", "":
        "a role is granted before the caller's permission is checked";
    DeletedRoleStaysWithUsers = "deleted_role_stays_with_users", "own", "":
        "users keep a deleted role on all members";
    RevokedRangeStays = "revoked_range_stays", "own", "":
        "a role keeps a revoked range permission on all members";
    LengthTakenForTear = "length_taken_for_tear", "own", "":
        "a record whose corrupt length points past EOF is truncated as torn, with all later records";
    LastWriteTakenForTorn = "last_write_taken_for_torn", "own", "":
        "corruption in the last WAL write is truncated as torn, although no sector is missing";
    SalvageAppliesForeignBlock = "salvage_applies_foreign_block", "own", "":
        "salvage applies any chained records, even from another cluster";
    SalvageMergesByPosition = "salvage_merges_by_position", "own", "":
        "salvage mistakes a stale block for an overwrite, and drops the entries after its first index";
    SalvageKeepsReplacedTail = "salvage_keeps_replaced_tail", "own", "":
        "salvage applies uncommitted entries that a later leader has replaced inside a hole";
    SalvageHidesDamagedEnd = "salvage_hides_damaged_end", "own", "":
        "salvage treats any corruption after the last readable record as a torn write";
    RecordTypeTrusted = "record_type_trusted", "own", "":
        "a record's corrupt type field is trusted";
    MovedValuesUnverified = "moved_values_unverified", "own", "":
        "a value moved to the mmapped backend is served although its page has changed";
    LoadedValuesUnverified = "loaded_values_unverified", "own", "":
        "the mmapped backend is verified only at startup, and its pages change later";
    ClosedStreamStaysIndexed = "closed_stream_stays_indexed", "own", "":
        "a closed stream's watchers stay in the key index";
    TimedOutRequestStays = "timed_out_request_stays", "own", "":
        "a timed-out request waits for its entry forever";
    RevokedLeaseKeepsDeadline = "revoked_lease_keeps_deadline", "own", "":
        "the leader keeps the deadline of a revoked lease";
    FailedCheckpointStays = "failed_checkpoint_stays", "own", "":
        "a failed checkpoint's temporary file is not removed";
    OldSumsStay = "old_sums_stay", "own", "":
        "the file of an old checkpoint is not removed";
    BacksOffOneEntry = "backs_off_one_entry", "own", "":
        "a leader ignores the rejection hint and backs off one entry at a time";
    ElectionTimeoutDrawnOnce = "election_timeout_drawn_once", "own", "":
        "a member's election timeout is random, but the same for every election";
    ElectionTimerNotPostponed = "election_timer_not_postponed", "own", "":
        "with pre-vote, a follower campaigns although it hears its leader";
    ArchiveRestoresNextEntry = "archive_restores_next_entry", "own", "":
        "a restore also applies the first entry after its target";
    ArchiveTrustsIndex = "archive_trusts_index", "own", "":
        "a leader continues an archive that ends at an index it has, without comparing the entry";
    ArchiveSkipsUnconfirmed = "archive_skips_unconfirmed", "own", "":
        "the next archive file is started although the previous upload failed";
    ArchiveExpiresBase = "archive_expires_base", "own", "":
        "retention removes every old full copy, even the copy that newer entries need";
    FeedEmptyAfterRestart = "feed_empty_after_restart", "own", "":
        "a restarted member does not offer the entries of its log to the archive";
    ArchiveRestoresNoLeases = "archive_restores_no_leases", "own", "":
        "a restore skips lease grants, like a restore from watch events";
    ColdPlacesKept = "cold_places_kept", "own", "":
        "rows that move within the backend are read at their old offsets";
    MemoryAlarmStays = "memory_alarm_stays", "own", "":
        "under a memory limit, NOSPACE stays although a compaction has made room";
    LearnerReadsLocally = "learner_reads_locally", "own", "":
        "a learner serves linearizable reads without asking the leader";
    LearnerTrustsSilentLeader = "learner_trusts_silent_leader", "own", "":
        "a partitioned learner reports its leader forever";
    ImportNoDirsync = "import_no_dirsync", "own", "":
        "an import does not fsync the directory of its checkpoint";
    RestoreWritesWalFirst = "restore_writes_wal_first", "own", "":
        "a restore writes the WAL before the state";
    ForcedMarkNotSynced = "forced_mark_not_synced", "own", "":
        "clients are served before the force-new-cluster marker is durable";
    CoreSharesServingThread = "core_shares_serving_thread", "own", "":
        "the core runs on the thread that serves clients, so their work delays heartbeats";
    EntryAppliedInOneTurn = "entry_applied_in_one_turn", "own", "":
        "a large delete, revocation or transaction is applied in one turn";
    RenewalWaitsForApply = "renewal_waits_for_apply", "own", "":
        "a renewal waits until a large entry before it is applied";
    RenewalOvertakesRevocation = "renewal_overtakes_revocation", "own", "":
        "a renewal succeeds although a committed entry that is not applied yet revokes its lease";
    HeavyReadOnServingThread = "heavy_read_on_serving_thread", "own", "":
        "a sorted or filtered range, or a read-only transaction, runs unchunked on a serving thread";
    ReadOutlivesCaller = "read_outlives_caller", "own", "":
        "a heavy read continues after its caller has gone";
    FanOutInOneTurn = "fan_out_in_one_turn", "own", "":
        "a hub fans out a large revision in one turn, at the cost of events times watchers";
    RenewalsOneByOne = "renewals_one_by_one", "own", "":
        "each renewal of a keep-alive stream waits for the response to the previous renewal";
    RenewalWaitsForOldLeader = "renewal_waits_for_old_leader", "own", "":
        "a forwarded renewal keeps waiting for a leader that has been replaced";
    EmptyMemberVotes = "empty_member_votes", "own", "":
        "a member that has lost its data directory takes part in Raft under its old ID";
    FollowersStayStrangers = "followers_stay_strangers", "own", "":
        "a follower knows only its leader's incarnation, and accepts a second history from another member";
    StaleBackendStays = "stale_backend_stays", "own", "":
        "member/snap/db keeps an old state while the member takes writes";
    SilentStreamStays = "silent_stream_stays", "own", "":
        "a half-open stream from a peer is never dialled again";
    PostRetried = "post_retried", "own", "":
        "a posted message is retried after a failure, although the peer may have it";
    LossEndsLink = "loss_ends_link", "own", "":
        "after a dropped message, a peer counts as disconnected although its streams are open";
    StrangersStayUnknown = "strangers_stay_unknown", "own", "":
        "a member does not respond to a leader that its log does not name yet";
    WalTakesCheckpointRoom = "wal_takes_checkpoint_room", "own", "":
        "writes use up the disk space that the next commit needs";
    DeletionNotAdmitted = "deletion_not_admitted", "own", "":
        "admission counts the memory that keys use, but not the memory needed to delete them";
    UnreadWithoutBound = "unread_without_bound", "own", "":
        "the events of unread watch streams have no shared limit";
    LogWaitsForSlowFollower = "log_waits_for_slow_follower", "own", "":
        "a leader keeps unbounded entries in memory for a follower that responds";
    ArchiveIgnoresClaims = "archive_ignores_claims", "own", "":
        "a copy of a data directory continues the archive chain of its original";
    AuditIgnoresHoles = "audit_ignores_holes", "own", "":
        "an audit of the archive passes although entry files are missing";
    ArchiveRetryOverwrites = "archive_retry_overwrites", "own", "":
        "an upload whose response was lost is retried forever in a write-once bucket";
    UndoRetriesUnguarded = "undo_retries_unguarded", "own", "":
        "after a lost response, an undo writes a key again that another client has deleted meanwhile";
    WritesInArrivalOrder = "writes_in_arrival_order", "own", "":
        "a light client's write waits behind the backlog of a greedy client";
    JobsInArrivalOrder = "jobs_in_arrival_order", "own", "":
        "a light client's heavy read waits behind all the reads of a greedy client";
    CatchUpByStream = "catch_up_by_stream", "own", "":
        "lagging watchers are served by stream, so a client with many streams takes nearly all turns";
    EndedCallStaysInFlight = "ended_call_stays_in_flight", "own", "":
        "a call that an admin has ended counts against its client's limit forever";
}

/// The seeded bug that a member runs with, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeededBugs {
    only: Option<SeededBug>,
}

impl SeededBugs {
    pub const NONE: SeededBugs = SeededBugs { only: None };

    pub const fn only(bug: SeededBug) -> SeededBugs {
        SeededBugs { only: Some(bug) }
    }

    /// The name of the enabled bug, if any.
    pub fn name(self) -> Option<&'static str> {
        self.only.map(SeededBug::name)
    }

    #[inline(always)]
    pub fn has(self, bug: SeededBug) -> bool {
        cfg!(feature = "seeded-bugs") && self.only == Some(bug)
    }
}
