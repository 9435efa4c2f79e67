//! Requests. Fields and defaults have the meaning of etcd's messages of the same names.

use serde::{Deserialize, Serialize};

use super::{SortOrder, SortTarget, text};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRequest),
    Txn(TxnRequest),
    Compact {
        revision: i64,
    },
    /// With `id` 0 the server chooses the ID and returns it.
    LeaseGrant {
        id: i64,
        ttl: i64,
    },
    LeaseRevoke {
        id: i64,
    },
}

impl Request {
    /// A linearizable read of one key.
    pub fn get(key: impl Into<Vec<u8>>) -> Self {
        Self::Range(RangeRequest { key: key.into(), ..RangeRequest::default() })
    }

    pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        Self::Put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
    }

    /// Deletes one key.
    pub fn delete(key: impl Into<Vec<u8>>) -> Self {
        Self::Delete(DeleteRequest { key: key.into(), ..DeleteRequest::default() })
    }

    /// Whether a member may answer from its own, possibly stale state: for serializable ranges, and for transactions
    /// that contain nothing else (also empty ones).
    pub fn is_serializable(&self) -> bool {
        match self {
            Self::Range(range) => range.serializable,
            Self::Txn(txn) => {
                txn.operations().all(|op| matches!(op, Self::Range(range) if range.serializable))
            }
            Self::Put(_)
            | Self::Delete(_)
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. } => false,
        }
    }

    /// Whether the request can create a revision.
    pub fn can_write(&self) -> bool {
        match self {
            Self::Put(_) | Self::Delete(_) | Self::LeaseRevoke { .. } => true,
            Self::Txn(txn) => txn.operations().any(Self::can_write),
            Self::Range(_) | Self::Compact { .. } | Self::LeaseGrant { .. } => false,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct RangeRequest {
    #[serde(with = "text")]
    pub key: Vec<u8>,
    #[serde(with = "text", skip_serializing_if = "Vec::is_empty")]
    pub range_end: Vec<u8>,
    /// 0 or less reads the newest revision.
    #[serde(skip_serializing_if = "is_default")]
    pub revision: i64,
    /// 0 or less means no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub limit: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub serializable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub keys_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub count_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub sort_order: SortOrder,
    #[serde(skip_serializing_if = "is_default")]
    pub sort_target: SortTarget,
    /// Filters out pairs with a lower mod revision. In all four revision filters, 0 means no bound.
    #[serde(skip_serializing_if = "is_default")]
    pub min_mod_revision: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub max_mod_revision: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub min_create_revision: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub max_create_revision: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct PutRequest {
    #[serde(with = "text")]
    pub key: Vec<u8>,
    #[serde(with = "text")]
    pub value: Vec<u8>,
    #[serde(skip_serializing_if = "is_default")]
    pub lease: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub prev_kv: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ignore_value: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ignore_lease: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct DeleteRequest {
    #[serde(with = "text")]
    pub key: Vec<u8>,
    #[serde(with = "text", skip_serializing_if = "Vec::is_empty")]
    pub range_end: Vec<u8>,
    #[serde(skip_serializing_if = "is_default")]
    pub prev_kv: bool,
}

/// A transaction. Its branches hold [`Request::Range`], [`Request::Put`], [`Request::Delete`] and [`Request::Txn`]
/// only.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct TxnRequest {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub compares: Vec<Compare>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub success: Vec<Request>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failure: Vec<Request>,
}

impl TxnRequest {
    /// The operations of both branches.
    pub(crate) fn operations(&self) -> impl Iterator<Item = &Request> {
        self.success.iter().chain(&self.failure)
    }

    /// The branch that runs if the comparisons have this result.
    pub(crate) fn branch(&self, succeeded: bool) -> &[Request] {
        if succeeded { &self.success } else { &self.failure }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Compare {
    #[serde(with = "text")]
    pub key: Vec<u8>,
    /// If `range_end` is not empty, the comparison has to hold for every key of the range.
    #[serde(default, with = "text", skip_serializing_if = "Vec::is_empty")]
    pub range_end: Vec<u8>,
    pub target: CompareTarget,
    pub result: CompareResult,
}

impl Compare {
    /// Whether the key was created at `revision`; with 0, whether it does not exist.
    pub fn created(key: impl Into<Vec<u8>>, revision: i64) -> Self {
        Self {
            key: key.into(),
            range_end: Vec::new(),
            target: CompareTarget::CreateRevision(revision),
            result: CompareResult::Equal,
        }
    }
}

/// The field to compare, with the expected value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompareTarget {
    Version(i64),
    CreateRevision(i64),
    ModRevision(i64),
    Value(#[serde(with = "text")] Vec<u8>),
    Lease(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompareResult {
    Equal,
    Greater,
    Less,
    NotEqual,
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
