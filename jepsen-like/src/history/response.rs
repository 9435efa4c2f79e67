//! Responses. Each `revision` field is the revision of the response header.

use serde::{Deserialize, Serialize};

use super::{request::is_default, text};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Range(RangeResponse),
    Put(PutResponse),
    Delete(DeleteResponse),
    Txn(TxnResponse),
    Compact { revision: i64 },
    LeaseGrant { revision: i64, id: i64, ttl: i64 },
    LeaseRevoke { revision: i64 },
}

impl Response {
    /// The header's revision.
    pub fn revision(&self) -> i64 {
        match self {
            Self::Range(range) => range.revision,
            Self::Put(put) => put.revision,
            Self::Delete(delete) => delete.revision,
            Self::Txn(txn) => txn.revision,
            Self::Compact { revision }
            | Self::LeaseGrant { revision, .. }
            | Self::LeaseRevoke { revision } => *revision,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyValue {
    #[serde(with = "text")]
    pub key: Vec<u8>,
    #[serde(with = "text")]
    pub value: Vec<u8>,
    #[serde(with = "recorded")]
    pub create_revision: i64,
    pub mod_revision: i64,
    #[serde(with = "recorded")]
    pub version: i64,
    #[serde(with = "recorded", skip_serializing_if = "is_default")]
    pub lease: i64,
}

impl KeyValue {
    /// Stands for a create revision, a version or a lease that was not recorded. Checkers accept any value for it. It
    /// is `null` in JSON.
    pub const NOT_RECORDED: i64 = i64::MIN;
}

/// Whether a recorded number is the expected one, or was not recorded.
pub(crate) fn matches_recorded(recorded: i64, actual: i64) -> bool {
    recorded == actual || recorded == KeyValue::NOT_RECORDED
}

mod recorded {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::KeyValue;

    pub fn serialize<S: Serializer>(number: &i64, serializer: S) -> Result<S::Ok, S::Error> {
        Some(*number).filter(|&number| number != KeyValue::NOT_RECORDED).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
        Ok(Option::deserialize(deserializer)?.unwrap_or(KeyValue::NOT_RECORDED))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RangeResponse {
    pub revision: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kvs: Vec<KeyValue>,
    #[serde(skip_serializing_if = "is_default")]
    pub more: bool,
    /// The number of keys in the range, regardless of the limit.
    pub count: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PutResponse {
    pub revision: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prev_kv: Option<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeleteResponse {
    pub revision: i64,
    pub deleted: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prev_kvs: Vec<KeyValue>,
}

/// A transaction's response, with the responses of the executed branch. Their header revisions are checked unless they
/// are 0, which marks a missing or unrecorded header.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TxnResponse {
    pub revision: i64,
    pub succeeded: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub responses: Vec<Response>,
}
