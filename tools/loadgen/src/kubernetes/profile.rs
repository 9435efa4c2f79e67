//! The request mix of an API server. Shares of requests and object sizes are from Kubernetes 1.34 with 200 nodes and
//! 1,500 pods; the split of the shares among the resources is an assumption.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use detcd_proto::Message;
use detcd_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use detcd_proto::etcdserverpb::request_op::Request as Op;
use detcd_proto::etcdserverpb::watch_request::RequestUnion;
use detcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest,
};

use super::Fallible;
use crate::{Random, Request, messages};
use Verb::{Conflict, Create, Delete, Get, List, Update};

/// Connections per member. Most are idle.
pub const CONNECTIONS: usize = 62;
pub const WATCHES: usize = 56;
/// Calls in flight on a connection. Each call needs an object that no other call uses.
pub const IN_FLIGHT_MAX: usize = 20;
const NAMESPACE_OBJECTS: usize = 50;
const LIST_LIMIT: i64 = 10_000;
const LEASE_SECONDS: u64 = 3_660;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verb {
    Create,
    Update,
    /// An update with a stale revision.
    Conflict,
    Delete,
    Get,
    List,
}

struct Resource {
    name: &'static str,
    objects: usize,
    value_bytes: usize,
    /// Calls per 1,000 calls of all resources.
    mix: &'static [(Verb, u32)],
}

const BUSY: &[Resource] = &[
    Resource {
        name: "pods",
        objects: 1_500,
        value_bytes: 2_560,
        mix: &[(Create, 122), (Update, 200), (Conflict, 12), (Delete, 64), (Get, 120), (List, 12)],
    },
    Resource { name: "events", objects: 0, value_bytes: 670, mix: &[(Create, 150)] },
    Resource { name: "leases", objects: 200, value_bytes: 430, mix: &[(Update, 160), (Get, 24)] },
    Resource {
        name: "deployments",
        objects: 100,
        value_bytes: 3_000,
        mix: &[(Update, 50), (Conflict, 12), (Get, 20), (List, 4)],
    },
    Resource { name: "minions", objects: 200, value_bytes: 3_900, mix: &[(Update, 30), (Get, 20)] },
];
const IDLE: &Resource = &Resource { name: "idle", objects: 0, value_bytes: 0, mix: &[] };

struct Object {
    key: Bytes,
    revision: i64,
}

pub struct Call {
    pub path: &'static str,
    pub body: Vec<u8>,
    subject: Option<(Verb, Object)>,
}

/// The objects that one connection owns. No other connection writes them, so the outcome of each compare is known.
pub struct Objects {
    resource: &'static Resource,
    prefix: String,
    members: usize,
    /// Advances by `members`, so that the connections of a resource create different objects.
    next_number: usize,
    /// The lease that events share; 0 for other resources.
    lease: u64,
    unused: VecDeque<Object>,
    random: Random,
}

impl Objects {
    pub fn new(index: usize, member: usize, members: usize) -> Objects {
        let resource = BUSY.get(index).unwrap_or(IDLE);
        Objects {
            resource,
            prefix: format!("/registry/{}-{index}", resource.name),
            members,
            next_number: member,
            lease: if resource.name == "events" { member as u64 + 1 } else { 0 },
            unused: VecDeque::new(),
            random: Random::new((index * members + member) as u32, resource.value_bytes),
        }
    }

    pub fn initial_calls(&mut self) -> Vec<Call> {
        let grant = (self.lease != 0).then(|| Call {
            path: messages::GRANT,
            body: messages::grant(self.lease, LEASE_SECONDS),
            subject: None,
        });
        let numbers = (self.next_number..self.resource.objects).step_by(self.members);
        grant.into_iter().chain(numbers.filter_map(|_| self.call(Create))).collect()
    }

    fn share(&self) -> u32 {
        self.resource.mix.iter().map(|(_, share)| share).sum()
    }

    /// The time until the next call of a Poisson process; `None` for an idle resource.
    pub fn next_pause(&mut self, rate: f64) -> Option<Duration> {
        let uniform = f64::from(self.random.below(u32::MAX) + 1) / f64::from(u32::MAX);
        (self.share() > 0)
            .then(|| Duration::from_secs_f64(uniform.ln().abs() * 1_000.0 / (rate * f64::from(self.share()))))
    }

    pub fn next_call(&mut self) -> Option<Call> {
        let (drawn, mut sum) = (self.random.below(self.share()), 0);
        let (verb, _) = self.resource.mix.iter().find(|(_, share)| {
            sum += share;
            drawn < sum
        })?;
        self.call(*verb)
    }

