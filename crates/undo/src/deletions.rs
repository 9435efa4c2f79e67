//! Finds the revision just before keys began to be deleted, among routine deletions.
//!
//! A key is lost at its DELETE or, in Kubernetes, at the earlier PUT of its `deletionTimestamp`. The losses in a terminating
//! namespace are one [`Deletion`], however long they take. Other losses form bursts, in which new keys offset lost keys, so
//! that churn never adds up. Times are in milliseconds.
use crate::{
    Selection,
    kubernetes::{is_encrypted, is_terminating},
};
use detcd_core::store::{Change, Record};
use std::collections::BTreeMap;

/// A burst is over when it has not grown for this long.
pub const QUIET_MS: u64 = 30_000;
/// The longest assumed pause between two updates of a terminating Namespace object that is encrypted.
const UPDATE_PAUSE_MS: u64 = 600_000;
/// Admission may accept new objects for this long after a namespace has begun to terminate.
const ADMISSION_LAG_MS: u64 = 1_000;
/// A range deletion this many times the size of the range deletions just before it is not their continuation.
const DOMINANCE: usize = 10;
/// A deletion of fewer keys casts no doubt on another deletion.
const ROUTINE_KEYS: usize = 10;
/// A deletion this shortly before another may be its first step, as an uninstall is before the deletion of its namespace.
const PRELUDE_MS: u64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The last revision before it.
    pub before: i64,
    pub time: u64,
    /// The revision and the time of its last loss.
    pub last: (i64, u64),
    pub keys: usize,
    /// The keys that were lost in these revisions, and do not exist at the end of the history. Too low for a
    /// routine deletion.
    pub missing: usize,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    SingleKeys,
    /// Has a revision that deleted several keys.
    Ranges,
    Namespace,
    /// Its beginning is inferred from the updates of the Namespace object.
    EncryptedNamespace,
}

impl Deletion {
    pub fn is_namespace(&self) -> bool {
        matches!(self.kind, Kind::Namespace | Kind::EncryptedNamespace)
    }

    /// Whether this could be the incident, although [`choose`] prefers `chosen`.
    pub fn rivals(&self, chosen: &Deletion) -> bool {
        if (self.time, self.before) > (chosen.time, chosen.before) {
            return self.is_namespace() || self.keys >= ROUTINE_KEYS;
        }
        let is_similar = 2 * self.keys > chosen.keys && self.is_namespace() == chosen.is_namespace();
        self.keys.min(self.missing) >= ROUTINE_KEYS && (is_similar || self.last.1 + PRELUDE_MS >= chosen.time)
    }

    fn begin(revision: &Revision, kind: Kind, keys: usize) -> Deletion {
        let Revision { number, time, .. } = *revision;
        Deletion { before: number - 1, time, last: (number, time), keys, missing: 0, kind }
    }

    fn add_loss(&mut self, revision: &Revision) {
        (self.keys, self.last) = (self.keys + 1, (revision.number, revision.time));
    }
}

/// The position of the last deletion with more than half the keys of the largest. If the selection names namespaces, their
/// deletions have priority. Keys restored since do not count, so a rerun chooses the same deletion.
pub fn choose(deletions: &[Deletion], selection: &Selection) -> Option<usize> {
    let wants_namespace = !selection.namespaces.is_empty() && deletions.iter().any(Deletion::is_namespace);
    let size =
        |deletion: &Deletion| if wants_namespace && !deletion.is_namespace() { 0 } else { deletion.keys };
    let largest = deletions.iter().map(size).max()?;
    deletions.iter().rposition(|deletion| 2 * size(deletion) > largest)
}

#[derive(Clone, Copy, Debug, Default)]
struct Revision {
    number: i64,
    time: u64,
    lost: usize,
    created: usize,
}

#[derive(Debug)]
struct Burst {
    /// Its `keys` are the peak of `net_loss`.
    deletion: Deletion,
    net_loss: usize,
}

/// Follows the changes of one history.
#[derive(Debug, Default)]
pub struct Finder {
    /// By `before`.
    found: BTreeMap<i64, Deletion>,
    current: Revision,
    burst: Option<Burst>,
    /// The `before` of each terminating namespace's deletion.
    terminating: BTreeMap<Vec<u8>, i64>,
    /// Encrypted namespaces that may be terminating, with the time of their last update.
    suspected: BTreeMap<Vec<u8>, (Deletion, u64)>,
    /// The revisions at which the keys that are missing now were lost.
    missing: BTreeMap<Vec<u8>, i64>,
    /// The length of `missing` after routine losses were last dropped from it.
    pruned_len: usize,
}

/// Whether the key was alive before this change, and whether it is afterwards.
pub(crate) fn liveness(change: &Change) -> (bool, bool) {
    let is_alive = |record: &Record| !record.is_tombstone() && !is_terminating(record.value());
    (change.prev.as_ref().is_some_and(is_alive), is_alive(&change.record))
}

