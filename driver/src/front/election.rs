//! The Election service.
use super::{
    local_client::{
        LocalClient, RecipeResult, events, first_created, is_created, is_delete, op, prefix, prefix_end,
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
        LocalClient::new(self).run_recipe("campaign", |client, gone| campaign(client, request, gone)).await
    }

    /// Replaces the leader's value.
    pub async fn proclaim(&self, request: ProclaimRequest) -> Result<ProclaimResponse, ClientError> {
        self.require_non_learner()?;
        let leader = request.leader.ok_or(ClientError::MissingLeaderKey)?;
        let client = LocalClient::new(self);
        let lease = client.lease(leader.lease).await?;
        let header = proclaim(&client, &LeaderKey { lease, ..leader }, request.value).await?;
        Ok(ProclaimResponse { header })
    }

    /// The current leader's key and value.
    pub async fn leader(&self, request: LeaderRequest) -> Result<LeaderResponse, ClientError> {
        self.require_reader()?;
        let mut found = LocalClient::new(self).range(first_created(&prefix(&request.name))).await?;
        let kv = found.kvs.pop().ok_or(ClientError::ElectionNoLeader)?;
        Ok(LeaderResponse { header: found.header, kv: Some(kv) })
    }

    /// Gives up the caller's leadership. Succeeds even if the leadership was already lost.
    pub async fn resign(&self, request: ResignRequest) -> Result<ResignResponse, ClientError> {
        self.require_non_learner()?;
        let leader = request.leader.ok_or(ClientError::MissingLeaderKey)?;
        let resigned = LocalClient::new(self).leave(&leader.key, leader.rev).await?;
        Ok(ResignResponse { header: resigned.header })
    }

    /// Streams each new leader and each change of its value.
    pub fn observe(&self, request: LeaderRequest) -> Result<Observation<R>, ClientError> {
        self.require_reader()?;
        Ok(Observation {
            client: LocalClient::new(self),
            prefix: prefix(&request.name),
            watch: Watch::Nothing,
            found: VecDeque::new(),
        })
    }
}

async fn campaign<R: Runtime>(
    client: LocalClient<R>,
    request: CampaignRequest,
    gone: Latch,
) -> RecipeResult<CampaignResponse> {
    let queued = match client.queue(&request.name, request.lease, request.value.clone()).await {
        Ok(queued) => queued,
        Err(error) => return (Err(error), None),
    };
    let entry = queued.entry;
    let leader =
        LeaderKey { name: request.name, key: entry.key.clone(), rev: entry.created, lease: entry.lease };
    if queued.found.as_ref().is_some_and(|found| *found != request.value)
        && let Err(error) = proclaim(&client, &leader, request.value).await
    {
        return (Err(client.abandon_after(&entry, error).await), None);
    }
    if !queued.is_first {
        match client.wait_attended(&entry, &gone).await {
            Ok(Some(_)) => {}
            Ok(None) => return (Err(ClientError::ElectionNotLeader), None),
            Err(error) => return (Err(error), None),
        }
    }
    // If the caller cancels, withdraw the candidate only if this call created it.
    let response = CampaignResponse { header: queued.header, leader: Some(leader) };
    (Ok(response), queued.found.is_none().then_some(entry))
}

async fn proclaim<R: Runtime>(
    client: &LocalClient<R>,
    leader: &LeaderKey,
    value: Bytes,
) -> Result<Option<ResponseHeader>, ClientError> {
    let put = PutRequest { key: leader.key.clone(), value, lease: leader.lease, ..Default::default() };
    let response = client
        .txn(TxnRequest {
            compare: vec![is_created(&leader.key, leader.rev)],
            success: vec![op(request_op::Request::RequestPut(put))],
            failure: Vec::new(),
        })
        .await?;
    if response.succeeded { Ok(response.header) } else { Err(ClientError::ElectionNotLeader) }
}

/// A stream of an election's leaders. Dropping it cancels its watch.
pub struct Observation<R: Runtime> {
    client: LocalClient<R>,
    prefix: Bytes,
    watch: Watch,
    found: VecDeque<LeaderResponse>,
}

enum Watch {
    Nothing,
    /// No leader: waits for the first key under the prefix.
    Election(WatchReplies),
    Leader(WatchReplies),
}

impl<R: Runtime> Observation<R> {
    /// The next update: the leader's key and value, then each change to the value, then the next leader. The header has
    /// the revision of the change.
    pub async fn next(&mut self) -> Result<LeaderResponse, ClientError> {
        loop {
            if let Some(response) = self.found.pop_front() {
                return Ok(response);
            }
            self.watch = match std::mem::replace(&mut self.watch, Watch::Nothing) {
                Watch::Nothing => self.find_leader().await?,
                Watch::Election(replies) => self.elected(replies).await?,
                Watch::Leader(replies) => self.follow(replies).await?,
            };
        }
    }

    async fn find_leader(&mut self) -> Result<Watch, ClientError> {
        let mut response = self.client.range(first_created(&self.prefix)).await?;
        let header = response.header.unwrap_or_default();
        if let Some(kv) = response.kvs.pop() {
            return self.found(header, kv).await;
        }
        let watched = WatchCreateRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            start_revision: header.revision + 1,
            // Filter out deletes: they elect no leader, and one revision can contain any number of them.
            filters: vec![FilterType::Nodelete.into()],
            ..Default::default()
        };
        Ok(Watch::Election(self.client.watch([watched]).await?))
    }

    /// Queues a response for the leader `kv` at the header's revision, and watches its key from there.
    async fn found(&mut self, header: ResponseHeader, kv: KeyValue) -> Result<Watch, ClientError> {
        let watched = WatchCreateRequest {
            key: kv.key.clone(),
            start_revision: header.revision + 1,
            ..Default::default()
        };
        self.found.push_back(LeaderResponse { header: Some(header), kv: Some(kv) });
        Ok(Watch::Leader(self.client.watch([watched]).await?))
    }

    async fn elected(&mut self, mut replies: WatchReplies) -> Result<Watch, ClientError> {
        let Some((header, events)) = events(&mut replies).await? else { return Ok(Watch::Nothing) };
        match events.into_iter().next().and_then(|event| event.kv) {
            Some(kv) => self.found(ResponseHeader { revision: kv.mod_revision, ..header }, kv).await,
            None => Ok(Watch::Election(replies)),
        }
    }

    async fn follow(&mut self, mut replies: WatchReplies) -> Result<Watch, ClientError> {
        let Some((header, events)) = events(&mut replies).await? else { return Ok(Watch::Nothing) };
        for event in events {
            if is_delete(&event) {
                return Ok(Watch::Nothing);
            }
            self.found.push_back(LeaderResponse { header: Some(header), kv: event.kv });
        }
        Ok(Watch::Leader(replies))
    }
}
