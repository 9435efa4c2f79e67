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
    pub fn require_authenticated(&self, principal: &Principal) -> Result<(), ClientError> {
        if self.is_enabled() && principal.is_anonymous() { Err(ClientError::UserEmpty) } else { Ok(()) }
    }

    /// Requires the `root` role, regardless of the principal's auth revision. Fails with [`ClientError::UserEmpty`],
    /// [`ClientError::UserNotFound`] or [`ClientError::PermissionDenied`].
    pub fn permit_admin(&self, principal: &Principal) -> Result<(), ClientError> {
        self.require_authenticated(principal)?;
        if !self.is_enabled() {
            return Ok(());
        }
        let user = self.user(&principal.name).ok_or(ClientError::UserNotFound)?;
        if user.is_root() { Ok(()) } else { Err(ClientError::PermissionDenied) }
    }

    /// Users may list their own roles.
    pub fn permit_user_get(&self, principal: &Principal, name: &str) -> Result<(), ClientError> {
        self.permit_admin(principal).or_else(|error| if principal.name == name { Ok(()) } else { Err(error) })
    }

    /// Users may list the permissions of their own roles.
    pub fn permit_role_get(&self, principal: &Principal, role: &str) -> Result<(), ClientError> {
        let has_role = |user: &User| user.has_role(role);
        self.permit_admin(principal).or_else(|error| {
            if self.user(&principal.name).is_some_and(has_role) { Ok(()) } else { Err(error) }
        })
    }

    /// Requires the current auth revision, as etcd does for reads that bypass the log. A signed token can carry a later
    /// revision if an older snapshot was restored.
    pub fn require_current_revision(&self, principal: &Principal) -> Result<(), ClientError> {
        let is_current = principal.revision == 0 || principal.revision == self.revision();
        if is_current || !self.is_enabled() { Ok(()) } else { Err(ClientError::AuthOldRevision) }
    }

    pub fn permit_range(&self, principal: &Principal, request: &RangeRequest) -> Result<(), ClientError> {
        self.permit_read(principal, &request.key, &request.range_end)
    }

    pub fn permit_put(
        &self,
        principal: &Principal,
        leases: &lease::Table,
        request: &PutRequest,
    ) -> Result<(), ClientError> {
        self.permit(principal, Access::Write, &request.key, &Bytes::new())?;
        // Attaching a key takes the same permission as revoking the lease, which would delete all its keys.
        self.permit_lease_change(principal, leases, request.lease)?;
        if request.prev_kv { self.permit_read(principal, &request.key, &Bytes::new()) } else { Ok(()) }
    }

    pub fn permit_delete_range(
        &self,
        principal: &Principal,
        request: &DeleteRangeRequest,
    ) -> Result<(), ClientError> {
        self.permit(principal, Access::Write, &request.key, &request.range_end)?;
        if request.prev_kv { self.permit_read(principal, &request.key, &request.range_end) } else { Ok(()) }
    }

    /// Authorizes a transaction's compares and the operations of both branches.
    pub fn permit_txn(
        &self,
        principal: &Principal,
        leases: &lease::Table,
        request: &TxnRequest,
    ) -> Result<(), ClientError> {
        if !self.is_enabled() {
            return Ok(());
        }
        request
            .compare
            .iter()
            .try_for_each(|compare| self.permit_read(principal, &compare.key, &compare.range_end))?;
        let mut operations = request.success.iter().chain(&request.failure);
        operations.try_for_each(|op| self.permit_operation(principal, leases, op))
    }

    fn permit_operation(
        &self,
        principal: &Principal,
        leases: &lease::Table,
        op: &RequestOp,
    ) -> Result<(), ClientError> {
        match &op.request {
            Some(Request::RequestRange(request)) => self.permit_range(principal, request),
            Some(Request::RequestPut(request)) => self.permit_put(principal, leases, request),
            Some(Request::RequestDeleteRange(request)) => self.permit_delete_range(principal, request),
            Some(Request::RequestTxn(request)) => self.permit_txn(principal, leases, request),
            None => Ok(()),
        }
    }

    /// Renewing or revoking a lease, or attaching a key to it, requires write access to all its keys. A missing lease
    /// is rejected elsewhere.
    pub fn permit_lease_change(
        &self,
        principal: &Principal,
        leases: &lease::Table,
        id: i64,
    ) -> Result<(), ClientError> {
        let Some(lease) = leases.get(id) else { return Ok(()) };
        self.permit_keys(principal, Access::Write, |start| lease.first_key_from(start))
    }

    /// Listing a lease's keys requires read access to all of them.
    pub fn permit_lease_read(&self, principal: &Principal, lease: &lease::Lease) -> Result<(), ClientError> {
        self.permit_keys(principal, Access::Read, |start| lease.first_key_from(start))
    }

    /// Requires read access to the given keys of a lease, which may be unsorted. O(keys) unless the user is root.
    pub fn permit_lease_keys<'a>(
        &self,
        principal: &Principal,
        mut keys: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), ClientError> {
        if self.permit_admin(principal).is_ok() {
            return Ok(());
        }
        keys.try_for_each(|key| {
            self.permit(principal, Access::Read, &Bytes::copy_from_slice(key), &Bytes::new())
        })
    }

    /// Checks one key per granted interval and skips the rest of the interval, so the cost does not grow with the
    /// number of keys. `first_key_from` returns the first key at or after its argument.
    fn permit_keys<'a>(
        &self,
        principal: &Principal,
        access: Access,
        first_key_from: impl Fn(&[u8]) -> Option<&'a [u8]>,
    ) -> Result<(), ClientError> {
        if self.permit_admin(principal).is_ok() {
            return Ok(());
        }
        let mut next = first_key_from(&[]);
        while let Some(key) = next {
            self.permit(principal, access, &Bytes::copy_from_slice(key), &Bytes::new())?;
            let roles = self
                .user(&principal.name)
                .into_iter()
                .flat_map(User::roles)
                .filter_map(|role| self.role(role));
            next = ranges::furthest_end(roles.map(|role| role.granted_ranges(access)), key)
                .and_then(|end| first_key_from(end));
        }
        Ok(())
    }

    pub fn permit_read(
        &self,
        principal: &Principal,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<(), ClientError> {
        self.permit(principal, Access::Read, key, range_end)
    }

    fn permit(
        &self,
        principal: &Principal,
        access: Access,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<(), ClientError> {
        if !self.is_enabled() {
            return Ok(());
        }
        if principal.revision == 0 {
            return Err(ClientError::UserEmpty);
        }
        if principal.revision < self.revision() {
            return Err(ClientError::AuthOldRevision);
        }
        let user = self.user(&principal.name).ok_or(ClientError::PermissionDenied)?;
        if user.is_root() {
            return Ok(());
        }
        let requested_range = KeyRange::new(key.clone(), range_end.clone());
        let granted_ranges = |role: &'_ String| self.role(role).map(|role| role.granted_ranges(access));
        let sets = || user.roles().iter().filter_map(granted_ranges);
        if ranges::is_covered(sets, &requested_range) { Ok(()) } else { Err(ClientError::PermissionDenied) }
    }
}

impl Role {
    fn granted_ranges(&self, access: Access) -> &Ranges {
        match access {
            Access::Read => &self.read,
            Access::Write => &self.write,
        }
    }
}
