//! v2 change events as clients see them, and the index headers of every `/v2/keys` response.
use super::{
    Session,
    error::ETCD_INDEX_HEADER,
    node::{Action, Node},
};
use crate::{api::gateway::json::escape_markup, protocol::response};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response};
use http_body_util::Full;
use tonic::body::Body;

#[derive(Clone, Debug)]
pub struct Event {
    pub action: Action,
    /// The node after the change, or the one that was deleted.
    pub node: Node,
    pub prev: Option<Node>,
    pub revision: i64,
}

impl Event {
    pub fn is_created(&self) -> bool {
        self.action == Action::Create || (self.action == Action::Set && self.prev.is_none())
    }

    /// Formats the event as a line of JSON. `omit_nodes` leaves out `node` and `prevNode`, except for a deletion.
    pub fn json(&self, omit_nodes: bool) -> Bytes {
        let Event { action, node, prev, revision } = self;
        let is_deletion = matches!(action, Action::Delete | Action::CompareAndDelete | Action::Expire);
        let mut json = format!("{{\"action\":\"{}\"", action.name());
        if is_deletion || !omit_nodes {
            let node = if is_deletion { node.deleted_json(*revision) } else { node.json() };
            json += &format!(",\"node\":{node}");
            json.extend(prev.iter().map(|prev| format!(",\"prevNode\":{}", prev.json())));
        }
        escape_markup((json + "}\n").into_bytes()).into()
    }
}

const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The revision, Raft index and term that the headers of a response report.
#[derive(Clone, Copy, Debug)]
pub struct IndexHeaders {
    revision: i64,
    applied_index: u64,
    term: u64,
}

impl IndexHeaders {
    pub fn new(node: &Session, revision: i64) -> IndexHeaders {
        let status = node.latest().raft_status;
        IndexHeaders { revision, applied_index: status.applied, term: status.term }
    }

    pub fn json_response(self, json: Bytes) -> Response<Body> {
        self.streaming_response(Body::new(Full::new(json)))
    }

    pub fn streaming_response(self, body: Body) -> Response<Body> {
        let mut response = response::json(String::new()).map(|_| body);
        let headers = response.headers_mut();
        headers.insert(ETCD_INDEX_HEADER, HeaderValue::from(self.revision));
        headers.insert(RAFT_INDEX, HeaderValue::from(self.applied_index));
        headers.insert(RAFT_TERM, HeaderValue::from(self.term));
        response
    }
}
