//! A bounded ring buffer of this member's newest applied entries, each with the time at which it was appended.
//!
//! An entry reaches the leader and most followers before its client gets a response. A follower may apply it much
//! later: after the next election, if the leader crashes. So point-in-time restore uses the append time.
use super::{ArchiveSettings, ArchiveStatus};
use crate::{Runtime, sync::mailbox::Mailbox};
use bytes::Bytes;
use detcd_archive::{Link, Timed};
use detcd_core::{MemberId, Moment, Replica, SeededBug, Span, StateUpdate, wal::LearnerLimit};
use detcd_proto::raftpb::Entry;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};

/// The memory overhead of an entry: its slot, its share of the ring's spare capacity, and allocator overhead.
const ENTRY_BYTES: u64 = 240;
const _: () = assert!(2 * size_of::<Slot>() as u64 + 16 <= ENTRY_BYTES);

#[derive(Clone)]
pub struct Feed(Arc<Shared>);

struct Shared {
    ring: Mutex<Ring>,
    /// Wakes the uploader.
    wake: Mailbox<()>,
    settings: ArchiveSettings,
    learner_limits: Vec<LearnerLimit>,
}

#[derive(Default)]
struct Ring {
    slots: VecDeque<Slot>,
    /// The index of the last applied entry. It is in the last slot, unless the ring is empty.
    applied: u64,
    /// The cumulative size of all entries ever pushed, including overhead.
    cost: u64,
    is_uploader: bool,
    /// The index of the last entry uploaded to this member's current chain. `None` if it writes no chain.
    confirmed: Option<u64>,
    /// The index of the last uploaded entry that is restorable, because its chain has a full copy.
    archived: u64,
    behind_since: Option<Moment>,
}

struct Slot {
    timed: Timed,
    applied_at: Moment,
    /// The revision after this entry, if it is the last one of a state update; else 0.
    revision: i64,
    cost_before: u64,
}

/// Whether the entries after a given index are ready for upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    Nothing,
    /// Entries are pending, and their upload is due at this time.
    Due(Moment),
    /// The next entry was evicted from the ring, or skipped by a snapshot.
    Lost,
}

impl Ring {
    /// The ring position of the entry after `index`. Equals `slots.len()` if `index` is the last applied entry.
    fn place_after(&self, index: u64) -> Option<usize> {
        self.slots.len().checked_sub(usize::try_from(self.applied.checked_sub(index)?).ok()?)
    }

    fn after(&self, index: u64) -> Option<&Slot> {
        self.slots.get(self.place_after(index)?)
    }

    fn bytes_from(&self, slot: Option<&Slot>) -> u64 {
        slot.map_or(0, |slot| self.cost - slot.cost_before)
    }

    fn push(&mut self, mut timed: Timed, now: Moment, bytes_max: u64) {
        if timed.entry.index != self.applied + 1 {
            self.slots.clear();
        }
        let cost = timed.entry.data.as_ref().map_or(0, |data| data.len() as u64) + ENTRY_BYTES;
        while !self.slots.is_empty() && self.bytes_from(self.slots.front()) + cost > bytes_max {
            self.slots.pop_front();
        }
        // The data may be a slice of a much larger buffer, which the ring must not keep alive.
        timed.entry.data = timed.entry.data.as_deref().map(Bytes::copy_from_slice);
        self.applied = timed.entry.index;
        self.slots.push_back(Slot { timed, applied_at: now, revision: 0, cost_before: self.cost });
        self.cost += cost;
    }

    /// Records the revision after the entry at `index`. Clears the ring if the state has jumped to `index`.
    fn reach(&mut self, index: u64, revision: i64) {
        if index != self.applied {
            self.slots.clear();
            self.applied = index;
        }
        if let Some(last) = self.slots.back_mut() {
            last.revision = revision;
        }
    }
}

impl Feed {
    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.0.ring.lock().expect("nothing panics while it holds this lock")
    }

    pub fn is_uploader(&self) -> bool {
        self.ring().is_uploader
    }

    pub fn status(&self, now: Moment) -> ArchiveStatus {
        let ring = self.ring();
        ArchiveStatus {
            is_uploader: ring.is_uploader,
            lag: ring.behind_since.map_or(Span::ZERO, |since| now - since),
            archived: ring.archived,
            buffer_bytes: ring.bytes_from(ring.slots.front()),
        }
    }

    /// Waits until the uploader may have work, or until `deadline`.
    pub async fn wait(&self, rt: &impl Runtime, deadline: Option<Moment>) {
        self.0.wake.recv_until(rt, deadline, &mut Vec::new(), 1).await;
    }

    pub fn waiting(&self, after: u64) -> Waiting {
        let ring = self.ring();
        match ring.after(after) {
            Some(next) if ring.bytes_from(Some(next)) >= self.0.file_bytes() => Waiting::Due(next.applied_at),
            Some(next) => Waiting::Due(next.applied_at + self.0.settings.interval),
            None if after == ring.applied => Waiting::Nothing,
            None => Waiting::Lost,
        }
    }

    /// The entries for the next archive file, and the revision after them. `None` if no entry follows `after`, or the
    /// next entry was evicted.
    pub fn take(&self, after: u64) -> Option<(Vec<Timed>, i64)> {
        let (mut entries, mut begun, end) = (Vec::new(), None, self.ring().applied);
        loop {
            let ring = self.ring();
            let slots = ring.slots.range(ring.place_after(after + entries.len() as u64)?..);
            if slots.len() == 0 {
                return None;
            }
            for slot in slots.take(self.0.settings.slice_entries) {
                entries.push(slot.timed.clone());
                let is_full =
                    slot.cost_before - *begun.get_or_insert(slot.cost_before) >= self.0.backlog_file_bytes();
                if slot.revision != 0 && (is_full || slot.timed.entry.index >= end) {
                    return Some((entries, slot.revision));
                }
            }
        }
    }

    /// The digest of the log's history up to the applied entry `index`, computed from the entries still in the ring.
    pub fn link_at(&self, index: u64) -> Link {
        let ring = self.ring();
        let upto = ring.slots.range(..ring.place_after(index).unwrap_or(0));
        Link::default().after(upto.map(|slot| &slot.timed.entry))
    }

    /// The limits on the number of learners that applied to the entries from index `first` on.
    pub fn learner_limits(&self, first: u64) -> Vec<LearnerLimit> {
        self.0.learner_limits.iter().copied().filter(|limit| limit.upto >= first).collect()
    }

    /// Records that the entries up to `index` are uploaded. They are restorable once their chain has a full copy.
    pub fn confirm(&self, index: u64, has_copy: bool) {
        let mut ring = self.ring();
        ring.confirmed = Some(index);
        if has_copy {
            ring.archived = index;
            if ring.is_uploader && ring.place_after(index).is_some() {
                ring.behind_since = ring.after(index).map(|next| next.applied_at);
            }
        }
    }

    /// Records that this member has stopped uploading to its chain.
    pub fn release(&self) {
        self.ring().confirmed = None;
    }
}

