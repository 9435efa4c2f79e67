//! Generates workloads from seeds.

mod auth;
mod cluster;
mod keys;
mod kv;
mod lease;
mod lock;
mod watch;

use std::collections::VecDeque;

use self::keys::WorkloadRng;

use super::step::{Caller, Step, Token};
use crate::etcd::{Release, path};

/// The parts of the API that a workload can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Area {
    /// Range, Put, DeleteRange, Txn, Compact, RangeStream
    Kv,
    /// Leases, and keys attached to them
    Lease,
    /// Watch streams, and writes for them
    Watch,
    /// Status, Alarm, Hash, HashKV, Defragment, Snapshot, MoveLeader, Downgrade
    Maintenance,
    /// MemberList, and membership changes that are rejected
    Cluster,
    /// Lock and Election
    Lock,
    /// Users, roles, tokens, and calls while authentication is enabled
    Auth,
    /// gRPC health checks, unknown services and methods
    Other,
}

/// An endless workload, which depends only on its arguments.
pub struct Workload {
    rng: WorkloadRng,
    areas: Vec<Area>,
    ready: VecDeque<Step>,
}

impl Workload {
    /// `release` is the older release of the two servers.
    pub fn new(seed: u64, areas: &[Area], release: Release) -> Workload {
        Workload { rng: WorkloadRng::new(seed, release), areas: areas.to_vec(), ready: VecDeque::new() }
    }

    fn more(&mut self) -> Vec<Step> {
        let weights: Vec<u64> = self.areas.iter().map(|area| weight(*area)).collect();
        let area = self.areas[self.rng.weighted(&weights)];
        let leases: &[i64] = if self.areas.contains(&Area::Lease) { &lease::LEASES } else { &[] };
        let rng = &mut self.rng;
        if area == Area::Auth && rng.percent(5) {
            // Watches need a write to be synchronised, and blocked lock calls need to read the queue. Callers may lack
            // the permission for both.
            let open = |area: &Area| ![Area::Watch, Area::Lock].contains(area);
            let areas: Vec<Area> = self.areas.iter().copied().filter(open).collect();
            return auth::with_auth_enabled(rng, |rng| {
                let area = rng.pick(&areas);
                calls(area, rng, leases)
            });
        }
        let steps = calls(area, rng, leases);
        let caller = caller(rng);
        let is_modern = rng.is_modern();
        let with_caller = |step: Step| {
            // Before 3.6 etcd rejects writes with an unknown token.
            let sends_token = is_modern || step.path() == path::RANGE;
            let token = if sends_token { caller.token.clone() } else { Token::None };
            step.by(Caller { token, ..caller.clone() })
        };
        steps.into_iter().map(with_caller).collect()
    }
}

/// One call to an area, or a few that belong together.
fn calls(area: Area, rng: &mut WorkloadRng, leases: &[i64]) -> Vec<Step> {
    match area {
        Area::Kv => kv::step(rng, leases),
        Area::Lease if rng.percent(25) => kv::step(rng, leases),
        Area::Lease => lease::step(rng),
        Area::Watch if rng.percent(60) => kv::step(rng, leases),
        Area::Watch => watch::step(rng),
        Area::Maintenance => cluster::maintenance(rng, |rng| kv::step(rng, leases)),
        Area::Cluster => cluster::cluster(rng),
        Area::Lock => lock::step(rng),
        Area::Auth if rng.percent(40) => kv::step(rng, leases),
        Area::Auth => vec![auth::manage(rng)],
        Area::Other => cluster::other(rng),
    }
}

fn weight(area: Area) -> u64 {
    match area {
        Area::Kv => 40,
        Area::Lease => 15,
        Area::Watch => 25,
        Area::Maintenance => 8,
        Area::Cluster => 3,
        Area::Lock => 2,
        Area::Auth => 10,
        Area::Other => 2,
    }
}

/// A random caller, usually without metadata. Authentication is disabled, so tokens have no effect.
fn caller(rng: &mut WorkloadRng) -> Caller {
    let mut caller = Caller::default();
    match rng.below(40) {
        0 => caller.metadata.push(("hasleader", "true")),
        1 => caller.metadata.push(("hasleader", "false")),
        2 => caller.metadata.extend([("client-api-version", "3.6"), ("hasleader", "true")]),
        3 => caller.metadata.push(("client-api-version", "not a version")),
        4 => caller.metadata.push(("client-api-version", "")),
        // With a higher index in the token, the server would wait for that index.
        5 | 6 => caller.token = Token::Garbage("abcdefghijklmnop.1"),
        _ => {}
    }
    caller
}

impl Iterator for Workload {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        while self.ready.is_empty() {
            let steps = self.more();
            self.ready.extend(steps);
        }
        self.ready.pop_front()
    }
}
