//! Admission of requests: a write is authorized, priced once, and waits in one fair queue. Large responses reserve memory.
use super::write_cost::WriteCost;
use crate::{
    Node, Runtime,
    budget::{Charge, UnreadBudget},
    load::{
        Call, cost,
        demand::Resource,
        fair_queue::{Bid, Claim},
    },
    runtime::with_timeout,
    sync::lock,
};
use detcd_core::{
    ClientError, Moment, Outcome, Span, StateUpdate, View, auth::Principal, seeded, store::Keyspace,
};
use detcd_proto::{Message as _, etcdserverpb::InternalRaftRequest};
use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The memory overhead of a waiting call in addition to its request: its stream, headers and future.
const CALL_OVERHEAD_BYTES: u64 = 3 << 10;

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

/// A write's demand, its place in the write window, and the memory for its response. Held until the write is applied.
#[derive(Default)]
struct Permit<'a> {
    demand: Option<(&'a Call, u64)>,
    claim: Option<Claim>,
    response: MemoryReservation<'a>,
    has_waited: bool,
    /// Set only while writes are shared.
    admitted_at: Option<Moment>,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some((call, demand)) = self.demand {
            call.remove_demand(Resource::Writes, demand);
            call.set_applying(0);
        }
    }
}

/// The state to read, and the charge for the response.
pub(crate) type AdmittedRead = (Arc<StateUpdate>, Option<Charge>);

impl<R: Runtime> Node<R> {
    fn authorize(
        &self,
        view: &View,
        principal: &Principal,
        write: &InternalRaftRequest,
    ) -> Result<(), ClientError> {
        let View { auth, leases, .. } = view;
        match write {
            InternalRaftRequest { put: Some(put), .. } => auth.permit_put(principal, leases, put),
            InternalRaftRequest { txn: Some(txn), .. } => auth.permit_txn(principal, leases, txn),
            InternalRaftRequest { delete_range: Some(delete), .. } => {
                auth.permit_delete_range(principal, delete)
            }
            InternalRaftRequest { lease_revoke: Some(revoke), .. } => {
                let permit = auth.permit_lease_change(principal, leases, revoke.id);
                // Not simulated: the seeded bug's branch.
                detcd_core::seeded!(permit, self.config().bugs, LeaseRevokeUnchecked = Ok(()))
            }
            _ => Ok(()),
        }
    }

