//! The candidates for gaps: writes of unknown outcome that may have made a revision, in the order in which the search
//! tries them.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    constraints::{ByKey, Constraints, Fact, Shown},
    keys::KeySet,
    plan::{Candidate, Plan, Write},
    store::Store,
};
use crate::{
    check::fingerprint::hash_words,
    history::{Request, matches_recorded},
};

/// Tracks the order in which candidates are tried, and which are in use. A candidate is an index into
/// [`Plan::candidates`].
pub(super) struct Choices<'p, 'h> {
    plan: &'p Plan<'h>,
    pub constraints: Constraints<'h>,
    /// The candidates that can put a key, and those that can delete it.
    putters: ByKey,
    deleters: ByKey,
    /// The candidates that can put a key, by key and written value; `None` for a put with `ignore_value`.
    writers: BTreeMap<(usize, Option<&'h [u8]>), Vec<usize>>,
    /// All candidates in the order in which they are tried.
    pub order: Vec<usize>,
    /// `order` groups the candidates by call, newest first, in buckets of 2^`span_bits` revisions.
    span_bits: u32,
    /// For each candidate, the only gap that it can fill, because responses show its write there.
    only_at: Vec<Option<i64>>,
    /// For each candidate, the gap that it fills.
    pub used_at: Vec<Option<i64>>,
    pub used_fingerprint: u128,
    /// For each candidate, the smallest index among those that are interchangeable with it.
    pub twins: Vec<usize>,
}

impl<'p, 'h> Choices<'p, 'h> {
    pub fn new(plan: &'p Plan<'h>) -> Self {
        let mut choices = Self {
            plan,
            constraints: Constraints::new(plan),
            putters: BTreeMap::new(),
            deleters: BTreeMap::new(),
            writers: BTreeMap::new(),
            order: (0..plan.candidates.len()).collect(),
            span_bits: 0,
            only_at: vec![None; plan.candidates.len()],
            used_at: vec![None; plan.candidates.len()],
            used_fingerprint: 0,
            twins: twins(plan),
        };
        for (c, candidate) in plan.candidates.iter().enumerate() {
            let (mut puts, mut deletes) = (BTreeSet::new(), KeySet::new());
            match candidate.write {
                Write::Op(id) => writes_of(plan, plan.request(id), &mut puts, &mut deletes),
                Write::Expiry { lease } => deletes.extend(plan.keys_of_lease(lease)),
            }
            for put in puts {
                choices.writers.entry(put).or_default().push(c);
                let putters = choices.putters.entry(put.0).or_default();
                if putters.last() != Some(&c) {
                    putters.push(c);
                }
            }
            deletes.into_iter().for_each(|key| choices.deleters.entry(key).or_default().push(c));
        }
        choices.place();
        choices.constraints.settle(plan, &choices.putters, &choices.deleters);
        choices.shuffle(0, 0);
        choices
    }

    /// Finds the candidates that must have taken effect, and where. The comparisons of such a transaction add
    /// constraints.
    fn place(&mut self) {
        let mut gaps: BTreeSet<i64> = self.constraints.shown_gaps().collect();
        while let Some(gap) = gaps.pop_first() {
            let facts = self.constraints.facts(gap);
            let &[c] = self.matching(gap, facts).as_slice() else { continue };
            if self.only_at[c].is_some() {
                continue;
            }
            self.only_at[c] = Some(gap);
            let Write::Op(id) = self.plan.candidates[c].write else { continue };
            let Request::Txn(txn) = self.plan.request(id) else { continue };
            let can_be = |branch: &[Request]| {
                facts.iter().all(|fact| branch.iter().any(|request| can_write(self.plan, request, fact)))
            };
            let succeeded = can_be(&txn.success);
            if succeeded != can_be(&txn.failure) {
                gaps.extend(self.constraints.learn(self.plan, id, gap, txn, succeeded));
            }
        }
    }

    /// Sorts the candidates by their calls, the newest first: most writes take effect soon. A greater `spread` makes
    /// the order coarser, until it is random; each `attempt` gives another order.
    pub fn shuffle(&mut self, attempt: u64, spread: u32) {
        self.span_bits = (4 * spread).min(i64::BITS - 1);
        let key = |c: usize| {
            let mixed = if spread == 0 { 0 } else { hash_words([attempt, c as u64]) };
            (Reverse(self.plan.candidates[c].above >> self.span_bits), mixed)
        };
        self.order.sort_by_cached_key(|&c| key(c));
        let of_keys = self.putters.values_mut().chain(self.deleters.values_mut());
        for able in of_keys.chain(self.writers.values_mut()) {
            able.sort_by_cached_key(|&c| key(c));
        }
    }

    /// The index of the first candidate in `able` that was not called much later than `gap`. In a long history this
    /// skips many candidates. `able` must be sorted as by [`Choices::shuffle`].
    fn first_called_by(&self, able: &[usize], gap: i64) -> usize {
        able.partition_point(|&c| self.plan.candidates[c].above >> self.span_bits > gap >> self.span_bits)
    }

    pub fn first_for(&self, gap: i64) -> usize {
        self.first_called_by(&self.order, gap)
    }

