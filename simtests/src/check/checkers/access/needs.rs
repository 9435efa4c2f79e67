//! The permission that each kind of call needs, by etcd's rules.
use super::Asked;
use crate::world::client::{auth_call::AuthCall, events::Call, probe::Probe};
use bytes::Bytes;
use detcd_jepsen_like::history::{Request, TxnRequest, messages};
use detcd_proto::etcdserverpb as pb;
use detcd_testkit::reference::Model;

pub enum Need {
    /// No token is required, but a supplied token must be valid.
    Nothing,
    Login,
    Root,
    /// The caller must be this user.
    User(String),
    Role(String),
    Read(Bytes, Bytes),
    /// The key permissions that this transaction requires.
    Keys(pb::TxnRequest),
    ChangeLease(i64),
    ReadLease(i64),
    ReadAllLeases,
}

impl Need {
    pub fn is_met(&self, model: &Model, user: &str) -> bool {
        let rights = model.rights(user, model.auth.revision);
        model.auth.is_root(user)
            || match self {
                Need::Nothing | Need::Login => true,
                Need::Root => false,
                Need::User(name) => name == user,
                Need::Role(role) => model.auth.holds(user, role),
                Need::Read(key, end) => rights.may_read(key, end),
                Need::Keys(txn) => rights.may_run(txn),
                Need::ChangeLease(lease) => rights.may_change_lease(*lease),
                Need::ReadLease(lease) => rights.may_read_lease(*lease),
                Need::ReadAllLeases => model.leases.keys().all(|lease| rights.may_read_lease(*lease)),
            }
    }

    /// Whether a denial can rest on another member's state: a lease's keys come from the leader, which may know more
    /// keys than the responding member.
    pub fn may_be_denied_elsewhere(&self) -> bool {
        matches!(self, Need::ReadLease(_))
    }
}

fn has_no_key(request: &Request) -> bool {
    matches!(request, Request::Txn(txn) if txn.compares.is_empty() && txn.success.iter().chain(&txn.failure).all(has_no_key))
}

impl Asked {
    pub fn need(&self) -> Need {
        match self {
            Asked::Recorded(Call::Request(request)) => match &**request {
                _ if has_no_key(request) => Need::Nothing,
                Request::Compact { .. } => Need::Root,
                Request::LeaseGrant { .. } => Need::Login,
                Request::LeaseRevoke { id } => Need::ChangeLease(*id),
                Request::Range(_) | Request::Put(_) | Request::Delete(_) | Request::Txn(_) => {
                    let success = vec![Request::clone(request)];
                    Need::Keys(messages::txn(&TxnRequest {
                        compares: Vec::new(),
                        success,
                        failure: Vec::new(),
                    }))
                }
            },
            Asked::Recorded(Call::KeepAlive(lease)) => Need::ChangeLease(*lease),
            Asked::Other(AuthCall::Change(_)) => Need::Root,
            Asked::Other(AuthCall::Login { .. }) => Need::Nothing,
            Asked::Other(AuthCall::Probe(probe)) => match probe {
                Probe::AuthStatus => Need::Nothing,
                Probe::Status | Probe::Alarms | Probe::MemberList | Probe::TimeToLive { keys: false, .. } => {
                    Need::Login
                }
                Probe::TimeToLive { lease, keys: true } => Need::ReadLease(*lease),
                Probe::Leases => Need::ReadAllLeases,
                Probe::Watch { key, range_end } => Need::Read(key.clone(), range_end.clone()),
                Probe::UserGet(name) => Need::User(name.clone()),
                Probe::RoleGet(role) => Need::Role(role.clone()),
                Probe::Admin(_) => Need::Root,
            },
        }
    }

    /// Whether authorization sees every change that was acknowledged before the call arrived. This holds for a key
    /// write, which fails if users or roles change between its token check and its log entry.
    pub fn is_ordered(&self) -> bool {
        let Asked::Recorded(Call::Request(request)) = self else { return false };
        match &**request {
            Request::Range(range) => !range.serializable,
            Request::Put(_) | Request::Delete(_) | Request::Txn(_) => request.can_write(),
            Request::Compact { .. } | Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } => false,
        }
    }
}