    /// Proposes a client's write of keys or leases once it is admitted. Returns when this member has applied it.
    pub(crate) fn write(&self, request: InternalRaftRequest) -> impl Future<Output = Outcome> + Send + '_ {
        // Box the request outside the future, which would otherwise reserve space for several copies of it.
        let request = Box::new(request);
        async move {
            let (mut principal, mut update) = self.principal().await?;
            if update.view.auth.is_enabled() && self.authorize(&update.view, &principal, &request).is_err() {
                // The permission may be newer than this member's state.
                drop(update);
                (principal, update) = Box::pin(self.state_for_read(false)).await?;
                if let Err(denial) = self.authorize(&update.view, &principal, &request) {
                    // In etcd, these two errors come first.
                    if update.view.alarms.is_empty()
                        && request.encoded_len() <= self.config().max_request_bytes
                    {
                        return Err(denial);
                    }
                    drop(update);
                    return Box::pin(self.propose_as(principal, request)).await;
                }
            }
            let is_metered = self.caller.call().is_some() || self.config().memory.is_some();
            let cost = is_metered.then(|| WriteCost::of(self, &update.view, &request));
            drop(update);
            let permit = match cost {
                Some(cost) => self.admit(cost).await?,
                None => Permit::default(),
            };
            if permit.has_waited {
                principal = self.principal().await?.0;
            }
            let outcome = self.propose_as(principal, request).await;
            // A timeout or an instant refusal says nothing about the pipeline.
            if let (Some((_, demand)), Some(admitted_at), Ok(_)) =
                (permit.demand, permit.admitted_at, &outcome)
            {
                self.load().record_write(demand, permit.has_waited, admitted_at, self.inner.rt.now());
            }
            outcome
        }
    }

    /// Waits until it is this client's turn to propose. A write that adds nothing to the state goes first.
    async fn admit(&self, write: WriteCost) -> Result<Permit<'_>, ClientError> {
        let (load, call, config) = (self.load(), self.caller.call(), self.config());
        let (mut permit, overload) = (Permit::default(), config.limits.load.overload_cost as u64);
        let work = cost::PROPOSAL + write.added + write.deleted;
        // A single write is no overload, and a huge delete takes no more of the window than that.
        let demand = (cost::CALL + work).clamp(cost::WRITE_MIN, overload / 2);
        if let Some(call) = call {
            call.charge(work);
            if work >= overload {
                call.set_applying(work.min(load.tick_interval().0 / Span::micros(1).0));
            }
            call.add_demand(Resource::Writes, demand);
            permit.demand = Some((call, demand));
            if call.is_behind_backlog(Resource::Writes) {
                load.share(Resource::Writes);
            }
        }
        load.note_leader_changes(self.inner.meters.leader_changes.get());
        let fair_call = seeded!(call, config.bugs, WritesInArrivalOrder = None);
        let light_demand = fair_call.and_then(|call| call.light_demand(Resource::Writes));
        let key = fair_call.map(Call::share_key).unwrap_or_default();
        let bid = Bid { key, cost: demand.max(write.added), is_urgent: write.added == 0, is_light: false };
        if light_demand.is_some_and(|demand| demand <= config.limits.load.write_window_cost as u64) {
            permit.claim = load.light_writes.claim(bid, 0);
        }
        if permit.claim.is_none() {
            // Not simulated: a write that is refused for memory here, or is shed while it waits.
            let refusal = || match load.do_writes_wait_for_memory() {
                true => self.count_memory_refusal(ClientError::MemoryBusy),
                false => call.map_or(ClientError::TooManyRequests, Call::shed),
            };
            let waiting_max =
                config.limits.requests.pending << u8::from(bid.is_urgent || light_demand.is_some());
            let claim = permit.claim.insert(load.writes.claim(bid, waiting_max).ok_or_else(refusal)?);
            if claim.is_waiting() {
                let bytes = write.added * cost::BYTES_PER_COST + CALL_OVERHEAD_BYTES;
                let _memory = (!bid.is_urgent).then(|| self.admit_incoming_request(bytes)).transpose()?;
                if !poll_fn(|cx| claim.poll(cx)).await {
                    return Err(refusal());
                }
                permit.has_waited = true;
            }
            permit.admitted_at = load.is_sharing(Resource::Writes).then(|| self.inner.rt.now());
        }
        permit.response = self.reserve_memory(|_, _| write.response_bytes)?;
        Ok(permit)
    }

    pub(super) fn cost_samples(&self) -> usize {
        self.config().limits.reads.cost_samples.min(self.config().limits.reads.inline_records)
    }

    /// Reserves memory for a large response, or fails if that would exceed the memory limit. `cost` estimates the size,
    /// sampling at most the given number of records; it is not called without a memory limit.
    pub(crate) fn reserve_memory(
        &self,
        cost: impl FnOnce(&Keyspace, usize) -> u64,
    ) -> Result<MemoryReservation<'_>, ClientError> {
        let Some(budget) = self.config().memory else { return Ok(MemoryReservation(None)) };
        let view = &self.latest().view;
        let bytes = cost(&view.keyspace, self.cost_samples());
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

    /// Returns the state for a read, and its permit: the read is authorized, and then waits until the unread budget has
    /// room for the first slice of its response.
    pub(crate) async fn admit_read(
        &self,
        is_serializable: bool,
        permit: impl Fn(&View, &Principal) -> Result<(), ClientError>,
        response_bytes: impl FnOnce(&Keyspace) -> u64,
    ) -> Result<AdmittedRead, ClientError> {
        let authorize = |(principal, update): (Principal, Arc<StateUpdate>)| {
            permit(&update.view, &principal)?;
            update.view.auth.require_current_revision(&principal).map(|()| update)
        };
        let (update, unread) =
            (authorize(self.state_for_read(is_serializable).await?)?, self.unread_budget());
        let bytes = unread.bytes_min.map_or(0, |_| response_bytes(&update.view.keyspace));
        let bytes = bytes.min(self.config().limits.reads.slice_bytes as u64);
        if unread.is_small(bytes) {
            return Ok((update, None));
        }
        let connection = self.caller.call().map_or(0, Call::connection_id);
        if let Some(charge) = unread.semaphore.try_acquire(connection, bytes) {
            return Ok((update, Some(charge)));
        }
        // A waiting read must not pin an old view. The box keeps the futures of requests small.
        drop(update);
        let charge = Box::pin(self.wait_for_unread_budget(connection, bytes)).await?;
        // Not simulated: a token that becomes invalid while the read waits for the budget.
        Ok((authorize(self.principal().await?)?, Some(charge)))
    }

    async fn wait_for_unread_budget(&self, connection: u64, bytes: u64) -> Result<Charge, ClientError> {
        self.caller.call().into_iter().for_each(Call::mark_heavy_read);
        // Not simulated: no memory for the waiting call; a shutdown during the wait.
        let _waiting = self.admit_incoming_request(CALL_OVERHEAD_BYTES)?;
        let charge = self.unread_budget().semaphore.acquire(connection, bytes);
        let charge = with_timeout(&self.inner.rt, self.config().request_timeout(), charge);
        let charge = self.inner.stopping.run_until_open(charge).await.ok_or(ClientError::Stopped)?;
        charge.ok_or_else(|| self.count_memory_refusal(ClientError::MemoryBusy))
    }

    /// Whether this member lags, because the cluster's data exceeds its memory limit or its disk.
    pub fn is_outgrown(&self) -> bool {
        self.inner.budgets.is_outgrown.load(Relaxed)
    }

    /// Waits until [`Node::is_outgrown`].
    pub async fn outgrown(&self) {
        // Not simulated: only the HTTP server waits for this latch.
        let latch = lock(&self.inner.budgets.outgrown).clone();
        latch.wait().await;
    }

    pub(super) fn require_room(&self) -> Result<(), ClientError> {
        if self.is_outgrown() { Err(ClientError::Outgrown) } else { Ok(()) }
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
