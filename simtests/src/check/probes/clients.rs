//! Probes for events that clients and watchers see.
use crate::world::{
    client::events::{Call, ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
};
use detcd_jepsen_like::history::{ClientError, Outcome, Request, Response};
use detcd_proto::etcdserverpb::WatchResponse;
use detcd_runtime_sim::World;

pub struct ClientProbes;

impl ClientObserver for ClientProbes {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        let handle = cluster.handle();
        match event {
            ClientEvent::Ended { call: Call::Request(request), outcome, .. } => {
                handle.enter(|world| answered(request, outcome, world))
            }
            ClientEvent::Ended { call: Call::KeepAlive(_), outcome, .. } => {
                handle.enter(|world| renewed(outcome, world))
            }
            ClientEvent::Answering(answer) if answer.state.raft_status.is_learner => {
                if let (Call::Request(request), Outcome::Ok(_)) = (answer.call, answer.outcome)
                    && matches!(&**request, Request::Range(range) if !range.serializable)
                {
                    handle.enter(|world| world.count("seen: a learner answers a linearizable read"));
                }
            }
            ClientEvent::WatchReply(reply) => handle.enter(|world| {
                reply_heard(reply, world);
                if let Some(what) = reply_counter(reply) {
                    world.count(what);
                }
            }),
            _ => {}
        }
        None
    }
}

fn answered(request: &Request, outcome: &Outcome, world: &mut World) {
    let what = match outcome {
        Outcome::Ok(response) => return done(request, response, world),
        Outcome::Failed(error) => match (error, request) {
            (ClientError::Compacted, Request::Compact { .. }) => "seen: a compaction comes too late",
            (ClientError::Compacted, _) => "seen: a read of the past is refused as compacted",
            (ClientError::FutureRevision, Request::Compact { .. }) => {
                "seen: a compaction of the future is refused"
            }
            (ClientError::FutureRevision, _) => "seen: a read of the future is refused",
            (ClientError::LeaseNotFound, Request::Put(_)) => "seen: a put finds its lease gone",
            (ClientError::LeaseNotFound, _) => "seen: a lease to revoke is gone",
            (ClientError::KeyNotFound, _) => "seen: a key is not found",
            (ClientError::Other(_), Request::LeaseGrant { .. }) => "seen: a lease is there already",
            (ClientError::Other(_), _) => "seen: a request is refused",
        },
        Outcome::Unknown(text) => unknown(text, request),
    };
    world.count(what);
}

fn unknown(text: &str, request: &Request) -> &'static str {
    let write = request.can_write();
    let has = |part: &str| text.contains(part);
    match () {
        () if has("the client gave up") && write => "seen: a client gives up a write",
        () if has("the client gave up") => "seen: a client gives up a read",
        () if has("the connection broke") && write => "seen: a connection breaks under a write",
        () if has("the connection broke") => "seen: a connection breaks under a read",
        () if has("leader changed") && write => "seen: the leader changes under a write",
        () if has("leader changed") => "seen: the leader changes under a read",
        () if has("due to previous leader failure") => "seen: a request outlives its leader and times out",
        () if has("timed out") && write => "seen: a member gives up a write",
        () if has("timed out") => "seen: a member gives up a read",
        () if has("no leader") => "seen: nobody leads",
        () if has("server stopped") => "seen: a member that ends refuses",
        () if has("proposal dropped") => "seen: a proposal is dropped",
        () => "seen: a request ends in another unknown way",
    }
}

