//! Admission control for the memory limit. Deletes, revocations and compactions never wait for admission.
use crate::{
    Node, Runtime,
    budget::{Charge, UnreadBudget, semaphore::ByteSemaphore},
    load::demand::Resource,
    runtime::with_timeout,
};
use detcd_core::{ClientError, store::Keyspace};
use detcd_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// The memory overhead of a waiting call in addition to its request: its stream, headers and future.
pub(super) const CALL_OVERHEAD_BYTES: u64 = 3 << 10;

/// Memory reserved for a request. Released on drop.
#[derive(Default)]
pub struct MemoryReservation<'a>(Option<(&'a AtomicU64, u64)>);

impl Drop for MemoryReservation<'_> {
    fn drop(&mut self) {
        if let Some((total_reserved, bytes)) = self.0 {
            total_reserved.fetch_sub(bytes, Relaxed);
        }
    }
}

/// The bytes charged for a write in flight: its size, plus a multiple of what it permanently adds to the state. The
/// multiple covers the writes in flight on all members, which are still applied after the state is full.
pub(crate) trait AdmissionWeight {
    fn weight(&self, keyspace: &Keyspace) -> u64;
}

const RECORD_WEIGHT_BYTES: u64 = 1500;

impl AdmissionWeight for PutRequest {
    fn weight(&self, keyspace: &Keyspace) -> u64 {
        RECORD_WEIGHT_BYTES
            + (8 * self.key.len() + self.value.len()) as u64
            + detcd_core::query::cost::put_memory(keyspace, self)
    }
}

impl AdmissionWeight for TxnRequest {
    fn weight(&self, keyspace: &Keyspace) -> u64 {
        let op_weight = |op: &RequestOp| match &op.request {
            Some(Request::RequestPut(put)) => put.weight(keyspace),
            Some(Request::RequestTxn(txn)) => txn.weight(keyspace),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => 0,
        };
        self.success.iter().chain(&self.failure).map(op_weight).sum()
    }
}

impl AdmissionWeight for detcd_proto::etcdserverpb::LeaseGrantRequest {
    fn weight(&self, _: &Keyspace) -> u64 {
        RECORD_WEIGHT_BYTES
    }
}

impl<R: Runtime> Node<R> {
    /// Reserves memory for a large response, or fails if that would exceed the memory limit. `cost` estimates the size,
    /// sampling at most the given number of records; it is not called without a memory limit.
    pub(crate) fn reserve_memory(
        &self,
        cost: impl FnOnce(&Keyspace, usize) -> u64,
    ) -> Result<MemoryReservation<'_>, ClientError> {
        let Some(budget) = self.config().memory else { return Ok(MemoryReservation(None)) };
        let (view, limits) = (&self.latest().view, &self.config().limits);
        let bytes = cost(&view.keyspace, limits.read_cost_samples.min(limits.read_inline_records));
        if bytes < budget.small_request_bytes() {
            return Ok(MemoryReservation(None));
        }
        let total_reserved = self.inner.budgets.reserved_bytes.fetch_add(bytes, Relaxed) + bytes;
        let reserved = MemoryReservation(Some((&self.inner.budgets.reserved_bytes, bytes)));
        // Always admit up to half of the unread budget, so that a single key can still be read, or deleted with
        // `prev_kv`.
        if total_reserved > budget.unread / 2
            && self.memory_used().unwrap_or(view.heap_usage().index_bytes) + total_reserved
                > budget.admission_threshold()
        {
            return Err(self.count_memory_refusal(ClientError::NoMemory));
        }
        Ok(reserved)
    }

    /// Reserves memory for a request that is being received or has to wait. Beyond their share of the limit, such
    /// requests are admitted only if memory is free.
    pub fn admit_incoming_request(&self, bytes: u64) -> Result<MemoryReservation<'_>, ClientError> {
        let Some(budget) = self.config().memory else { return Ok(MemoryReservation(None)) };
        let budgets = &self.inner.budgets;
        // Count large and small requests separately, so that large requests cannot starve small requests.
        let arriving = &budgets.incoming_request_bytes[usize::from(bytes > 4 * CALL_OVERHEAD_BYTES)];
        let other_bytes = arriving.fetch_add(bytes, Relaxed);
        let reserved = MemoryReservation(Some((arriving, bytes)));
        if other_bytes > budget.writes
            && budgets.memory_used.load(Relaxed) + 2 * (other_bytes + bytes) > budget.admission_threshold()
        {
            return Err(self.count_memory_refusal(ClientError::MemoryBusy));
        }
        Ok(reserved)
    }

    /// Waits until a write may be proposed. `cost` is its quota cost; a write of cost 0 never waits.
    pub(crate) async fn admit_write(
        &self,
        request: &impl AdmissionWeight,
        cost: i64,
    ) -> Result<Option<Charge>, ClientError> {
        if self.config().memory.is_none() || cost == 0 {
            return Ok(None);
        }
        let weight = request.weight(&self.latest().view.keyspace);
        self.acquire_with_timeout(
            Resource::Writes,
            &self.inner.budgets.writes_in_flight,
            weight,
            cost.unsigned_abs(),
        )
        .await
    }

    /// Waits until the unread budget has room for a response of `bytes()`. The closure is not called without a memory
    /// limit.
    pub(crate) async fn admit_response(
        &self,
        bytes: impl FnOnce() -> u64,
    ) -> Result<Option<Charge>, ClientError> {
        let unread_budget = self.unread_budget();
        match unread_budget.bytes_max.map(|_| bytes()).filter(|bytes| !unread_budget.is_small(*bytes)) {
            Some(bytes) => {
                self.acquire_with_timeout(Resource::HeavyReads, &unread_budget.semaphore, bytes, 0).await
            }
            None => Ok(None),
        }
    }

    async fn acquire_with_timeout(
        &self,
        resource: Resource,
        semaphore: &ByteSemaphore,
        bytes: u64,
        request_bytes: u64,
    ) -> Result<Option<Charge>, ClientError> {
        if let Some(charge) = semaphore.try_acquire(bytes) {
            return Ok(Some(charge));
        }
        if resource == Resource::HeavyReads {
            self.caller.call().iter().for_each(|call| call.mark_heavy_read());
        }
        let _waiting = self.admit_incoming_request(request_bytes + CALL_OVERHEAD_BYTES)?;
        let is_light = self.caller.call().is_some_and(|call| call.light_demand(resource).is_some());
        // Boxed to keep the futures of requests small.
        let waited = Box::pin(self.inner.stopping.run_until_open(with_timeout(
            &self.inner.rt,
            self.config().request_timeout(),
            semaphore.acquire_at(bytes, is_light),
        )));
        waited
            .await
            .ok_or(ClientError::Stopped)?
            .map(Some)
            .ok_or_else(|| self.count_memory_refusal(ClientError::MemoryBusy))
    }

    fn count_memory_refusal(&self, error: ClientError) -> ClientError {
        self.inner.meters.memory_refusals.add(1);
        error
    }

    /// The bytes that the kernel cannot reclaim, if known: the process's memory plus the member's files on a tmpfs.
    pub fn memory_used(&self) -> Option<u64> {
        Some(self.inner.rt.memory_used()? + self.inner.budgets.tmpfs_bytes.load(Relaxed))
    }

    /// The budget of responses that clients have not read.
    pub fn unread_budget(&self) -> &Arc<UnreadBudget> {
        &self.inner.budgets.unread
    }
}
