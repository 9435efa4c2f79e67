//! Watches, with all replies that they received.

use serde::{Deserialize, Serialize};

use super::{KeyValue, request::is_default, text};

/// One watcher on one stream. A reconnect starts a new `Watch`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Watch {
    pub client: u32,
    #[serde(with = "text")]
    pub key: Vec<u8>,
    #[serde(with = "text", skip_serializing_if = "Vec::is_empty")]
    pub range_end: Vec<u8>,
    /// The first requested revision; 0 starts with the next event.
    #[serde(skip_serializing_if = "is_default")]
    pub start_revision: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub prev_kv: bool,
    /// The replies in the order of their arrival. The fragments of a reply are joined.
    pub replies: Vec<WatchReply>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchReply {
    /// The time of arrival, on the clock of the history.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at: u64,
    /// The header's revision.
    pub revision: i64,
    pub told: WatchPayload,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchPayload {
    /// The watcher exists. Without a start revision, it starts after the header's revision.
    Created,
    Events(Vec<Event>),
    /// The watcher has received all events up to the header's revision.
    Progress,
    /// The watch was cancelled, with a human-readable reason.
    Cancelled(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub change: Change,
    /// For a deletion, only the key and the revision that deleted it.
    pub kv: KeyValue,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prev_kv: Option<KeyValue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Create,
    Update,
    Delete,
}

impl Event {
    /// A put event. It counts as a creation if the create revision equals the mod revision.
    pub fn put(kv: KeyValue, prev_kv: Option<KeyValue>) -> Self {
        let change = if kv.create_revision == kv.mod_revision { Change::Create } else { Change::Update };
        Self { change, kv, prev_kv }
    }

    pub fn delete(key: impl Into<Vec<u8>>, revision: i64, prev_kv: Option<KeyValue>) -> Self {
        let kv = KeyValue { key: key.into(), mod_revision: revision, ..KeyValue::default() };
        Self { change: Change::Delete, kv, prev_kv }
    }
}
