//! Collects what the responses of a history show: the state of keys at revisions, and the writes behind gaps.
use super::{Constraints, Fact, Seen, Shown, Sighting};
use crate::{
    check::etcd::{plan::Plan, shape::has_written},
    history::{
        KeyValue, OpId, RangeRequest, RangeResponse, Request, Response, TxnRequest, TxnResponse,
        matches_recorded,
    },
};

impl<'h> Constraints<'h> {
    pub(super) fn note_facts(
        &mut self,
        plan: &Plan<'h>,
        by: OpId,
        request: &'h Request,
        response: &'h Response,
    ) {
        match (request, response) {
            (Request::Range(request), Response::Range(response)) => {
                response.kvs.iter().for_each(|kv| self.note_kv(plan, by, kv, request.keys_only));
            }
            (_, Response::Put(response)) => {
                response.prev_kv.iter().for_each(|kv| self.note_kv(plan, by, kv, false));
            }
            (_, Response::Delete(response)) => {
                response.prev_kvs.iter().for_each(|kv| self.note_kv(plan, by, kv, false));
            }
            (Request::Txn(request), Response::Txn(response)) => {
                for (request, response) in branch(request, response) {
                    self.note_facts(plan, by, request, response);
                }
            }
            _ => {}
        }
    }

    fn note_kv(&mut self, plan: &Plan<'h>, by: OpId, kv: &'h KeyValue, keys_only: bool) {
        let key = plan.keys.id(&kv.key);
        self.note_fact(plan, kv.mod_revision, Fact { key, shown: Shown::Pair { kv, keys_only }, by });
        if !matches_recorded(kv.create_revision, kv.mod_revision) {
            self.note_fact(plan, kv.create_revision, Fact { key, shown: Shown::Creation(kv), by });
        }
    }

    fn note_fact(&mut self, plan: &Plan<'h>, revision: i64, fact: Fact<'h>) {
        if !plan.is_gap(revision) {
            return;
        }
        let facts = self.facts.entry(revision).or_default();
        let is_known = facts.iter().any(|known| {
            known.key == fact.key
                && match (known.shown, fact.shown) {
                    (Shown::Creation(_), Shown::Creation(_)) | (_, Shown::Put) => true,
                    (known, fact) => known == fact,
                }
        });
        if !is_known {
            facts.push(fact);
        }
    }

    /// Records the effects of a write whose revision is known.
    pub(super) fn note_effects(
        &mut self,
        plan: &Plan<'h>,
        revision: i64,
        request: &'h Request,
        response: &'h Response,
    ) {
        match (request, response) {
            (Request::Put(put), Response::Put(_)) => {
                if let Some(of_key) = self.keys.get_mut(&plan.keys.id(&put.key)) {
                    of_key.puts.push(revision);
                }
            }
            (Request::Delete(delete), Response::Delete(_)) => {
                for key in plan.keys.interval(&delete.key, &delete.range_end) {
                    self.may_delete(key, revision);
                }
            }
            (Request::Txn(request), Response::Txn(response)) => {
                for (request, response) in branch(request, response) {
                    self.note_effects(plan, revision, request, response);
                }
            }
            _ => {}
        }
    }

    pub(super) fn may_delete(&mut self, key: usize, revision: i64) {
        if let Some(of_key) = self.keys.get_mut(&key) {
            of_key.deletes.push(revision);
        }
    }

    /// Records the state at revision `at`, as the response shows it. Returns whether the request left that state
    /// unchanged.
    pub(super) fn note_sightings(
        &mut self,
        plan: &Plan<'h>,
        by: OpId,
        at: i64,
        request: &'h Request,
        response: &'h Response,
    ) -> bool {
        match (request, response) {
            (Request::Range(request), Response::Range(response)) => {
                self.saw_interval(plan, at, (&request.key, &request.range_end), request, response);
            }
            (Request::Put(put), Response::Put(response)) if put.prev_kv => {
                let seen = response.prev_kv.as_ref().map_or(Seen::Absent, Seen::pair);
                self.saw(plan, plan.keys.id(&put.key), at, seen);
            }
            (Request::Delete(delete), Response::Delete(response)) => {
                let told = (response.deleted == 0 || delete.prev_kv).then_some(response.prev_kvs.as_slice());
                self.saw_listed(plan, at, (&delete.key, &delete.range_end), told, response.deleted);
            }
            (Request::Txn(request), Response::Txn(response)) => {
                self.note_compares(plan, by, at, request, response.succeeded);
                return branch(request, response).all(|(request, response)| {
                    let is_of_old = matches!(request, Request::Range(range) if range.revision > 0);
                    is_of_old || self.note_sightings(plan, by, at, request, response)
                });
            }
            _ => {}
        }
        !has_written(response)
    }

