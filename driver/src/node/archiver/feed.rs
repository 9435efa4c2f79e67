//! A bounded ring buffer of this member's newest applied entries, each with the time at which it was appended.
//!
//! An entry reaches the leader and most followers before its client gets a response. A follower may apply it much
//! later: after the next election, if the leader crashes. So point-in-time restore uses the append time.
use super::{ArchiveSettings, ArchiveStatus};
use crate::{
    Runtime,
    sync::{lock, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_archive::{Link, Timed};
use detcd_core::{MemberId, Moment, Replica, Span, StateUpdate, seeded, wal::LearnerLimit};
use detcd_proto::raftpb::Entry;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The memory overhead of an entry: its slot, its share of the ring's spare capacity, and allocator overhead.
const ENTRY_OVERHEAD_BYTES: u64 = 240;
const _: () = assert!(2 * size_of::<RingSlot>() as u64 + 16 <= ENTRY_OVERHEAD_BYTES);

#[derive(Clone)]
pub struct ArchiveFeed(Arc<FeedState>);

struct FeedState {
    ring: Mutex<EntryRing>,
    /// Wakes the uploader.
    uploader_wakeup: Mailbox<()>,
    settings: ArchiveSettings,
    learner_limits: Vec<LearnerLimit>,
}

#[derive(Default)]
struct EntryRing {
    slots: VecDeque<RingSlot>,
    /// The index of the last applied entry. It is in the last slot, unless the ring is empty.
    applied_index: u64,
    /// The cumulative size of all entries ever pushed, including overhead.
    cumulative_bytes: u64,
    is_uploader: bool,
    /// The index of the last entry uploaded to this member's current chain. `None` if it writes no chain.
    uploaded_index: Option<u64>,
    /// The index of the last uploaded entry that is restorable, because its chain has a full copy.
    archived_index: u64,
    lagging_since: Option<Moment>,
}

struct RingSlot {
    timed_entry: Timed,
    applied_at: Moment,
    /// The revision after this entry, if it is the last one of a state update; else 0.
    revision: i64,
    cumulative_bytes_before: u64,
}

/// Whether the entries after a given index are ready for upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadBacklog {
    Empty,
    /// Entries are pending, and their upload is due at this time.
    DueAt(Moment),
    /// The next entry was evicted from the ring, or skipped by a snapshot.
    Evicted,
}

impl EntryRing {
    /// The ring position of the entry after `index`. Equals `slots.len()` if `index` is the last applied entry.
    fn position_after(&self, index: u64) -> Option<usize> {
        // Not simulated: a failed conversion to `usize`, which is impossible on a 64-bit target.
        self.slots.len().checked_sub(usize::try_from(self.applied_index.checked_sub(index)?).ok()?)
    }

    fn slot_after(&self, index: u64) -> Option<&RingSlot> {
        self.slots.get(self.position_after(index)?)
    }

    fn bytes_from(&self, slot: Option<&RingSlot>) -> u64 {
        slot.map_or(0, |slot| self.cumulative_bytes - slot.cumulative_bytes_before)
    }

    fn push(&mut self, mut timed_entry: Timed, now: Moment, bytes_max: u64) {
        if timed_entry.entry.index != self.applied_index + 1 {
            self.slots.clear();
        }
        let cost = timed_entry.entry.data.as_ref().map_or(0, |data| data.len() as u64) + ENTRY_OVERHEAD_BYTES;
        while !self.slots.is_empty() && self.bytes_from(self.slots.front()) + cost > bytes_max {
            self.slots.pop_front();
        }
        // The data may be a slice of a much larger buffer, which the ring must not keep alive.
        timed_entry.entry.data = timed_entry.entry.data.as_deref().map(Bytes::copy_from_slice);
        self.applied_index = timed_entry.entry.index;
        self.slots.push_back(RingSlot {
            timed_entry,
            applied_at: now,
            revision: 0,
            cumulative_bytes_before: self.cumulative_bytes,
        });
        self.cumulative_bytes += cost;
    }

    /// Records the revision after the entry at `index`. Clears the ring if the state has jumped to `index`.
    fn record_revision(&mut self, index: u64, revision: i64) {
        if index != self.applied_index {
            self.slots.clear();
            self.applied_index = index;
        }
        if let Some(last) = self.slots.back_mut() {
            last.revision = revision;
        }
    }
}

impl ArchiveFeed {
    fn ring(&self) -> MutexGuard<'_, EntryRing> {
        lock(&self.0.ring)
    }

    pub fn is_uploader(&self) -> bool {
        self.ring().is_uploader
    }

    pub fn status(&self, now: Moment) -> ArchiveStatus {
        let ring = self.ring();
        ArchiveStatus {
            is_uploader: ring.is_uploader,
            lag: ring.lagging_since.map_or(Span::ZERO, |since| now - since),
            archived_index: ring.archived_index,
            buffer_bytes: ring.bytes_from(ring.slots.front()),
        }
    }

    /// Waits until the uploader may have work, or until `deadline`.
    pub async fn wait(&self, rt: &impl Runtime, deadline: Option<Moment>) {
        self.0.uploader_wakeup.recv_until(rt, deadline, &mut Vec::new(), 1).await;
    }

    pub fn wake(&self) {
        // If the mailbox is full, a wake-up is already pending.
        self.0.uploader_wakeup.push(()).ok();
    }

    pub fn backlog_after(&self, after: u64) -> UploadBacklog {
        let ring = self.ring();
        match ring.slot_after(after) {
            Some(next) if ring.bytes_from(Some(next)) >= self.0.file_bytes() => {
                UploadBacklog::DueAt(next.applied_at)
            }
            Some(next) => UploadBacklog::DueAt(next.applied_at + self.0.settings.interval),
            None if after == ring.applied_index => UploadBacklog::Empty,
            None => UploadBacklog::Evicted,
        }
    }

    /// The entries for the next archive file, and the revision after them. `None` if no entry follows `after`, or the
    /// next entry was evicted.
    pub fn next_file_entries(&self, after: u64) -> Option<(Vec<Timed>, i64)> {
        let (mut entries, mut start_bytes, end) = (Vec::new(), None, self.ring().applied_index);
        loop {
            let ring = self.ring();
            let slots = ring.slots.range(ring.position_after(after + entries.len() as u64)?..);
            if slots.len() == 0 {
                return None;
            }
            for slot in slots.take(self.0.settings.slice_entries) {
                entries.push(slot.timed_entry.clone());
                let is_full = slot.cumulative_bytes_before
                    - *start_bytes.get_or_insert(slot.cumulative_bytes_before)
                    >= self.0.backlog_file_bytes();
                if slot.revision != 0 && (is_full || slot.timed_entry.entry.index >= end) {
                    return Some((entries, slot.revision));
                }
            }
        }
    }

    /// The digest of the log's history up to the applied entry `index`, computed from the entries still in the ring.
    pub fn link_at(&self, index: u64) -> Link {
        let ring = self.ring();
        let upto = ring.slots.range(..ring.position_after(index).unwrap_or(0));
        Link::default().after(upto.map(|slot| &slot.timed_entry.entry))
    }

    /// The limits on the number of learners that applied to the entries from index `first` on.
    pub fn learner_limits(&self, first: u64) -> Vec<LearnerLimit> {
        self.0.learner_limits.iter().copied().filter(|limit| limit.upto >= first).collect()
    }

    /// Records that the entries up to `index` are uploaded. They are restorable once their chain has a full copy.
    pub fn mark_uploaded(&self, index: u64, has_copy: bool) {
        let mut ring = self.ring();
        ring.uploaded_index = Some(index);
        if has_copy {
            ring.archived_index = index;
            if ring.is_uploader && ring.position_after(index).is_some() {
                ring.lagging_since = ring.slot_after(index).map(|next| next.applied_at);
            }
        }
    }

    /// Records that an audit has failed: no entry counts as archived until the archive is healed.
    pub fn mark_lost(&self, now: Moment) {
        let mut ring = self.ring();
        ring.archived_index = 0;
        // Not simulated: an audit that fails after this member has stopped being the uploader.
        if ring.is_uploader {
            ring.lagging_since.get_or_insert(now);
        }
    }

    /// Records that this member has stopped uploading to its chain.
    pub fn leave_chain(&self) {
        self.ring().uploaded_index = None;
    }
}

