//! Constraints that later responses and known changes put on gaps: which write must have filled a gap, which writes to
//! a key are ruled out, and which are still required. They only guide and prune the search; the replay decides the
//! verdict.
mod answers;
mod seen;

use std::collections::BTreeMap;

use seen::{Seen, Sighting};

use super::{
    keys::KeySet,
    plan::{Plan, Write},
    store::{Store, Version},
};
use crate::history::{CompareTarget, KeyValue, OpId, Request, TxnRequest};

/// Evidence from one response about the write at a gap.
pub(super) struct Fact<'h> {
    pub key: usize,
    pub shown: Shown<'h>,
    pub by: OpId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shown<'h> {
    /// The write left this pair; `keys_only`: the value is not shown.
    Pair {
        kv: &'h KeyValue,
        keys_only: bool,
    },
    /// The write created the key. The pair is a later version of that key.
    Creation(&'h KeyValue),
    Put,
}

#[derive(Default)]
struct KeyConstraints {
    /// The states that responses show of the key, by revision.
    sightings: Vec<Sighting>,
    /// Revisions that certainly put the key.
    puts: Vec<i64>,
    /// Revisions that may have deleted the key, gaps not included.
    deletes: Vec<i64>,
    /// Gaps that are known to have changed the key.
    changed: Vec<i64>,
    /// The first revisions at which a candidate can have put the key, and deleted it. `None`: no candidate can.
    put_from: Option<i64>,
    delete_from: Option<i64>,
}

/// A write that some gap must make by `deadline`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequiredWrite {
    pub deadline: i64,
    pub key: usize,
    pub is_delete: bool,
}

pub(super) struct Constraints<'h> {
    facts: BTreeMap<i64, Vec<Fact<'h>>>,
    /// The constraints of each key that a candidate can change.
    keys: BTreeMap<usize, KeyConstraints>,
    /// The revisions at which each key is seen, if there are more than [`SCANNED_MAX`] keys.
    sightings: Vec<(i64, usize)>,
    /// The gaps whose changed keys are known.
    enumerated: Vec<i64>,
}

/// Candidates by the keys that they can change.
pub(super) type ByKey = BTreeMap<usize, Vec<usize>>;

/// The most keys, or later sightings, to search for required writes.
const SCANNED_MAX: usize = 1_000;

/// The maximum number of incomplete sightings to scan for a complete sighting.
const SIGHTINGS_AHEAD: usize = 8;

impl<'h> Constraints<'h> {
    pub fn new(plan: &Plan<'h>) -> Self {
        let tracked: KeySet =
            plan.candidates.iter().flat_map(|candidate| candidate.keys.iter().copied()).collect();
        let mut constraints = Self {
            facts: BTreeMap::new(),
            keys: tracked.into_iter().map(|key| (key, KeyConstraints::default())).collect(),
            sightings: Vec::new(),
            enumerated: plan.changed.keys().copied().filter(|&revision| plan.is_gap(revision)).collect(),
        };
        for (id, op) in plan.ops.iter().enumerate() {
            if let Some(response) = op.response() {
                constraints.note_facts(plan, id, &op.request, response);
            }
        }
        for (&revision, write) in &plan.writes {
            match *write {
                Write::Op(id) => {
                    if let Some(response) = plan.ops[id].response() {
                        constraints.note_sightings(plan, id, revision - 1, plan.request(id), response);
                        constraints.note_effects(plan, revision, plan.request(id), response);
                    }
                }
                Write::Expiry { lease } => {
                    plan.keys_of_lease(lease).for_each(|key| constraints.may_delete(key, revision));
                }
            }
        }
        for &(at, id) in &plan.observations {
            if let Some(response) = plan.ops[id].response() {
                constraints.note_sightings(plan, id, at, plan.request(id), response);
            }
        }
        constraints
    }

    /// Adds the constraints implied by the comparisons of `by`, a transaction of unknown outcome that must have run the
    /// given branch at `gap`. Returns the other gaps that the new constraints affect.
    pub fn learn(
        &mut self,
        plan: &Plan<'h>,
        by: OpId,
        gap: i64,
        request: &'h TxnRequest,
        succeeded: bool,
    ) -> Vec<i64> {
        self.note_compares(plan, by, gap - 1, request, succeeded);
        let named = request.compares.iter().filter_map(|compare| match compare.target {
            CompareTarget::ModRevision(revision) | CompareTarget::CreateRevision(revision) => Some(revision),
            _ => None,
        });
        named.filter(|revision| self.facts.contains_key(revision)).collect()
    }

