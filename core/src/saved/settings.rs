//! Serialization of IDs, times and configuration.
use super::{Reader, Saved, SavedStateError, Writer, saved};
use crate::{
    ClusterId, Config, Limits, Member, MemberId, Moment, Retention, Rng, SeededBug, SeededBugs, Span, Ticket,
    replica::limits_of_layout,
    version::Version,
    view::{LogPosition, RaftStatus},
    wal::SegmentName,
};
use alloc::{string::String, vec::Vec};

saved!(tuple MemberId(id));
saved!(tuple ClusterId(id));
saved!(tuple Ticket(number));
saved!(tuple Moment(ns));
saved!(tuple Span(ns));
saved!(struct Version { major, minor, patch });
saved!(struct SegmentName { seq, first_index });
saved!(struct LogPosition { index, term, conf_state });
saved!(struct Member { id, name, peer_urls, client_urls, is_learner });
saved!(struct RaftStatus {
    leader, term, commit, applied, is_learner, is_published, storage_above_cluster
});
saved!(enum Retention {
    0 Period { 0: span }
    1 Revisions { kept: kept, every: every }
});
saved!(struct Config {
    me, cluster_id, bootstrap, heartbeat_interval, election_timeout, pre_vote, max_request_bytes, max_txn_ops,
    strict_reconfig_check, max_learners, promote_learners, force_new_cluster, quota_backend_bytes, auto_disarm,
    auto_compaction, lease_checkpoint_interval, snapshot_count, snapshot_catchup_entries, log_memory_bytes,
    segment_bytes, max_write_bytes, max_message_bytes, max_inflight_messages, max_uncommitted_bytes,
    max_apply_bytes, watch_progress_interval, watch_slice_changes, watch_replies_max, watch_fragment_bytes,
    initial_corrupt_check, corrupt_check_interval, compact_hash_check_interval, downgrade_check_interval,
    compaction_batch, compaction_pause, relocation_batch, slow_apply, limits, bugs
} since 2 { advance_first_election } since 3 { upkeep_pause, cold_from_bytes, memory, learner_reads }
since 6 { disk } since 8 { decides_as_layout_8 } since 9 { has_live_backend } since 10 { fast_failover });

/// Every limit is saved with its name, so adding or removing a limit, or changing a default, needs no new layout.
impl Saved for Limits {
    fn save(&self, to: &mut Writer<'_>) {
        to.write_varint(Limits::ALL.len() as u64);
        for limit in Limits::ALL {
            to.bytes(limit.name.as_bytes());
            (limit.get)(self).save(to);
        }
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let mut limits = limits_of_layout(from.layout);
        for (name, value) in Vec::<(String, usize)>::load(from)? {
            if let Some(limit) = Limits::ALL.iter().find(|limit| limit.name == name) {
                (limit.set)(&mut limits, value);
            }
        }
        Ok(limits)
    }
}

/// A seeded bug is saved by name. A build without the `seeded-bugs` feature loads the name but ignores the bug.
impl Saved for SeededBugs {
    fn save(&self, to: &mut Writer<'_>) {
        to.bytes(self.name().unwrap_or_default().as_bytes());
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let name = from.read_bytes()?;
        if name.is_empty() {
            return Ok(SeededBugs::NONE);
        }
        let bug = SeededBug::ALL.into_iter().find(|bug| bug.name().as_bytes() == name);
        bug.map(SeededBugs::only).ok_or(SavedStateError)
    }
}

impl Saved for Rng {
    fn save(&self, to: &mut Writer<'_>) {
        let (seed, words_drawn) = self.position();
        seed.save(to);
        to.write_varint(words_drawn);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Ok(Rng::from_position(<[u8; 32]>::load(from)?, from.read_varint()?))
    }
}
