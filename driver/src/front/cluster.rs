//! The Cluster service: list, add, remove, update and promote members.
use super::expect_reply;
use crate::{CallFailed, Net, Node, PeerCall, PeerResponse, Runtime};
use detcd_core::{
    AdminRequest, ClientError, Input, Member as Peer, MemberChange, MemberId, StateUpdate, urls,
};
use detcd_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse, ResponseHeader,
};
use std::sync::Arc;

impl<R: Runtime> Node<R> {
    pub async fn member_list(&self, request: MemberListRequest) -> Result<MemberListResponse, ClientError> {
        self.require_may_serve_reads()?;
        self.require_authenticated().await?;
        if request.linearizable {
            self.wait_for_read_index().await?;
        }
        let update = self.latest();
        Ok(MemberListResponse {
            header: self.member_header(&update),
            members: members_to_proto(&update.view.members),
        })
    }

    pub async fn member_add(&self, request: MemberAddRequest) -> Result<MemberAddResponse, ClientError> {
        self.require_non_learner()?;
        let mut peer_urls: Vec<String> =
            request.peer_urls.iter().map(|url| urls::normalize(url.trim())).collect();
        if peer_urls.is_empty() || peer_urls.iter().any(|url| urls::check(url).is_err()) {
            return Err(ClientError::MemberBadURLs);
        }
        if self.inner.archiver.as_ref().is_some_and(|archiver| archiver.archiving.settings.stays_alone) {
            // A self-restore could use an archive that lacks this membership change, while the new member keeps
            // running.
            return Err(ClientError::NotBuilt(
                "a second member with --archive-restore; restart without that flag",
            ));
        }
        peer_urls.sort_unstable();
        let id = MemberId::for_added_member(&peer_urls, self.wall_secs());
        let is_learner = request.is_learner;
        let members = self.change_members(MemberChange::Add { id, peer_urls, is_learner }).await?;
        let member = members.iter().find(|member| member.id == id).map(member_to_proto);
        let (header, members) = (self.member_header(&self.latest()), members_to_proto(&members));
        Ok(MemberAddResponse { header, member, members })
    }

    pub async fn member_remove(
        &self,
        request: MemberRemoveRequest,
    ) -> Result<MemberRemoveResponse, ClientError> {
        self.require_non_learner()?;
        let members = self.change_members(MemberChange::Remove(MemberId(request.id))).await?;
        Ok(MemberRemoveResponse {
            header: self.member_header(&self.latest()),
            members: members_to_proto(&members),
        })
    }

    /// Replaces a member's peer URLs. As in etcd, they are not validated.
    pub async fn member_update(
        &self,
        request: MemberUpdateRequest,
    ) -> Result<MemberUpdateResponse, ClientError> {
        self.require_non_learner()?;
        let (id, peer_urls) = (MemberId(request.id), request.peer_urls);
        let members = self.change_members(MemberChange::Update { id, peer_urls }).await?;
        Ok(MemberUpdateResponse {
            header: self.member_header(&self.latest()),
            members: members_to_proto(&members),
        })
    }

    /// Only the leader knows the progress of a learner, so the request is forwarded to it.
    pub async fn member_promote(
        &self,
        request: MemberPromoteRequest,
    ) -> Result<MemberPromoteResponse, ClientError> {
        self.require_non_learner()?;
        let id = MemberId(request.id);
        let members = match self.promote_locally(id).await {
            Err(ClientError::NotLeader) => self.promote_via_leader(id).await?,
            done => done?.to_vec(),
        };
        Ok(MemberPromoteResponse {
            header: self.member_header(&self.latest()),
            members: members_to_proto(&members),
        })
    }

    /// Promotes a learner without forwarding. Fails if this member is not the leader.
    pub(super) async fn promote_locally(&self, id: MemberId) -> Result<Arc<Vec<Peer>>, ClientError> {
        let outcome = self.change_members(MemberChange::Promote(id)).await;
        self.meters().record_promotion(outcome.as_ref().map(|_| ()));
        outcome
    }

