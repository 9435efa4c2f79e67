//! The core's state and the reference model, after the same entries.
use super::{effects, entries, same};
use detcd_core::{
    ClientError, Config, Reply, SeededBugs,
    meter::{self, Work},
    state::{ApplyBudget, ApplyEvent, ApplyResult, State, revoked_lease},
    store::{Change, Record},
};
use detcd_proto::etcdserverpb::InternalRaftRequest;
use detcd_testkit::{
    property::Stage,
    reference::{Model, outcomes, responses},
};

/// Also returns the work that the core did meanwhile.
pub fn metered<T>(run: impl FnOnce() -> T) -> (T, Work) {
    meter::unmetered(|| (run(), meter::replace(Work::default())))
}

/// Compares addresses. An empty slice is part of nothing: it can point at the start of the next allocation.
pub fn is_part_of(part: &[u8], buffer: &[u8]) -> bool {
    !part.is_empty() && buffer.as_ptr_range().contains(&part.as_ptr())
}

pub struct Pair {
    pub config: Config,
    pub state: State,
    pub model: Model,
    pub index: u64,
    /// The apply budget of one turn.
    pub slice_records: usize,
    /// A restart has lost the hashes of the compactions up to this revision.
    pub forgotten_compaction: i64,
}

impl Pair {
    pub fn new(bugs: SeededBugs, quota_backend_bytes: i64) -> Pair {
        let mut config = Config { bugs, quota_backend_bytes, ..Stage::config(0, 1) };
        config.limits.store.compaction_hashes = 3;
        Pair {
            state: State::new(&config),
            model: Model::new(2),
            config,
            index: 0,
            slice_records: usize::MAX,
            forgotten_compaction: -1,
        }
    }

    /// Like [`Pair::apply`], and also compares the outcome, the event and the metrics. It takes O(rows).
    pub fn submit(&mut self, request: &InternalRaftRequest) -> Result<(), String> {
        let mut outcome = outcomes::outcome(&self.model, self.index + 1, request);
        let mut event = effects::event(&self.model, request, &outcome);
        let mut counters = *self.state.tally;
        outcome.iter().for_each(|reply| effects::count_work(&mut counters, &self.model, request, reply));
        let used = self.state.store.keyspace().bytes_total();
        if outcome.is_ok() && effects::exceeds_quota(request, used, self.config.quota_backend_bytes) {
            event = ApplyEvent::OverQuota { granted_lease: request.lease_grant.map(|grant| grant.id) };
            outcome = Err(ClientError::NoSpace);
        }
        effects::count_outcome(&mut counters, request, &outcome);

        let (result, index) = (self.apply(request)?, self.index);
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        same(
            format_args!("the outcome of entry {index}"),
            (result.request_id, result.outcome),
            (id, outcome),
        )?;
        same(format_args!("the event of entry {index}"), result.event, event)?;
        same(format_args!("the metrics after entry {index}"), *self.state.tally, counters)
    }

    /// Applies a request to both sides, and compares their changes of keys.
    pub fn apply(&mut self, request: &InternalRaftRequest) -> Result<ApplyResult, String> {
        self.index += 1;
        let Pair { state, model, index, .. } = self;
        let (entry, before, mut changes) = (entries::of_request(*index, request), model.revision, Vec::new());
        let data = entry.data.clone().unwrap_or_default();
        same("the lease that an entry revokes", revoked_lease(&data), request.lease_revoke.map(|it| it.id))?;
        let result = loop {
            let budget = &mut ApplyBudget::new(self.slice_records);
            match state.apply_with_budget(&entry, &mut changes, budget, &|_| true) {
                Some(result) => break ApplyResult { outcome: result.outcome.map(Reply::complete), ..result },
                None => same("the revision during an entry", state.revision(), before)?,
            }
        };
        model.apply(&entry).map_err(|error| format!("{error:?}"))?;
        same(
            format_args!("the revision, auth revision and number of changes of entry {index}"),
            (state.revision(), state.auth.revision(), changes.len()),
            (model.revision, model.auth.revision, model.rows_after(before).count()),
        )?;
        for (Change { record, prev }, (revision, row)) in changes.iter().zip(model.rows_after(before)) {
            let value = record.unverified_value();
            ensure!(
                !is_part_of(value, &data) || value.len() >= data.len() / 2,
                "a value of {} bytes pins an entry of {} bytes",
                value.len(),
                data.len()
            );
            let pair = (!record.is_tombstone()).then(|| record.to_kv());
            same(
                format_args!("a change of entry {index}"),
                (record.revision(), record.key(), pair.as_ref(), prev.as_ref().map(Record::to_kv)),
                (
                    revision,
                    &row.pair.key[..],
                    (!row.is_tombstone).then_some(&row.pair),
                    responses::prev_kv(model, revision.0, row),
                ),
            )?;
        }
        Ok(result)
    }
}
