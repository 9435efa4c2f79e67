//! The operator's requests. Each request and its response is reported to the checkers.
use crate::world::{
    client::{Client, events::ClientEvent},
    membership_log::{Acknowledged, Change},
};
use detcd_core::{ClientError, MemberId};
use detcd_driver::Node;
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::Sim;

#[derive(Clone, Debug)]
pub enum Command {
    Add { url: String, is_learner: bool },
    Promote(MemberId),
    Remove(MemberId),
    Update(MemberId, Vec<String>),
}

/// The response to a command, with the ID of the changed member. None after a timeout.
pub type Answer = Option<Result<MemberId, ClientError>>;

impl Command {
    /// Sends the command to the client's member.
    pub async fn send(self, client: &mut Client) -> Answer {
        let change = match &self {
            Command::Add { url, .. } => Change::Add(vec![url.clone()]),
            Command::Promote(id) => Change::Promote(*id),
            Command::Remove(id) => Change::Remove(*id),
            Command::Update(id, urls) => Change::Update(*id, urls.clone()),
        };
        client.report(ClientEvent::ChangeAsked(&change));
        let command = self.clone();
        let answer = client.ask(async move |node: Node<Sim>| command.call(node).await).await?;
        client.report(ClientEvent::ChangeAnswered { change: &change, error: answer.as_ref().err() });
        if let Some(done) = answer.as_ref().ok().and_then(|&id| self.acknowledged(id)) {
            client.report(ClientEvent::MembershipChanged(done));
        }
        Some(answer)
    }

    pub fn acknowledged(&self, id: MemberId) -> Option<Acknowledged> {
        match self {
            Command::Add { .. } => Some(Acknowledged::Added(id)),
            Command::Promote(_) => Some(Acknowledged::Promoted(id)),
            Command::Remove(_) => Some(Acknowledged::Removed(id)),
            Command::Update(..) => None,
        }
    }

    async fn call(self, node: Node<Sim>) -> Result<MemberId, ClientError> {
        match self {
            Command::Add { url, is_learner } => {
                let added =
                    node.member_add(pb::MemberAddRequest { peer_urls: vec![url], is_learner }).await?;
                Ok(MemberId(added.member.map_or(0, |member| member.id)))
            }
            Command::Promote(id) => {
                node.member_promote(pb::MemberPromoteRequest { id: id.0 }).await.map(|_| id)
            }
            Command::Remove(id) => node.member_remove(pb::MemberRemoveRequest { id: id.0 }).await.map(|_| id),
            Command::Update(id, peer_urls) => {
                node.member_update(pb::MemberUpdateRequest { id: id.0, peer_urls }).await.map(|_| id)
            }
        }
    }
}
