//! The replay: applies the write of each revision in turn, and checks every response at its revision. A revision
//! without a known write is a gap, which a write of unknown outcome must fill. Only at gaps does the checker guess, and
//! possibly backtrack.
//!
//! If a response contradicts the model, its keys show which guesses can be at fault. A guess is not revised if it
//! neither touches those keys nor displaces a candidate that does (conflict-directed backjumping). Failed situations
//! (revision, contents, candidates in use) are memoized and not tried again.

use std::collections::BTreeMap;

use super::{
    choices::Choices,
    constraints::{Fact, Shown},
    execute::{self, Mismatch, apply, attached, check_range},
    explain::{self, Impossible},
    keys::KeySet,
    plan::{Plan, Write},
    store::{Mark, Store},
};
use crate::{
    check::ViolationKind,
    history::{KeyValue, OpId, Operation, Request, Response},
};

/// The restart policy. A restart undoes recent choices and reshuffles the candidates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restarts {
    /// The number of states without progress before the first restart. It doubles with each consecutive restart.
    pub patience: u64,
    /// The number of choices that the first restart undoes. It doubles with each consecutive restart.
    pub choices_back: usize,
}

impl Default for Restarts {
    fn default() -> Self {
        Self { patience: 500, choices_back: 16 }
    }
}

/// The search returns to the default candidate order after this many revisions without a restart.
const EASY_REVISIONS: i64 = 64;

/// The maximum number of failed situations that the search remembers.
const REMEMBERED_MAX: usize = 200_000;

pub(super) enum SearchResult {
    /// An order of writes explains the history.
    Explained,
    Impossible(Box<Impossible>),
    OutOfBudget {
        revision: i64,
    },
}

/// A gap, and the candidates tried there.
struct Frame {
    gap: i64,
    mark: Mark,
    /// Candidates to try first; if `is_closed`, the only ones.
    preferred: Vec<usize>,
    is_closed: bool,
    next: usize,
    /// The candidates tried, by [`Choices::twins`].
    tried: Vec<usize>,
    chosen: Option<usize>,
    has_fitted: bool,
    /// The keys whose earlier writes made every candidate so far fail.
    conflict: KeySet,
    /// The keys of conflicts that the chosen candidate did not touch. An alternative can help only if it touches each
    /// set.
    must_touch: Vec<KeySet>,
}

pub(super) struct Search<'p, 'h> {
    plan: &'p Plan<'h>,
    choices: Choices<'p, 'h>,
    store: Store<'h>,
    /// The candidate index of each acknowledged revoke.
    revokes: BTreeMap<OpId, usize>,
    frames: Vec<Frame>,
    failed: BTreeMap<(i64, u128, u128), KeySet>,
    can_remember: bool,
    deepest: Option<Impossible>,
    /// The number of grants of each lease, answered or not.
    grants: BTreeMap<i64, u64>,
    /// The total number of restarts, which seeds the shuffle. A history that is hard in one order is often easy in
    /// another.
    attempt: u64,
    restarts: Restarts,
    /// The number of restarts since the search last reached a new revision.
    stuck: u32,
    /// The number of restarts since the default order was last in use (see [`EASY_REVISIONS`]). `hard_at` is the
    /// revision reached at the latest restart.
    spread: u32,
    hard_at: i64,
    /// The newest revision ever reached, and the effort until then.
    reached: i64,
    reached_after: u64,
    out_of_budget: bool,
    /// The work that counts against the budget: `states`, and a fraction of the candidates that were skipped.
    effort: u64,
    effort_max: u64,
    pub states: u64,
    pub backtracks: u64,
}

