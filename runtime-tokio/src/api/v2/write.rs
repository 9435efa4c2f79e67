//! PUT, POST and DELETE on v2 keys, with optimistic concurrency: a write is planned on the latest state, and planned
//! again if its transaction's comparisons fail.
use super::{
    Api, Session,
    deletion::{self, Deletion},
    error::{Error, Kind},
    event::{Event, IndexHeaders},
    form::Parameters,
    node::{self, Action, Node},
    path::Path,
    plan::{Operation, Plan, PlanError, WriteRequest, plan},
};
use detcd_core::{ClientError, Code};
use detcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, TxnResponse, response_op::Response as OpResponse,
};
use http::{Method, Response, StatusCode};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;

/// The operation that etcd chooses for this method and these parameters.
fn operation(method: &Method, given: &Parameters) -> Operation {
    let compares = given.prev_index > 0 || !given.prev_value.is_empty();
    match (method, given.prev_exist) {
        (&Method::POST, _) => Operation::CreateInOrder,
        (&Method::DELETE, _) if compares => Operation::CompareAndDelete,
        (&Method::DELETE, _) => Operation::Delete,
        (_, Some(false)) => Operation::Create,
        _ if compares => Operation::CompareAndSwap,
        (_, Some(true)) => Operation::Update,
        (_, None) => Operation::Set,
    }
}

impl Api {
    /// Serves a v2 write. `caller` is the session of a user who may read the tree.
    pub async fn write(
        &self,
        caller: &Session,
        method: &Method,
        path: &Path,
        given: &Parameters,
    ) -> Result<Response<Body>, Error> {
        let kind = operation(method, given);
        let expires = given.ttl.map_or(0, node::expiry);
        let mut request = WriteRequest { path, given, kind, expires, lease: 0 };
        let deadline = Instant::now() + Duration::from_nanos(caller.config().request_timeout().0);
        // Concurrent in-order creates conflict with each other. Serializing them within this member avoids retries.
        let _turn = match kind {
            Operation::CreateInOrder => {
                let turn = timeout_at(deadline, self.in_order.lock()).await;
                Some(turn.map_err(|_| Error::from(ClientError::Timeout))?)
            }
            _ => None,
        };
        let written = self.apply(caller, &mut request, deadline).await;
        self.counts.count(kind, written.is_ok());
        // A lease belongs to a single write of a single node, so it is unused once the node is replaced or the write
        // fails.
        let unused = match &written {
            Ok(event) => event.prev.iter().find(|node| !node.is_foreign).map_or(0, |node| node.lease),
            Err(_) => request.lease,
        };
        if unused != 0 {
            let caller = caller.clone();
            // If the revocation fails, the lease expires later, with no keys attached.
            tokio::spawn(async move { caller.lease_revoke(LeaseRevokeRequest { id: unused }).await });
        }
        let event = written?;
        let mut answer =
            IndexHeaders::of(caller, event.revision).answer(event.json(given.no_value_on_success));
        if event.is_created() {
            *answer.status_mut() = StatusCode::CREATED;
        }
        Ok(answer)
    }

    async fn apply(
        &self,
        caller: &Session,
        request: &mut WriteRequest<'_>,
        deadline: Instant,
    ) -> Result<Event, Error> {
        // Planning on a stale state is safe because the transaction validates it. Errors are not validated, so they
        // must come from a fresh state.
        let mut is_fresh = false;
        let mut emptied = None;
        while Instant::now() < deadline {
            let update = caller.latest();
            match plan(&update.view.keyspace, request) {
                Err(PlanError::Refused(error)) if is_fresh => return Err(error),
                Err(PlanError::Refused(_)) => {
                    super::read_tree(caller, false).await?;
                    is_fresh = true;
                }
                // The descendants are still there after the cleanup: other clients have written keys under a file node.
                Err(PlanError::Remnants(path)) if emptied.as_ref() == Some(&path) => {
                    return Err(Error::new(Kind::NotDir, path.text(), update.view.keyspace.revision()));
                }
                Err(PlanError::Remnants(path)) => {
                    emptied = Some(path.clone());
                    let expired = Deletion::of(&Node { path, ..Node::root() }, Action::Expire);
                    deletion::remove_remnants(&self.root(), expired).await?;
                    is_fresh = true;
                }
                Ok(_) if request.lease == 0 && request.given.ttl.is_some() => {
                    let ttl = request.given.ttl.and_then(|ttl| i64::try_from(ttl).ok()).unwrap_or(i64::MAX);
                    let grant = LeaseGrantRequest { id: 0, ttl: ttl.max(1) };
                    request.lease = caller.lease_grant(grant).await?.id;
                }
                Ok(plan) => {
                    let response = match plan.deletion() {
                        Some(deletion) => deletion::commit(caller, plan.txn(), &deletion).await,
                        None => caller.txn(plan.txn()).await,
                    };
                    if response.as_ref().is_err_and(|error| error.code() == Code::Unavailable) {
                        // The write may still be applied, so its lease must not be revoked.
                        request.lease = 0;
                    }
                    let response = response?;
                    if response.succeeded {
                        return Ok(event(plan, response));
                    }
                    // This member applied the failed transaction after the request arrived, so its state is now fresh.
                    is_fresh = true;
                }
            }
        }
        Err(ClientError::Timeout.into())
    }
}

fn event(plan: Plan, mut response: TxnResponse) -> Event {
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    let is_deletion = plan.deletion().is_some();
    let Plan { action, mut node, prev, .. } = plan;
    if !is_deletion {
        node.modified = revision;
        node.created = if node.created == 0 { revision } else { node.created };
    }
    let prev = prev.unwrap_or_else(|| match response.responses.pop()?.response? {
        OpResponse::ResponsePut(put) => Node::of_pair(&put.prev_kv?),
        _ => None,
    });
    Event { action, node, prev, revision }
}
