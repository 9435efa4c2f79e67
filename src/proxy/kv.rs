//! The KV service: writes and linearizable reads go to the cluster, serializable reads to the cache first.
use super::{
    cache::{Cache, Lookup},
    caller::Caller,
    keyspace::Keyspace,
    path,
};
use bytes::Bytes;
use detcd_core::{ClientError, KeyRange};
use detcd_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse, request_op::Request as Asked,
};
use detcd_runtime_tokio::api::{grpc, metrics::ProxyMetrics};
use std::sync::{Arc, Mutex};
use tonic::{Request, Response, Status};

/// A write with more ranges empties the whole cache, because looking for each would take too long.
const RANGES_MAX: usize = 64;

pub struct Kv {
    keyspace: Keyspace,
    cache: Mutex<Cache>,
    metrics: Arc<ProxyMetrics>,
    /// `--experimental-serializable-ordering`: no read is older than an earlier answer.
    is_ordered: bool,
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

impl Kv {
    pub fn new(keyspace: Keyspace, metrics: Arc<ProxyMetrics>, is_ordered: bool) -> Kv {
        Kv { keyspace, cache: Mutex::default(), metrics, is_ordered }
    }

    fn with_cache<T>(&self, change: impl FnOnce(&mut Cache) -> T) -> T {
        let mut cache = self.cache.lock().expect("nothing panics while it holds this lock");
        let result = change(&mut cache);
        self.metrics.cache_keys.set(i64::try_from(cache.len()).unwrap_or(i64::MAX));
        result
    }

    pub async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let caller = Caller::of(request.metadata());
        let asked = request.get_ref().clone();
        let least = if self.is_ordered { self.keyspace.seen() } else { 0 };
        let is_new = |response: &RangeResponse| revision(response.header) >= least;
        if asked.serializable {
            match self.with_cache(|cache| cache.get(&caller, &asked)) {
                Lookup::Response(response) if is_new(&response) => {
                    self.metrics.cache_hits.inc();
                    return Ok(Response::new(response));
                }
                Lookup::Compacted => {
                    self.metrics.cache_hits.inc();
                    return Err(grpc::status(ClientError::Compacted));
                }
                Lookup::Response(_) | Lookup::Nothing => self.metrics.cache_misses.inc(),
            }
        }
        let mut response: Response<RangeResponse> = self.keyspace.call(path::RANGE, request).await?;
        if !is_new(response.get_ref()) {
            // This member lags. A linearizable read is as new as every earlier answer.
            let again = caller.request(RangeRequest { serializable: false, ..asked.clone() });
            response = self.keyspace.call(path::RANGE, again).await?;
        }
        self.keyspace.saw(revision(response.get_ref().header));
        self.with_cache(|cache| cache.add(&caller, &asked, response.get_ref()));
        Ok(response)
    }

    /// Announces a write of these ranges, which lasts until the result is dropped.
    pub fn writing(&self, mut ranges: Vec<KeyRange>) -> Writing<'_> {
        if ranges.len() > RANGES_MAX {
            ranges = vec![KeyRange::all()];
        }
        let writing = Writing { kv: self, ranges, revision: None };
        writing.clear();
        writing
    }

    async fn write<Q, A>(
        &self,
        path: &'static str,
        request: Request<Q>,
        ranges: Vec<KeyRange>,
        header: impl FnOnce(&A) -> Option<ResponseHeader>,
    ) -> Result<Response<A>, Status>
    where
        Q: super::namespace::Keyed + detcd_proto::Message + Clone + 'static,
        A: super::namespace::Keyed + detcd_proto::Message + Default + 'static,
    {
        let mut writing = self.writing(ranges);
        let response = self.keyspace.call(path, request).await?;
        let revision = revision(header(response.get_ref()));
        self.keyspace.saw(revision);
        writing.revision = Some(revision);
        Ok(response)
    }

    pub async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let range = KeyRange::single(request.get_ref().key.clone());
        self.write(path::PUT, request, vec![range], |response: &PutResponse| response.header).await
    }

    pub async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let DeleteRangeRequest { key, range_end, .. } = request.get_ref().clone();
        let header = |response: &DeleteRangeResponse| response.header;
        self.write(path::DELETE_RANGE, request, vec![KeyRange::new(key, range_end)], header).await
    }

    pub async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let mut ranges = Vec::new();
        add_ranges(request.get_ref(), &mut ranges);
        self.write(path::TXN, request, ranges, |response: &TxnResponse| response.header).await
    }

    pub async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let revision = request.get_ref().revision;
        let response = self.keyspace.call(path::COMPACT, request).await?;
        self.with_cache(|cache| cache.compacted(revision));
        Ok(response)
    }
}

/// A write in flight. Dropping it invalidates the cache again: even a failed or abandoned write can have happened.
pub struct Writing<'a> {
    kv: &'a Kv,
    ranges: Vec<KeyRange>,
    /// The revision of the write; `None` until its response has arrived.
    revision: Option<i64>,
}

impl Writing<'_> {
    /// Removes the responses from the cache that the write can change.
    fn clear(&self) {
        let clear = |cache: &mut Cache| {
            self.ranges.iter().for_each(|range| cache.written(range.clone(), self.revision));
        };
        self.kv.with_cache(clear);
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Finds the ranges that a transaction can write, and those that it compares: it may see something newer
/// there than the cache has.
fn add_ranges(txn: &TxnRequest, ranges: &mut Vec<KeyRange>) {
    let range = |key: &Bytes, end: &Bytes| KeyRange::new(key.clone(), end.clone());
    ranges.extend(txn.compare.iter().map(|compare| range(&compare.key, &compare.range_end)));
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(Asked::RequestPut(put)) => ranges.push(KeyRange::single(put.key.clone())),
            Some(Asked::RequestDeleteRange(delete)) => ranges.push(range(&delete.key, &delete.range_end)),
            Some(Asked::RequestTxn(inner)) => add_ranges(inner, ranges),
            Some(Asked::RequestRange(_)) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::etcdserverpb::{Compare, RequestOp};

    #[test]
    fn a_transaction_can_write_the_ranges_of_both_branches() {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let operation = |request| vec![RequestOp { request: Some(request) }];
        let put = Asked::RequestPut(PutRequest { key: key("put"), ..PutRequest::default() });
        let read = Asked::RequestRange(RangeRequest { key: key("read"), ..RangeRequest::default() });
        let delete = DeleteRangeRequest { key: key("a"), range_end: key("b"), ..Default::default() };
        let inner = TxnRequest {
            success: operation(read),
            failure: operation(Asked::RequestDeleteRange(delete)),
            ..TxnRequest::default()
        };
        let outer = TxnRequest {
            compare: vec![Compare { key: key("compared"), ..Compare::default() }],
            success: operation(put),
            failure: operation(Asked::RequestTxn(inner)),
        };
        let mut ranges = Vec::new();
        add_ranges(&outer, &mut ranges);
        let single = |text| KeyRange::single(key(text));
        assert_eq!(ranges, [single("compared"), single("put"), KeyRange::new(key("a"), key("b"))]);
    }
}
