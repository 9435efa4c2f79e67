//! Admits requests within the memory limit. Deletes, revocations and compactions pass none of this.
use crate::{
    Node, Runtime,
    budget::{Charge, Unread, credit::Credit},
    runtime::within,
};
use detcd_core::{ClientError, store::Keyspace};
use detcd_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// The memory of a waiting call beside its request: its stream, headers and future.
const CALL_BYTES: u64 = 3 << 10;

/// Memory that a request is about to use. Other requests cannot count on it until this is dropped.
#[derive(Default)]
pub struct Reserved<'a>(Option<(&'a AtomicU64, u64)>);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        if let Some((all, bytes)) = self.0 {
            all.fetch_sub(bytes, Relaxed);
        }
    }
}

/// The bytes of a write in flight, with a multiple of what it adds to the state for good: the writes in flight at all
/// members are still applied after the state is full.
pub(crate) trait Weight {
    fn weight(&self, keyspace: &Keyspace) -> u64;
}

const RECORD_WEIGHT: u64 = 1500;

impl Weight for PutRequest {
    fn weight(&self, keyspace: &Keyspace) -> u64 {
        RECORD_WEIGHT
            + (8 * self.key.len() + self.value.len()) as u64
            + detcd_core::query::cost::of_put(keyspace, self)
    }
}

impl Weight for TxnRequest {
    fn weight(&self, keyspace: &Keyspace) -> u64 {
        let of_operation = |op: &RequestOp| match &op.request {
            Some(Request::RequestPut(put)) => put.weight(keyspace),
            Some(Request::RequestTxn(txn)) => txn.weight(keyspace),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => 0,
        };
        self.success.iter().chain(&self.failure).map(of_operation).sum()
    }
}

impl Weight for detcd_proto::etcdserverpb::LeaseGrantRequest {
    fn weight(&self, _: &Keyspace) -> u64 {
        RECORD_WEIGHT
    }
}

impl<R: Runtime> Node<R> {
    /// Fails if a response of this cost would break the memory limit. `cost` gets the number of records that it may
    /// sample, and is not called without a limit.
    pub(crate) fn reserve(
        &self,
        cost: impl FnOnce(&Keyspace, usize) -> u64,
    ) -> Result<Reserved<'_>, ClientError> {
        let Some(budget) = self.config().memory else { return Ok(Reserved(None)) };
        let (view, limits) = (&self.latest().view, &self.config().limits);
        let bytes = cost(&view.keyspace, limits.read_cost_samples.min(limits.read_inline_records));
        if bytes < budget.small_request() {
            return Ok(Reserved(None));
        }
        let all = self.inner.budgets.reserved.fetch_add(bytes, Relaxed) + bytes;
        let reserved = Reserved(Some((&self.inner.budgets.reserved, bytes)));
        // A key can always be read, and deleted with its previous value.
        if all > budget.unread / 2
            && self.memory_used().unwrap_or(view.heap().index) + all > budget.for_requests()
        {
            return Err(self.refuse(ClientError::NoMemory));
        }
        Ok(reserved)
    }

    /// Reserves memory for a request that is arriving or has to wait. Beyond their part of the limit, such requests get
    /// what is unused.
    pub fn admit_arrival(&self, bytes: u64) -> Result<Reserved<'_>, ClientError> {
        let Some(budget) = self.config().memory else { return Ok(Reserved(None)) };
        let budgets = &self.inner.budgets;
        // Large requests do not crowd out small ones.
        let arriving = &budgets.arriving[usize::from(bytes > 4 * CALL_BYTES)];
        let others = arriving.fetch_add(bytes, Relaxed);
        let reserved = Reserved(Some((arriving, bytes)));
        if others > budget.writes
            && budgets.memory_used.load(Relaxed) + 2 * (others + bytes) > budget.for_requests()
        {
            return Err(self.refuse(ClientError::MemoryBusy));
        }
        Ok(reserved)
    }

    /// Waits until a write may be proposed. `cost`: what it counts for the quota; a write without one never waits.
    pub(crate) async fn admit_write(
        &self,
        request: &impl Weight,
        cost: i64,
    ) -> Result<Option<Charge>, ClientError> {
        if self.config().memory.is_none() || cost == 0 {
            return Ok(None);
        }
        let weight = request.weight(&self.latest().view.keyspace);
        self.take(&self.inner.budgets.writes, weight, cost.unsigned_abs()).await
    }

    /// Waits until a response of this size may be built. `bytes` is not called without a limit.
    pub(crate) async fn admit_response(
        &self,
        bytes: impl FnOnce() -> u64,
    ) -> Result<Option<Charge>, ClientError> {
        let unread = self.unread();
        match unread.max.map(|_| bytes()).filter(|bytes| !unread.is_small(*bytes)) {
            Some(bytes) => self.take(&unread.credit, bytes, 0).await,
            None => Ok(None),
        }
    }

    async fn take(
        &self,
        credit: &Credit,
        bytes: u64,
        request_bytes: u64,
    ) -> Result<Option<Charge>, ClientError> {
        if let Some(charge) = credit.try_take(bytes) {
            return Ok(Some(charge));
        }
        let _waiting = self.admit_arrival(request_bytes + CALL_BYTES)?;
        // The box keeps the futures of requests small.
        let waited = Box::pin(self.inner.stopping.or_open(within(
            &self.inner.rt,
            self.config().request_timeout(),
            credit.take(bytes),
        )));
        waited
            .await
            .ok_or(ClientError::Stopped)?
            .map(Some)
            .ok_or_else(|| self.refuse(ClientError::MemoryBusy))
    }

    fn refuse(&self, error: ClientError) -> ClientError {
        self.inner.meters.memory_refusals.add(1);
        error
    }

    /// The memory that the kernel cannot reclaim, in bytes, if that is known: the process's, and its files on a tmpfs.
    pub fn memory_used(&self) -> Option<u64> {
        Some(self.inner.rt.memory_used()? + self.inner.budgets.files_in_memory.load(Relaxed))
    }

    /// The budget of responses that clients have not read.
    pub fn unread(&self) -> &Arc<Unread> {
        &self.inner.budgets.unread
    }
}