impl FeedState {
    /// The pending bytes that trigger an upload. Capped, so that the upload starts long before the ring is full.
    fn file_bytes(&self) -> u64 {
        self.settings.file_bytes.min(self.settings.buffer_bytes / 4)
    }

    /// The file size for a backlog. It is larger, to amortize the latency of each request.
    fn backlog_file_bytes(&self) -> u64 {
        self.settings.file_bytes.saturating_mul(4).min(self.settings.buffer_bytes / 4)
    }
}

/// The producer side of the archive feed, owned by the event loop.
pub struct FeedWriter {
    feed: ArchiveFeed,
    me: MemberId,
    /// For each append that is not applied yet: its last entry and its wall-clock time.
    append_times: VecDeque<AppendTime>,
    /// The term and index of the log's last entry.
    last_entry_id: (u64, u64),
    last_entry_id_at_start: (u64, u64),
    started_ms: u64,
}

struct AppendTime {
    term: u64,
    index: u64,
    time: u64,
}

/// Unix time in milliseconds. Rounded up, so that a point-in-time restore includes nothing from after its target.
pub fn wall_ms(rt: &impl Runtime) -> u64 {
    rt.wall_nanos().div_ceil(1_000_000)
}

fn last_entry(replica: &Replica) -> (u64, u64) {
    let index = replica.raft().last_index();
    (replica.raft().entry_term(index).unwrap_or(0), index)
}

