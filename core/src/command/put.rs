//! Applies `Put` requests.
use crate::{
    ClientError, Reply,
    deferred::{Read, Reads},
    lease,
    query::header,
    store::{Change, Keyspace, Record, Store, Write},
};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::etcdserverpb::{PutRequest, PutResponse};

/// Like [`apply_deferring_reads`], but fills in the response's `prev_kv` immediately.
pub fn apply(
    store: &mut Store,
    leases: &mut lease::Table,
    request: &PutRequest,
) -> Result<(PutResponse, Vec<Change>), ClientError> {
    let (reply, changes) = apply_deferring(store, leases, request, Reads::new(true))?;
    let Reply::Put(response) = reply.complete() else { unreachable!("a put has a put's response") };
    Ok((response, changes))
}

/// Applies a put. Fails with [`ClientError::LeaseNotFound`], or with [`ClientError::KeyNotFound`] if `ignore_value` or
/// `ignore_lease` is set for a missing key.
pub(crate) fn apply_deferring(
    store: &mut Store,
    leases: &mut lease::Table,
    request: &PutRequest,
    mut reads: Reads,
) -> Result<(Reply, Vec<Change>), ClientError> {
    lease_exists(leases, request)?;
    key_exists(store.keyspace(), request)?;
    let mut write = store.begin();
    let response = execute(&mut write, leases, request, &mut reads);
    Ok((reads.attach_to(Reply::Put(response)), write.finish()))
}

pub(super) fn lease_exists(leases: &lease::Table, request: &PutRequest) -> Result<(), ClientError> {
    if request.lease == 0 || leases.exists(request.lease) { Ok(()) } else { Err(ClientError::LeaseNotFound) }
}

/// The key must exist only if the put sets `ignore_value` or `ignore_lease`.
pub(super) fn key_exists(keyspace: &Keyspace, request: &PutRequest) -> Result<(), ClientError> {
    if !keeps(request) || keyspace.get(&request.key, 0).is_some() {
        Ok(())
    } else {
        Err(ClientError::KeyNotFound)
    }
}

pub(super) fn keeps(request: &PutRequest) -> bool {
    request.ignore_value || request.ignore_lease
}

/// Executes a put that has already been validated.
pub(super) fn execute(
    write: &mut Write<'_>,
    leases: &mut lease::Table,
    request: &PutRequest,
    reads: &mut Reads,
) -> PutResponse {
    let (key, mut value, mut lease) = (&request.key[..], &request.value, request.lease);
    let kept_value: Bytes;
    if keeps(request) {
        let kept = write.keyspace().get(key, 0).expect("checked before");
        if request.ignore_value {
            kept_value = kept.kept_value();
            value = &kept_value;
        }
        if request.ignore_lease {
            lease = kept.lease();
        }
    }
    let prev = write.put_shared(key, value, lease);
    let lease_before = prev.as_ref().map_or(0, Record::lease);
    leases.reattach(lease_before, lease, key);
    reads.operation(|| prev.filter(|_| request.prev_kv).map(Read::Pair));
    PutResponse { header: header(write.revision()), prev_kv: None }
}
