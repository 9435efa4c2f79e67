//! The requests of clients and the responses that they saw, which is all that a black-box checker knows.
//!
//! Times are numbers with an arbitrary origin and unit. Events with the same time count as concurrent, so a recorder
//! that gives every event a different time gives the checkers the most evidence.

#[cfg(feature = "messages")]
pub mod messages;
mod outcome;
mod request;
mod response;
mod selection;
#[cfg(test)]
mod tests;
pub(crate) mod text;
mod watch;

pub use outcome::{ClientError, Outcome};
pub use request::{
    Compare, CompareResult, CompareTarget, DeleteRequest, PutRequest, RangeRequest, Request, TxnRequest,
};
pub(crate) use response::matches_recorded;
pub use response::{DeleteResponse, KeyValue, PutResponse, RangeResponse, Response, TxnResponse};
pub(crate) use selection::{Fields, is_in_interval};
pub use selection::{SortOrder, SortTarget};
pub use watch::{Change, Event, Watch, WatchPayload, WatchReply};

#[doc(hidden)]
pub use crate::old_names::history::*;

use serde::{Deserialize, Serialize};

/// The index of an operation in its [`History`].
pub type OpId = usize;

/// One call of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client's number, used only in messages. A client may send further requests while a call is outstanding.
    pub client: u32,
    /// The time when the client sent the request.
    pub call: u64,
    /// The time when the client learned the outcome, if it ever did. An operation with an unknown outcome may take
    /// effect at any time after its call, also after `ret`.
    pub ret: Option<u64>,
    pub request: Request,
    pub outcome: Outcome,
}

impl Operation {
    pub fn response(&self) -> Option<&Response> {
        match &self.outcome {
            Outcome::Ok(response) => Some(response),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }

    /// Whether it is known if the operation took effect.
    pub fn is_decided(&self) -> bool {
        !matches!(self.outcome, Outcome::Unknown(_))
    }
}

/// Operations in the order of their calls, and the events that watchers received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    ops: Vec<Operation>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    watches: Vec<Watch>,
}

impl History {
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that `client` sent `request` at `now`. Its outcome is unknown until [`History::ret`].
    pub fn call(&mut self, client: u32, now: u64, request: Request) -> OpId {
        let outcome = Outcome::Unknown("no answer".into());
        self.push(Operation { client, call: now, ret: None, request, outcome })
    }

    /// Records the outcome that the caller of `id` learned at `now`.
    ///
    /// # Panics
    ///
    /// If `id` is not in this history, has an outcome already, or was called after `now`. The recorder has a bug then,
    /// and a verdict would be worthless.
    pub fn ret(&mut self, id: OpId, now: u64, outcome: Outcome) {
        let op = &mut self.ops[id];
        assert!(op.ret.is_none(), "operation #{id} was answered twice");
        assert!(op.call <= now, "operation #{id} was answered before it was called");
        op.ret = Some(now);
        op.outcome = outcome;
    }

    /// Adds a complete operation.
    pub fn push(&mut self, op: Operation) -> OpId {
        self.ops.push(op);
        self.ops.len() - 1
    }

    pub fn watch(&mut self, watch: Watch) {
        self.watches.push(watch);
    }

    pub fn watches(&self) -> &[Watch] {
        &self.watches
    }

    pub fn ops(&self) -> &[Operation] {
        &self.ops
    }

    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Whether there are no operations. Watches do not count.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }
}

impl Extend<Operation> for History {
    fn extend<I: IntoIterator<Item = Operation>>(&mut self, ops: I) {
        self.ops.extend(ops);
    }
}

impl FromIterator<Operation> for History {
    fn from_iter<I: IntoIterator<Item = Operation>>(ops: I) -> Self {
        Self { ops: ops.into_iter().collect(), watches: Vec::new() }
    }
}
