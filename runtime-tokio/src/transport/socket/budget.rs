//! Divides the process's file descriptors, so that connections cannot starve files and peers of descriptors.
//!
//! Only connections are counted. The rest of the limit is left for the WAL, the backend, snapshots, the archive, DNS
//! lookups, and Raft's streams and outgoing links.
use super::limiter::{ConnectionLimiter, PortKind};
use rustix::process::{Resource, getrlimit};
use std::sync::{Arc, OnceLock};

/// The number of file descriptors that etcd withholds from clients. etcd requires a descriptor limit above it.
pub const RESERVED_FDS_MIN: usize = 150;
const RESERVED_FDS_MAX: usize = 4096;
/// The number of file descriptors that a proxy withholds from clients.
const PROXY_RESERVED_FDS: usize = 80;

/// Maximum numbers of connections, for all listeners of the process together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionBudget {
    pub clients: usize,
    pub peers: usize,
    pub metrics: usize,
    /// Outgoing connections to one peer URL for calls, such as forwarded lease renewals.
    pub calls_per_peer: usize,
}

/// The process's connection budget, and the limiters of the client, peer and metrics ports.
static PROCESS_BUDGET: OnceLock<(ConnectionBudget, [Arc<ConnectionLimiter>; 3])> = OnceLock::new();

/// The soft limit of file descriptors.
pub fn descriptor_limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX)
}

impl ConnectionBudget {
    pub fn for_member(limit: usize) -> ConnectionBudget {
        let reserve = (limit / 8).clamp(RESERVED_FDS_MIN, RESERVED_FDS_MAX).min(limit / 4 * 3);
        ConnectionBudget {
            clients: limit.saturating_sub(reserve).max(1),
            peers: (reserve * 4 / 15).max(1),
            metrics: (reserve / 15).max(1),
            calls_per_peer: (reserve * 2 / 25).max(1),
        }
    }

    pub fn for_grpc_proxy(limit: usize) -> ConnectionBudget {
        let reserve = PROXY_RESERVED_FDS.min(limit / 2);
        ConnectionBudget {
            clients: limit - reserve,
            peers: 0,
            metrics: (reserve / 8).max(1),
            calls_per_peer: 0,
        }
    }

    /// The budget of `etcd gateway`, which needs a second, upstream connection for each client.
    pub fn for_gateway(limit: usize) -> ConnectionBudget {
        let budget = ConnectionBudget::for_grpc_proxy(limit);
        ConnectionBudget { clients: budget.clients / 2, ..budget }
    }

    /// Makes this the process's budget, unless a listener exists already. The default is
    /// [`ConnectionBudget::for_member`].
    pub fn install(self) {
        PROCESS_BUDGET.get_or_init(|| self.with_limiters());
    }

    pub fn process_budget() -> ConnectionBudget {
        process_budget().0
    }

    fn with_limiters(self) -> (ConnectionBudget, [Arc<ConnectionLimiter>; 3]) {
        let sizes = [
            (PortKind::Client, self.clients),
            (PortKind::Peer, self.peers),
            (PortKind::Metrics, self.metrics),
        ];
        (self, sizes.map(|(port, capacity)| ConnectionLimiter::new(port, capacity)))
    }
}

fn process_budget() -> &'static (ConnectionBudget, [Arc<ConnectionLimiter>; 3]) {
    PROCESS_BUDGET.get_or_init(|| ConnectionBudget::for_member(descriptor_limit()).with_limiters())
}

pub(super) fn limiter(port: PortKind) -> Arc<ConnectionLimiter> {
    let [client, peer, metrics] = &process_budget().1;
    match port {
        PortKind::Client => client.clone(),
        PortKind::Peer => peer.clone(),
        PortKind::Metrics => metrics.clone(),
    }
}