    pub(super) fn note_compares(
        &mut self,
        plan: &Plan<'h>,
        by: OpId,
        at: i64,
        request: &'h TxnRequest,
        succeeded: bool,
    ) {
        // If a conjunction of several comparisons fails, nothing follows about any single comparison.
        if !succeeded && request.compares.len() != 1 {
            return;
        }
        for compare in request.compares.iter().filter(|compare| compare.range_end.is_empty()) {
            let Some(seen) = Seen::compared(compare, succeeded) else { continue };
            let key = plan.keys.id(&compare.key);
            self.saw(plan, key, at, seen);
            if let Seen::Present { modified, create, .. } = seen {
                for revision in [modified, create].into_iter().flatten() {
                    self.note_fact(plan, revision, Fact { key, shown: Shown::Put, by });
                }
            }
        }
    }

    fn saw_interval(
        &mut self,
        plan: &Plan<'h>,
        at: i64,
        interval: (&[u8], &[u8]),
        request: &RangeRequest,
        response: &RangeResponse,
    ) {
        if !request.is_natural() && !request.count_only {
            for kv in &response.kvs {
                self.saw(plan, plan.keys.id(&kv.key), at, Seen::pair(kv));
            }
            return;
        }
        if !response.more {
            let told = (!request.count_only || response.count == 0).then_some(response.kvs.as_slice());
            return self.saw_listed(plan, at, interval, told, response.count);
        }
        let mut kvs = response.kvs.iter().peekable();
        for key in plan.keys.interval(interval.0, interval.1) {
            // The keys after the limit are unknown.
            if kvs.peek().is_none() {
                return;
            }
            let kv = kvs.next_if(|kv| kv.key == plan.keys.name(key));
            self.saw(plan, key, at, kv.map_or(Seen::Absent, Seen::pair));
        }
    }

    /// Records all pairs of an interval, or only their number.
    fn saw_listed(
        &mut self,
        plan: &Plan<'h>,
        at: i64,
        (key, range_end): (&[u8], &[u8]),
        told: Option<&[KeyValue]>,
        count: i64,
    ) {
        let interval = plan.keys.interval(key, range_end);
        match told {
            Some(kvs) => {
                let mut kvs = kvs.iter().peekable();
                for key in interval {
                    let kv = kvs.next_if(|kv| kv.key == plan.keys.name(key));
                    self.saw(plan, key, at, kv.map_or(Seen::Absent, Seen::pair));
                }
            }
            None if count == 1 && interval.len() == 1 => self.saw(plan, interval.start, at, Seen::PRESENT),
            None => {}
        }
    }

    fn saw(&mut self, plan: &Plan<'h>, key: usize, at: i64, seen: Seen) {
        let Some(of_key) = self.keys.get_mut(&key) else { return };
        if let Some(last) = of_key.sightings.last_mut()
            && last.at <= at
            && last.seen == seen
        {
            if seen != Seen::Absent && seen.is_complete() {
                // The key has this version in between, too: one sighting at the end is enough.
                last.at = at;
                return;
            }
            if plan.gaps_between(last.at + 1, at) == 0 && seen.is_complete() {
                return;
            }
        }
        of_key.sightings.push(Sighting { at, seen });
    }
}

/// The operations of the branch that ran, with their responses.
fn branch<'h>(
    request: &'h TxnRequest,
    response: &'h TxnResponse,
) -> impl Iterator<Item = (&'h Request, &'h Response)> {
    request.branch(response.succeeded).iter().zip(&response.responses)
}