    /// Forwards a promotion to the leader, and retries until the request times out.
    async fn promote_via_leader(&self, id: MemberId) -> Result<Vec<Peer>, ClientError> {
        let rt = &self.inner.rt;
        let deadline = rt.now() + self.config().request_timeout();
        let members_if_voter = || {
            let members = &self.latest().view.members;
            members.iter().any(|member| member.id == id && !member.is_learner).then(|| members.to_vec())
        };
        let was_voter = members_if_voter().is_some();
        // An attempt whose response was lost may have promoted the learner, or may still do so.
        let mut may_be_promoted = false;
        while rt.now() < deadline {
            let leadership = self.inner.latest_state.leadership();
            let outcome = match leadership.leader {
                // Not simulated: this member becomes leader and promotes; a retry before it has applied the promotion.
                Some(leader) if leader == self.config().me.id => {
                    self.promote_locally(id).await.map(|members| members.to_vec())
                }
                Some(leader) => {
                    let token = self.caller.token().map(str::to_string);
                    let call = rt.net().call(leader, PeerCall::Promote { id, token });
                    match leadership
                        .changed
                        .run_until_open(call)
                        .await
                        .unwrap_or(Err(CallFailed::Unreachable))
                    {
                        Ok(PeerResponse::Promoted(members)) => Ok(members),
                        Err(CallFailed::NotFound) => Err(ClientError::MemberNotFound),
                        Err(CallFailed::NotLearner) => Err(ClientError::MemberNotLearner),
                        Err(CallFailed::NotReady) => Err(ClientError::LearnerNotReady),
                        Err(CallFailed::Unreachable | CallFailed::TimedOut) => {
                            may_be_promoted = !was_voter;
                            Err(ClientError::NotLeader)
                        }
                        Ok(_) | Err(_) => Err(ClientError::NotLeader),
                    }
                }
                None => Err(ClientError::NotLeader),
            };
            match outcome {
                // The presumed leader is not the leader, or did not respond. Retry.
                Err(ClientError::NotLeader) => {}
                // An earlier attempt may have succeeded. Retry until this member has applied the promotion.
                Err(ClientError::MemberNotLearner) if may_be_promoted => {
                    if let Some(members) = members_if_voter() {
                        return Ok(members);
                    }
                }
                // A refusal promises that the request had no effect, but an earlier attempt may have succeeded.
                Err(error) if may_be_promoted && error.is_refusal() => {
                    return Err(ClientError::TimeoutDueToLeaderFail);
                }
                outcome => return outcome,
            }
            if !self.pause_before_retry(&leadership).await {
                break;
            }
        }
        Err(ClientError::Timeout)
    }

    /// Proposes a membership change, and returns the resulting members.
    async fn change_members(&self, change: MemberChange) -> Result<Arc<Vec<Peer>>, ClientError> {
        self.require_admin().await?;
        self.change_members_as_server(change).await
    }

    /// A membership change that the server itself has decided, so it needs no user.
    pub async fn change_members_as_server(
        &self,
        change: MemberChange,
    ) -> Result<Arc<Vec<Peer>>, ClientError> {
        loop {
            let leadership = self.inner.latest_state.leadership();
            let order = AdminRequest::ChangeMembers(change.clone());
            let outcome = self.inner.pending_requests.request(|ticket| Input::Admin { ticket, order }).await;
            if !matches!(outcome, Err(ClientError::NoLeader)) {
                return expect_reply!(outcome, Members);
            }
            // The call itself waits for a leader, so a cancelled call is never proposed, as in etcd.
            self.inner
                .stopping
                .run_until_open(leadership.changed.wait())
                .await
                .ok_or(ClientError::Stopped)?;
        }
    }

    /// The response header of the Cluster service, which reports no revision.
    fn member_header(&self, update: &StateUpdate) -> Option<ResponseHeader> {
        Some(self.config().header(0, update.raft_status.term))
    }
}

fn members_to_proto(members: &[Peer]) -> Vec<Member> {
    members.iter().map(member_to_proto).collect()
}

fn member_to_proto(member: &Peer) -> Member {
    Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}
