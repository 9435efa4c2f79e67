//! Leases. Most outlive the round; a short one is revoked immediately, or its expiry is awaited.

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;

use super::WorkloadRng;
use crate::diff::step::{Action, Step};
use crate::etcd::{encoded, path};

/// The IDs of long-lived leases. Server-assigned IDs are much larger, so they cannot collide.
pub const LEASES: [i64; 6] = [1, 2, 3, 4, 5, -7];
const SHORT: i64 = 50;
const UNKNOWN: [i64; 4] = [404, -404, i64::MAX, i64::MIN];

pub fn step(rng: &mut WorkloadRng) -> Vec<Step> {
    match rng.weighted(&[30, 14, 20, 20, 8, 6, 1]) {
        0 => {
            let ttl = rng.pick(&[600, 3600, 100_000, 9_000_000_000, 9_000_000_001, i64::MAX]);
            vec![grant(ttl, if rng.percent(10) { 0 } else { rng.pick(&LEASES) })]
        }
        1 => vec![revoke(any(rng))],
        2 => {
            let request = pb::LeaseTimeToLiveRequest { id: any(rng), keys: rng.percent(60) };
            vec![Step::unary(path::LEASE_TIME_TO_LIVE, &request)]
        }
        3 => {
            let ask = |id| encoded(&pb::LeaseKeepAliveRequest { id });
            let requests: Vec<Bytes> = (0..rng.below(4)).map(|_| ask(any(rng))).collect();
            vec![Step::stream(path::LEASE_KEEP_ALIVE, requests, None)]
        }
        4 => vec![Step::unary(path::LEASE_LEASES, &pb::LeaseLeasesRequest {})],
        5 => {
            let mut steps = vec![grant(rng.pick(&[0, 1, -1, i64::MIN]), SHORT)];
            if rng.percent(50) {
                steps.push(attach(rng.key(), SHORT));
            }
            steps.push(revoke(SHORT));
            steps
        }
        _ => vec![
            grant(1, SHORT),
            attach(Bytes::from_static(b"short"), SHORT),
            attach(rng.key(), SHORT),
            Step::new(Action::AwaitExpiry { lease: SHORT }),
            Step::unary(path::RANGE, &pb::RangeRequest { key: "short".into(), ..Default::default() }),
        ],
    }
}

fn any(rng: &mut WorkloadRng) -> i64 {
    if rng.percent(85) { rng.pick(&LEASES) } else { rng.pick(&UNKNOWN) }
}

pub fn grant(ttl: i64, id: i64) -> Step {
    Step::unary(path::LEASE_GRANT, &pb::LeaseGrantRequest { ttl, id })
}

fn revoke(id: i64) -> Step {
    Step::unary(path::LEASE_REVOKE, &pb::LeaseRevokeRequest { id })
}

fn attach(key: Bytes, lease: i64) -> Step {
    Step::unary(path::PUT, &pb::PutRequest { key, value: "leased".into(), lease, ..Default::default() })
}
