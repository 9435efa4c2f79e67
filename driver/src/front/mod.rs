//! etcd's API, without a transport: [`Node`] has one method per call, which takes and returns the messages of etcd's
//! protobuf services.
pub mod auth;
pub mod cluster;
pub mod election;
pub mod health;
pub mod keep_alive;
pub mod kv;
pub mod lease;
mod local_client;
pub mod lock;
pub mod maintenance;
pub mod peer;
mod reads;
pub mod renewal_dispatch;
pub mod snapshot;
pub mod watch;
pub mod watch_parts;

use crate::{Node, Runtime};
use detcd_core::{ClientError, Span};

/// Unwraps the `Reply` variant that the request must produce. Panics on any other variant.
macro_rules! answer {
    ($outcome:expr, $variant:ident) => {
        match $outcome? {
            detcd_core::Reply::$variant(response) => Ok(response),
            other => unreachable!("{} was answered with {other:?}", stringify!($variant)),
        }
    };
}
pub(crate) use answer;

/// How long a job may run before it yields to other tasks.
const SLICE_TIME: Span = Span(500_000);

/// Repeats a short step on the worker pool until it returns a result. Yields after a time slice, because steps can be
/// slower than expected, or after `Limits::steps` steps, because a simulated clock may stand still.
async fn in_slices<R: Runtime, T: Send + 'static>(
    node: &Node<R>,
    mut step: impl FnMut() -> Option<T> + Send + 'static,
) -> Result<T, ClientError> {
    let (rt, steps) = (node.inner.rt.clone(), node.config().limits.steps);
    let slices = async move {
        loop {
            let begun = rt.now();
            for _ in 0..steps {
                if let Some(done) = step() {
                    return done;
                }
                if rt.now() - begun >= SLICE_TIME {
                    break;
                }
            }
            rt.yield_now().await;
        }
    };
    node.offload(slices).await
}

impl<R: Runtime> Node<R> {
    /// Fails on a learner, which serves only serializable reads and a few calls about its own state.
    pub(crate) fn require_non_learner(&self) -> Result<(), ClientError> {
        if self.latest().raft_status.is_learner { Err(ClientError::NotSupportedForLearner) } else { Ok(()) }
    }

    /// Fails on a learner, unless the feature gate `LearnerReads` is enabled.
    pub(crate) fn require_reader(&self) -> Result<(), ClientError> {
        if self.config().learner_reads { Ok(()) } else { self.require_non_learner() }
    }

    /// Fails if this member knows no leader. Clients request this check with the gRPC metadata `hasleader`.
    pub fn require_leader(&self) -> Result<(), ClientError> {
        match self.latest().raft_status.leader {
            Some(_) => Ok(()),
            None => Err(ClientError::NoLeader),
        }
    }
}

/// All futures are `Send`, so that a call can run on any thread.
#[cfg(test)]
#[allow(dead_code)]
fn calls_are_send<R: Runtime>(node: &Node<R>) {
    fn send(_: impl Send) {}
    send(node.range(Default::default()));
    send(node.range_encoded(Default::default()));
    send(node.range_stream(Default::default()));
    send(node.put(Default::default()));
    send(node.delete_range(Default::default()));
    send(node.txn(Default::default()));
    send(node.compact(Default::default()));
    send(node.lease_grant(Default::default()));
    send(node.lease_revoke(Default::default()));
    send(node.lease_keep_alive(Default::default()));
    send(node.lease_time_to_live(Default::default()));
    send(node.lease_leases());
    send(node.lock(Default::default()));
    send(node.unlock(Default::default()));
    send(node.campaign(Default::default()));
    send(node.proclaim(Default::default()));
    send(node.leader(Default::default()));
    send(node.resign(Default::default()));
    send(async { node.observe(Default::default())?.next().await });
    send(node.authenticate(Default::default()));
    send(node.user_add(Default::default()));
    send(node.user_change_password(Default::default()));
    send(node.member_list(Default::default()));
    send(node.member_add(Default::default()));
    send(node.member_remove(Default::default()));
    send(node.member_update(Default::default()));
    send(node.member_promote(Default::default()));
    send(node.defragment());
    send(node.move_leader(Default::default()));
    send(node.downgrade(Default::default()));
    send(node.status());
    send(node.alarm(Default::default()));
    send(node.hash_kv(Default::default()));
    send(node.hash());
    send(async { Some(node.snapshot().await.ok()?.next_piece()) });
    send(node.peer(crate::PeerCall::Version));
    send(node.health(&[], false));
    send(node.probe(crate::Probe::NonLearner));
    send(node.ready());
    send(node.stop());
}
