//! Serves the peer RPCs that are not Raft messages.
use crate::{CallFailed, Caller, Node, PeerAnswer, PeerCall, Runtime, Versions};
use detcd_core::{ClientError, version};
use detcd_proto::{
    etcdserverpb::{HashKvResponse, LeaseKeepAliveResponse},
    leasepb::LeaseInternalResponse,
};

impl<R: Runtime> Node<R> {
    pub async fn peer(&self, call: PeerCall) -> Result<PeerAnswer, CallFailed> {
        match call {
            PeerCall::Promote { id, token } => {
                let caller = token.map(|token| Caller::with_token(&token)).unwrap_or_default();
                match self.asked_by(caller).promote_here(id).await {
                    Ok(members) => Ok(PeerAnswer::Promoted(members.to_vec())),
                    Err(ClientError::MemberNotFound) => Err(CallFailed::NotFound),
                    Err(ClientError::MemberNotLearner) => Err(CallFailed::NotLearner),
                    Err(ClientError::LearnerNotReady) => Err(CallFailed::NotReady),
                    Err(error) => Err(failed(&error)),
                }
            }
            PeerCall::Version => Ok(PeerAnswer::Version(self.versions())),
            PeerCall::HashKv { .. } if self.inner.incarnations.is_left_behind() => Err(CallFailed::Refused),
            PeerCall::HashKv { revision } => self.hash_for_peer(revision).await.map(PeerAnswer::HashKv),
            PeerCall::Members => Ok(PeerAnswer::Members(self.latest().view.members.to_vec())),
            PeerCall::DowngradeEnabled => {
                Ok(PeerAnswer::DowngradeEnabled(self.latest().view.downgrade.is_some()))
            }
            PeerCall::Draft { term, index } => {
                let sums = self.inner.inbound_streams.partial_sums(&self.inner.rt, (term, index)).await;
                sums.map(PeerAnswer::Draft).ok_or(CallFailed::NotFound)
            }
            PeerCall::KeepAlive(request) => {
                let header = self.header(&self.latest());
                match self.renew_for_peer(&[request.id]).await?[..] {
                    [Some(0)] => Err(CallFailed::NotFound),
                    [Some(ttl)] => {
                        Ok(PeerAnswer::KeepAlive(LeaseKeepAliveResponse { header, id: request.id, ttl }))
                    }
                    _ => Err(CallFailed::TimedOut),
                }
            }
            PeerCall::Renew(leases) => self.renew_for_peer(&leases).await.map(PeerAnswer::Renewed),
            PeerCall::TimeToLive(request) => {
                let request = request.lease_time_to_live_request.ok_or(CallFailed::Refused)?;
                match self.remaining(request.id, request.keys).await {
                    Ok(None) => Err(CallFailed::NotFound),
                    Ok(lease_time_to_live_response) => {
                        Ok(PeerAnswer::TimeToLive(LeaseInternalResponse { lease_time_to_live_response }))
                    }
                    Err(error) => Err(failed(&error)),
                }
            }
        }
    }

    /// Serves a peer's HashKV. A lagging member catches up before it reports a missing revision. If the revision is
    /// still missing then, the two members have diverged.
    async fn hash_for_peer(&self, revision: i64) -> Result<HashKvResponse, CallFailed> {
        let answer = self.hash_of(&self.latest(), revision).await;
        // Without a leader, the commit index is unknown.
        let has_caught_up = answer == Err(ClientError::FutureRev)
            && self.latest().raft_status.leader.is_some()
            && self.read_point().await.is_ok();
        let answer = if has_caught_up { self.hash_of(&self.latest(), revision).await } else { answer };
        answer.map_err(|error| match error {
            ClientError::Compacted => CallFailed::Compacted,
            ClientError::FutureRev if has_caught_up => CallFailed::RevisionLost,
            ClientError::FutureRev => CallFailed::FutureRevision,
            error => failed(&error),
        })
    }

    /// The response to `GET /version`.
    pub fn versions(&self) -> Versions {
        let cluster = self.latest().view.cluster_version.clone();
        Versions {
            server: version::SERVER.to_string(),
            cluster: cluster.map_or_else(|| "not_decided".to_string(), |version| version.to_string()),
            storage: self.storage_version().unwrap_or_else(|| "unknown".to_string()),
        }
    }
}

fn failed(error: &ClientError) -> CallFailed {
    match error {
        ClientError::Timeout | ClientError::TimeoutWaitAppliedIndex => CallFailed::TimedOut,
        _ => CallFailed::Refused,
    }
}
