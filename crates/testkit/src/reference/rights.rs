//! Authorization: what a user may do with keys and leases.
use super::Model;
use bytes::Bytes;
use detcd_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, request_op::Request},
};

/// The rights of one user in one state.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    model: &'a Model,
    user: &'a str,
    /// The user was identified before the last change of users or roles, or not at all.
    is_outdated: bool,
}

impl Model {
    /// The rights of a user who was identified at this auth revision. Revision 0 stands for no user.
    pub fn rights<'a>(&'a self, user: &'a str, revision: u64) -> Rights<'a> {
        Rights { model: self, user, is_outdated: revision < self.auth.revision }
    }
}

impl Rights<'_> {
    pub fn may_read(self, key: &Bytes, end: &[u8]) -> bool {
        self.may(Type::Read, key, end)
    }

    pub fn may_put(self, put: &PutRequest) -> bool {
        self.may(Type::Write, &put.key, &[])
            && self.may_change_lease(put.lease)
            && (!put.prev_kv || self.may_read(&put.key, &[]))
    }

    pub fn may_delete(self, delete: &DeleteRangeRequest) -> bool {
        self.may(Type::Write, &delete.key, &delete.range_end)
            && (!delete.prev_kv || self.may_read(&delete.key, &delete.range_end))
    }

    /// Both branches count, whichever runs.
    pub fn may_run(self, txn: &TxnRequest) -> bool {
        let is_allowed = |RequestOp { request }: &RequestOp| match request {
            Some(Request::RequestRange(range)) => self.may_read(&range.key, &range.range_end),
            Some(Request::RequestPut(put)) => self.may_put(put),
            Some(Request::RequestDeleteRange(delete)) => self.may_delete(delete),
            Some(Request::RequestTxn(nested)) => self.may_run(nested),
            None => true,
        };
        txn.compare.iter().all(|guard| self.may_read(&guard.key, &guard.range_end))
            && txn.success.iter().chain(&txn.failure).all(is_allowed)
    }

    /// Whether the user may renew or revoke a lease, or attach a key to it.
    pub fn may_change_lease(self, lease: i64) -> bool {
        self.may_use_keys_of(Type::Write, lease)
    }

    /// Whether the user may learn the keys of a lease.
    pub fn may_read_lease(self, lease: i64) -> bool {
        self.may_use_keys_of(Type::Read, lease)
    }

    fn may_use_keys_of(self, kind: Type, lease: i64) -> bool {
        let Model { auth, leases, .. } = self.model;
        // The role root passes at any revision.
        !auth.is_enabled
            || auth.is_root(self.user)
            || !leases.contains_key(&lease)
            || self.model.keys_of(lease).into_iter().all(|key| self.may(kind, key, &[]))
    }

    /// Whether the user's permissions cover an interval without a gap.
    fn may(self, kind: Type, key: &Bytes, end: &[u8]) -> bool {
        let auth = &self.model.auth;
        if !auth.is_enabled {
            return true;
        }
        let Some(user) = auth.users.get(self.user).filter(|_| !self.is_outdated) else { return false };
        if auth.is_root(self.user) {
            return true;
        }
        let is_of_kind =
            |held: &&Permission| [kind, Type::Readwrite].map(i32::from).contains(&held.perm_type);
        let roles = user.roles.iter().filter_map(|role| auth.roles.get(role));
        let mut roles = roles.map(|held| Vec::from_iter(held.iter().filter(is_of_kind)));
        if end_of(key, end).is_none_or(|end| *key < end) {
            return covers(&Vec::from_iter(roles.flatten()), key, end_of(key, end));
        }
        // For an empty interval, etcd's verdict depends on the shape of a tree: see `docs/reference/differences.md`.
        roles.any(|granted| {
            granted.iter().any(|held| held.key < end && covers(&granted, &held.key, end_of(key, &[])))
        })
    }
}

fn covers(granted: &[&Permission], key: &[u8], wanted_end: Option<Vec<u8>>) -> bool {
    let mut next = key.to_vec();
    loop {
        let begun = granted.iter().filter(|held| held.key <= next);
        let mut ends = begun.map(|held| end_of(&held.key, &held.range_end));
        match ends.find(|end| end.as_ref().is_none_or(|end| *end > next)) {
            None => return false,
            Some(Some(end)) if wanted_end.as_ref().is_none_or(|wanted| end < *wanted) => next = end,
            Some(_) => return true,
        }
    }
}

/// The first key behind an interval; `None` if it has no end.
fn end_of(key: &[u8], end: &[u8]) -> Option<Vec<u8>> {
    match end {
        [] => Some([key, &[0]].concat()),
        [0] => None,
        end => Some(end.to_vec()),
    }
}