impl<'p, 'h> Search<'p, 'h> {
    pub fn new(plan: &'p Plan<'h>, initial: &'h [KeyValue], budget: u64, restarts: Restarts) -> Self {
        let store = Store::new(&plan.keys, plan.origin, initial);
        let mut search = Self {
            plan,
            choices: Choices::new(plan),
            store,
            revokes: BTreeMap::new(),
            frames: Vec::new(),
            failed: BTreeMap::new(),
            can_remember: !plan.ops.iter().any(|op| reads_the_past(&op.request)),
            deepest: None,
            grants: BTreeMap::new(),
            attempt: 0,
            restarts,
            stuck: 0,
            spread: 0,
            hard_at: plan.origin,
            reached: plan.origin,
            reached_after: 0,
            out_of_budget: false,
            effort: 0,
            effort_max: budget.saturating_add(plan.writes.len() as u64),
            states: 0,
            backtracks: 0,
        };
        for lease in plan.ops.iter().filter_map(granted) {
            *search.grants.entry(lease).or_default() += 1;
        }
        for (c, candidate) in plan.candidates.iter().enumerate() {
            match candidate.write {
                Write::Op(id) if plan.ops[id].response().is_some() => {
                    search.revokes.insert(id, c);
                }
                _ => {}
            }
        }
        search
    }

    pub fn run(&mut self) -> SearchResult {
        let mut step = self.observe();
        loop {
            match step {
                Ok(()) if self.store.revision() == self.plan.last => {
                    return SearchResult::Explained;
                }
                Ok(()) if self.effort >= self.effort_max => {
                    return SearchResult::OutOfBudget { revision: self.store.revision() };
                }
                Ok(()) if self.is_stuck() => {
                    self.step_back();
                    step = self.observe();
                }
                Ok(()) => step = self.advance(),
                Err(conflict) => {
                    if !self.backtrack(conflict) {
                        if self.out_of_budget {
                            return SearchResult::OutOfBudget { revision: self.store.revision() };
                        }
                        let impossible = self.deepest.take().expect("a failed replay has failed somewhere");
                        return SearchResult::Impossible(Box::new(impossible));
                    }
                    step = self.observe();
                }
            }
        }
    }

    /// Records progress, and returns whether a restart is due.
    fn is_stuck(&mut self) -> bool {
        if self.store.revision() > self.reached {
            self.reached = self.store.revision();
            self.reached_after = self.effort;
            self.stuck = 0;
            if self.spread > 0 && self.reached > self.hard_at + EASY_REVISIONS {
                self.spread = 0;
                self.reorder();
            }
        }
        self.effort - self.reached_after >= self.restarts.patience << self.stuck.min(32)
    }

    /// Restarts: undoes the newest choices and reshuffles the candidates. Both the number of undone choices and the
    /// interval between restarts grow, so the search is eventually exhaustive.
    fn step_back(&mut self) {
        let keep = self.frames.len().saturating_sub(self.restarts.choices_back << self.stuck.min(32));
        while self.frames.len() > keep {
            let frame = self.frames.pop().expect("there are more than are kept");
            if let Some(c) = frame.chosen {
                self.choices.release(c);
            }
            self.store.rollback(frame.mark);
        }
        self.stuck += 1;
        self.attempt += 1;
        self.spread += 1;
        self.hard_at = self.reached;
        self.reached_after = self.effort;
        self.reorder();
    }

    fn reorder(&mut self) {
        // The candidates have moved in `order`, so every remaining frame starts again.
        self.frames.iter_mut().for_each(|frame| frame.next = 0);
        self.choices.shuffle(self.attempt, self.spread);
    }

    /// The obstacle at the highest revision that the search has reached.
    pub fn hardest(&self) -> Option<&str> {
        self.deepest.as_ref().map(|deepest| deepest.violation.text.as_str())
    }

    /// The number of gaps filled by operations of clients, and by expiries.
    pub fn placed(&self) -> (u64, u64) {
        let filled = |frame: &Frame| frame.chosen.map(|c| self.plan.candidates[c].write);
        let expiries =
            self.frames.iter().filter(|frame| matches!(filled(frame), Some(Write::Expiry { .. }))).count();
        ((self.frames.len() - expiries) as u64, expiries as u64)
    }

    /// Whether the write at `revision`, or at least its effect on `key`, is certain.
    pub fn is_certain(&self, revision: i64, key: Option<usize>) -> bool {
        let is_shown = |fact: &Fact<'_>| Some(fact.key) == key && matches!(fact.shown, Shown::Pair { .. });
        !self.plan.is_gap(revision) || self.choices.constraints.facts(revision).iter().any(is_shown)
    }

