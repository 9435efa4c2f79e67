//! The Cluster service. A member that is added never starts: a simulation has only its first members.
use crate::{ResponseHeader, channel::Channel, error::Result};
use detcd_proto::etcdserverpb as pb;

#[derive(Clone)]
pub struct ClusterClient {
    pub(crate) channel: Channel,
}

/// Sends a request whose response has a header and the members.
macro_rules! listed {
    ($client:ident.$call:ident($request:expr) -> $response:ident) => {{
        let request = $request;
        let response = $client.channel.call(move |node| async move { node.$call(request).await }).await?;
        Ok($response { header: response.header.map(ResponseHeader::new), members: members(response.members) })
    }};
}

fn members(members: Vec<pb::Member>) -> Vec<Member> {
    members.into_iter().map(Member).collect()
}

impl ClusterClient {
    pub async fn member_list(&mut self) -> Result<MemberListResponse> {
        // As etcd-client asks.
        listed!(self.member_list(pb::MemberListRequest { linearizable: false }) -> MemberListResponse)
    }

    pub async fn member_add(
        &mut self,
        urls: impl Into<Vec<String>>,
        options: Option<MemberAddOptions>,
    ) -> Result<MemberAddResponse> {
        let request = pb::MemberAddRequest {
            peer_urls: urls.into(),
            is_learner: options.unwrap_or_default().is_learner,
        };
        let response = self.channel.call(|node| async move { node.member_add(request).await }).await?;
        let (header, member) = (response.header.map(ResponseHeader::new), response.member.map(Member));
        Ok(MemberAddResponse { header, member, member_list: members(response.members) })
    }

    pub async fn member_remove(&mut self, id: u64) -> Result<MemberRemoveResponse> {
        listed!(self.member_remove(pb::MemberRemoveRequest { id }) -> MemberRemoveResponse)
    }

    pub async fn member_update(
        &mut self,
        id: u64,
        url: impl Into<Vec<String>>,
    ) -> Result<MemberUpdateResponse> {
        listed!(self.member_update(pb::MemberUpdateRequest { id, peer_urls: url.into() }) -> MemberUpdateResponse)
    }

    pub async fn member_promote(&mut self, id: u64) -> Result<MemberPromoteResponse> {
        listed!(self.member_promote(pb::MemberPromoteRequest { id }) -> MemberPromoteResponse)
    }
}

responses! {
    MemberListResponse { borrowed members: Vec<Member> as &[Member] }
    MemberAddResponse {
        borrowed member: Option<Member> as Option<&Member>,
        borrowed member_list: Vec<Member> as &[Member],
    }
    MemberRemoveResponse { borrowed members: Vec<Member> as &[Member] }
    MemberUpdateResponse { borrowed members: Vec<Member> as &[Member] }
    MemberPromoteResponse { borrowed members: Vec<Member> as &[Member] }
}

#[derive(Debug, Default, Clone)]
pub struct MemberAddOptions {
    is_learner: bool,
}

impl MemberAddOptions {
    pub const fn new() -> Self {
        MemberAddOptions { is_learner: false }
    }

    setters! {
        with_is_learner(): is_learner = true;
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Member(pb::Member);

impl Member {
    pub const fn id(&self) -> u64 {
        self.0.id
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    pub fn peer_urls(&self) -> &[String] {
        &self.0.peer_urls
    }

    pub fn client_urls(&self) -> &[String] {
        &self.0.client_urls
    }

    pub const fn is_learner(&self) -> bool {
        self.0.is_learner
    }
}
