//! PUT, POST and DELETE on v2 keys, with optimistic concurrency: a write is planned on the latest state, and planned
//! again if its transaction's comparisons fail.
use super::{
    Api, Session,
    deletion::{self, Deletion},
    error::{Error, ErrorKind},
    event::{Event, IndexHeaders},
    form::Parameters,
    node::{self, Action, Node},
    path::Path,
    plan::{Operation, PlanError, WritePlan, WriteRequest, plan},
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
fn operation(method: &Method, parameters: &Parameters) -> Operation {
    let has_comparison = parameters.prev_index > 0 || !parameters.prev_value.is_empty();
    match (method, parameters.prev_exist) {
        (&Method::POST, _) => Operation::CreateInOrder,
        (&Method::DELETE, _) if has_comparison => Operation::CompareAndDelete,
        (&Method::DELETE, _) => Operation::Delete,
        (_, Some(false)) => Operation::Create,
        _ if has_comparison => Operation::CompareAndSwap,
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
        parameters: &Parameters,
    ) -> Result<Response<Body>, Error> {
        let kind = operation(method, parameters);
        let expires_at_nanos = parameters.ttl.map_or(0, node::expiry_from_ttl);
        let mut request = WriteRequest { path, params: parameters, kind, expires_at_nanos, lease: 0 };
        let deadline = Instant::now() + Duration::from_nanos(caller.config().request_timeout().0);
        // Concurrent in-order creates conflict with each other. Serializing them within this member avoids retries.
        let _in_order_guard = match kind {
            Operation::CreateInOrder => {
                let guard = timeout_at(deadline, self.in_order_key_lock.lock()).await;
                Some(guard.map_err(|_| Error::from(ClientError::Timeout))?)
            }
            _ => None,
        };
        let result = self.apply(caller, &mut request, deadline).await;
        self.operation_counts.count_write(kind, result.is_ok());
        // A lease belongs to a single write of a single node, so it is unused once the node is replaced or the write
        // fails.
        let unused_lease = match &result {
            Ok(event) => event.prev.iter().find(|node| !node.is_v3_value).map_or(0, |node| node.lease),
            Err(_) => request.lease,
        };
        if unused_lease != 0 {
            let caller = caller.clone();
            // If the revocation fails, the lease expires later, with no keys attached.
            tokio::spawn(async move { caller.lease_revoke(LeaseRevokeRequest { id: unused_lease }).await });
        }
        let event = result?;
        let mut response = IndexHeaders::new(caller, event.revision)
            .json_response(event.json(parameters.no_value_on_success));
        if event.is_created() {
            *response.status_mut() = StatusCode::CREATED;
        }
        Ok(response)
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
        let mut cleaned_path = None;
        while Instant::now() < deadline {
            let update = caller.latest();
            match plan(&update.view.keyspace, request) {
                Err(PlanError::Refused(error)) if is_fresh => return Err(error),
                Err(PlanError::Refused(_)) => {
                    super::check_read_access(caller, false).await?;
                    is_fresh = true;
                }
                // The descendants are still there after the cleanup: other clients have written keys under a file node.
                Err(PlanError::OrphanedDescendants(path)) if cleaned_path.as_ref() == Some(&path) => {
                    return Err(Error::new(ErrorKind::NotDir, path.text(), update.view.keyspace.revision()));
                }
                Err(PlanError::OrphanedDescendants(path)) => {
                    cleaned_path = Some(path.clone());
                    let expired = Deletion::from_node(&Node { path, ..Node::root() }, Action::Expire);
                    deletion::remove_orphans(&self.root_session(), expired).await?;
                    is_fresh = true;
                }
                Ok(_) if request.lease == 0 && request.params.ttl.is_some() => {
                    let ttl = request.params.ttl.and_then(|ttl| i64::try_from(ttl).ok()).unwrap_or(i64::MAX);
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

fn event(plan: WritePlan, mut response: TxnResponse) -> Event {
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    let is_deletion = plan.deletion().is_some();
    let WritePlan { action, mut node, prev, .. } = plan;
    if !is_deletion {
        node.modified_index = revision;
        node.created_index = if node.created_index == 0 { revision } else { node.created_index };
    }
    let prev = prev.unwrap_or_else(|| match response.responses.pop()?.response? {
        OpResponse::ResponsePut(put) => Node::from_key_value(&put.prev_kv?),
        _ => None,
    });
    Event { action, node, prev, revision }
}