    /// The candidates that are consistent with the `facts` about `gap`.
    pub fn matching(&self, gap: i64, facts: &[Fact<'h>]) -> Vec<usize> {
        let Some(first) = facts.first() else { return Vec::new() };
        let of_value = |value| self.writers.get(&(first.key, value)).into_iter();
        let able: Vec<&Vec<usize>> = match first.shown {
            Shown::Pair { kv, keys_only: false } => {
                of_value(Some(&*kv.value)).chain(of_value(None)).collect()
            }
            _ => self.putters.get(&first.key).into_iter().collect(),
        };
        let fits = |c: &usize| {
            let candidate = &self.plan.candidates[*c];
            candidate.above < gap
                && gap <= candidate.upto
                && match candidate.write {
                    Write::Op(id) => {
                        facts.iter().all(|fact| can_write(self.plan, self.plan.request(id), fact))
                    }
                    Write::Expiry { .. } => false,
                }
        };
        able.into_iter().flatten().copied().filter(fits).collect()
    }

    /// The candidates for the writes that later responses require from `gap` on, the most urgent first.
    pub fn required(&self, store: &Store<'h>, gap: i64) -> Vec<usize> {
        const ENOUGH: usize = 64;
        let mut preferred = Vec::new();
        for required in self.constraints.required_writes(self.plan, store, gap) {
            let able = if required.is_delete { &self.deleters } else { &self.putters };
            let able = able.get(&required.key).map_or(&[][..], Vec::as_slice);
            for &c in &able[self.first_called_by(able, gap)..] {
                if !preferred.contains(&c) && self.is_available(c, gap) {
                    preferred.push(c);
                }
                if preferred.len() == ENOUGH {
                    return preferred;
                }
            }
        }
        preferred
    }

    /// Whether the responses and its call time allow candidate `c` to fill `gap`, even if `c` is in use elsewhere.
    pub fn is_eligible(&self, c: usize, gap: i64) -> bool {
        let candidate = &self.plan.candidates[c];
        candidate.above < gap
            && gap <= candidate.upto
            && self.only_at[c].is_none_or(|only| only == gap)
            && self
                .plan
                .changed
                .get(&gap)
                .is_none_or(|changed| changed.iter().all(|key| candidate.keys.binary_search(key).is_ok()))
            && match candidate.write {
                Write::Op(id) => match self.plan.request(id) {
                    Request::Put(_) => !self.constraints.rules_out(candidate.keys[0], gap, false),
                    Request::Delete(delete) if delete.range_end.is_empty() => {
                        !self.constraints.rules_out(candidate.keys[0], gap, true)
                    }
                    _ => true,
                },
                Write::Expiry { .. } => true,
            }
    }

    pub fn is_available(&self, c: usize, gap: i64) -> bool {
        self.used_at[c].is_none() && self.is_eligible(c, gap)
    }

    pub fn touches(&self, c: usize, keys: &KeySet) -> bool {
        self.plan.candidates[c].keys.iter().any(|key| keys.contains(key))
    }

    pub fn take(&mut self, c: usize, gap: i64) {
        if !self.plan.candidates[c].reusable {
            self.used_at[c] = Some(gap);
            self.used_fingerprint = self.used_fingerprint.wrapping_add(hash_words([self.twins[c] as u64]));
        }
    }

    pub fn release(&mut self, c: usize) {
        if self.used_at[c].take().is_some() {
            self.used_fingerprint = self.used_fingerprint.wrapping_sub(hash_words([self.twins[c] as u64]));
        }
    }
}

/// Computes [`Choices::twins`]. Equal requests have equal effects, so only one of them needs to be tried.
fn twins(plan: &Plan<'_>) -> Vec<usize> {
    let mut first: BTreeMap<(&Request, i64), usize> = BTreeMap::new();
    let twin = |(c, candidate): (usize, &Candidate)| match candidate.write {
        Write::Op(id) => *first.entry((plan.request(id), candidate.upto)).or_insert(c),
        Write::Expiry { .. } => c,
    };
    plan.candidates.iter().enumerate().map(twin).collect()
}

fn writes_of<'h>(
    plan: &Plan<'h>,
    request: &'h Request,
    puts: &mut BTreeSet<(usize, Option<&'h [u8]>)>,
    deletes: &mut KeySet,
) {
    match request {
        Request::Put(put) => {
            let value = Some(put.value.as_slice()).filter(|_| !put.ignore_value);
            puts.insert((plan.keys.id(&put.key), value));
        }
        Request::Delete(delete) => deletes.extend(plan.keys.interval(&delete.key, &delete.range_end)),
        Request::Txn(txn) => {
            txn.operations().for_each(|op| writes_of(plan, op, puts, deletes));
        }
        Request::LeaseRevoke { id } => deletes.extend(plan.keys_of_lease(*id)),
        Request::Range(_) | Request::Compact { .. } | Request::LeaseGrant { .. } => {}
    }
}

/// Whether `request` can leave the state that `fact` shows.
pub(super) fn can_write(plan: &Plan<'_>, request: &Request, fact: &Fact<'_>) -> bool {
    match request {
        Request::Put(put) => {
            put.key == plan.keys.name(fact.key)
                && match fact.shown {
                    Shown::Pair { kv, keys_only } => {
                        (put.ignore_value || keys_only || put.value == kv.value)
                            && (put.ignore_lease || matches_recorded(kv.lease, put.lease))
                    }
                    Shown::Creation(_) | Shown::Put => true,
                }
        }
        Request::Txn(txn) => txn.operations().any(|op| can_write(plan, op, fact)),
        _ => false,
    }
}
