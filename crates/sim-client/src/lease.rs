//! The Lease service.
use crate::{
    ResponseHeader,
    channel::{Channel, Incoming, Responses},
    error::{Error, Result},
    pipe::{EndOnDrop, Pipe},
    witness::RenewalNotes,
};
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::Sim;
use futures_util::{Stream, StreamExt as _};
use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

#[derive(Clone)]
pub struct LeaseClient {
    pub(crate) channel: Channel,
}

impl LeaseClient {
    /// `ttl` is in seconds. Members grant at least one and a half election timeouts.
    pub async fn grant(
        &mut self,
        ttl: i64,
        options: Option<LeaseGrantOptions>,
    ) -> Result<LeaseGrantResponse> {
        let request = pb::LeaseGrantRequest { ttl, id: options.unwrap_or_default().id };
        let response = recorded!(self.lease_grant(request) as Grant);
        let pb::LeaseGrantResponse { header, id, ttl, error } = response;
        Ok(LeaseGrantResponse { header: header.map(ResponseHeader::new), id, ttl, error })
    }

    /// Ends a lease and deletes its keys.
    pub async fn revoke(&mut self, id: i64) -> Result<LeaseRevokeResponse> {
        let request = pb::LeaseRevokeRequest { id };
        acknowledged!(self.lease_revoke(request) as Revoke -> LeaseRevokeResponse)
    }

    /// Renews a lease, and opens a stream to renew it again. The stream stays with one member.
    pub async fn keep_alive(&mut self, id: i64) -> Result<(LeaseKeeper, LeaseKeepAliveStream)> {
        let sent = Pipe::default();
        let notes = self.channel.witness.renewals();
        let mut keeper = LeaseKeeper { id, requests: EndOnDrop(sent.clone()), notes: notes.clone() };
        keeper.keep_alive().await?;
        let responses =
            self.channel.open(sent.clone(), |node, responses| Ok(renew(node, EndOnDrop(sent), responses)));
        let mut stream = LeaseKeepAliveStream { responses: responses.await?, notes };
        match stream.message().await? {
            Some(response) if response.ttl() > 0 => Ok((keeper, stream)),
            Some(_) => Err(Error::LeaseKeepAliveError("lease not found".to_owned())),
            None => Err(Error::WatchError("failed to create lease keeper".to_owned())),
        }
    }

    pub async fn time_to_live(
        &mut self,
        id: i64,
        options: Option<LeaseTimeToLiveOptions>,
    ) -> Result<LeaseTimeToLiveResponse> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: options.unwrap_or_default().keys };
        let asked = self.channel.call(move |node| async move { node.lease_time_to_live(request).await });
        let pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys } = asked.await?;
        let keys = keys.into_iter().map(Vec::from).collect();
        Ok(LeaseTimeToLiveResponse { header: header.map(ResponseHeader::new), id, ttl, granted_ttl, keys })
    }

    pub async fn leases(&mut self) -> Result<LeaseLeasesResponse> {
        let response = self.channel.call(|node| async move { node.lease_leases().await }).await?;
        Ok(LeaseLeasesResponse {
            header: response.header.map(ResponseHeader::new),
            leases: response.leases.iter().map(|lease| LeaseStatus { id: lease.id }).collect(),
        })
    }
}

/// Serves a stream of renewals at the member.
async fn renew(
    node: Node<Sim>,
    sent: EndOnDrop<i64>,
    responses: Responses<pb::LeaseKeepAliveResponse>,
) -> std::result::Result<(), ClientError> {
    while let Some(id) = responses.receive(&sent.0).await {
        let renewed = node.lease_keep_alive(pb::LeaseKeepAliveRequest { id }).await?;
        responses.send(renewed).await;
    }
    Ok(())
}

responses! {
    LeaseGrantResponse {
        copied id: i64,
        /// The granted time, in seconds.
        copied ttl: i64,
        borrowed error: String as &str,
    }
    LeaseRevokeResponse {}
    LeaseKeepAliveResponse {
        copied id: i64,
        /// The remaining time, in seconds; 0 if the lease has ended.
        copied ttl: i64,
    }
    LeaseTimeToLiveResponse {
        copied id: i64,
        /// The remaining time, in seconds; −1 if the lease has ended.
        copied ttl: i64,
        copied granted_ttl: i64,
        borrowed keys: Vec<Vec<u8>> as &[Vec<u8>],
    }
    LeaseLeasesResponse { borrowed leases: Vec<LeaseStatus> as &[LeaseStatus] }
}

impl LeaseTimeToLiveResponse {
    pub(crate) fn without_prefix(mut self, prefix: &[u8]) -> Self {
        for key in self.keys.iter_mut().filter(|key| key.starts_with(prefix)) {
            key.drain(..prefix.len());
        }
        self
    }
}

#[derive(Debug, Default, Clone)]
pub struct LeaseGrantOptions {
    id: i64,
}

impl LeaseGrantOptions {
    pub const fn new() -> Self {
        LeaseGrantOptions { id: 0 }
    }

    setters! {
        /// The id of the lease; without it, the member chooses one.
        with_id(id: i64): id = id;
    }
}

impl LeaseKeepAliveResponse {
    fn new(response: pb::LeaseKeepAliveResponse) -> LeaseKeepAliveResponse {
        let pb::LeaseKeepAliveResponse { header, id, ttl } = response;
        LeaseKeepAliveResponse { header: header.map(ResponseHeader::new), id, ttl }
    }
}

#[derive(Debug, Default, Clone)]
pub struct LeaseTimeToLiveOptions {
    keys: bool,
}

impl LeaseTimeToLiveOptions {
    pub const fn new() -> Self {
        LeaseTimeToLiveOptions { keys: false }
    }

    setters! {
        /// Lists the keys of the lease.
        with_keys(): keys = true;
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct LeaseStatus {
    id: i64,
}

impl LeaseStatus {
    pub const fn id(&self) -> i64 {
        self.id
    }
}

/// Renews a lease on its stream.
pub struct LeaseKeeper {
    id: i64,
    requests: EndOnDrop<i64>,
    notes: RenewalNotes,
}

impl LeaseKeeper {
    pub const fn id(&self) -> i64 {
        self.id
    }

    /// Asks for more time. The answer comes on the [`LeaseKeepAliveStream`].
    pub async fn keep_alive(&mut self) -> Result<()> {
        if self.requests.0.push(self.id) {
            self.notes.asked(self.id);
            Ok(())
        } else {
            Err(Error::LeaseKeepAliveError("channel closed".to_owned()))
        }
    }
}

impl fmt::Debug for LeaseKeeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseKeeper").field("id", &self.id).finish_non_exhaustive()
    }
}

pub struct LeaseKeepAliveStream {
    responses: Incoming<pb::LeaseKeepAliveResponse>,
    notes: RenewalNotes,
}

impl fmt::Debug for LeaseKeepAliveStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseKeepAliveStream").finish_non_exhaustive()
    }
}

impl LeaseKeepAliveStream {
    /// The next response; None at the end of the stream.
    pub async fn message(&mut self) -> Result<Option<LeaseKeepAliveResponse>> {
        self.next().await.transpose()
    }
}

impl Stream for LeaseKeepAliveStream {
    type Item = Result<LeaseKeepAliveResponse>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.responses.poll_next(cx));
        self.notes.read(next.as_ref());
        Poll::Ready(next.map(|it| Ok(LeaseKeepAliveResponse::new(it?))))
    }
}
