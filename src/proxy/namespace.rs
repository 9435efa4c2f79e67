//! `--namespace`: a prefix that the cluster sees on every key and the clients on none.
use crate::client::prefix_end;
use bytes::Bytes;
use detcd_proto::{
    etcdserverpb::{
        CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse, RangeStreamResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse,
        WatchCreateRequest, WatchResponse, request_op, response_op,
    },
    mvccpb::KeyValue,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
        ProclaimResponse, ResignRequest, ResignResponse,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse},
};

#[derive(Clone, Debug, Default)]
pub struct Namespace(Bytes);

/// A message that can hold keys.
pub trait Keyed {
    /// Adds the prefix to the keys of a request.
    fn enter(&mut self, _: &Namespace) {}
    /// Removes the prefix from the keys of a response.
    fn leave(&mut self, _: &Namespace) {}
}

impl Namespace {
    pub fn new(prefix: &str) -> Namespace {
        Namespace(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the prefix to a key. An empty key stays empty, so that the server still rejects it.
    fn add(&self, key: &mut Bytes) {
        if !key.is_empty() {
            self.put_before(key);
        }
    }

    fn put_before(&self, key: &mut Bytes) {
        *key = [&self.0[..], &key[..]].concat().into();
    }

    /// Adds the prefix to a range's end. An open-ended range ends with the namespace.
    fn add_to_end(&self, end: &mut Bytes) {
        match &end[..] {
            [] => {}
            [0] => *end = prefix_end(&self.0),
            _ => self.put_before(end),
        }
    }

    fn remove(&self, key: &mut Bytes) {
        if key.starts_with(&self.0) {
            *key = key.slice(self.0.len()..);
        }
    }

    fn remove_all<'a>(&self, pairs: impl IntoIterator<Item = &'a mut KeyValue>) {
        pairs.into_iter().for_each(|pair| self.remove(&mut pair.key));
    }
}

impl Keyed for RangeRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.add(&mut self.key);
        namespace.add_to_end(&mut self.range_end);
    }
}

impl Keyed for RangeResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.remove_all(&mut self.kvs);
    }
}

impl Keyed for RangeStreamResponse {
    fn leave(&mut self, namespace: &Namespace) {
        self.range_response.iter_mut().for_each(|part| part.leave(namespace));
    }
}

impl Keyed for PutRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.add(&mut self.key);
    }
}

impl Keyed for PutResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.remove_all(&mut self.prev_kv);
    }
}

impl Keyed for DeleteRangeRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.add(&mut self.key);
        namespace.add_to_end(&mut self.range_end);
    }
}

impl Keyed for DeleteRangeResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.remove_all(&mut self.prev_kvs);
    }
}

impl Keyed for TxnRequest {
    fn enter(&mut self, namespace: &Namespace) {
        for compare in &mut self.compare {
            namespace.add(&mut compare.key);
            namespace.add_to_end(&mut compare.range_end);
        }
        let operations = self.success.iter_mut().chain(&mut self.failure);
        operations.for_each(|operation| operation.enter(namespace));
    }
}

impl Keyed for RequestOp {
    fn enter(&mut self, namespace: &Namespace) {
        match &mut self.request {
            Some(request_op::Request::RequestRange(request)) => request.enter(namespace),
            Some(request_op::Request::RequestPut(request)) => request.enter(namespace),
            Some(request_op::Request::RequestDeleteRange(request)) => request.enter(namespace),
            Some(request_op::Request::RequestTxn(request)) => request.enter(namespace),
            None => {}
        }
    }
}

impl Keyed for TxnResponse {
    fn leave(&mut self, namespace: &Namespace) {
        self.responses.iter_mut().for_each(|response| response.leave(namespace));
    }
}

impl Keyed for ResponseOp {
    fn leave(&mut self, namespace: &Namespace) {
        match &mut self.response {
            Some(response_op::Response::ResponseRange(response)) => response.leave(namespace),
            Some(response_op::Response::ResponsePut(response)) => response.leave(namespace),
            Some(response_op::Response::ResponseDeleteRange(response)) => response.leave(namespace),
            Some(response_op::Response::ResponseTxn(response)) => response.leave(namespace),
            None => {}
        }
    }
}

