//! The Election service.
use super::{
    local_client::{
        LocalClient, RecipeResult, compare_create_revision, events, is_delete, oldest_key_request, op,
        prefix, prefix_end,
    },
    watch::WatchReplies,
};
use crate::{Node, Runtime, sync::latch::Latch};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_proto::{
    etcdserverpb::{
        PutRequest, ResponseHeader, TxnRequest, WatchCreateRequest, request_op,
        watch_create_request::FilterType,
    },
    mvccpb::KeyValue,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
        ProclaimResponse, ResignRequest, ResignResponse,
    },
};
use std::collections::VecDeque;

impl<R: Runtime> Node<R> {
    /// Waits until the caller is elected. The returned key proves leadership for as long as it exists. Dropping the
    /// future withdraws the candidate.
    pub async fn campaign(&self, request: CampaignRequest) -> Result<CampaignResponse, ClientError> {
        self.require_non_learner()?;
        LocalClient::new(self)
            .run_recipe("campaign", |client, cancelled| campaign(client, request, cancelled))
            .await
    }

    /// Replaces the leader's value.
    pub async fn proclaim(&self, request: ProclaimRequest) -> Result<ProclaimResponse, ClientError> {
        self.require_non_learner()?;
        let leader = request.leader.ok_or(ClientError::MissingLeaderKey)?;
        let client = LocalClient::new(self);
        let lease = client.lease_or_grant(leader.lease).await?;
        let header = proclaim(&client, &LeaderKey { lease, ..leader }, request.value).await?;
        Ok(ProclaimResponse { header })
    }

    /// The current leader's key and value.
    pub async fn leader(&self, request: LeaderRequest) -> Result<LeaderResponse, ClientError> {
        self.require_may_serve_reads()?;
        let mut found = LocalClient::new(self).range(oldest_key_request(&prefix(&request.name))).await?;
        let kv = found.kvs.pop().ok_or(ClientError::ElectionNoLeader)?;
        Ok(LeaderResponse { header: found.header, kv: Some(kv) })
    }

    /// Gives up the caller's leadership. Succeeds even if the leadership was already lost.
    pub async fn resign(&self, request: ResignRequest) -> Result<ResignResponse, ClientError> {
        self.require_non_learner()?;
        let leader = request.leader.ok_or(ClientError::MissingLeaderKey)?;
        let resigned = LocalClient::new(self).dequeue(&leader.key, leader.rev).await?;
        Ok(ResignResponse { header: resigned.header })
    }

    /// Streams each new leader and each change of its value.
    pub fn observe(&self, request: LeaderRequest) -> Result<LeaderStream<R>, ClientError> {
        self.require_may_serve_reads()?;
        Ok(LeaderStream {
            client: LocalClient::new(self),
            prefix: prefix(&request.name),
            watch: ObserveState::NotWatching,
            pending_responses: VecDeque::new(),
        })
    }
}

async fn campaign<R: Runtime>(
    client: LocalClient<R>,
    request: CampaignRequest,
    cancelled: Latch,
) -> RecipeResult<CampaignResponse> {
    let queued = match client.enqueue(&request.name, request.lease, request.value.clone()).await {
        Ok(queued) => queued,
        Err(error) => return (Err(error), None),
    };
    let entry = queued.entry;
    let leader = LeaderKey {
        name: request.name,
        key: entry.key.clone(),
        rev: entry.create_revision,
        lease: entry.lease,
    };
    if queued.existing_value.as_ref().is_some_and(|found| *found != request.value)
        && let Err(error) = proclaim(&client, &leader, request.value).await
    {
        return (Err(client.abandon_after_error(&entry, error).await), None);
    }
    if !queued.is_first {
        match client.wait_or_abandon(&entry, &cancelled).await {
            Ok(Some(_)) => {}
            Ok(None) => return (Err(ClientError::ElectionNotLeader), None),
            Err(error) => return (Err(error), None),
        }
    }
    // If the caller cancels, withdraw the candidate only if this call created it.
    let response = CampaignResponse { header: queued.header, leader: Some(leader) };
    (Ok(response), queued.existing_value.is_none().then_some(entry))
}

