//! The live cluster: its calls, the meaning of their errors, and reads that adapt to its limits.
use bytes::Bytes;
use detcd_core::{ClientError, KeyRange, key::End};
use detcd_proto::{
    etcdserverpb::{self as pb, request_op::Request, response_op::Response},
    mvccpb::KeyValue,
};

/// Attempts of a call that is safe to repeat. With the pauses between them, they outlast an election.
pub(crate) const ATTEMPTS: u32 = 6;
/// etcd counts the rest of the range for each page, so small pages take quadratic time.
const PAGE_KEYS: usize = 10_000;
/// etcd's default `--max-txn-ops`. Reads are not nested, because etcd would send them through Raft.
const GETS_PER_TXN: usize = 128;

pub trait Cluster {
    fn range(
        &mut self,
        request: pb::RangeRequest,
    ) -> impl Future<Output = Result<pb::RangeResponse, CallError>>;
    /// Must not repeat a request that may have been applied.
    fn txn(&mut self, request: pb::TxnRequest) -> impl Future<Output = Result<pb::TxnResponse, CallError>>;
    fn grant(&mut self, request: pb::LeaseGrantRequest) -> impl Future<Output = Result<(), CallError>>;
    /// Waits about a second before the next attempt.
    fn pause(&mut self) -> impl Future<Output = ()>;
}

/// The message of a gRPC status, by which etcd's clients identify errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallError(pub String);

impl CallError {
    pub fn is(&self, error: &ClientError) -> bool {
        self.0 == error.message()
    }

    fn is_any(&self, errors: &[ClientError]) -> bool {
        errors.iter().any(|error| self.is(error))
    }

    pub(crate) fn exceeds_limit(&self) -> bool {
        self.is_any(&[ClientError::TooManyOps, ClientError::RequestTooLarge])
            || self.0.contains("message larger than max")
    }

    /// The request had no effect, and may succeed later.
    pub(crate) fn is_busy(&self) -> bool {
        use ClientError::{DiskBusy, MemoryBusy, Outgrown, ProposalDropped, Stopped, TooManyRequests};
        self.is_any(&[DiskBusy, MemoryBusy, Outgrown, ProposalDropped, Stopped, TooManyRequests])
    }

    /// The request had no effect, and would fail again.
    pub(crate) fn is_final(&self) -> bool {
        self.is_any(ClientError::REFUSALS) && !self.is_busy()
    }
}

/// The size of the next read. It shrinks after a timeout too, which may come from a slow link.
struct Page {
    keys: usize,
    failures: u32,
}

impl Page {
    /// `None` asks for another attempt.
    async fn accept<T>(
        &mut self,
        cluster: &mut impl Cluster,
        result: Result<T, CallError>,
    ) -> Result<Option<T>, CallError> {
        match result {
            Ok(response) => {
                self.failures = 0;
                return Ok(Some(response));
            }
            Err(error) if error.exceeds_limit() && self.keys > 1 => {}
            Err(error) if error.is_final() || self.failures + 1 == ATTEMPTS => return Err(error),
            Err(_) => {
                self.failures += 1;
                cluster.pause().await;
            }
        }
        self.keys = self.keys.div_ceil(3);
        Ok(None)
    }
}

/// Visits a range in ascending order. Pages need no common revision, because each write has its own guard.
pub(crate) async fn scan(
    cluster: &mut impl Cluster,
    range: &KeyRange,
    keys_only: bool,
    mut visit: impl FnMut(KeyValue),
) -> Result<(), CallError> {
    let range_end = match &range.end {
        End::Single => Bytes::new(),
        End::Open => Bytes::from_static(&[0]),
        End::Before(end) => end.clone(),
    };
    let mut request =
        pb::RangeRequest { key: range.start.clone(), range_end, keys_only, ..Default::default() };
    let mut page = Page { keys: PAGE_KEYS, failures: 0 };
    loop {
        request.limit = page.keys as i64;
        let result = cluster.range(request.clone()).await;
        let Some(response) = page.accept(cluster, result).await? else { continue };
        let next = response.kvs.last().filter(|_| response.more).map(|last| [&last.key[..], &[0]].concat());
        response.kvs.into_iter().for_each(&mut visit);
        let Some(next) = next else { return Ok(()) };
        request.key = next.into();
    }
}

/// Visits each key's position and its current pair, in order.
pub(crate) async fn get_each(
    cluster: &mut impl Cluster,
    keys: &[&[u8]],
    mut visit: impl FnMut(usize, Option<KeyValue>),
) -> Result<(), CallError> {
    let get = |key: &&[u8]| {
        let request = pb::RangeRequest { key: Bytes::copy_from_slice(key), ..Default::default() };
        pb::RequestOp { request: Some(Request::RequestRange(request)) }
    };
    let (mut page, mut done) = (Page { keys: GETS_PER_TXN, failures: 0 }, 0);
    while done < keys.len() {
        let success: Vec<_> = keys[done..].iter().take(page.keys).map(get).collect();
        let end = done + success.len();
        let result = cluster.txn(pb::TxnRequest { success, ..Default::default() }).await;
        let Some(response) = page.accept(cluster, result).await? else { continue };
        let mut responses = response.responses.into_iter().filter_map(|operation| operation.response);
        for at in done..end {
            let Some(Response::ResponseRange(mut range)) = responses.next() else { return Err(malformed()) };
            visit(at, range.kvs.pop());
        }
        done = end;
    }
    Ok(())
}

pub(crate) fn malformed() -> CallError {
    CallError("the server's response does not match the transaction".to_owned())
}
