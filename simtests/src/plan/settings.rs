//! The settings of the members, and the configuration that follows from them.
use super::{
    auto_compaction::AutoCompaction, clients::ClientLimit, limits::PlannedLimits, machine::MachineSize,
    memory::Memory,
};
use detcd_core::{ClusterId, Config, Member, MemberId, SeededBugs, Span};
use detcd_runtime_sim::{Slot, founder};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The settings that all members of a run share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The number of members at the beginning.
    pub members: usize,
    #[serde(default)]
    pub spares: usize,
    /// Rejects membership changes that put the quorum at risk.
    #[serde(default = "yes")]
    pub strict_reconfig: bool,
    #[serde(with = "nanoseconds", rename = "heartbeat_ns")]
    pub heartbeat: Span,
    #[serde(with = "nanoseconds", rename = "election_ns")]
    pub election: Span,
    pub pre_vote: bool,
    #[serde(default)]
    pub advance_first_election: bool,
    pub segment_bytes: u64,
    /// Entries between two checkpoints.
    #[serde(default = "ten_thousand")]
    pub snapshot_count: u64,
    /// Entries kept before a checkpoint, for members that lag.
    #[serde(default = "ten_thousand")]
    pub snapshot_catchup_entries: u64,
    pub max_message_bytes: usize,
    pub max_inflight_messages: usize,
    /// Maximum size of the entries applied in one turn.
    pub max_apply_bytes: usize,
    /// Maximum size of the entries that wait for a quorum.
    pub max_uncommitted_bytes: u64,
    /// The interval of progress notifications to watchers.
    #[serde(with = "nanoseconds", rename = "watch_progress_ns")]
    pub watch_progress: Span,
    /// Maximum number of changes read in one turn for watchers that catch up.
    pub watch_slice_changes: usize,
    /// Maximum number of unread replies of a watch stream.
    pub watch_replies_max: usize,
    /// The size from which a watch reply is fragmented.
    pub watch_fragment_bytes: usize,
    /// The interval of lease checkpoints.
    #[serde(with = "nanoseconds", rename = "lease_checkpoint_ns", default = "five_minutes")]
    pub lease_checkpoint: Span,
    /// The backend quota; 0 for one that no run reaches.
    #[serde(default)]
    pub quota_bytes: i64,
    #[serde(rename = "upkeep", default)]
    pub auto_compaction: AutoCompaction,
    /// The interval of corruption checks; 0 for none, not even at boot.
    #[serde(default)]
    pub corrupt_check_ms: u64,
    /// Maximum number of learners.
    #[serde(default = "two")]
    pub learners_max: usize,
    /// Learners serve reads and watches.
    #[serde(default)]
    pub learner_reads: bool,
    #[serde(default)]
    pub fast_failover: bool,
    #[serde(default)]
    pub promotes_learners: bool,
    #[serde(default)]
    pub memory: Memory,
    /// The records that are visited in one turn while values move to a file.
    #[serde(default = "relocation_batch")]
    pub relocation_batch: usize,
    /// Bytes of log entries to keep in memory. Beyond it, replicated entries are evicted.
    #[serde(default = "log_memory_bytes")]
    pub log_memory_bytes: u64,
    /// Records that a compaction visits in one turn, and the time between two such turns.
    #[serde(default = "compaction_batch")]
    pub compaction_batch: usize,
    #[serde(with = "nanoseconds", rename = "compaction_pause_ns", default)]
    pub compaction_pause: Span,
    #[serde(default)]
    pub limits: PlannedLimits,
    /// Machine sizes by slot. Machines without an entry are unlimited.
    #[serde(default)]
    pub sizes: Vec<MachineSize>,
    #[serde(default)]
    pub client_limit: Option<ClientLimit>,
    /// The seeded bugs are not saved: the same plan runs with and without them.
    #[serde(skip)]
    pub bugs: SeededBugs,
}

pub const RELOCATION_BATCH: usize = 64;
pub const COMPACTION_BATCH: usize = 128;
/// More than the log of any run.
pub const LOG_MEMORY_BYTES: u64 = 16 << 20;

fn relocation_batch() -> usize {
    RELOCATION_BATCH
}

fn compaction_batch() -> usize {
    COMPACTION_BATCH
}

fn log_memory_bytes() -> u64 {
    LOG_MEMORY_BYTES
}

fn ten_thousand() -> u64 {
    10_000
}

fn two() -> usize {
    2
}

fn yes() -> bool {
    true
}

fn five_minutes() -> Span {
    Span::secs(300)
}

