//! Serves the peer RPCs that are not Raft messages.
use crate::{CallFailed, Caller, Node, PeerCall, PeerResponse, Runtime, Versions};
use detcd_core::{ClientError, version};
use detcd_proto::{
    etcdserverpb::{HashKvResponse, LeaseKeepAliveResponse},
    leasepb::LeaseInternalResponse,
};

impl<R: Runtime> Node<R> {
    pub async fn serve_peer_call(&self, call: PeerCall) -> Result<PeerResponse, CallFailed> {
        match call {
            PeerCall::Promote { id, token } => {
                // Not simulated: a forwarded promotion with a token; a single forwarded renewal without a result.
                let caller = token.map(|token| Caller::with_token(&token)).unwrap_or_default();
                match self.with_caller(caller).promote_locally(id).await {
                    Ok(members) => Ok(PeerResponse::Promoted(members.to_vec())),
                    Err(ClientError::MemberNotFound) => Err(CallFailed::NotFound),
                    Err(ClientError::MemberNotLearner) => Err(CallFailed::NotLearner),
                    Err(ClientError::LearnerNotReady) => Err(CallFailed::NotReady),
                    Err(error) => Err(to_call_error(&error)),
                }
            }
            PeerCall::Version => Ok(PeerResponse::Version(self.versions())),
            PeerCall::HashKv { .. } if self.inner.incarnations.may_be_orphaned() => Err(CallFailed::Refused),
            PeerCall::HashKv { revision } => self.hash_for_peer(revision).await.map(PeerResponse::HashKv),
            PeerCall::Members => Ok(PeerResponse::Members(self.latest().view.members.to_vec())),
            PeerCall::DowngradeEnabled => {
                Ok(PeerResponse::DowngradeEnabled(self.latest().view.downgrade.is_some()))
            }
            PeerCall::Draft { term, index } => {
                let checksums =
                    self.inner.inbound_streams.partial_checksums(&self.inner.rt, (term, index)).await;
                checksums.map(PeerResponse::Draft).ok_or(CallFailed::NotFound)
            }
            PeerCall::KeepAlive(request) => {
                let header = self.header(&self.latest());
                match self.renew_for_peer(&[request.id]).await?[..] {
                    [Some(0)] => Err(CallFailed::NotFound),
                    [Some(ttl)] => {
                        Ok(PeerResponse::KeepAlive(LeaseKeepAliveResponse { header, id: request.id, ttl }))
                    }
                    _ => Err(CallFailed::TimedOut),
                }
            }
            PeerCall::Renew(leases) => self.renew_for_peer(&leases).await.map(PeerResponse::Renewed),
            PeerCall::TimeToLive(request) => {
                let request = request.lease_time_to_live_request.ok_or(CallFailed::Refused)?;
                match self.local_time_to_live(request.id, request.keys).await {
                    Ok(None) => Err(CallFailed::NotFound),
                    Ok(lease_time_to_live_response) => {
                        Ok(PeerResponse::TimeToLive(LeaseInternalResponse { lease_time_to_live_response }))
                    }
                    Err(error) => Err(to_call_error(&error)),
                }
            }
        }
    }

    /// Serves a peer's HashKV. A lagging member catches up before it reports a missing revision. If the revision is
    /// still missing then, the two members have diverged.
    async fn hash_for_peer(&self, revision: i64) -> Result<HashKvResponse, CallFailed> {
        let result = self.hash_at_revision(&self.latest(), revision).await;
        // Without a leader, the commit index is unknown.
        let has_caught_up = result == Err(ClientError::FutureRev)
            && self.latest().raft_status.leader.is_some()
            && self.wait_for_read_index().await.is_ok();
        let result =
            if has_caught_up { self.hash_at_revision(&self.latest(), revision).await } else { result };
        result.map_err(|error| match error {
            ClientError::Compacted => CallFailed::Compacted,
            ClientError::FutureRev if has_caught_up => CallFailed::RevisionLost,
            ClientError::FutureRev => CallFailed::FutureRevision,
            error => to_call_error(&error),
        })
    }

    /// The response to `GET /version`.
    pub fn versions(&self) -> Versions {
        let cluster = self.latest().view.cluster_version.clone();
        Versions {
            server: version::SERVER_VERSION.to_string(),
            cluster: cluster.map_or_else(|| "not_decided".to_string(), |version| version.to_string()),
            storage: self.storage_version().unwrap_or_else(|| "unknown".to_string()),
        }
    }
}

fn to_call_error(error: &ClientError) -> CallFailed {
    match error {
        ClientError::Timeout | ClientError::TimeoutWaitAppliedIndex => CallFailed::TimedOut,
        _ => CallFailed::Refused,
    }
}
