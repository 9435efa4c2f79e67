//! The Election service.
use crate::{
    ResponseHeader,
    channel::{Channel, Incoming, Responses},
    error::Result,
    pipe::Pipe,
    types::{KeyValue, bytes},
};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::LeaderStream;
use detcd_proto::v3electionpb as pb;
use detcd_runtime_sim::Sim;
use futures_util::Stream;
use std::{
    pin::Pin,
    task::{Context, Poll},
};

#[derive(Clone)]
pub struct ElectionClient {
    pub(crate) channel: Channel,
}

impl ElectionClient {
    /// Waits until the caller is elected. It leads for as long as the returned key exists, which ends with the lease.
    pub async fn campaign(
        &mut self,
        name: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        lease: i64,
    ) -> Result<CampaignResponse> {
        let request = pb::CampaignRequest { name: bytes(name), lease, value: bytes(value) };
        let response = recorded!(self.campaign(request) as Campaign);
        Ok(CampaignResponse {
            header: response.header.map(ResponseHeader::new),
            leader: response.leader.map(LeaderKey),
        })
    }

    /// Replaces the leader's value. Fails if it no longer leads.
    pub async fn proclaim(
        &mut self,
        value: impl Into<Vec<u8>>,
        options: Option<ProclaimOptions>,
    ) -> Result<ProclaimResponse> {
        let leader = options.unwrap_or_default().leader.map(|leader| leader.0);
        let request = pb::ProclaimRequest { leader, value: bytes(value) };
        acknowledged!(self.proclaim(request) -> ProclaimResponse)
    }

    /// The key and value of the current leader.
    pub async fn leader(&mut self, name: impl Into<Vec<u8>>) -> Result<LeaderResponse> {
        let request = pb::LeaderRequest { name: bytes(name) };
        let response = self.channel.call(|node| async move { node.leader(request).await }).await?;
        Ok(LeaderResponse::new(response))
    }

    /// Opens a stream of leaders and their values.
    pub async fn observe(&mut self, name: impl Into<Vec<u8>>) -> Result<ObserveStream> {
        let request = pb::LeaderRequest { name: bytes(name) };
        let responses = self
            .channel
            .open(Pipe::<()>::default(), |node, responses| Ok(observe(node.observe(request)?, responses)));
        Ok(ObserveStream { responses: responses.await? })
    }

    /// Ends the caller's leadership.
    pub async fn resign(&mut self, option: Option<ResignOptions>) -> Result<ResignResponse> {
        let leader = option.unwrap_or_default().leader.map(|leader| leader.0);
        let request = pb::ResignRequest { leader };
        acknowledged!(self.resign(request) as Resign -> ResignResponse)
    }
}

/// Serves a stream of leaders at the member.
async fn observe(
    mut observation: LeaderStream<Sim>,
    responses: Responses<pb::LeaderResponse>,
) -> std::result::Result<(), ClientError> {
    loop {
        let leader = observation.next().await?;
        responses.send(leader).await;
    }
}

responses! {
    CampaignResponse { borrowed leader: Option<LeaderKey> as Option<&LeaderKey> }
    ProclaimResponse {}
    LeaderResponse { borrowed kv: Option<KeyValue> as Option<&KeyValue> }
    ResignResponse {}
}

#[derive(Debug, Default, Clone)]
pub struct ProclaimOptions {
    leader: Option<LeaderKey>,
}

impl ProclaimOptions {
    pub const fn new() -> Self {
        ProclaimOptions { leader: None }
    }

    /// The key that the campaign returned.
    pub fn with_leader(mut self, leader: LeaderKey) -> Self {
        self.leader = Some(leader);
        self
    }
}

#[derive(Debug, Default, Clone)]
pub struct ResignOptions {
    leader: Option<LeaderKey>,
}

impl ResignOptions {
    pub const fn new() -> Self {
        ResignOptions { leader: None }
    }

    /// The key that the campaign returned.
    pub fn with_leader(mut self, leader: LeaderKey) -> Self {
        self.leader = Some(leader);
        self
    }
}

impl CampaignResponse {
    pub fn take_leader(&mut self) -> Option<LeaderKey> {
        self.leader.take()
    }
}

impl LeaderResponse {
    fn new(response: pb::LeaderResponse) -> LeaderResponse {
        LeaderResponse {
            header: response.header.map(ResponseHeader::new),
            kv: response.kv.map(KeyValue::new),
        }
    }

    pub fn take_kv(&mut self) -> Option<KeyValue> {
        self.kv.take()
    }
}

#[derive(Debug)]
pub struct ObserveStream {
    responses: Incoming<pb::LeaderResponse>,
}

impl ObserveStream {
    /// The next leader, or the next value of this one; None at the end of the stream.
    pub async fn message(&mut self) -> Result<Option<LeaderResponse>> {
        Ok(self.responses.message().await?.map(LeaderResponse::new))
    }
}

impl Stream for ObserveStream {
    type Item = Result<LeaderResponse>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.responses.poll_next(cx).map(|next| next.map(|leader| Ok(LeaderResponse::new(leader?))))
    }
}

/// The key that proves a leadership for as long as it exists.
#[derive(Debug, Clone)]
pub struct LeaderKey(pb::LeaderKey);

impl LeaderKey {
    pub const fn new() -> Self {
        LeaderKey(pb::LeaderKey { name: Bytes::new(), key: Bytes::new(), rev: 0, lease: 0 })
    }

    pub fn with_name(mut self, name: impl Into<Vec<u8>>) -> Self {
        self.0.name = bytes(name);
        self
    }

    pub fn with_key(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.0.key = bytes(key);
        self
    }

    setters! {
        with_rev(rev: i64): 0.rev = rev;
        with_lease(lease: i64): 0.lease = lease;
    }

    /// The name of the election.
    pub fn name(&self) -> &[u8] {
        &self.0.name
    }

    text_getters!(name => name_str, name_str_unchecked; "name");

    pub fn key(&self) -> &[u8] {
        &self.0.key
    }

    text_getters!(key => key_str, key_str_unchecked; "key");

    /// The revision that created the key.
    pub const fn rev(&self) -> i64 {
        self.0.rev
    }

    pub const fn lease(&self) -> i64 {
        self.0.lease
    }
}

impl Default for LeaderKey {
    fn default() -> Self {
        LeaderKey::new()
    }
}
