//! Applies `Put` requests.
use crate::{
    ClientError, Reply,
    deferred::{DeferredRead, DeferredReads},
    lease,
    query::header,
    store::{Change, Keyspace, Record, Store, WriteTxn},
};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::etcdserverpb::{PutRequest, PutResponse};

/// Like [`apply_deferring_reads`], but fills in the response's `prev_kv` immediately.
#[cfg(test)]
pub fn apply(
    store: &mut Store,
    leases: &mut lease::Table,
    request: &PutRequest,
) -> Result<(PutResponse, Vec<Change>), ClientError> {
    let (reply, changes) = apply_deferring_reads(store, leases, request, DeferredReads::new(true))?;
    let Reply::Put(response) = reply.complete() else { unreachable!("a put has a put's response") };
    Ok((response, changes))
}

/// Applies a put. Fails with [`ClientError::LeaseNotFound`], or with [`ClientError::KeyNotFound`] if `ignore_value` or
/// `ignore_lease` is set for a missing key.
pub(crate) fn apply_deferring_reads(
    store: &mut Store,
    leases: &mut lease::Table,
    request: &PutRequest,
    mut reads: DeferredReads,
) -> Result<(Reply, Vec<Change>), ClientError> {
    check_lease_exists(leases, request)?;
    check_key_exists(store.keyspace(), request)?;
    let mut write = store.begin();
    let response = execute(&mut write, leases, request, &mut reads);
    Ok((reads.attach_to(Reply::Put(response)), write.finish()))
}

pub(super) fn check_lease_exists(leases: &lease::Table, request: &PutRequest) -> Result<(), ClientError> {
    if request.lease == 0 || leases.exists(request.lease) { Ok(()) } else { Err(ClientError::LeaseNotFound) }
}

/// The key must exist only if the put sets `ignore_value` or `ignore_lease`.
pub(super) fn check_key_exists(keyspace: &Keyspace, request: &PutRequest) -> Result<(), ClientError> {
    if !keeps_value_or_lease(request) || keyspace.current(&request.key).is_some() {
        Ok(())
    } else {
        Err(ClientError::KeyNotFound)
    }
}

pub(super) fn keeps_value_or_lease(request: &PutRequest) -> bool {
    request.ignore_value || request.ignore_lease
}

/// Executes a put that has already been validated.
pub(super) fn execute(
    write: &mut WriteTxn<'_>,
    leases: &mut lease::Table,
    request: &PutRequest,
    reads: &mut DeferredReads,
) -> PutResponse {
    let (key, mut value, mut lease) = (&request.key[..], &request.value, request.lease);
    let kept_value: Bytes;
    if keeps_value_or_lease(request) {
        let existing = write.keyspace().current(key).expect("checked before");
        if request.ignore_value {
            kept_value = existing.value_for_reuse();
            value = &kept_value;
        }
        if request.ignore_lease {
            lease = existing.lease();
        }
    }
    let prev = write.put_shared(key, value, lease);
    let lease_before = prev.as_ref().map_or(0, Record::lease);
    leases.reattach(lease_before, lease, key);
    reads.record_operation(|| prev.filter(|_| request.prev_kv).map(DeferredRead::Pair));
    PutResponse { header: header(write.revision()), prev_kv: None }
}