    fn call(&mut self, verb: Verb) -> Option<Call> {
        let object = match verb {
            List => return Some(self.list()),
            Create => {
                let (namespace, number) = (self.next_number / NAMESPACE_OBJECTS, self.next_number);
                self.next_number += self.members;
                Object {
                    key: format!("{}/namespace-{namespace}/application-{number:016}", self.prefix).into(),
                    revision: 0,
                }
            }
            _ => self.unused.pop_front()?,
        };
        let key = || object.key.clone();
        let get = RangeRequest { key: key(), ..Default::default() };
        let write = match verb {
            Get => {
                return Some(Call {
                    path: Request::Get.path(),
                    body: framed(&get),
                    subject: Some((verb, object)),
                });
            }
            Delete => Op::RequestDeleteRange(DeleteRangeRequest { key: key(), ..Default::default() }),
            _ => Op::RequestPut(PutRequest {
                key: key(),
                value: Bytes::copy_from_slice(self.random.value()),
                lease: self.lease.cast_signed(),
                ..Default::default()
            }),
        };
        let revision = TargetUnion::ModRevision(object.revision - i64::from(verb == Conflict));
        let txn = TxnRequest {
            compare: vec![Compare {
                key: key(),
                target: CompareTarget::Mod.into(),
                target_union: Some(revision),
                ..Default::default()
            }],
            success: vec![RequestOp { request: Some(write) }],
            failure: Vec::from_iter(
                (verb != Create).then_some(RequestOp { request: Some(Op::RequestRange(get)) }),
            ),
        };
        Some(Call { path: Request::Txn.path(), body: framed(&txn), subject: Some((verb, object)) })
    }

    /// Lists the newest complete namespace.
    pub fn list(&self) -> Call {
        let namespace = (self.next_number / NAMESPACE_OBJECTS).saturating_sub(1);
        let [key, range_end] = children(&format!("{}/namespace-{namespace}", self.prefix));
        let body = framed(&RangeRequest { key, range_end, limit: LIST_LIMIT, ..Default::default() });
        Call { path: Request::Range.path(), body, subject: None }
    }

    pub fn watch(&self) -> Vec<u8> {
        let [key, range_end] = children(&self.prefix);
        let create =
            WatchCreateRequest { key, range_end, prev_kv: true, progress_notify: true, ..Default::default() };
        framed(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })
    }

    /// Checks a response. Returns whether the call has changed a key.
    pub fn complete(&mut self, call: Call, response: &[u8]) -> Fallible<bool> {
        let Some((verb, mut object)) = call.subject else { return Ok(false) };
        let is_write = !matches!(verb, Get | Conflict);
        let is_expected = if is_write {
            let response = TxnResponse::decode(response).map_err(|error| error.to_string())?;
            object.revision = response.header.ok_or("a response has no header")?.revision;
            response.succeeded
        } else {
            response.len() > self.resource.value_bytes
        };
        if !is_expected {
            return Err(format!(
                "unexpected result of {verb:?} for {:?}; was the cluster empty?",
                object.key
            )
            .into());
        }
        if verb != Delete {
            self.unused.push_back(object);
        }
        Ok(is_write)
    }
}

/// The range of all keys below a path: `0` follows `/` in ASCII.
fn children(path: &str) -> [Bytes; 2] {
    ['/', '0'].map(|last| format!("{path}{last}").into())
}

fn framed(message: &impl Message) -> Vec<u8> {
    messages::framed(|out| out.extend(message.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drawn_calls_have_the_rate_and_mix_of_an_api_server() {
        let mut verbs = Vec::new();
        for index in 0..CONNECTIONS {
            let (mut objects, mut time) = (Objects::new(index, 0, 1), Duration::ZERO);
            while let Some(pause) = objects.next_pause(1_000.0)
                && time.as_secs() < 20
            {
                time += pause;
                objects.unused.push_back(Object { key: "key".into(), revision: 2 });
                verbs.push(objects.next_call().unwrap().subject.map_or(List, |(verb, _)| verb));
            }
        }
        for (verb, per_second) in
            [(Update, 440), (Conflict, 24), (Create, 272), (Delete, 64), (Get, 184), (List, 16)]
        {
            let drawn = verbs.iter().filter(|drawn| **drawn == verb).count() / 20;
            assert!(drawn.abs_diff(per_second) <= 2 + per_second / 20, "{verb:?}: {drawn}");
        }
    }
}
