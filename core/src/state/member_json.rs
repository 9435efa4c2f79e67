//! The JSON that describes a member in a membership change, inside `ConfChange.context`.
//!
//! Written byte for byte as etcd does, because etcd's members compare it. Read leniently, because older members wrote
//! more fields.
use crate::{
    Member, MemberId,
    json::{self, Value},
};
use alloc::{string::String, vec::Vec};
use core::fmt::Write as _;
use detcd_proto::membershippb::Attributes;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberContext {
    pub member: Member,
    /// Whether the change promotes a learner. A promotion carries no URLs, and leaves the member's URLs unchanged.
    pub is_promote: bool,
}

pub fn encode(context: &MemberContext) -> Vec<u8> {
    let member = &context.member;
    let mut out = String::new();
    write!(out, "{{\"id\":{},\"peerURLs\":", member.id.0).expect("a String grows as needed");
    if context.is_promote {
        out.push_str("null");
    } else {
        json::write_strings(&member.peer_urls, &mut out);
    }
    if member.is_learner {
        out.push_str(",\"isLearner\":true");
    }
    if !member.name.is_empty() {
        out.push_str(",\"name\":");
        json::write_string(&member.name, &mut out);
    }
    if !member.client_urls.is_empty() {
        out.push_str(",\"clientURLs\":");
        json::write_strings(&member.client_urls, &mut out);
    }
    if context.is_promote {
        out.push_str(",\"isPromote\":true");
    }
    out.push('}');
    out.into_bytes()
}

/// Returns `None` if the JSON does not describe a member. ID 0 is accepted: no member has it, but clients may send any
/// ID.
pub fn decode(json: &[u8]) -> Option<MemberContext> {
    let mut id = None;
    let mut member = Member {
        id: MemberId(0),
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut is_promote = false;
    for (key, value) in json::parse(json)?.as_object()? {
        match (key.as_str(), value) {
            ("peerURLs" | "clientURLs" | "name", Value::Null) => {}
            ("id", number) => id = Some(MemberId(number.as_u64()?)),
            ("peerURLs", urls) => member.peer_urls = urls.as_strings()?,
            ("isLearner", flag) => member.is_learner = flag.as_bool()?,
            ("name", name) => member.name = name.as_str()?.into(),
            ("clientURLs", urls) => member.client_urls = urls.as_strings()?,
            ("isPromote", flag) => is_promote = flag.as_bool()?,
            _ => {}
        }
    }
    member.id = id?;
    Some(MemberContext { member, is_promote })
}

/// Decodes the name and client URLs that a member published to the v2 store.
pub fn decode_attributes(json: &[u8]) -> Option<Attributes> {
    let json = json::parse(json)?;
    json.as_object()?;
    Some(Attributes {
        name: json.get("name").and_then(Value::as_str).unwrap_or_default().into(),
        client_urls: json.get("clientURLs").and_then(Value::as_strings).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests;
