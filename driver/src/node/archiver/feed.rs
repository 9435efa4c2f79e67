//! The newest applied entries of this member, in a ring of bounded size, each with the time at which it arrived.
//!
//! An entry reaches the leader and most followers before its client is answered. A follower may apply it much later: after
//! the next election, if the leader dies. So the time of arrival is what a restore to a time needs.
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

/// The memory of an entry besides its data: its slot, the slot's share of the ring's spare room, and the allocator's.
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
    /// The index of the last applied entry, which is that of the last slot if there is one.
    applied: u64,
    /// The cost of all entries so far.
    cost: u64,
    is_uploader: bool,
    /// The last entry that is in the chain that this member writes.
    confirmed: Option<u64>,
    /// The last such entry that can be restored.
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

/// The state of the entries behind an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    Nothing,
    /// They make a file at this moment.
    Due(Moment),
    /// The ring has dropped the first of them, or a snapshot has skipped it.
    Lost,
}

impl Ring {
    /// The place of the slot behind this index; the number of slots for the last applied one.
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

    /// The member has this revision after the entry at `index`.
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

    /// Returns when something may have changed for the uploader, or at `deadline`.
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

    /// The entries of the next file, and the revision after them. None if there are none, or they are lost.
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

    /// The link at an applied entry, as far as the ring shows it.
    pub fn link_at(&self, index: u64) -> Link {
        let ring = self.ring();
        let upto = ring.slots.range(..ring.place_after(index).unwrap_or(0));
        Link::default().after(upto.map(|slot| &slot.timed.entry))
    }

    /// The limits under which the entries from `first` on have added learners.
    pub fn learner_limits(&self, first: u64) -> Vec<LearnerLimit> {
        self.0.learner_limits.iter().copied().filter(|limit| limit.upto >= first).collect()
    }

    /// Notes that a chain has the entries up to `index`. They can be restored once it has a full copy.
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

    /// Notes that this member writes no chain.
    pub fn release(&self) {
        self.ring().confirmed = None;
    }
}

impl Shared {
    /// A file must be on its way long before the ring is full.
    fn file_bytes(&self) -> u64 {
        self.settings.file_bytes.min(self.settings.buffer_bytes / 4)
    }

    /// A backlog goes in larger files, because each request has a latency of its own.
    fn backlog_file_bytes(&self) -> u64 {
        self.settings.file_bytes.saturating_mul(4).min(self.settings.buffer_bytes / 4)
    }
}

/// The main loop's end of the feed.
pub struct Feeder {
    feed: Feed,
    me: MemberId,
    /// When the log grew to these ends, which are not applied yet.
    arrivals: VecDeque<Arrival>,
    /// Term and index of the log's last entry now, and at the start.
    last: (u64, u64),
    last_at_start: (u64, u64),
    started_ms: u64,
}

struct Arrival {
    term: u64,
    index: u64,
    time: u64,
}

/// Milliseconds since 1970. They are rounded up, so that a restore to a time has nothing from after it.
pub fn wall_ms(rt: &impl Runtime) -> u64 {
    rt.wall_nanos().div_ceil(1_000_000)
}

fn last_entry(replica: &Replica) -> (u64, u64) {
    let index = replica.raft().last_index();
    (replica.raft().entry_term(index).unwrap_or(0), index)
}

impl Feeder {
    /// Begins the feed with the entries that the member has read from its log.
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

    /// Notes the time if the log has got entries in this turn.
    pub fn after_turn(&mut self, rt: &impl Runtime, replica: &Replica) {
        let (term, index) = last_entry(replica);
        if (term, index) != self.last {
            self.last = (term, index);
            // A new leader has replaced the ends that lie behind this one.
            while self.arrivals.back().is_some_and(|before| before.index >= index || before.term > term) {
                self.arrivals.pop_back();
            }
            self.arrivals.push_back(Arrival { term, index, time: wall_ms(rt) });
        }
    }

    /// Call it before the update is shown to others.
    pub fn publish(&mut self, rt: &impl Runtime, update: &StateUpdate, now: Moment) {
        self.add(rt, &update.entries, update, now);
    }

    /// A log that ended at a later entry of the same term had this entry. Otherwise only the present is sure.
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
            // A full mailbox already has the wake-up.
            feed.0.wake.push(()).ok();
        }
    }
}
