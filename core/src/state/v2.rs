//! Requests to etcd's v2 store. Members up to 3.5 publish their attributes and the cluster version this way. etcd
//! dropped the rest of that store in 3.6 and rejects a log that uses it.
use super::{ApplyEvent, ApplyResult, RequestResult, State, member_json, unsupported};
use crate::Reply;
use detcd_proto::{etcdserverpb::Request, membershippb::ClusterMemberAttrSetRequest};

/// The member attributes that the request publishes, if any.
pub fn published_attributes(request: &Request) -> Option<ClusterMemberAttrSetRequest> {
    let id = request.path.strip_prefix("/0/members/")?.strip_suffix("/attributes")?;
    let member_id = u64::from_str_radix(id, 16).ok()?;
    let attributes = member_json::decode_attributes(request.val.as_bytes())?;
    (request.method == "PUT")
        .then_some(ClusterMemberAttrSetRequest { member_id, member_attributes: Some(attributes) })
}

impl State {
    pub(super) fn apply_v2(&mut self, request: &Request) -> ApplyResult {
        let (outcome, event) = match self.execute_v2(request) {
            Ok((reply, event)) => (Ok(reply), event),
            Err((error, event)) => (Err(error), event),
        };
        ApplyResult { request_id: request.id, outcome, event }
    }

    fn execute_v2(&mut self, request: &Request) -> RequestResult {
        if let Some(attributes) = published_attributes(request) {
            return self.publish_member(attributes);
        }
        match (request.method.as_str(), request.path.as_str()) {
            ("PUT", "/0/version") => self.set_cluster_version(request.val.clone()),
            // Quorum reads and the v2 store's TTL expiry are no-ops here.
            ("QGET" | "SYNC", _) => Ok((Reply::Done, ApplyEvent::None)),
            _ => Err(unsupported("it is a write of etcd's API before version 3")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterId, Config, Member, MemberId};
    use alloc::{string::ToString, vec::Vec};
    use detcd_proto::{
        Message,
        raftpb::{ConfChange, Entry},
    };

    fn request(method: &str, path: &str, val: &str) -> Request {
        Request { id: 9, method: method.into(), path: path.into(), val: val.into(), ..Request::default() }
    }

    #[test]
    fn members_publish_their_attributes_to_the_v2_store() {
        let me = Member {
            id: MemberId(0xab),
            name: "".to_string(),
            peer_urls: ["http://a:1".to_string()].into(),
            client_urls: Vec::new(),
            is_learner: false,
        };
        let mut state = State::new(&Config::new(me.clone(), ClusterId(1), Vec::new()));
        let member_context = member_json::MemberContext { member: me, is_promote: false };
        let context = Some(member_json::encode(&member_context).into());
        let change = ConfChange { id: 1, r#type: 0, node_id: 0xab, context }.encode_to_vec();
        let mut index = 0;
        let mut apply = |kind: i32, data: Vec<u8>| {
            index += 1;
            let entry = Entry { index, term: 1, r#type: kind, data: Some(data.into()) };
            let applied = state.apply(&entry, &mut Vec::new());
            (applied.request_id, applied.outcome, applied.event)
        };
        assert!(apply(1, change).1.is_ok());
        let attributes_json = r#"{"name":"m1","clientURLs":["http://c:1"]}"#;
        let publish = request("PUT", "/0/members/ab/attributes", attributes_json).encode_to_vec();
        let published_attributes = apply(0, publish);
        assert_eq!(
            (published_attributes.0, published_attributes.2),
            (9, ApplyEvent::MemberPublished(MemberId(0xab)))
        );
        let unknown = request("PUT", "/0/members/cd/attributes", attributes_json).encode_to_vec();
        assert!(
            matches!(apply(0, unknown).2, ApplyEvent::Unsupported(reason) if reason.contains("member cd"))
        );
        let version = request("PUT", "/0/version", "3.5.0").encode_to_vec();
        assert!(matches!(apply(0, version).2, ApplyEvent::ClusterVersion(version) if *version == "3.5.0"));
        for other in [
            request("PUT", "/1/key", "v"),
            request("DELETE", "/0/version", ""),
            request("PUT", "/0/version", "x"),
            request("PUT", "/0/version", "3.8.0"),
        ] {
            let (id, _, event) = apply(0, other.encode_to_vec());
            assert!(matches!(event, ApplyEvent::Unsupported(_)) && id == 9, "{other:?}");
        }
        for harmless in [request("SYNC", "", ""), request("QGET", "/1/key", "")] {
            assert_eq!(apply(0, harmless.encode_to_vec()).2, ApplyEvent::None);
        }
        assert!(matches!(apply(0, [0x1a, 1, 0xff].into()).2, ApplyEvent::Unsupported(_)));
        let member = state.members.get(MemberId(0xab)).expect("added above");
        assert_eq!((member.name.as_str(), member.client_urls.len()), ("m1", 1));
    }
}
