//! Random requests to the core's keyspace, compared with the simulator's reference model.
mod requests;

use bytes::Bytes;
use detcd_core::{
    ClientError, View,
    command::{check, compact},
    query,
    state::State,
    store::Record,
};
use detcd_proto::etcdserverpb::{
    CompactionRequest, InternalRaftRequest, LeaseGrantRequest, RangeRequest, request_op::Request,
    response_op::Response,
};
use detcd_proto::{Message as _, raftpb::Entry};
use detcd_testkit::{
    property::Stage,
    reference::{Model, outcomes, responses},
};
use proptest::{collection::vec as many, prelude::*};
use requests::{LEASES, Op, op};
use responses::{all_of, apply, written};

const MAX_OPS: usize = 12;

/// The core's state and the model, after the same requests.
struct Pair {
    state: State,
    model: Model,
    /// Earlier views, each with a copy of the model from the same time.
    kept: Vec<(View, Model)>,
}

fn same_range(view: &View, model: &Model, request: &RangeRequest) {
    assert_eq!(query::range(view, request), responses::range(model, request), "{request:?}");
}

/// Compares changes, each with its previous pair, with those of the model from a revision on.
fn same_events(events: &[(&Record, Option<&Record>)], model: &Model, from: i64) {
    let rows: Vec<_> = model.rows().filter(|((main, _), _)| *main >= from).collect();
    assert_eq!(events.len(), rows.len(), "changes from {from}: {events:?}");
    for ((record, prev), (revision, row)) in events.iter().zip(rows) {
        assert_eq!(record.revision(), revision);
        assert_eq!(record.key(), &row.pair.key[..]);
        assert_eq!(record.is_tombstone(), row.is_tombstone);
        if !row.is_tombstone {
            assert_eq!(record.to_kv(), row.pair);
        }
        assert_eq!(prev.map(Record::to_kv), responses::prev_kv(model, revision.0, row), "before {record:?}");
    }
}

fn same_changes(view: &View, model: &Model, from: i64) {
    let keyspace = &view.keyspace;
    let changes = Vec::from_iter(keyspace.changes(from).map(|record| (keyspace.prev(&record), record)));
    let events = Vec::from_iter(changes.iter().map(|(prev, record)| (&**record, prev.as_deref())));
    same_events(&events, model, from.max(model.compacted));
}

fn same_everywhere(view: &View, model: &Model) {
    let (keyspace, zero) = (&view.keyspace, Bytes::from_static(&[0]));
    assert_eq!(keyspace.revision(), model.revision);
    assert_eq!(keyspace.compact_revision(), model.compacted);
    assert_eq!(keyspace.len(), model.range(&zero, &zero, model.revision).len());
    for revision in (0..=model.revision + 1).chain([-1]) {
        for range_end in [zero.clone(), "b".into()] {
            let all = RangeRequest { key: zero.clone(), range_end, revision, ..Default::default() };
            same_range(view, model, &all);
            same_range(view, model, &RangeRequest { count_only: true, ..all.clone() });
            same_range(view, model, &RangeRequest { limit: 2, ..all });
        }
        assert_eq!(keyspace.hash_kv(revision), responses::hash_kv(model, revision), "hash at {revision}");
    }
    same_changes(view, model, 0);
    assert!(view.leases.iter().map(|(id, _)| id).eq(model.leases.keys()));
    for (id, lease) in view.leases.iter() {
        assert_eq!(lease.keys().collect::<Vec<_>>(), model.keys_of(*id), "keys of lease {id}");
    }
}

impl Pair {
    fn new() -> Pair {
        let (mut state, mut model) = (State::new(&Stage::config(0, 1)), Model::new(1));
        for id in LEASES {
            assert!(state.leases.grant(id, 10));
            let lease_grant = Some(LeaseGrantRequest { id, ttl: 10 });
            apply(&mut model, &InternalRaftRequest { lease_grant, ..Default::default() });
        }
        Pair { state, model, kept: Vec::new() }
    }

    fn view(&self) -> View {
        self.state.view()
    }

    fn run(&mut self, op: Op) {
        match op {
            Op::Put(request) => self.write(Request::RequestPut(request)),
            Op::Delete(request) => self.write(Request::RequestDeleteRange(request)),
            Op::Txn(request) => {
                let is_legal = written(&request.success).and(written(&request.failure)).is_some();
                let expected = if is_legal { Ok(()) } else { Err(ClientError::DuplicateKey) };
                assert_eq!(check::txn(&request, MAX_OPS), expected, "{request:?}");
                if is_legal {
                    self.write(Request::RequestTxn(request));
                }
            }
            Op::Range(request) => same_range(&self.view(), &self.model, &request),
            Op::Compact(revision) => self.compact(revision),
            Op::CompactRecent(back) => self.compact(self.model.revision - back),
            Op::CompactStep(budget) => _ = self.state.store.compact_step(budget),
            Op::Hash(at) => {
                assert_eq!(self.state.store.keyspace().hash_kv(at), responses::hash_kv(&self.model, at))
            }
            Op::Changes(from) => same_changes(&self.view(), &self.model, from),
            Op::Keep => self.kept.push((self.view(), self.model.clone())),
        }
    }

    /// Compares the response, the events and the new revision.
    fn write(&mut self, request: Request) {
        let expected = responses::write(&self.model, &request);
        if let Request::RequestTxn(txn) = &request
            && check::is_read_only(txn)
        {
            assert_eq!(query::txn(&self.view(), txn).map(Response::ResponseTxn), expected);
        }
        let Pair { state, model, .. } = self;
        let (mut logged, mut changes) = (InternalRaftRequest::default(), Vec::new());
        match request.clone() {
            Request::RequestPut(put) => logged.put = Some(put),
            Request::RequestDeleteRange(delete) => logged.delete_range = Some(delete),
            Request::RequestTxn(txn) => logged.txn = Some(txn),
            Request::RequestRange(_) => unreachable!("a range is no write"),
        }
        let entry = Entry { data: Some(logged.encode_to_vec().into()), ..Entry::default() };
        assert_eq!(state.apply(&entry, &mut changes).outcome, expected.map(outcomes::reply));

        let next = model.revision + 1;
        apply(model, &InternalRaftRequest { txn: Some(all_of(&[request])), ..Default::default() });
        let events: Vec<_> = changes.iter().map(|change| (&change.record, change.prev.as_ref())).collect();
        same_events(&events, model, next);
        assert!(changes.iter().all(|change| change.is_delete() == change.record.is_tombstone()));
        assert_eq!(state.revision(), model.revision);
    }

    fn compact(&mut self, revision: i64) {
        let request = CompactionRequest { revision, physical: false };
        let header = compact::apply(&mut self.state.store, &request).map(|response| response.header);
        assert_eq!(header, responses::compaction(&self.model, revision));
        apply(&mut self.model, &InternalRaftRequest { compaction: Some(request), ..Default::default() });
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn every_response_equals_the_models(ops in many(op(), 1..60)) {
        let mut pair = Pair::new();
        for op in ops {
            pair.run(op);
        }
        same_everywhere(&pair.view(), &pair.model);
        while !pair.state.store.compact_step(3) {}
        prop_assert_eq!(pair.state.store.physical_compact_revision(), pair.model.compacted);
        same_everywhere(&pair.view(), &pair.model);
        let stored = pair.state.store.keyspace().changes(i64::MIN).count();
        prop_assert!(stored <= pair.model.rows().count());
        // A view never changes, whatever was written, compacted and removed since.
        for (view, model) in &pair.kept {
            same_everywhere(view, model);
        }
    }
}
