//! Steps of a workload: what `diff` does to both servers.

use std::fmt;

use bytes::Bytes;
use detcd_proto::Message;

use crate::etcd::{encoded, path};

/// The metadata and the transport of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// Metadata besides the token.
    pub metadata: Vec<(&'static str, &'static str)>,
    pub token: Token,
    /// Whether the call goes through the JSON gateway, if that has a path for the method.
    pub gateway: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Token {
    #[default]
    None,
    /// The user's newest token, if there is one, as the metadata `key` with a prefix.
    User { name: String, key: &'static str, prefix: &'static str },
    /// A string that no server has issued as a token.
    Garbage(&'static str),
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (key, value) in &self.metadata {
            write!(f, " [{key}: {value}]")?;
        }
        if self.gateway {
            write!(f, " [gateway]")?;
        }
        match &self.token {
            Token::None => Ok(()),
            Token::User { name, key, prefix } => write!(f, " [{key}: {prefix}(the token of {name})]"),
            Token::Garbage(text) => write!(f, " [token: {text}]"),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub caller: Caller,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    Unary {
        path: &'static str,
        request: Bytes,
    },
    /// Sends all requests, half-closes, then reads all responses or the first `take`.
    Stream {
        path: &'static str,
        requests: Vec<Bytes>,
        take: Option<usize>,
    },
    /// Sends a request on a watch stream that stays open. The first request opens it.
    Watch {
        stream: u8,
        request: Bytes,
    },
    CloseWatch {
        stream: u8,
    },
    /// Waits until every watch stream has delivered all events so far, and compares them.
    SyncWatches,
    /// Starts a blocking lock or campaign call, which enqueues `key`.
    Start {
        path: &'static str,
        request: Bytes,
        key: Bytes,
    },
    /// Waits for the response to the blocked call.
    Finish {
        path: &'static str,
    },
    AwaitExpiry {
        lease: i64,
    },
}

impl Step {
    pub fn unary(path: &'static str, request: &impl Message) -> Step {
        Step::new(Action::Unary { path, request: encoded(request) })
    }

    pub fn stream(path: &'static str, requests: Vec<Bytes>, take: Option<usize>) -> Step {
        Step::new(Action::Stream { path, requests, take })
    }

    pub fn stream_one(path: &'static str, request: &impl Message) -> Step {
        Step::stream(path, vec![encoded(request)], None)
    }

    pub fn sync_watches() -> Step {
        Step::new(Action::SyncWatches)
    }

    pub fn watch(stream: u8, request: &impl Message) -> Step {
        Step::new(Action::Watch { stream, request: encoded(request) })
    }

    pub fn new(action: Action) -> Step {
        Step { caller: Caller::default(), action }
    }

    pub fn by(self, caller: Caller) -> Step {
        Step { caller, ..self }
    }

    pub fn is_call(&self) -> bool {
        !matches!(self.action, Action::SyncWatches | Action::CloseWatch { .. } | Action::Start { .. })
    }

    pub fn path(&self) -> &'static str {
        match &self.action {
            Action::Unary { path, .. }
            | Action::Stream { path, .. }
            | Action::Start { path, .. }
            | Action::Finish { path } => path,
            Action::Watch { .. } | Action::CloseWatch { .. } => path::WATCH,
            Action::SyncWatches => path::PUT,
            Action::AwaitExpiry { .. } => path::LEASE_TIME_TO_LIVE,
        }
    }
}