impl Finder {
    /// Takes the next change, which must not come from the end of a lease.
    pub fn observe(&mut self, selection: &Selection, time: u64, change: &Change) {
        let (record, prev) = (&change.record, change.prev.as_ref());
        if !selection.contains(record.key()) {
            return;
        }
        if record.mod_revision() != self.current.number {
            self.finish_revision();
            if self.missing.len() > 2 * self.pruned_len + self.found.len() / 16 {
                self.forget_routine_losses();
            }
            self.current = Revision { number: record.mod_revision(), time, ..Revision::default() };
        }
        let (was_alive, is_alive) = liveness(change);
        // A new leased key offsets nothing, because its expiry is no loss.
        let (is_lost, is_created) = (was_alive && !is_alive, !was_alive && is_alive && record.lease() == 0);
        if is_lost {
            self.missing.insert(record.key().to_vec(), record.mod_revision());
        } else if is_alive && !was_alive {
            self.missing.remove(record.key());
        }
        if let Some(path) = selection.path(record.key())
            && let Some(name) = path.namespace
        {
            if path.is_namespace() && self.follow_namespace(name, change, is_lost) {
                return;
            }
            if let Some(deletion) = self.terminating.get(name).and_then(|before| self.found.get_mut(before)) {
                if is_lost {
                    deletion.add_loss(&self.current);
                }
                return;
            }
            if let Some((deletion, _)) = self.suspected.get_mut(name) {
                if is_lost {
                    deletion.add_loss(&self.current);
                }
                // A terminating namespace accepts no new objects.
                if is_created && time > deletion.time + ADMISSION_LAG_MS {
                    self.suspected.remove(name);
                }
            }
        }
        // Locks come and go during a burst. Revisions that delete many leased keys count all the same.
        let is_lock = prev.zip(self.burst.as_ref()).is_some_and(|(prev, burst)| {
            prev.lease() != 0
                && prev.create_revision() > burst.deletion.before
                && record.sub_revision() == 0
                && time <= burst.deletion.last.1 + QUIET_MS
        });
        self.current.lost += usize::from(is_lost && !is_lock);
        self.current.created += usize::from(is_created);
    }

    /// Returns whether the change of a Namespace object is accounted for.
    fn follow_namespace(&mut self, name: &[u8], change: &Change, is_lost: bool) -> bool {
        let (revision, time) = (self.current, self.current.time);
        let new = |kind, keys| Deletion::begin(&revision, kind, keys);
        if change.is_delete() {
            self.terminating.remove(name);
            if let Some((deletion, _)) = self.suspected.remove(name) {
                self.finish_burst();
                self.found.retain(|_, other| other.before < deletion.before || other.is_namespace());
                self.found.insert(deletion.before, deletion);
                return true;
            }
        } else if is_lost {
            // One command can delete several namespaces.
            let mut others = self.terminating.values().filter_map(|before| self.found.get(before));
            let deletion = others
                .find(|other| time <= other.time + QUIET_MS)
                .copied()
                .unwrap_or(new(Kind::Namespace, 0));
            self.found.insert(deletion.before, deletion);
            self.terminating.insert(name.to_vec(), deletion.before);
        } else if is_encrypted(change.record.value()) && change.prev.is_some() {
            let recent =
                self.suspected.get(name).filter(|(_, updated_at)| time <= updated_at + UPDATE_PAUSE_MS);
            let deletion = recent.map_or(new(Kind::EncryptedNamespace, 1), |(deletion, _)| *deletion);
            self.suspected.insert(name.to_vec(), (deletion, time));
        } else if !is_terminating(change.record.value()) {
            self.terminating.remove(name);
        }
        false
    }

    fn finish_revision(&mut self) {
        let Revision { number, time, lost, created } = self.current;
        let is_over = |burst: &Burst| {
            let factor = if burst.deletion.kind == Kind::Ranges { DOMINANCE } else { 1 };
            time > burst.deletion.last.1 + QUIET_MS
                || lost > factor * burst.deletion.keys
                || 2 * burst.net_loss <= burst.deletion.keys
        };
        if self.burst.as_ref().is_some_and(is_over) {
            self.finish_burst();
        }
        if lost == 0 && self.burst.is_none() {
            return;
        }
        let deletion = Deletion::begin(&self.current, Kind::SingleKeys, 0);
        let burst = self.burst.get_or_insert(Burst { deletion, net_loss: 0 });
        burst.net_loss += lost;
        if burst.net_loss > burst.deletion.keys {
            (burst.deletion.keys, burst.deletion.last) = (burst.net_loss, (number, time));
        }
        burst.net_loss = burst.net_loss.saturating_sub(created);
        if lost > 1 {
            burst.deletion.kind = Kind::Ranges;
        }
    }

    fn finish_burst(&mut self) {
        if let Some(Burst { deletion, .. }) = self.burst.take() {
            self.found.entry(deletion.before).or_insert(deletion);
        }
    }

    /// Keeps the names of short-lived keys, such as those of pods, from adding up.
    fn forget_routine_losses(&mut self) {
        let open = self.suspected.values().map(|(deletion, _)| deletion);
        let large =
            self.found.values().filter(|deletion| deletion.is_namespace() || deletion.keys >= ROUTINE_KEYS);
        let mut spans = Vec::from_iter(open.chain(large).map(|deletion| (deletion.before, deletion.last.0)));
        spans.extend(self.burst.as_ref().map(|burst| (burst.deletion.before, i64::MAX)));
        spans.sort_unstable();
        (1..spans.len()).for_each(|at| spans[at].1 = spans[at].1.max(spans[at - 1].1));
        self.missing.retain(|_, lost_at| {
            spans[..spans.partition_point(|it| it.0 < *lost_at)].last().is_some_and(|it| *lost_at <= it.1)
        });
        self.pruned_len = self.missing.len();
    }

    /// The deletions, oldest first.
    pub fn finish(mut self) -> Vec<Deletion> {
        self.finish_revision();
        self.finish_burst();
        let mut losses = Vec::from_iter(self.missing.into_values());
        losses.sort_unstable();
        let upto = |revision| losses.partition_point(|lost_at| *lost_at <= revision);
        let count = |deletion: Deletion| Deletion {
            missing: upto(deletion.last.0) - upto(deletion.before),
            ..deletion
        };
        self.found.into_values().map(count).collect()
    }
}
