//! Admission control for the memory limit. Deletes, revocations and compactions never wait for admission.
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

/// The memory overhead of a waiting call in addition to its request: its stream, headers and future.
const CALL_BYTES: u64 = 3 << 10;

/// Memory reserved for a request. Released on drop.
#[derive(Default)]
pub struct Reserved<'a>(Option<(&'a AtomicU64, u64)>);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        if let Some((all, bytes)) = self.0 {
            all.fetch_sub(bytes, Relaxed);
        }
    }
}

/// The bytes charged for a write in flight: its size, plus a multiple of what it permanently adds to the state. The
/// multiple covers the writes in flight on all members, which are still applied after the state is full.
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
    /// Reserves memory for a large response, or fails if that would exceed the memory limit. `cost` estimates the size,
    /// sampling at most the given number of records; it is not called without a memory limit.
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
        // Always admit up to half of the unread budget, so that a single key can still be read, or deleted with
        // `prev_kv`.
        if all > budget.unread / 2
            && self.memory_used().unwrap_or(view.heap().index) + all > budget.for_requests()
        {
            return Err(self.refuse(ClientError::NoMemory));
        }
        Ok(reserved)
    }

    /// Reserves memory for a request that is being received or has to wait. Beyond their share of the limit, such
    /// requests are admitted only if memory is free.
    pub fn admit_arrival(&self, bytes: u64) -> Result<Reserved<'_>, ClientError> {
        let Some(budget) = self.config().memory else { return Ok(Reserved(None)) };
        let budgets = &self.inner.budgets;
        // Count large and small requests separately, so that large requests cannot starve small requests.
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

    /// Waits until a write may be proposed. `cost` is its quota cost; a write of cost 0 never waits.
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

    /// Waits until the unread budget has room for a response of `bytes()`. The closure is not called without a memory
    /// limit.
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
        // Boxed to keep the futures of requests small.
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

    /// The bytes that the kernel cannot reclaim, if known: the process's memory plus the member's files on a tmpfs.
    pub fn memory_used(&self) -> Option<u64> {
        Some(self.inner.rt.memory_used()? + self.inner.budgets.files_in_memory.load(Relaxed))
    }

    /// The budget of responses that clients have not read.
    pub fn unread(&self) -> &Arc<Unread> {
        &self.inner.budgets.unread
    }
}
