//! The Lease service. Grants and revocations go through the log. Only the leader tracks the remaining TTLs, so renewals
//! and TimeToLive are forwarded to it.
use super::expect_reply;
use crate::{CallFailed, Net, Node, PeerCall, PeerResponse, Runtime, sync::leadership::Leadership};
use bytes::Bytes;
use detcd_core::{ClientError, Input, Reply, quota};
use detcd_proto::{
    etcdserverpb::{
        InternalRaftRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse,
        LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
        LeaseTimeToLiveResponse,
    },
    leasepb::LeaseInternalRequest,
};
use std::{convert::Infallible, iter::once};

impl<R: Runtime> Node<R> {
    pub async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse, ClientError> {
        self.require_non_learner()?;
        self.check_quota(quota::LEASE_GRANT_COST).await?;
        self.require_authenticated().await?;
        let request = InternalRaftRequest { lease_grant: Some(request), ..Default::default() };
        // Not simulated: a grant that fails after the checks above.
        let response: LeaseGrantResponse = expect_reply!(self.write(request).await, LeaseGrant)?;
        self.caller.call().iter().for_each(|call| call.own_lease(response.id));
        Ok(response)
    }

    pub async fn lease_revoke(
        &self,
        request: LeaseRevokeRequest,
    ) -> Result<LeaseRevokeResponse, ClientError> {
        self.require_non_learner()?;
        self.require_authenticated().await?;
        let request = InternalRaftRequest { lease_revoke: Some(request), ..Default::default() };
        expect_reply!(self.write(request).await, LeaseRevoke)
    }

    /// Authorizes a renewal, and returns its response with the TTL unset. The header is taken before the renewal, so
    /// that no client sees a successful renewal at a revision after the revocation.
    pub(super) async fn admit_renewal(&self, id: i64) -> Result<LeaseKeepAliveResponse, ClientError> {
        self.charge(crate::load::cost::CALL);
        self.require_non_learner()?;
        let (principal, update) = self.principal().await?;
        update.view.auth.require_authenticated(&principal)?;
        update.view.auth.permit_lease_change(&principal, &update.view.leases, id)?;
        Ok(LeaseKeepAliveResponse { header: self.header(&update), id, ttl: 0 })
    }

    /// Returns a lease's remaining TTL, or a TTL of −1 for an unknown lease.
    pub async fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, ClientError> {
        self.require_may_serve_reads()?;
        self.require_authenticated().await?;
        if request.keys {
            // Check permissions before calling the leader, so that an error does not reveal whether the lease exists.
            // Not simulated: a token that becomes invalid after the check above.
            let (principal, update) = self.principal().await?;
            if let Some(lease) = update.view.leases.get(request.id) {
                update.view.auth.permit_lease_read(&principal, lease)?;
            }
        }
        let call = LeaseInternalRequest { lease_time_to_live_request: Some(request) };
        let response = match self.call_leader(PeerCall::TimeToLive(call)).await? {
            Some(PeerResponse::TimeToLive(peer_response)) => peer_response.lease_time_to_live_response,
            _ => None,
        };
        let unknown = LeaseTimeToLiveResponse { id: request.id, ttl: -1, ..Default::default() };
        let response = response.unwrap_or(unknown);
        // Check permissions again: the leader may return keys that this member has not seen attached yet.
        let (principal, update) = self.principal().await?;
        let response = LeaseTimeToLiveResponse { header: self.header(&update), ..response };
        if update.view.auth.permit_admin(&principal).is_ok() {
            return Ok(response);
        }
        let (node, keys) = (self.clone(), response.keys.len());
        let permit = async move {
            let permit = |key: &Bytes| update.view.auth.permit_lease_keys(&principal, once(&key[..]));
            node.try_for_each_yielding(response.keys.iter(), permit).await?;
            Ok(response)
        };
        self.run_inline_or_offload(keys, permit).await
    }

    /// The leader lists the leases by expiry, other members by id.
    pub async fn lease_leases(&self) -> Result<LeaseLeasesResponse, ClientError> {
        self.require_may_serve_reads()?;
        let leader_reply = match self.latest().raft_status.leader {
            Some(leader) if leader == self.config().me.id => {
                self.inner.pending_requests.request(|ticket| Input::Leases { ticket }).await
            }
            _ => Err(ClientError::NotPrimary),
        };
        let (principal, update) = self.principal().await?;
        update.view.auth.require_authenticated(&principal)?;
        let (node, records) = (self.clone(), update.view.leases.len());
        let list = async move {
            let (auth, all) = (&update.view.auth, &update.view.leases);
            if auth.permit_admin(&principal).is_err() {
                node.try_for_each_yielding(all.iter(), |(_, lease)| {
                    auth.permit_lease_read(&principal, lease)
                })
                .await?;
            }
            let leases = match leader_reply {
                Ok(Reply::Leases(deadlines)) => {
                    deadlines.ids_by_expiry().into_iter().map(|id| LeaseStatus { id }).collect()
                }
                Err(ClientError::NotPrimary) => {
                    node.collect_yielding(all.iter(), |(id, _)| LeaseStatus { id: *id }).await
                }
                Err(error) => return Err(error),
                // Not simulated: another kind of reply; the core responds with the leases or an error.
                Ok(other) => unreachable!("a list of leases was answered with {other:?}"),
            };
            Ok(LeaseLeasesResponse { header: node.header(&update), leases })
        };
        self.run_inline_or_offload(records, list).await
    }