impl Shared {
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
pub struct Feeder {
    feed: Feed,
    me: MemberId,
    /// For each append that is not applied yet: its last entry and its wall-clock time.
    arrivals: VecDeque<Arrival>,
    /// The term and index of the log's last entry.
    last: (u64, u64),
    last_at_start: (u64, u64),
    started_ms: u64,
}

struct Arrival {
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

impl Feeder {
    /// Creates the feed, and fills it with the entries replayed from the WAL.
    pub fn new(rt: &impl Runtime, replica: &mut Replica, settings: ArchiveSettings) -> Feeder {
        let (mut entries, learner_limits) = replica.begin_feed();
        if replica.config().bugs.has(SeededBug::FeedEmptyAfterRestart) {
            entries.clear();
        }
        let shared = Shared { ring: Mutex::default(), wake: Mailbox::bounded(1), settings, learner_limits };
        let (me, last) = (replica.config().me.id, last_entry(replica));
        let (feed, arrivals) = (Feed(Arc::new(shared)), VecDeque::new());
        let mut feeder = Feeder { feed, me, arrivals, last, last_at_start: last, started_ms: wall_ms(rt) };
        feeder.add(rt, &entries, &replica.update(), rt.now());
        feeder
    }

    pub fn feed(&self) -> Feed {
        self.feed.clone()
    }

    /// Records the wall-clock time if this turn appended entries to the log.
    pub fn after_turn(&mut self, rt: &impl Runtime, replica: &Replica) {
        let (term, index) = last_entry(replica);
        if (term, index) != self.last {
            self.last = (term, index);
            // Forget the appends that a new leader has overwritten.
            while self.arrivals.back().is_some_and(|before| before.index >= index || before.term > term) {
                self.arrivals.pop_back();
            }
            self.arrivals.push_back(Arrival { term, index, time: wall_ms(rt) });
        }
    }

    /// Adds the update's entries to the feed. Call it before other tasks can see the update.
    pub fn publish(&mut self, rt: &impl Runtime, update: &StateUpdate, now: Moment) {
        self.add(rt, &update.entries, update, now);
    }

    /// Stamps an entry with the time of the first append that reached its index in its term. Without such an append,
    /// only the current time is a safe upper bound.
    fn timed(&mut self, rt: &impl Runtime, entry: &Entry) -> Timed {
        let Entry { term, index, .. } = *entry;
        while self.arrivals.front().is_some_and(|first| first.index < index || first.term < term) {
            self.arrivals.pop_front();
        }
        let is_late = term <= self.last_at_start.0 && index <= self.last_at_start.1;
        let time = match self.arrivals.front() {
            _ if is_late && term == self.last_at_start.0 => self.started_ms,
            Some(first) if first.term == term => first.time,
            _ => wall_ms(rt),
        };
        Timed { entry: entry.clone(), time, is_late }
    }

    fn add(&mut self, rt: &impl Runtime, entries: &[Entry], update: &StateUpdate, now: Moment) {
        let (feed, status) = (self.feed.clone(), update.raft_status);
        let settings = &feed.0.settings;
        let mut ring = feed.ring();
        let before = ring.applied;
        for entry in entries {
            ring.push(self.timed(rt, entry), now, settings.buffer_bytes);
        }
        ring.reach(update.log_position.index, update.view.keyspace.revision());
        // A leader has all committed entries once it has applied one of its own term.
        let leads = status.leader == Some(self.me) && status.term == update.log_position.term;
        let is_uploader = leads || settings.always;
        let has_changed = std::mem::replace(&mut ring.is_uploader, is_uploader) != is_uploader;
        let has_grown = ring.applied != before;
        if !is_uploader {
            ring.behind_since = None;
        } else if has_changed || has_grown {
            ring.behind_since.get_or_insert(now);
        }
        let is_news = |confirmed: u64| {
            let next = ring.after(confirmed);
            confirmed == before || next.is_none() || ring.bytes_from(next) >= feed.0.file_bytes()
        };
        let wakes = has_changed || (has_grown && ring.confirmed.is_some_and(is_news));
        drop(ring);
        if wakes {
            // If the mailbox is full, a wake-up is already pending.
            feed.0.wake.push(()).ok();
        }
    }
}
