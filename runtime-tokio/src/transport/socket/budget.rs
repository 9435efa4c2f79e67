//! Divides the process's file descriptors, so that connections cannot starve files and peers of descriptors.
//!
//! Only connections are counted. The rest of the limit is left for the WAL, checkpoints, spill files, the archive, DNS
//! lookups, and Raft's streams and outgoing links.
use super::seats::{Port, Seats};
use rustix::process::{Resource, getrlimit};
use std::sync::{Arc, OnceLock};

/// The number of file descriptors that etcd withholds from clients. etcd requires a descriptor limit above it.
pub const RESERVE_MIN: usize = 150;
const RESERVE_MAX: usize = 4096;
/// The number of file descriptors that a proxy withholds from clients.
const PROXY_RESERVE: usize = 80;

/// Maximum numbers of connections, for all listeners of the process together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    pub clients: usize,
    pub peers: usize,
    pub metrics: usize,
    /// Outgoing connections to one peer URL for calls, such as forwarded lease renewals.
    pub calls_per_peer: usize,
}

/// The process's connection budget, and the limiters of the client, peer and metrics ports.
static INSTALLED: OnceLock<(Budget, [Arc<Seats>; 3])> = OnceLock::new();

/// The soft limit of file descriptors.
pub fn descriptor_limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX)
}

impl Budget {
    pub fn of_member(limit: usize) -> Budget {
        let reserve = (limit / 8).clamp(RESERVE_MIN, RESERVE_MAX).min(limit / 4 * 3);
        Budget {
            clients: limit.saturating_sub(reserve).max(1),
            peers: (reserve * 4 / 15).max(1),
            metrics: (reserve / 15).max(1),
            calls_per_peer: (reserve * 2 / 25).max(1),
        }
    }

    pub fn of_grpc_proxy(limit: usize) -> Budget {
        let reserve = PROXY_RESERVE.min(limit / 2);
        Budget { clients: limit - reserve, peers: 0, metrics: (reserve / 8).max(1), calls_per_peer: 0 }
    }

    /// The budget of `etcd gateway`, which needs a second, upstream connection for each client.
    pub fn of_gateway(limit: usize) -> Budget {
        let budget = Budget::of_grpc_proxy(limit);
        Budget { clients: budget.clients / 2, ..budget }
    }

    /// Makes this the process's budget, unless a listener exists already. The default is
    /// [`ConnectionBudget::for_member`].
    pub fn install(self) {
        INSTALLED.get_or_init(|| self.with_seats());
    }

    pub fn installed() -> Budget {
        installed().0
    }

    fn with_seats(self) -> (Budget, [Arc<Seats>; 3]) {
        let sizes = [(Port::Client, self.clients), (Port::Peer, self.peers), (Port::Metrics, self.metrics)];
        (self, sizes.map(|(port, capacity)| Seats::new(port, capacity)))
    }
}

fn installed() -> &'static (Budget, [Arc<Seats>; 3]) {
    INSTALLED.get_or_init(|| Budget::of_member(descriptor_limit()).with_seats())
}

pub(super) fn seats(port: Port) -> Arc<Seats> {
    let [client, peer, metrics] = &installed().1;
    match port {
        Port::Client => client.clone(),
        Port::Peer => peer.clone(),
        Port::Metrics => metrics.clone(),
    }
}
