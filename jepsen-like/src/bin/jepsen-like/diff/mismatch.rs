//! The result of one step: equal responses, or a mismatch with all that is needed to explain it.

use prost_reflect::DynamicMessage;

use super::answer::{Answer, Difference};
use super::step::Caller;
use crate::etcd::{Release, path};

#[derive(Debug)]
pub enum Outcome {
    Same,
    /// The first server does not implement the method yet. The second may not have been asked.
    Unimplemented,
    Different(Box<Mismatch>),
}

#[derive(Clone, Debug)]
pub struct Mismatch {
    pub path: &'static str,
    pub caller: Caller,
    /// The request as it was sent, with revisions resolved.
    pub request: Option<DynamicMessage>,
    pub answers: [Answer; 2],
    pub differences: Vec<Difference>,
    pub auth_enabled: bool,
    /// All revisions that were compacted in this round.
    pub compactions: Vec<i64>,
    /// The older release of the two servers.
    pub release: Release,
    /// The exit status and log of each server that has exited.
    pub exits: Vec<String>,
}

impl Mismatch {
    /// Whether one server may have written and the other not. Later responses cannot be compared then.
    pub fn may_diverge(&self) -> bool {
        let [a, b] = self.answers.each_ref().map(Answer::is_ok);
        a != b && [path::PUT, path::DELETE_RANGE, path::TXN].contains(&self.path)
    }

    /// Identifies the kind of mismatch: the method and the fields, not their values.
    pub fn fingerprint(&self) -> String {
        let mut kinds: Vec<String> = self
            .differences
            .iter()
            .map(|difference| {
                let kind = difference.kind();
                if kind == "status" { format!("status {:?} {:?}", difference.a, difference.b) } else { kind }
            })
            .collect();
        kinds.sort();
        kinds.dedup();
        format!("{}: {}", self.path, kinds.join(", "))
    }
}