    /// Sorts the sightings. Must be called before any question about keys. `putters` and `deleters` are the candidates
    /// that can put and delete each key.
    pub fn settle(&mut self, plan: &Plan<'h>, putters: &ByKey, deleters: &ByKey) {
        self.note_gaps(plan, putters, deleters);
        self.infer_presence(plan);
        for (&revision, facts) in &self.facts {
            for fact in facts {
                if let Some(of_key) = self.keys.get_mut(&fact.key) {
                    of_key.puts.push(revision);
                }
            }
        }
        for of_key in self.keys.values_mut() {
            of_key.puts.sort_unstable();
            of_key.puts.dedup();
            of_key.sightings.sort_by_key(|sighting| sighting.at);
        }
        if self.keys.len() > SCANNED_MAX {
            let seen = |(&key, of_key): (&usize, &KeyConstraints)| {
                of_key.sightings.iter().map(|sighting| (sighting.at, key)).collect::<Vec<_>>()
            };
            self.sightings = self.keys.iter().flat_map(seen).collect();
            self.sightings.sort_unstable();
        }
    }

    /// Records which gaps can have put or deleted each key.
    fn note_gaps(&mut self, plan: &Plan<'h>, putters: &ByKey, deleters: &ByKey) {
        let first = |able: &ByKey, key: &usize| {
            let above = able.get(key)?.iter().map(|&c| plan.candidates[c].above).min();
            above.map(|above| above + 1)
        };
        for (key, of_key) in &mut self.keys {
            of_key.put_from = first(putters, key);
            of_key.delete_from = first(deleters, key);
        }
        for &revision in &self.enumerated {
            for key in &plan.changed[&revision] {
                if let Some(of_key) = self.keys.get_mut(key) {
                    of_key.changed.push(revision);
                }
            }
        }
    }

    /// A change that leaves a key absent has deleted it, so the key was present before.
    fn infer_presence(&mut self, plan: &Plan<'h>) {
        if plan.changed.is_empty() {
            return;
        }
        let mut short_lived = KeySet::new();
        for op in plan.ops.iter().filter(|op| matches!(op.request, Request::Txn(_))) {
            note_short_lived(plan, &op.request, &mut KeySet::new(), &mut short_lived);
        }
        for (key, of_key) in self.keys.iter_mut().filter(|(key, _)| !short_lived.contains(key)) {
            let is_deletion = |sighting: &&Sighting| {
                let changed = || plan.changed.get(&sighting.at);
                sighting.seen == Seen::Absent && changed().is_some_and(|keys| keys.binary_search(key).is_ok())
            };
            let before = |deletion: &Sighting| Sighting { at: deletion.at - 1, seen: Seen::PRESENT };
            let present: Vec<Sighting> = of_key.sightings.iter().filter(is_deletion).map(before).collect();
            of_key.sightings.extend(present);
        }
    }

