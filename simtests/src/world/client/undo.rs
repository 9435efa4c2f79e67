//! Runs the engine of `etcdctl undo` as a client, with its writes in the history.
use super::{Client, Ended, Short, ShortOutcome, api};
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_jepsen_like::history::{
    self, Compare, CompareResult, CompareTarget, Outcome, PutRequest, Request, TxnRequest, messages,
};
use detcd_proto::etcdserverpb::{self as pb, compare::TargetUnion, request_op::Request as Op};
use detcd_runtime_sim::Sim;
use detcd_testkit::origin::try_load;
use detcd_undo::{CallError, Options, Pattern, Plan, Policy, Progress, Selection, State};

impl Client {
    pub(super) async fn undo(&mut self, snapshot: &[u8], overwrites: bool) -> Option<()> {
        // The reference model reports a snapshot that cannot be read.
        let view = try_load(snapshot).ok()?.view;
        let old = State::new(view.clone(), view.keyspace.revision());
        let selection = Selection { patterns: vec![Pattern::prefix(b"k")], ..Selection::default() };
        let plan =
            Plan::new(self, &old, &selection, Policy { overwrites, ..Policy::default() }).await.ok()?;
        let options = Options { request_bytes: 8_000, bugs: self.cluster.settings().bugs };
        detcd_undo::apply(self, &plan, options, &mut Progress::default(), |_| {}).await.ok()?;
        self.count("operator: undo completed");
        Some(())
    }
}

fn or_timeout<T>(result: Option<Result<T, ClientError>>) -> Result<T, CallError> {
    result.unwrap_or(Err(ClientError::Timeout)).map_err(|error| CallError(error.message().into_owned()))
}

impl detcd_undo::Cluster for Client {
    async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, CallError> {
        or_timeout(self.ask(async |node: Node<Sim>| node.range(request).await).await)
    }

    async fn txn(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        or_timeout(self.in_storm().map(Ok))?;
        let recorded = of_history(&request);
        assert_eq!(messages::txn(&recorded), request, "the history has the whole request");
        let recorded = Request::Txn(recorded);
        let id = self.recorder.call(self.number, recorded.clone());
        self.note(format_args!("#{id} > m{} {}", self.member + 1, Short(&recorded)));
        let result = or_timeout(self.ask(async |node: Node<Sim>| node.txn(request).await).await);
        let outcome = match &result {
            Ok(response) => Outcome::Ok(messages::txn_response(response.clone())),
            Err(error) => Outcome::from_error(&error.0),
        };
        self.note(format_args!("#{id} < {}", ShortOutcome(&outcome)));
        self.recorder.ret(id, api::with_promise(outcome));
        result
    }

    async fn grant(
        &mut self,
        pb::LeaseGrantRequest { id, ttl }: pb::LeaseGrantRequest,
    ) -> Result<(), CallError> {
        or_timeout(self.in_storm().map(Ok))?;
        or_timeout(match self.perform(Request::LeaseGrant { id, ttl }).await {
            Ended::Answered(Outcome::Ok(_)) => Some(Ok(())),
            Ended::Answered(Outcome::Failed(history::ClientError::Other(text)))
                if text == ClientError::LeaseExist.text() =>
            {
                Some(Err(ClientError::LeaseExist))
            }
            Ended::Answered(_) | Ended::Unreachable => None,
        })
    }

    async fn pause(&mut self) {
        self.move_on().await;
    }
}

/// Converts a transaction for the history. Supports only the fields that an undo uses.
fn of_history(txn: &pb::TxnRequest) -> TxnRequest {
    let compare = |compare: &pb::Compare| {
        let Some(TargetUnion::ModRevision(revision)) = compare.target_union else {
            unreachable!("{compare:?}")
        };
        Compare {
            key: compare.key.to_vec(),
            range_end: Vec::new(),
            target: CompareTarget::ModRevision(revision),
            result: CompareResult::Equal,
        }
    };
    let operation = |operation: &pb::RequestOp| match &operation.request {
        Some(Op::RequestRange(range)) => Request::get(range.key.to_vec()),
        Some(Op::RequestPut(put)) => Request::Put(PutRequest {
            key: put.key.to_vec(),
            value: put.value.to_vec(),
            lease: put.lease,
            ..PutRequest::default()
        }),
        Some(Op::RequestTxn(inner)) => Request::Txn(of_history(inner)),
        other => unreachable!("{other:?}"),
    };
    TxnRequest {
        compares: txn.compare.iter().map(compare).collect(),
        success: txn.success.iter().map(operation).collect(),
        failure: txn.failure.iter().map(operation).collect(),
    }
}
