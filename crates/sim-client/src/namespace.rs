//! Clients that put a prefix before every key, and take it off their results.
use crate::{
    channel::Channel,
    error::Result,
    kv::{DeleteOptions, DeleteResponse, GetOptions, GetResponse, KvClient, PutOptions, PutResponse},
    lease::{LeaseClient, LeaseTimeToLiveOptions, LeaseTimeToLiveResponse},
    txn::{Txn, TxnResponse},
    types::{Extent, KeyRange, prefix_end},
};
use bytes::{Buf as _, Bytes};
use detcd_proto::{
    etcdserverpb::{self as pb, request_op::Request, response_op::Response},
    mvccpb::KeyValue,
};

/// As in etcd-client, `with_from_key` and `with_all_keys` of a single call reach beyond the prefix.
pub struct KvClientPrefix {
    channel: Channel,
    prefix: Vec<u8>,
}

impl KvClientPrefix {
    pub fn new(kv: KvClient, pfx: Vec<u8>) -> Self {
        KvClientPrefix { channel: kv.channel, prefix: pfx }
    }

    pub async fn put(
        &mut self,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        options: Option<PutOptions>,
    ) -> Result<PutResponse> {
        let mut response =
            recorded!(self.put(options.unwrap_or_default().build(self.key(key), value)) as Put);
        self.strip(&mut response.prev_kv);
        Ok(PutResponse::new(response))
    }

    pub async fn get(&mut self, key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> Result<GetResponse> {
        let mut options = options.unwrap_or_default();
        self.confine(&mut options.key_range);
        let mut response = recorded!(self.range(options.build(self.key(key))) as Range);
        self.strip(&mut response.kvs);
        Ok(GetResponse::new(response))
    }

    pub async fn delete(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<DeleteOptions>,
    ) -> Result<DeleteResponse> {
        let mut options = options.unwrap_or_default();
        self.confine(&mut options.key_range);
        let mut response = recorded!(self.delete_range(options.build(self.key(key))) as Delete);
        self.strip(&mut response.prev_kvs);
        Ok(DeleteResponse::new(response))
    }

    pub async fn txn(&mut self, txn: Txn) -> Result<TxnResponse> {
        let mut request = txn.build();
        self.confine_txn(&mut request);
        let mut response = recorded!(self.txn(request) as Txn);
        self.strip_txn(&mut response);
        Ok(TxnResponse::new(response))
    }

    fn key(&self, key: impl Into<Vec<u8>>) -> Vec<u8> {
        [&self.prefix[..], &key.into()].concat()
    }

    fn end(&self, end: &[u8]) -> Vec<u8> {
        match end {
            [] => Vec::new(),
            [0] => prefix_end(&self.prefix),
            end => self.key(end),
        }
    }

    fn confine(&self, range: &mut KeyRange) {
        if let Extent::Until(end) = &mut range.extent {
            *end = self.end(end);
        }
    }

    fn confine_txn(&self, txn: &mut pb::TxnRequest) {
        let confine = |key: &mut Bytes, end: &mut Bytes| {
            (*key, *end) = (self.key(&key[..]).into(), self.end(end).into())
        };
        for compare in &mut txn.compare {
            confine(&mut compare.key, &mut compare.range_end);
        }
        for request in txn.success.iter_mut().chain(&mut txn.failure).filter_map(|op| op.request.as_mut()) {
            match request {
                Request::RequestRange(range) => confine(&mut range.key, &mut range.range_end),
                Request::RequestPut(put) => confine(&mut put.key, &mut Bytes::new()),
                Request::RequestDeleteRange(delete) => confine(&mut delete.key, &mut delete.range_end),
                Request::RequestTxn(txn) => self.confine_txn(txn),
            }
        }
    }

    fn strip<'a>(&self, pairs: impl IntoIterator<Item = &'a mut KeyValue>) {
        for pair in pairs.into_iter().filter(|pair| pair.key.starts_with(&self.prefix)) {
            pair.key.advance(self.prefix.len());
        }
    }

    fn strip_txn(&self, txn: &mut pb::TxnResponse) {
        for response in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
            match response {
                Response::ResponseRange(range) => self.strip(&mut range.kvs),
                Response::ResponsePut(put) => self.strip(&mut put.prev_kv),
                Response::ResponseDeleteRange(delete) => self.strip(&mut delete.prev_kvs),
                Response::ResponseTxn(txn) => self.strip_txn(txn),
            }
        }
    }
}

pub struct LeaseClientPrefix {
    lease: LeaseClient,
    prefix: Vec<u8>,
}

impl LeaseClientPrefix {
    pub fn new(lease: LeaseClient, pfx: Vec<u8>) -> Self {
        LeaseClientPrefix { lease, prefix: pfx }
    }

    pub async fn time_to_live(
        &mut self,
        id: i64,
        options: Option<LeaseTimeToLiveOptions>,
    ) -> Result<LeaseTimeToLiveResponse> {
        Ok(self.lease.time_to_live(id, options).await?.without_prefix(&self.prefix))
    }
}
