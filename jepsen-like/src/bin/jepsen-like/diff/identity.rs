//! Masks the identity of a server. Servers that `diff` did not start have different IDs, names and URLs, which appear
//! in their responses.

use detcd_proto::etcdserverpb as pb;
use prost_reflect::{DynamicMessage, Value};

use super::answer::Answer;
use super::schema::{each_value, field_mut};
use crate::etcd::{PEER_ADDRESS, Server, path};

/// Placeholders for member IDs begin here. Workloads use smaller and larger numbers.
const FIRST_ID: u64 = 1 << 50;

/// The members of a server's cluster, by name. Empty if `diff` started both servers, since their identities are equal.
#[derive(Debug, Default)]
pub struct Identity {
    members: Vec<pb::Member>,
    /// The server's peer URL, if it differs from the URL in generated requests.
    peer_url: Option<String>,
}

impl Identity {
    pub async fn ask(server: &Server) -> Result<Identity, String> {
        let request = pb::MemberListRequest { linearizable: true };
        let answer = server.connection.call(path::MEMBER_LIST, &Vec::new(), &request).await;
        let list: pb::MemberListResponse =
            answer.map_err(|status| format!("{}: {}", server.address(), status.message()))?;
        Ok(Identity::of(list.members))
    }

    pub fn of(mut members: Vec<pb::Member>) -> Identity {
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let peer_url = members.first().and_then(|member| member.peer_urls.first()).cloned();
        Identity { members, peer_url }
    }

    /// A server that `diff` started with TLS. Its peer URL has another scheme.
    pub fn with_tls() -> Identity {
        Identity { members: Vec::new(), peer_url: Some(format!("https://{PEER_ADDRESS}")) }
    }

    /// Replaces the default peer URL in a generated request by this server's peer URL, so that both servers see a URL
    /// that is already in use.
    pub fn address(&self, request: &mut DynamicMessage) {
        let Some(own) = &self.peer_url else { return };
        each_value(request, &mut |value| {
            if let Value::String(text) = value
                && text.split_once("://").is_some_and(|(_, address)| address == PEER_ADDRESS)
            {
                text.clone_from(own);
            }
        });
    }

    /// Replaces IDs, names and URLs in a response by numbers that are the same for every server.
    pub fn hide(&self, path: &str, answer: &mut Answer) {
        if self.members.is_empty() {
            return;
        }
        for message in &mut answer.messages {
            each_value(message, &mut |value| self.hide_value(value));
            if path.starts_with("/etcdserverpb.Cluster/")
                && let Some(Value::List(members)) = field_mut(message, "members")
            {
                members.iter_mut().for_each(hide_name);
                members.sort_by_key(id);
            }
        }
    }

    fn hide_value(&self, value: &mut Value) {
        for (member, number) in self.members.iter().zip(FIRST_ID..) {
            match value {
                Value::U64(id) if *id == member.id => *id = number,
                Value::String(text) => {
                    let urls = member.peer_urls.iter().map(|url| (url, "peer"));
                    let mut urls = urls.chain(member.client_urls.iter().map(|url| (url, "client")));
                    if let Some((_, kind)) = urls.find(|(url, _)| *url == text) {
                        *text = format!("({kind} URL of member {number})");
                    } else if text.starts_with("memberID:") {
                        // The `errors` of a Status response describe alarms, with member IDs inside the strings.
                        *text = text.replace(&member.id.to_string(), &number.to_string());
                    }
                }
                _ => {}
            }
        }
    }
}

fn hide_name(member: &mut Value) {
    if let Some(member) = member.as_message_mut() {
        member.clear_field_by_name("name");
    }
}

fn id(member: &Value) -> u64 {
    let id = member.as_message().and_then(|member| member.get_field_by_name("ID")?.as_u64());
    id.unwrap_or_default()
}