    /// Runs a job that visits `records` records: inline if they are within `read_inline_records`, otherwise on the
    /// worker pool.
    async fn run_inline_or_offload<T: Send + 'static>(
        &self,
        records: usize,
        job: impl Future<Output = Result<T, ClientError>> + Send + 'static,
    ) -> Result<T, ClientError> {
        if records <= self.config().limits.reads.inline_records {
            job.await
        } else {
            self.offload(job).await?
        }
    }

    /// Calls the closure for each item until the first error. Yields after every `read_inline_records` items.
    async fn try_for_each_yielding<T, E>(
        &self,
        items: impl Iterator<Item = T>,
        mut visit: impl FnMut(T) -> Result<(), E>,
    ) -> Result<(), E> {
        let slice = self.config().limits.reads.inline_records;
        for (at, item) in items.enumerate() {
            visit(item)?;
            if (at + 1) % slice == 0 {
                self.inner.rt.yield_now().await;
            }
        }
        Ok(())
    }

    /// Maps the items into a vector. Yields after every `read_inline_records` items.
    async fn collect_yielding<T, U>(
        &self,
        items: impl Iterator<Item = T>,
        convert: impl Fn(T) -> U,
    ) -> Vec<U> {
        let mut all = Vec::with_capacity(items.size_hint().0);
        let push = |item| {
            all.push(convert(item));
            Ok::<(), Infallible>(())
        };
        let Ok(()) = self.try_for_each_yielding(items, push).await;
        all
    }

    /// Serves TimeToLive on the leader. Returns `None` for an unknown lease.
    pub(super) async fn local_time_to_live(
        &self,
        lease: i64,
        with_keys: bool,
    ) -> Result<Option<LeaseTimeToLiveResponse>, ClientError> {
        // Request only the TTL: the core would copy the keys on the consensus thread.
        let reply =
            self.inner.pending_requests.request(|ticket| Input::TimeToLive { ticket, lease, keys: false });
        // Not simulated: an error from the core or the pool; a lease that is revoked before its keys are read.
        let mut response: LeaseTimeToLiveResponse = expect_reply!(reply.await, TimeToLive)?;
        if response.ttl == -1 && response.granted_ttl == 0 {
            return Ok(None);
        }
        if with_keys {
            let Some(lease) = self.latest().view.leases.get(lease).cloned() else { return Ok(None) };
            let (node, keys) = (self.clone(), lease.keys().len());
            let copy = async move { Ok(node.collect_yielding(lease.keys(), Bytes::copy_from_slice).await) };
            response.keys = self.run_inline_or_offload(keys, copy).await?;
        }
        Ok(Some(response))
    }

    /// The error of a call that did not reach a leader in time.
    pub(super) fn leader_timeout_error(&self) -> ClientError {
        self.require_leader().err().unwrap_or(ClientError::Timeout)
    }

    /// Backs off before the next attempt to reach the leader. A leader change cuts the wait short. Returns false if the
    /// member is stopping.
    pub(super) async fn pause_before_retry(&self, leadership: &Leadership) -> bool {
        let pause =
            self.inner.rt.sleep_until(self.inner.rt.now() + self.config().limits.leases.forward_retry);
        self.inner.stopping.run_until_open(leadership.changed.run_until_open(pause)).await.is_some()
    }

    /// Calls the leader, which may be this member, and retries until the request times out. Returns `None` if the
    /// leader does not know the lease.
    async fn call_leader(&self, call: PeerCall) -> Result<Option<PeerResponse>, ClientError> {
        let rt = &self.inner.rt;
        let deadline = rt.now() + self.config().request_timeout();
        loop {
            let leadership = self.inner.latest_state.leadership();
            let peer_response = match leadership.leader {
                Some(leader) if leader == self.config().me.id => {
                    Some(self.serve_peer_call(call.clone()).await)
                }
                Some(leader) => leadership.changed.run_until_open(rt.net().call(leader, call.clone())).await,
                None => None,
            };
            match peer_response {
                Some(Ok(peer_response)) => return Ok(Some(peer_response)),
                Some(Err(CallFailed::NotFound)) => return Ok(None),
                // The presumed leader is not the leader, or did not respond. Retry.
                Some(Err(_)) | None => {}
            }
            if rt.now() >= deadline {
                return Err(self.leader_timeout_error());
            }
            if !self.pause_before_retry(&leadership).await {
                return Err(ClientError::Stopped);
            }
        }
    }
}
