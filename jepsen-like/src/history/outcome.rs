//! The outcome of a call, as far as the client can know it.

use serde::{Deserialize, Serialize};

use super::Response;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Ok(Response),
    /// The request had no effect: etcd rejected it before proposing it, or when applying it.
    Failed(ClientError),
    /// A timeout, a lost connection or a lost leader: the request may have taken effect, or may do so later. The text
    /// is human-readable.
    Unknown(String),
}

impl Outcome {
    /// Classifies an error of etcd. Only errors that etcd returns before it proposes a request, or when applying it
    /// changed nothing, count as failures. All others leave the outcome unknown, also "database space exceeded", which
    /// a put that took effect can return.
    pub fn from_error(text: &str) -> Self {
        match ClientError::from_text(text) {
            ClientError::Other(text) => {
                if WITHOUT_EFFECT.iter().any(|known| text.contains(known)) {
                    Self::Failed(ClientError::Other(text))
                } else {
                    Self::Unknown(text)
                }
            }
            named => Self::Failed(named),
        }
    }
}

/// Errors that etcd returns only for requests without effect.
const WITHOUT_EFFECT: &[&str] = &[
    "etcdserver: key is not provided",
    "etcdserver: value is provided",
    "etcdserver: lease is provided",
    "etcdserver: too many operations in txn request",
    "etcdserver: duplicate key given in txn request",
    "etcdserver: invalid client api version",
    "etcdserver: invalid sort option",
    "etcdserver: lease already exists",
    "etcdserver: too large lease TTL",
    "etcdserver: request is too large",
    "etcdserver: too many requests",
    "etcdserver: user name is empty",
    "etcdserver: permission denied",
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: rpc not supported for learner",
    "etcdserver: not capable",
];

/// The reason why a request failed. Checkers verify the named reasons; the others are text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientError {
    /// The requested revision is below the compacted one or, for a compaction, not above it.
    Compacted,
    /// The requested revision is above the current one.
    FutureRevision,
    /// `ignore_value` or `ignore_lease` for a key that does not exist.
    KeyNotFound,
    LeaseNotFound,
    Other(String),
}

impl ClientError {
    /// Recognises etcd's error messages, also within the text of a client library.
    pub fn from_text(text: &str) -> Self {
        if text.contains("etcdserver: mvcc: required revision has been compacted") {
            Self::Compacted
        } else if text.contains("etcdserver: mvcc: required revision is a future revision") {
            Self::FutureRevision
        } else if text.contains("etcdserver: key not found") {
            Self::KeyNotFound
        } else if text.contains("etcdserver: requested lease not found") {
            Self::LeaseNotFound
        } else {
            Self::Other(text.to_owned())
        }
    }
}