/// Spans as numbers, since the core does not use serde.
mod nanoseconds {
    use detcd_core::Span;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(span: &Span, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(span.as_nanos())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Span, D::Error> {
        u64::deserialize(deserializer).map(Span::nanos)
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}, heartbeat {} ms, election {} ms, pre-vote {}, segments of {} bytes, a checkpoint after {} entries, \
             {} before it kept, messages of {} bytes, {} in flight, \
             {} bytes applied at once, {} may wait for a quorum, watchers hear of progress every {} ms, past changes are \
             looked at by {}, {} replies wait for them and those of {} bytes are split, leases are noted every {} ms",
            self.members,
            if self.members == 1 { "member" } else { "members" },
            self.heartbeat.as_millis(),
            self.election.as_millis(),
            if self.pre_vote { "on" } else { "off" },
            self.segment_bytes,
            self.snapshot_count,
            self.snapshot_catchup_entries,
            self.max_message_bytes,
            self.max_inflight_messages,
            self.max_apply_bytes,
            self.max_uncommitted_bytes,
            self.watch_progress.as_millis(),
            self.watch_slice_changes,
            self.watch_replies_max,
            self.watch_fragment_bytes,
            self.lease_checkpoint.as_millis()
        )?;
        if self.auto_compaction != AutoCompaction::None || self.quota_bytes > 0 {
            write!(f, ", {}, in {} bytes", self.auto_compaction, self.quota_bytes)?;
        }
        if self.fast_failover {
            write!(f, ", with fast failover")?;
        }
        if self.advance_first_election {
            write!(f, ", the first election comes early")?;
        }
        if self.corrupt_check_ms > 0 {
            write!(f, ", members are compared every {} ms", self.corrupt_check_ms)?;
        }
        if (self.relocation_batch, self.log_memory_bytes) != (RELOCATION_BATCH, LOG_MEMORY_BYTES) {
            write!(
                f,
                ", {} records are visited at once while values move to a file, {} bytes of entries stay in memory",
                self.relocation_batch, self.log_memory_bytes
            )?;
        }
        if self.memory != Memory::default() {
            write!(f, ", {}", self.memory)?;
        }
        if self.compaction_batch != COMPACTION_BATCH {
            let pause = self.compaction_pause.as_millis();
            write!(f, ", compactions visit {} records every {pause} ms", self.compaction_batch)?;
        }
        for (limit, value) in self.limits.non_default() {
            write!(f, ", {} {value}", limit.name)?;
        }
        if self.spares > 0 {
            let strict = if self.strict_reconfig { "with" } else { "without" };
            write!(f, ", {} machines that may join, {strict} a look at the quorum", self.spares)?;
            if self.learners_max != two() {
                write!(f, ", learners up to {}", self.learners_max)?;
            }
            if self.promotes_learners {
                write!(f, ", leaders promote learners")?;
            }
            if self.learner_reads {
                write!(f, ", learners serve reads")?;
            }
        }
        Ok(())
    }
}

impl Settings {
    /// The initial members, with the names and URLs that they will publish.
    pub fn founders(&self) -> Vec<Member> {
        (0..self.members).map(founder).collect()
    }

    pub fn size(&self, slot: Slot) -> MachineSize {
        self.sizes.get(slot).copied().unwrap_or_default()
    }

    /// The number of machines.
    pub fn slots(&self) -> usize {
        self.members + self.spares
    }

    /// The configuration of the member on a machine. `joined` is its ID if it joined an existing cluster.
    pub fn config(&self, slot: Slot, joined: Option<MemberId>) -> Config {
        let named = self.founders();
        let me = founder(slot);
        let me = Member { id: joined.unwrap_or(me.id), ..me };
        let cluster_id = ClusterId::from_members(named.iter().map(|member| member.id));
        let bootstrap = named
            .iter()
            .filter(|_| joined.is_none())
            .map(|member| Member { name: String::new(), client_urls: Vec::new(), ..member.clone() })
            .collect();
        let corrupt_check = (self.corrupt_check_ms > 0).then(|| Span::millis(self.corrupt_check_ms));
        Config {
            initial_corrupt_check: corrupt_check.is_some(),
            corrupt_check_interval: corrupt_check,
            compact_hash_check_interval: corrupt_check,
            heartbeat_interval: self.heartbeat,
            election_timeout: self.election,
            pre_vote: self.pre_vote,
            fast_failover: self.fast_failover,
            advance_first_election: self.advance_first_election,
            segment_bytes: self.segment_bytes,
            snapshot_count: self.snapshot_count,
            snapshot_catchup_entries: self.snapshot_catchup_entries,
            max_message_bytes: self.max_message_bytes,
            max_inflight_messages: self.max_inflight_messages,
            max_apply_bytes: self.max_apply_bytes,
            max_write_bytes: self.max_apply_bytes as u64,
            max_uncommitted_bytes: self.max_uncommitted_bytes,
            watch_progress_interval: self.watch_progress,
            watch_slice_changes: self.watch_slice_changes,
            watch_replies_max: self.watch_replies_max,
            watch_fragment_bytes: Some(self.watch_fragment_bytes),
            lease_checkpoint_interval: self.lease_checkpoint,
            quota_backend_bytes: self.quota_bytes,
            auto_compaction: self.auto_compaction.retention(),
            bugs: self.bugs,
            strict_reconfig_check: self.strict_reconfig,
            max_learners: self.learners_max,
            learner_reads: self.learner_reads,
            promote_learners: self.promotes_learners,
            cold_from_bytes: Some(self.memory.cold_from_bytes),
            memory: self.memory.budget(),
            relocation_batch: self.relocation_batch,
            log_memory_bytes: self.log_memory_bytes,
            compaction_batch: self.compaction_batch,
            compaction_pause: self.compaction_pause,
            limits: *self.limits,
            ..Config::new(me, cluster_id, bootstrap)
        }
    }
}
