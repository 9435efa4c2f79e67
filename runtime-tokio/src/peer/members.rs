//! The JSON of `GET /members`.
use detcd_core::{Member, MemberId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct MemberJson {
    id: u64,
    #[serde(rename = "peerURLs", default, deserialize_with = "null_as_empty")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", default, skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(
        rename = "clientURLs",
        default,
        deserialize_with = "null_as_empty",
        skip_serializing_if = "Vec::is_empty"
    )]
    client_urls: Vec<String>,
}

/// Go encodes an empty list as `null` in some places.
fn null_as_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::<Vec<String>>::deserialize(from)?.unwrap_or_default())
}

impl From<Member> for MemberJson {
    fn from(member: Member) -> MemberJson {
        let Member { id, name, peer_urls, client_urls, is_learner } = member;
        MemberJson { id: id.0, peer_urls, is_learner, name, client_urls }
    }
}

impl From<MemberJson> for Member {
    fn from(json: MemberJson) -> Member {
        let MemberJson { id, peer_urls, is_learner, name, client_urls } = json;
        Member { id: MemberId(id), name, peer_urls, client_urls, is_learner }
    }
}

/// The members as JSON with a final newline, as Go's encoder writes it.
pub fn encode(members: Vec<Member>) -> String {
    let list: Vec<MemberJson> = members.into_iter().map(MemberJson::from).collect();
    crate::protocol::response::to_json(&list) + "\n"
}

pub fn decode(json: &[u8]) -> Option<Vec<Member>> {
    let list: Vec<MemberJson> = serde_json::from_slice(json).ok()?;
    Some(list.into_iter().map(Member::from).collect())
}