impl FeedWriter {
    /// Creates the feed, and fills it with the entries replayed from the WAL.
    pub fn new(rt: &impl Runtime, replica: &mut Replica, settings: ArchiveSettings) -> FeedWriter {
        let (mut entries, learner_limits) = replica.enable_entry_feed();
        seeded!((), replica.config().bugs, FeedEmptyAfterRestart = entries.clear());
        let shared = FeedState {
            ring: Mutex::default(),
            uploader_wakeup: Mailbox::bounded(1),
            settings,
            learner_limits,
        };
        let (me, last_entry_id) = (replica.config().me.id, last_entry(replica));
        let (feed, append_times) = (ArchiveFeed(Arc::new(shared)), VecDeque::new());
        let mut feeder = FeedWriter {
            feed,
            me,
            append_times,
            last_entry_id,
            last_entry_id_at_start: last_entry_id,
            started_ms: wall_ms(rt),
        };
        feeder.add_entries(rt, &entries, &replica.last_update(), rt.now());
        feeder
    }

    pub fn feed(&self) -> ArchiveFeed {
        self.feed.clone()
    }

    /// Records the wall-clock time if this turn appended entries to the log.
    pub fn after_turn(&mut self, rt: &impl Runtime, replica: &Replica) {
        let (term, index) = last_entry(replica);
        if (term, index) != self.last_entry_id {
            self.last_entry_id = (term, index);
            // Forget the appends that a new leader has overwritten.
            while self.append_times.back().is_some_and(|before| before.index >= index || before.term > term) {
                self.append_times.pop_back();
            }
            self.append_times.push_back(AppendTime { term, index, time: wall_ms(rt) });
        }
    }

    /// Adds the update's entries to the feed. Call it before other tasks can see the update.
    pub fn publish(&mut self, rt: &impl Runtime, update: &StateUpdate, now: Moment) {
        self.add_entries(rt, &update.entries, update, now);
    }

    /// Stamps an entry with the time of the first append that reached its index in its term. Without such an append,
    /// only the current time is a safe upper bound.
    fn timestamp_entry(&mut self, rt: &impl Runtime, entry: &Entry) -> Timed {
        let Entry { term, index, .. } = *entry;
        while self.append_times.front().is_some_and(|first| first.index < index || first.term < term) {
            self.append_times.pop_front();
        }
        let is_late = term <= self.last_entry_id_at_start.0 && index <= self.last_entry_id_at_start.1;
        let time = match self.append_times.front() {
            _ if is_late && term == self.last_entry_id_at_start.0 => self.started_ms,
            Some(first) if first.term == term => first.time,
            _ => wall_ms(rt),
        };
        Timed { entry: entry.clone(), time, is_late }
    }

    fn add_entries(&mut self, rt: &impl Runtime, entries: &[Entry], update: &StateUpdate, now: Moment) {
        let (feed, status) = (self.feed.clone(), update.raft_status);
        let settings = &feed.0.settings;
        let mut ring = feed.ring();
        let before = ring.applied_index;
        for entry in entries {
            ring.push(self.timestamp_entry(rt, entry), now, settings.buffer_bytes);
        }
        ring.record_revision(update.log_position.index, update.view.keyspace.revision());
        // A leader has all committed entries once it has applied one of its own term.
        let is_leader = status.leader == Some(self.me) && status.term == update.log_position.term;
        let is_uploader = is_leader || settings.always;
        let has_changed = std::mem::replace(&mut ring.is_uploader, is_uploader) != is_uploader;
        let has_grown = ring.applied_index != before;
        if !is_uploader {
            ring.lagging_since = None;
        } else if has_changed || has_grown {
            ring.lagging_since.get_or_insert(now);
        }
        let needs_wakeup = |uploaded_index: u64| {
            let next = ring.slot_after(uploaded_index);
            uploaded_index == before || next.is_none() || ring.bytes_from(next) >= feed.0.file_bytes()
        };
        let wakes = has_changed || (has_grown && ring.uploaded_index.is_some_and(needs_wakeup));
        drop(ring);
        if wakes {
            feed.wake();
        }
    }
}