async fn proclaim<R: Runtime>(
    client: &LocalClient<R>,
    leader: &LeaderKey,
    value: Bytes,
) -> Result<Option<ResponseHeader>, ClientError> {
    let put = PutRequest { key: leader.key.clone(), value, lease: leader.lease, ..Default::default() };
    let response = client
        .txn(TxnRequest {
            compare: vec![compare_create_revision(&leader.key, leader.rev)],
            success: vec![op(request_op::Request::RequestPut(put))],
            failure: Vec::new(),
        })
        .await?;
    if response.succeeded { Ok(response.header) } else { Err(ClientError::ElectionNotLeader) }
}

/// A pair that pins no mmapped file.
fn copied(kv: KeyValue) -> KeyValue {
    KeyValue { key: Bytes::copy_from_slice(&kv.key), value: Bytes::copy_from_slice(&kv.value), ..kv }
}

/// A stream of an election's leaders. Dropping it cancels its watch.
pub struct LeaderStream<R: Runtime> {
    client: LocalClient<R>,
    prefix: Bytes,
    watch: ObserveState,
    pending_responses: VecDeque<LeaderResponse>,
}

enum ObserveState {
    NotWatching,
    /// No leader: waits for the first key under the prefix.
    AwaitingLeader(WatchReplies),
    FollowingLeader(WatchReplies),
}

impl<R: Runtime> LeaderStream<R> {
    /// The next update: the leader's key and value, then each change to the value, then the next leader. The header has
    /// the revision of the change.
    pub async fn next(&mut self) -> Result<LeaderResponse, ClientError> {
        loop {
            if let Some(response) = self.pending_responses.pop_front() {
                return Ok(response);
            }
            self.watch = match std::mem::replace(&mut self.watch, ObserveState::NotWatching) {
                ObserveState::NotWatching => self.find_leader().await?,
                ObserveState::AwaitingLeader(replies) => self.await_leader(replies).await?,
                ObserveState::FollowingLeader(replies) => self.follow_leader(replies).await?,
            };
        }
    }

    async fn find_leader(&mut self) -> Result<ObserveState, ClientError> {
        let mut response = self.client.range(oldest_key_request(&self.prefix)).await?;
        let header = response.header.unwrap_or_default();
        if let Some(kv) = response.kvs.pop() {
            return self.report_leader(header, kv).await;
        }
        let watch_request = WatchCreateRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            start_revision: header.revision + 1,
            // Filter out deletes: they elect no leader, and one revision can contain any number of them.
            filters: vec![FilterType::Nodelete.into()],
            ..Default::default()
        };
        Ok(ObserveState::AwaitingLeader(self.client.watch([watch_request]).await?))
    }

    /// Queues a response for the leader `kv` at the header's revision, and watches its key from there.
    async fn report_leader(
        &mut self,
        header: ResponseHeader,
        kv: KeyValue,
    ) -> Result<ObserveState, ClientError> {
        let kv = copied(kv);
        let watch_request = WatchCreateRequest {
            key: kv.key.clone(),
            start_revision: header.revision + 1,
            ..Default::default()
        };
        self.pending_responses.push_back(LeaderResponse { header: Some(header), kv: Some(kv) });
        Ok(ObserveState::FollowingLeader(self.client.watch([watch_request]).await?))
    }

    async fn await_leader(&mut self, mut replies: WatchReplies) -> Result<ObserveState, ClientError> {
        // Not simulated: a compaction cancels the watch while the election has no leader.
        let Some((header, events)) = events(&mut replies).await? else {
            return Ok(ObserveState::NotWatching);
        };
        match events.into_iter().next().and_then(|event| event.kv) {
            Some(kv) => self.report_leader(ResponseHeader { revision: kv.mod_revision, ..header }, kv).await,
            None => Ok(ObserveState::AwaitingLeader(replies)),
        }
    }

    async fn follow_leader(&mut self, mut replies: WatchReplies) -> Result<ObserveState, ClientError> {
        let Some((header, events)) = events(&mut replies).await? else {
            return Ok(ObserveState::NotWatching);
        };
        for event in events {
            if is_delete(&event) {
                return Ok(ObserveState::NotWatching);
            }
            self.pending_responses
                .push_back(LeaderResponse { header: Some(header), kv: event.kv.map(copied) });
        }
        Ok(ObserveState::FollowingLeader(replies))
    }
}