fn done(request: &Request, response: &Response, world: &mut World) {
    match (request, response) {
        (Request::Range(asked), Response::Range(range)) => {
            world.count(match (asked.serializable, asked.revision > 0) {
                (true, true) => "seen: a member is read at an old revision",
                (true, false) => "seen: a member is read as it is",
                (false, true) => "seen: an old revision is read",
                (false, false) => "seen: the newest state is read",
            });
            if range.kvs.is_empty() {
                world.count("seen: a read finds nothing");
            }
            if range.more {
                world.count("seen: a read is cut short by its limit");
            }
            if !asked.is_natural() {
                world.count("seen: a range is sorted or filtered");
            }
        }
        (Request::Put(asked), Response::Put(put)) => {
            world.count(if asked.lease > 0 { "seen: a put with a lease" } else { "seen: a put" });
            if asked.prev_kv {
                let was_there = put.prev_kv.is_some();
                world.count(if was_there {
                    "seen: a put tells what was there"
                } else {
                    "seen: a put finds nothing before it"
                });
            }
        }
        (Request::Delete(_), Response::Delete(delete)) => world.count(match delete.deleted {
            0 => "seen: a delete of nothing",
            1 => "seen: a delete of one key",
            _ => "seen: a delete of several keys",
        }),
        (Request::Txn(asked), Response::Txn(txn)) => {
            world.count(match (asked.compares.is_empty(), txn.succeeded) {
                (true, _) => "seen: a txn of several keys",
                (_, true) => "seen: a txn whose compare holds",
                (_, false) => "seen: a txn whose compare fails",
            });
            let differs =
                |inner: &Response| matches!(inner, Response::Txn(inner) if inner.succeeded != txn.succeeded);
            if txn.responses.iter().any(differs) {
                world.count("seen: a txn inside another takes the other branch");
            }
        }
        (Request::Compact { .. }, _) => world.count("seen: a compaction"),
        (Request::LeaseGrant { .. }, _) => world.count("seen: a lease is granted"),
        (Request::LeaseRevoke { .. }, _) => world.count("seen: a lease is revoked"),
        _ => {}
    }
}

fn renewed(outcome: &Outcome, world: &mut World) {
    match outcome {
        Outcome::Ok(_) => {}
        Outcome::Failed(_) => world.count("seen: a renewal finds its lease gone"),
        Outcome::Unknown(text) if text.contains("primary") => {
            world.count("seen: a renewal is asked of one who does not lead");
        }
        Outcome::Unknown(_) => world.count("seen: a renewal gets no answer"),
    }
}

fn reply_heard(reply: &WatchResponse, world: &mut World) {
    let revision = reply.header.as_ref().map_or(0, |header| header.revision);
    if reply.created {
        return world.count("seen: a watch begins");
    }
    if reply.canceled {
        let compacted = reply.compact_revision > 0;
        return world.count(if compacted {
            "seen: a watch is cancelled by a compaction"
        } else {
            "seen: a watch is cancelled"
        });
    }
    if reply.fragment {
        world.count("seen: a watcher hears a fragment");
    }
    let at = |event: &detcd_proto::mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
    match (reply.events.first().map(at), reply.events.last().map(at)) {
        (None, _) => world.count("seen: a watcher hears of progress"),
        (Some(first), Some(last)) => {
            if first != last {
                world.count("seen: a watcher hears several revisions at once");
            } else if reply.events.len() > 1 {
                world.count("seen: a watcher hears several events of one revision");
            }
            if last < revision {
                world.count("seen: a watcher catches up");
            }
            if last + 100 < revision {
                world.count("seen: a watcher is a hundred revisions behind");
            }
            if reply.events.iter().any(|event| event.prev_kv.is_some()) {
                world.count("seen: a watcher hears what was there before");
            }
        }
        (Some(_), None) => {}
    }
}

/// The name under which a reply is counted among the clients' actions, if it has one.
fn reply_counter(reply: &WatchResponse) -> Option<&'static str> {
    if reply.canceled && reply.compact_revision > 0 {
        Some("client: watch cancelled as compacted")
    } else if reply.fragment {
        Some("client: watch reply in pieces")
    } else if reply.events.is_empty() && !reply.created && !reply.canceled {
        Some("client: watch progress heard")
    } else {
        None
    }
}
