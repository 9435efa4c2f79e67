//! etcd's API, without a transport: [`Node`] has one method per call, which takes and returns the messages of etcd's
//! protobuf services.
pub mod auth;
pub mod cluster;
pub mod election;
pub mod health;
pub mod keep_alive;
pub mod kv;
pub mod lease;
mod load;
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
use detcd_core::ClientError;

/// Unwraps the `Reply` variant that the request must produce. Panics on any other variant.
macro_rules! expect_reply {
    ($outcome:expr, $variant:ident) => {
        match $outcome? {
            detcd_core::Reply::$variant(response) => Ok(response),
            other => unreachable!("{} was answered with {other:?}", stringify!($variant)),
        }
    };
}
pub(crate) use expect_reply;

/// Repeats a short step on the worker pool until it returns a result. Yields after a time slice, because steps can be
/// slower than expected, or after `limits.pool.steps` steps, because a simulated clock may stand still.
async fn run_in_time_slices<R: Runtime, T: Send + 'static>(
    node: &Node<R>,
    mut step: impl FnMut() -> Option<T> + Send + 'static,
) -> Result<T, ClientError> {
    let (rt, steps) = (node.inner.rt.clone(), node.config().limits.pool.steps);
    let time_slice = node.config().limits.pool.time_slice;
    let slices = async move {
        loop {
            let started_at = rt.now();
            for _ in 0..steps {
                if let Some(done) = step() {
                    return done;
                }
                if rt.now() - started_at >= time_slice {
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
        if self.is_learner() { Err(ClientError::NotSupportedForLearner) } else { Ok(()) }
    }

    /// Fails on a learner, unless the feature gate `LearnerReads` is enabled.
    pub(crate) fn require_may_serve_reads(&self) -> Result<(), ClientError> {
        if self.config().learner_reads { Ok(()) } else { self.require_non_learner() }
    }

    /// Fails if this member knows no leader, and expects none within moments. Clients request this check with the gRPC metadata `hasleader`.
    pub fn require_leader(&self) -> Result<(), ClientError> {
        match self.latest().raft_status.leader {
            Some(_) => Ok(()),
            None if self.inner.rt.now().0
                < self.inner.electing_until.load(std::sync::atomic::Ordering::Relaxed) =>
            {
                Ok(())
            }
            None => Err(ClientError::NoLeader),
        }
    }
}

/// All futures are `Send`, so that a call can run on any thread.
#[cfg(test)]
#[allow(dead_code)]
fn calls_are_send<R: Runtime>(node: &Node<R>) {
    fn assert_send(_: impl Send) {}
    assert_send(node.range(Default::default()));
    assert_send(node.range_encoded(Default::default()));
    assert_send(node.range_stream(Default::default()));
    assert_send(node.put(Default::default()));
    assert_send(node.delete_range(Default::default()));
    assert_send(node.txn(Default::default()));
    assert_send(node.compact(Default::default()));
    assert_send(node.lease_grant(Default::default()));
    assert_send(node.lease_revoke(Default::default()));
    assert_send(node.lease_keep_alive(Default::default()));
    assert_send(node.lease_time_to_live(Default::default()));
    assert_send(node.lease_leases());
    assert_send(node.lock(Default::default()));
    assert_send(node.unlock(Default::default()));
    assert_send(node.campaign(Default::default()));
    assert_send(node.proclaim(Default::default()));
    assert_send(node.leader(Default::default()));
    assert_send(node.resign(Default::default()));
    assert_send(async { node.observe(Default::default())?.next().await });
    assert_send(node.authenticate(Default::default()));
    assert_send(node.user_add(Default::default()));
    assert_send(node.user_change_password(Default::default()));
    assert_send(node.member_list(Default::default()));
    assert_send(node.member_add(Default::default()));
    assert_send(node.member_remove(Default::default()));
    assert_send(node.member_update(Default::default()));
    assert_send(node.member_promote(Default::default()));
    assert_send(node.defragment());
    assert_send(node.move_leader(Default::default()));
    assert_send(node.downgrade(Default::default()));
    assert_send(node.status());
    assert_send(node.alarm(Default::default()));
    assert_send(node.hash_kv(Default::default()));
    assert_send(node.hash());
    assert_send(async { Some(node.snapshot().await.ok()?.next_piece()) });
    assert_send(node.serve_peer_call(crate::PeerCall::Version));
    assert_send(node.health(&[], false));
    assert_send(node.probe(crate::HealthProbe::NonLearner));
    assert_send(node.ready());
    assert_send(node.stop());
}