    pub fn store(&self) -> &Store<'h> {
        &self.store
    }

    fn advance(&mut self) -> Result<(), KeySet> {
        let revision = self.store.revision() + 1;
        let Some(&write) = self.plan.writes.get(&revision) else {
            self.open(revision)?;
            self.choose()?;
            return self.observe();
        };
        self.count_state();
        let mark = self.store.mark();
        let (op, result) = match write {
            Write::Op(id) => {
                let response = self.plan.ops[id].response();
                (
                    Some(id),
                    apply(&mut self.store, &self.plan.keys, self.plan.request(id), response).map(|_| ()),
                )
            }
            Write::Expiry { lease } => {
                let expired = execute::expire(&mut self.store, lease);
                let keys = self.plan.keys_of_lease(lease).collect();
                let text = format!(
                    "lease {lease} is said to have taken keys with it at revision {revision}, and it has none"
                );
                (None, if expired { Ok(()) } else { Err(Mismatch { text, keys }) })
            }
        };
        if let Err(mismatch) = result {
            return Err(self.impossible(ViolationKind::WriteMismatch, revision, op, mismatch));
        }
        assert_eq!(
            self.store.revision(),
            revision,
            "a write that is known to have changed something did not"
        );
        if let Some(mismatch) = self.changed_keys_mismatch(revision, mark) {
            return Err(self.impossible(ViolationKind::WriteMismatch, revision, op, mismatch));
        }
        self.observe()
    }

    /// Compares the keys written since `mark` with those that are known to have changed at `revision`.
    fn changed_keys_mismatch(&self, revision: i64, mark: Mark) -> Option<Mismatch> {
        let changed = self.plan.changed.get(&revision)?;
        let written = self.store.written_since(mark);
        // Most writes change one key.
        if written == changed {
            return None;
        }
        let mut written = written.to_vec();
        written.sort_unstable();
        written.dedup();
        if written == *changed {
            return None;
        }
        let names = |keys: &[usize]| explain::names(&self.plan.keys, keys);
        let text = format!("it changes {}, and what changed was {}", names(&written), names(changed));
        Some(Mismatch::new(text, written.into_iter().chain(changed.iter().copied())))
    }

    /// Compares the responses that show the store's newest revision.
    fn observe(&mut self) -> Result<(), KeySet> {
        let at = self.store.revision();
        let plan = self.plan;
        for &(_, id) in plan.observations_at(at) {
            let (kind, result) = match (plan.request(id), plan.ops[id].response()) {
                (Request::Range(request), Some(Response::Range(response))) => {
                    (ViolationKind::ReadMismatch, check_range(&self.store, &plan.keys, at, request, response))
                }
                (Request::LeaseRevoke { id: lease }, _) => {
                    (ViolationKind::WriteMismatch, self.check_revoke(id, *lease))
                }
                (request, response) => {
                    let kind = if matches!(request, Request::Txn(_)) {
                        ViolationKind::ReadMismatch
                    } else {
                        ViolationKind::WriteMismatch
                    };
                    (kind, self.check_unchanged(request, response))
                }
            };
            if let Err(mismatch) = result {
                return Err(self.impossible(kind, at, Some(id), mismatch));
            }
        }
        Ok(())
    }

    /// Checks a write whose response says that it changed nothing.
    fn check_unchanged(
        &mut self,
        request: &'h Request,
        response: Option<&'h Response>,
    ) -> Result<(), Mismatch> {
        let mark = self.store.mark();
        let result = apply(&mut self.store, &self.plan.keys, request, response);
        let written: KeySet = self.store.written_since(mark).iter().copied().collect();
        self.store.rollback(mark);
        if result? {
            let text = "its answer says that it changed nothing, and it would have".into();
            return Err(Mismatch { text, keys: written });
        }
        Ok(())
    }

    /// Checks that no key of a revoked lease is left.
    fn check_revoke(&self, id: OpId, lease: i64) -> Result<(), Mismatch> {
        let c = self.revokes[&id];
        let keys = attached(&self.store, lease);
        let granted_again = self.grants.get(&lease).is_some_and(|&grants| grants > 1);
        if self.choices.used_at[c].is_some() || keys.is_empty() || granted_again {
            return Ok(());
        }
        let text = format!(
            "it revoked lease {lease}, and its revision still has {}",
            explain::names(&self.plan.keys, &keys)
        );
        Err(Mismatch { text, keys: self.plan.candidates[c].keys.iter().copied().collect() })
    }

    /// Pushes a frame for `gap`. Fails with the memoized conflict if this situation has failed before.
    fn open(&mut self, gap: i64) -> Result<(), KeySet> {
        if let Some(conflict) = self.failed.get(&self.situation(gap)) {
            return Err(conflict.clone());
        }
        let facts = self.choices.constraints.facts(gap);
        let preferred = if !facts.is_empty() {
            self.choices.matching(gap, facts)
        } else if self.spread.is_multiple_of(2) {
            self.choices.required(&self.store, gap)
        } else {
            // Placing a required write too early can mislead the search, so every second restart prefers no candidate.
            Vec::new()
        };
        self.frames.push(Frame {
            gap,
            mark: self.store.mark(),
            preferred,
            is_closed: !facts.is_empty(),
            next: 0,
            tried: Vec::new(),
            chosen: None,
            has_fitted: false,
            conflict: KeySet::new(),
            must_touch: Vec::new(),
        });
        Ok(())
    }

    fn situation(&self, gap: i64) -> (i64, u128, u128) {
        (gap, self.store.fingerprint(), self.choices.used_fingerprint)
    }

    /// Fills the newest gap with the next candidate that fits. If none is left, pops the frame and returns the
    /// conflict.
    fn choose(&mut self) -> Result<(), KeySet> {
        while let Some(c) = self.next_alternative() {
            self.count_state();
            let fits = self.fits(c);
            let frame = self.frames.last_mut().expect("a choice belongs to a frame");
            if fits {
                frame.has_fitted = true;
                frame.chosen = Some(c);
                self.choices.take(c, self.store.revision());
                return Ok(());
            }
            self.store.rollback(frame.mark);
            frame.conflict.extend(self.plan.candidates[c].keys.iter().copied());
            if self.effort >= self.effort_max {
                // The search is no longer exhaustive, so a conflict does not prove a violation.
                self.out_of_budget = true;
                break;
            }
        }
        self.close()
    }

    fn close(&mut self) -> Result<(), KeySet> {
        let frame = self.frames.pop().expect("a choice belongs to a frame");
        let mut conflict = frame.conflict;
        let used = |c: &usize| {
            self.choices.used_at[*c].is_some()
                && self.choices.is_eligible(*c, frame.gap)
                && frame.must_touch.iter().all(|keys| self.choices.touches(*c, keys))
        };
        let choice = if frame.is_closed { &frame.preferred } else { &self.choices.order };
        for c in choice.iter().copied().filter(used) {
            conflict.extend(self.plan.candidates[c].keys.iter().copied());
        }
        if !frame.has_fitted && self.is_deeper(frame.gap) {
            self.deepest = Some(explain::gap(
                self.plan,
                &self.store,
                &self.choices.constraints,
                frame.gap,
                &self.choices.used_at,
            ));
        }
        if self.can_remember && self.failed.len() < REMEMBERED_MAX {
            self.failed.insert(self.situation(frame.gap), conflict.clone());
        }
        Err(conflict)
    }

    /// Undoes choices until a gap has another candidate that fits. Returns false if no gap has.
    fn backtrack(&mut self, mut conflict: KeySet) -> bool {
        while let Some(c) = self.frames.last().and_then(|frame| frame.chosen) {
            self.backtracks += 1;
            self.choices.release(c);
            let touches = self.choices.touches(c, &conflict);
            let frame = self.frames.last_mut().expect("the frame of the choice is there");
            frame.chosen = None;
            frame.conflict.extend(&conflict);
            if touches {
                frame.conflict.extend(self.plan.candidates[c].keys.iter().copied());
            } else {
                frame.must_touch.push(conflict);
            }
            self.store.rollback(frame.mark);
            match self.choose() {
                Ok(()) => return true,
                Err(wider) => conflict = wider,
            }
        }
        false
    }

    fn next_alternative(&mut self) -> Option<usize> {
        let frame = self.frames.last()?;
        let (gap, start) = (frame.gap, frame.next);
        let preferred = frame.preferred.len();
        let rest = match frame.is_closed {
            true => 0..0,
            false => start.max(preferred + self.choices.first_for(gap))..preferred + self.choices.order.len(),
        };
        let mut looked_at = 0_usize;
        let found = (start..preferred).chain(rest).find(|&n| {
            looked_at += 1;
            let c = if n < preferred { frame.preferred[n] } else { self.choices.order[n - preferred] };
            self.choices.is_available(c, gap)
                && !frame.tried.contains(&self.choices.twins[c])
                && (n < preferred || !frame.preferred.contains(&c))
                && frame.must_touch.iter().all(|keys| self.choices.touches(c, keys))
        });
        const LOOKED_AT_PER_STATE: usize = 64;
        self.effort += (looked_at / LOOKED_AT_PER_STATE) as u64;
        let frame = self.frames.last_mut()?;
        frame.next = found.map_or(usize::MAX, |n| n + 1);
        let n = found?;
        let c = if n < preferred { frame.preferred[n] } else { self.choices.order[n - preferred] };
        frame.tried.push(self.choices.twins[c]);
        Some(c)
    }

    /// Executes `c` at the newest gap. Returns whether it wrote anything, and all responses allow it.
    fn fits(&mut self, c: usize) -> bool {
        let mark = self.store.mark();
        let wrote = match self.plan.candidates[c].write {
            Write::Op(id) => {
                apply(&mut self.store, &self.plan.keys, self.plan.request(id), None).unwrap_or(false)
            }
            Write::Expiry { lease } => execute::expire(&mut self.store, lease),
        };
        if !wrote {
            return false;
        }
        let gap = self.store.revision();
        if self.changed_keys_mismatch(gap, mark).is_some() {
            return false;
        }
        let told = self.choices.constraints.facts(gap).iter().all(|fact| {
            self.store.live(fact.key).is_some_and(|version| match fact.shown {
                Shown::Pair { kv, keys_only } => execute::same(kv, version, keys_only).is_ok(),
                Shown::Creation(_) => version.create == gap,
                Shown::Put => version.revision == gap,
            })
        });
        told && self
            .store
            .written_since(mark)
            .iter()
            .all(|&key| self.choices.constraints.allows(self.plan, key, gap, self.store.live(key)))
    }

    fn count_state(&mut self) {
        self.states += 1;
        self.effort += 1;
    }

    fn is_deeper(&self, revision: i64) -> bool {
        self.deepest.as_ref().is_none_or(|deepest| deepest.revision < revision)
    }

    /// Keeps the mismatch for the verdict if none was found at a later revision. Returns the keys that cause it.
    fn impossible(
        &mut self,
        kind: ViolationKind,
        revision: i64,
        op: Option<OpId>,
        mismatch: Mismatch,
    ) -> KeySet {
        if self.is_deeper(revision) {
            let used_at = &self.choices.used_at;
            self.deepest =
                Some(explain::mismatch(self.plan, &self.store, kind, revision, op, &mismatch, used_at));
        }
        mismatch.keys
    }
}

/// The lease that an operation grants, if its id is known.
fn granted(op: &Operation) -> Option<i64> {
    match (&op.request, op.response()) {
        (Request::LeaseGrant { .. }, Some(Response::LeaseGrant { id, .. })) => Some(*id),
        (Request::LeaseGrant { id, .. }, _) => Some(*id).filter(|&id| id != 0),
        _ => None,
    }
}

/// Whether a transaction reads an old revision. If so, the current contents do not identify a situation, and failures
/// cannot be memoized.
fn reads_the_past(request: &Request) -> bool {
    match request {
        Request::Txn(txn) => txn.operations().any(|op| match op {
            Request::Range(range) => range.revision > 0,
            inner => reads_the_past(inner),
        }),
        _ => false,
    }
}
