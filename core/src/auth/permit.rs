//! Checks permissions. Every request is allowed while authentication is off.
use super::{
    Principal, Table,
    ranges::{self, Ranges},
    table::{Role, User},
};
use crate::{ClientError, KeyRange, lease};
use alloc::string::String;
use bytes::Bytes;
use detcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
};

#[derive(Clone, Copy)]
enum Access {
    Read,
    Write,
}

impl Table {
    /// Rejects anonymous clients with [`ClientError::UserEmpty`].
    pub fn permit_known(&self, who: &Principal) -> Result<(), ClientError> {
        if self.is_enabled() && who.is_anonymous() { Err(ClientError::UserEmpty) } else { Ok(()) }
    }

    /// Requires the `root` role, regardless of the principal's auth revision. Fails with [`ClientError::UserEmpty`],
    /// [`ClientError::UserNotFound`] or [`ClientError::PermissionDenied`].
    pub fn permit_admin(&self, who: &Principal) -> Result<(), ClientError> {
        self.permit_known(who)?;
        if !self.is_enabled() {
            return Ok(());
        }
        let user = self.user(&who.name).ok_or(ClientError::UserNotFound)?;
        if user.is_root() { Ok(()) } else { Err(ClientError::PermissionDenied) }
    }

    /// Users may list their own roles.
    pub fn permit_user_get(&self, who: &Principal, name: &str) -> Result<(), ClientError> {
        self.permit_admin(who).or_else(|error| if who.name == name { Ok(()) } else { Err(error) })
    }

    /// Users may list the permissions of their own roles.
    pub fn permit_role_get(&self, who: &Principal, role: &str) -> Result<(), ClientError> {
        let holds = |user: &User| user.has_role(role);
        self.permit_admin(who)
            .or_else(|error| if self.user(&who.name).is_some_and(holds) { Ok(()) } else { Err(error) })
    }

    /// Requires the current auth revision, as etcd does for reads that bypass the log. A signed token can carry a later
    /// revision if an older snapshot was restored.
    pub fn permit_current(&self, who: &Principal) -> Result<(), ClientError> {
        let is_known = who.revision == 0 || who.revision == self.revision();
        if is_known || !self.is_enabled() { Ok(()) } else { Err(ClientError::AuthOldRevision) }
    }

    pub fn permit_range(&self, who: &Principal, request: &RangeRequest) -> Result<(), ClientError> {
        self.permit_read(who, &request.key, &request.range_end)
    }

    pub fn permit_put(
        &self,
        who: &Principal,
        leases: &lease::Table,
        request: &PutRequest,
    ) -> Result<(), ClientError> {
        self.permit(who, Access::Write, &request.key, &Bytes::new())?;
        // Attaching a key takes the same permission as revoking the lease, which would delete all its keys.
        self.permit_lease_change(who, leases, request.lease)?;
        if request.prev_kv { self.permit_read(who, &request.key, &Bytes::new()) } else { Ok(()) }
    }

    pub fn permit_delete_range(
        &self,
        who: &Principal,
        request: &DeleteRangeRequest,
    ) -> Result<(), ClientError> {
        self.permit(who, Access::Write, &request.key, &request.range_end)?;
        if request.prev_kv { self.permit_read(who, &request.key, &request.range_end) } else { Ok(()) }
    }

    /// Authorizes a transaction's compares and the operations of both branches.
    pub fn permit_txn(
        &self,
        who: &Principal,
        leases: &lease::Table,
        request: &TxnRequest,
    ) -> Result<(), ClientError> {
        if !self.is_enabled() {
            return Ok(());
        }
        request.compare.iter().try_for_each(|guard| self.permit_read(who, &guard.key, &guard.range_end))?;
        let mut operations = request.success.iter().chain(&request.failure);
        operations.try_for_each(|op| self.permit_operation(who, leases, op))
    }

    fn permit_operation(
        &self,
        who: &Principal,
        leases: &lease::Table,
        op: &RequestOp,
    ) -> Result<(), ClientError> {
        match &op.request {
            Some(Request::RequestRange(request)) => self.permit_range(who, request),
            Some(Request::RequestPut(request)) => self.permit_put(who, leases, request),
            Some(Request::RequestDeleteRange(request)) => self.permit_delete_range(who, request),
            Some(Request::RequestTxn(request)) => self.permit_txn(who, leases, request),
            None => Ok(()),
        }
    }

    /// Renewing or revoking a lease, or attaching a key to it, requires write access to all its keys. A missing lease
    /// is rejected elsewhere.
    pub fn permit_lease_change(
        &self,
        who: &Principal,
        leases: &lease::Table,
        id: i64,
    ) -> Result<(), ClientError> {
        let Some(lease) = leases.get(id) else { return Ok(()) };
        self.permit_keys(who, Access::Write, |start| lease.first_key_from(start))
    }

    /// Listing a lease's keys requires read access to all of them.
    pub fn permit_lease_read(&self, who: &Principal, lease: &lease::Lease) -> Result<(), ClientError> {
        self.permit_keys(who, Access::Read, |start| lease.first_key_from(start))
    }

    /// Requires read access to the given keys of a lease, which may be unsorted. O(keys) unless the user is root.
    pub fn permit_lease_keys<'a>(
        &self,
        who: &Principal,
        mut keys: impl Iterator<Item = &'a Bytes>,
    ) -> Result<(), ClientError> {
        if self.permit_admin(who).is_ok() {
            return Ok(());
        }
        keys.try_for_each(|key| self.permit(who, Access::Read, key, &Bytes::new()))
    }

    /// Checks one key per granted interval and skips the rest of the interval, so the cost does not grow with the
    /// number of keys. `first_key_from` returns the first key at or after its argument.
    fn permit_keys<'a>(
        &self,
        who: &Principal,
        access: Access,
        first_from: impl Fn(&[u8]) -> Option<&'a Bytes>,
    ) -> Result<(), ClientError> {
        if self.permit_admin(who).is_ok() {
            return Ok(());
        }
        let mut next = first_from(&[]);
        while let Some(key) = next {
            self.permit(who, access, key, &Bytes::new())?;
            let roles =
                self.user(&who.name).into_iter().flat_map(User::roles).filter_map(|role| self.role(role));
            next = ranges::end_around(roles.map(|role| role.granted(access)), key)
                .and_then(|end| first_from(end));
        }
        Ok(())
    }

    pub fn permit_read(&self, who: &Principal, key: &Bytes, range_end: &Bytes) -> Result<(), ClientError> {
        self.permit(who, Access::Read, key, range_end)
    }

    fn permit(
        &self,
        who: &Principal,
        access: Access,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<(), ClientError> {
        if !self.is_enabled() {
            return Ok(());
        }
        if who.revision == 0 {
            return Err(ClientError::UserEmpty);
        }
        if who.revision < self.revision() {
            return Err(ClientError::AuthOldRevision);
        }
        let user = self.user(&who.name).ok_or(ClientError::PermissionDenied)?;
        if user.is_root() {
            return Ok(());
        }
        let wanted = KeyRange::new(key.clone(), range_end.clone());
        let granted = |role: &'_ String| self.role(role).map(|role| role.granted(access));
        let sets = || user.roles().iter().filter_map(granted);
        if ranges::cover(sets, &wanted) { Ok(()) } else { Err(ClientError::PermissionDenied) }
    }
}

impl Role {
    fn granted(&self, access: Access) -> &Ranges {
        match access {
            Access::Read => &self.read,
            Access::Write => &self.write,
        }
    }
}