    /// The facts that responses show of the write at the gap `revision`.
    pub fn facts(&self, revision: i64) -> &[Fact<'h>] {
        self.facts.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// The gaps of which responses show any fact.
    pub fn shown_gaps(&self) -> impl Iterator<Item = i64> {
        self.facts.keys().copied()
    }

    /// Whether a put or a deletion of `key` at `revision` contradicts a later response in any case, because the next
    /// response that shows the key shows an older version.
    pub fn rules_out(&self, key: usize, revision: i64, is_delete: bool) -> bool {
        self.ahead(key, revision).any(|next| match next.seen {
            Seen::Absent => false,
            Seen::Present { modified, create, .. } => {
                modified.is_some_and(|modified| modified < revision)
                    || is_delete && create.is_some_and(|create| create < revision)
            }
        })
    }

    /// Whether later responses allow the key's state `now` at `revision`, the store's newest.
    pub fn allows(&self, plan: &Plan<'_>, key: usize, revision: i64, now: Option<&Version<'_>>) -> bool {
        let Some(of_key) = self.keys.get(&key) else { return true };
        let gaps = |able_from: Option<i64>, from: i64, to| {
            able_from.map_or(0, |able_from| self.gaps_of(plan, of_key, from.max(able_from), to))
        };
        let may_vanish =
            |from, to| count(&of_key.deletes, from, to) > 0 || gaps(of_key.delete_from, from, to) > 0;
        let may_come = |from, to| count(&of_key.puts, from, to) > 0 || gaps(of_key.put_from, from, to) > 0;
        self.ahead(key, revision).all(|next| match (next.seen, now) {
            (Seen::Absent, None) => true,
            (Seen::Absent, Some(_)) => may_vanish(revision + 1, next.at),
            (Seen::Present { modified: Some(modified), .. }, _) if modified < revision => false,
            (Seen::Present { create: Some(create), .. }, Some(_)) if create > revision => {
                may_vanish(revision + 1, create - 1)
            }
            (Seen::Present { create: Some(create), .. }, None) => create > revision,
            (Seen::Present { create: None, .. }, None) => may_come(revision + 1, next.at),
            (Seen::Present { create: None, .. }, Some(_)) => true,
            (Seen::Present { modified, create: Some(create), version }, Some(now)) => {
                let fits = |(modified, version): (i64, i64)| {
                    let puts = count(&of_key.puts, revision + 1, modified);
                    let gaps = gaps(of_key.put_from, revision + 1, modified);
                    (now.version + puts..=now.version + puts + gaps).contains(&version)
                };
                create == now.create && modified.zip(version).is_none_or(fits)
            }
        })
    }

    /// The number of gaps in `from..=to` that can have changed a key.
    fn gaps_of(&self, plan: &Plan<'_>, of_key: &KeyConstraints, from: i64, to: i64) -> i64 {
        plan.gaps_between(from, to) - count(&self.enumerated, from, to) + count(&of_key.changed, from, to)
    }

    /// The writes that gaps from `revision` on must make, given the state just before it, the most urgent first.
    pub fn required_writes(&self, plan: &Plan<'_>, store: &Store<'_>, revision: i64) -> Vec<RequiredWrite> {
        let required_of = |(&key, of_key): (&usize, &KeyConstraints)| {
            let now = store.live(key);
            let seen: Vec<Sighting> = self.ahead(key, revision).collect();
            let (n, mut required) = seen
                .iter()
                .enumerate()
                .find_map(|(n, &next)| Some((n, required(key, of_key, now, next, revision)?)))?;
            // A key that is seen before the deadline must be deleted after that.
            if required.is_delete && seen[..n].iter().any(|earlier| earlier.at <= required.deadline) {
                return None;
            }
            // A key that is seen unchanged for a while must have been written before that time.
            for earlier in seen[..n].iter().rev() {
                if let Seen::Present { modified: Some(modified), .. } = earlier.seen
                    && plan.gaps_between(earlier.at + 1, required.deadline) == 0
                {
                    required.deadline = required.deadline.min(modified);
                }
            }
            Some(required)
        };
        let mut required_writes: Vec<RequiredWrite> = if self.sightings.is_empty() {
            self.keys.iter().filter_map(required_of).collect()
        } else {
            let from = self.sightings.partition_point(|&(at, _)| at < revision);
            let soon: KeySet = self.sightings[from..].iter().take(SCANNED_MAX).map(|&(_, key)| key).collect();
            soon.iter().filter_map(|key| required_of(self.keys.get_key_value(key)?)).collect()
        };
        required_writes.sort_unstable();
        required_writes
    }

    /// The sightings of `key`, at or after `revision`, that constrain its state at `revision`.
    fn ahead(&self, key: usize, revision: i64) -> impl Iterator<Item = Sighting> {
        let sightings = self.keys.get(&key).map_or(&[][..], |of_key| &of_key.sightings);
        let from = sightings.partition_point(|sighting| sighting.at < revision);
        let mut is_over = false;
        sightings[from..].iter().copied().take(SIGHTINGS_AHEAD).take_while(move |sighting| {
            let was_over = is_over;
            is_over = sighting.seen.is_complete();
            !was_over
        })
    }
}

/// Collects the keys that `request` can put and then delete in one revision. `put` holds the keys put so far.
fn note_short_lived(plan: &Plan<'_>, request: &Request, put: &mut KeySet, short_lived: &mut KeySet) {
    match request {
        Request::Put(request) => {
            put.insert(plan.keys.id(&request.key));
        }
        Request::Delete(delete) => {
            let deleted = plan.keys.interval(&delete.key, &delete.range_end);
            short_lived.extend(deleted.filter(|key| put.contains(key)));
        }
        Request::Txn(txn) => {
            let mut put_by_failure = put.clone();
            txn.success.iter().for_each(|op| note_short_lived(plan, op, put, short_lived));
            txn.failure.iter().for_each(|op| note_short_lived(plan, op, &mut put_by_failure, short_lived));
            put.append(&mut put_by_failure);
        }
        Request::Range(_)
        | Request::Compact { .. }
        | Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. } => {}
    }
}

/// The write that a gap at or after `revision` must make to take a key from the state `now` to the sighting `next`.
fn required(
    key: usize,
    of_key: &KeyConstraints,
    now: Option<&Version<'_>>,
    next: Sighting,
    revision: i64,
) -> Option<RequiredWrite> {
    let delete_by = |deadline| {
        (count(&of_key.deletes, revision, deadline) == 0).then_some(RequiredWrite {
            deadline,
            key,
            is_delete: true,
        })
    };
    let put_by = |deadline| Some(RequiredWrite { deadline, key, is_delete: false });
    match (now, next.seen) {
        (Some(_), Seen::Absent) => delete_by(next.at),
        (Some(_), Seen::Present { create: Some(create), .. }) if create >= revision => delete_by(create - 1),
        (Some(now), Seen::Present { modified: Some(modified), version: Some(version), .. }) => {
            let missing = version - now.version - count(&of_key.puts, revision, modified);
            put_by(modified).filter(|_| missing > 0)
        }
        (None, Seen::Present { .. }) => {
            put_by(next.at).filter(|_| count(&of_key.puts, revision, next.at) == 0)
        }
        (Some(_), Seen::Present { .. }) | (None, Seen::Absent) => None,
    }
}

/// The number of ascending `revisions` in `from..=to`.
fn count(revisions: &[i64], from: i64, to: i64) -> i64 {
    if from > to {
        return 0;
    }
    let inside = revisions.partition_point(|&r| r <= to) - revisions.partition_point(|&r| r < from);
    i64::try_from(inside).expect("fewer revisions than an i64 holds")
}