impl Keyed for CompactionRequest {}
impl Keyed for CompactionResponse {}

impl Keyed for WatchCreateRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.add(&mut self.key);
        namespace.add_to_end(&mut self.range_end);
    }
}

impl Keyed for WatchResponse {
    fn leave(&mut self, namespace: &Namespace) {
        for event in &mut self.events {
            namespace.remove_all(event.kv.iter_mut().chain(&mut event.prev_kv));
        }
    }
}

impl Keyed for LeaseTimeToLiveRequest {}

impl Keyed for LeaseTimeToLiveResponse {
    /// A lease can have keys of other namespaces.
    fn leave(&mut self, namespace: &Namespace) {
        self.keys.retain(|key| key.starts_with(&namespace.0));
        self.keys.iter_mut().for_each(|key| namespace.remove(key));
    }
}

impl Keyed for LockRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.put_before(&mut self.name);
    }
}

impl Keyed for LockResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.remove(&mut self.key);
    }
}

impl Keyed for UnlockRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.add(&mut self.key);
    }
}

impl Keyed for UnlockResponse {}

impl Keyed for LeaderKey {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.put_before(&mut self.name);
        namespace.add(&mut self.key);
    }

    fn leave(&mut self, namespace: &Namespace) {
        namespace.remove(&mut self.name);
        namespace.remove(&mut self.key);
    }
}

impl Keyed for CampaignRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.put_before(&mut self.name);
    }
}

impl Keyed for CampaignResponse {
    fn leave(&mut self, namespace: &Namespace) {
        self.leader.iter_mut().for_each(|leader| leader.leave(namespace));
    }
}

impl Keyed for ProclaimRequest {
    fn enter(&mut self, namespace: &Namespace) {
        self.leader.iter_mut().for_each(|leader| leader.enter(namespace));
    }
}

impl Keyed for ProclaimResponse {}

impl Keyed for LeaderRequest {
    fn enter(&mut self, namespace: &Namespace) {
        namespace.put_before(&mut self.name);
    }
}

impl Keyed for LeaderResponse {
    fn leave(&mut self, namespace: &Namespace) {
        namespace.remove_all(&mut self.kv);
    }
}

impl Keyed for ResignRequest {
    fn enter(&mut self, namespace: &Namespace) {
        self.leader.iter_mut().for_each(|leader| leader.enter(namespace));
    }
}

impl Keyed for ResignResponse {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_stay_inside_the_namespace() {
        for (namespace, key, end, wanted) in [
            ("app/", "a", "", ("app/a", "")),
            ("app/", "a", "b", ("app/a", "app/b")),
            ("app/", "\0", "\0", ("app/\0", "app0")),
            ("app/", "", "\0", ("", "app0")),
        ] {
            let namespace = Namespace::new(namespace);
            let mut request = RangeRequest {
                key: Bytes::from_static(key.as_bytes()),
                range_end: Bytes::from_static(end.as_bytes()),
                ..RangeRequest::default()
            };
            request.enter(&namespace);
            assert_eq!(
                (&request.key[..], &request.range_end[..]),
                (wanted.0.as_bytes(), wanted.1.as_bytes())
            );
        }
        assert_eq!(prefix_end(b"a\xff"), "b");
        assert_eq!(prefix_end(b"\xff"), "\0");
    }

    #[test]
    fn comparisons_and_nested_operations_get_the_prefix() {
        let namespace = Namespace::new("n/");
        let put = PutRequest { key: Bytes::from_static(b"k"), ..PutRequest::default() };
        let put = RequestOp { request: Some(request_op::Request::RequestPut(put)) };
        let compare =
            detcd_proto::etcdserverpb::Compare { key: Bytes::from_static(b"c"), ..Default::default() };
        let inner = TxnRequest { compare: vec![compare], success: vec![put], failure: Vec::new() };
        let inner = RequestOp { request: Some(request_op::Request::RequestTxn(inner)) };
        let mut outer = TxnRequest { failure: vec![inner], ..TxnRequest::default() };
        outer.enter(&namespace);
        let text = format!("{outer:?}");
        assert!(text.contains("b\"n/k\"") && text.contains("b\"n/c\""), "{text}");
    }
}
