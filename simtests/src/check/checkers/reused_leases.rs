//! No call finds a lease gone within the TTL of its grant, even if its ID is that of a revoked lease. The states of members
//! do not tell two such leases apart, so this rule is judged by the responses alone.
use crate::world::{
    client::events::{Call, ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
};
use detcd_core::{Moment, Span};
use detcd_jepsen_like::history::{ClientError, Outcome, Request, Response};
use detcd_testkit::shared::Shared;
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub struct ReusedLeases(Shared<BTreeMap<i64, LeaseId>>);

#[derive(Default)]
struct LeaseId {
    /// Grants and revocations that are in flight, or have an unknown outcome.
    unsettled: u32,
    /// A lease with this ID may have expired. As in etcd, the leader's revocation can then hit the next lease.
    may_have_expired: bool,
    is_reused: bool,
    /// The end of the last grant's TTL, on each member's clock.
    ends: Vec<Moment>,
    /// When the last grant was acknowledged. Set only while expiry is the only way for the lease to end.
    promised_ns: Option<u64>,
}

impl LeaseId {
    fn is_over(&self, cluster: &Cluster) -> bool {
        cluster.clocks().iter().zip(&self.ends).any(|(now, end)| now >= end)
    }
}

impl ClientObserver for ReusedLeases {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        let (ClientEvent::Sending(call) | ClientEvent::Ended { call, .. }) = event else { return None };
        let (id, is_change) = match call {
            Call::KeepAlive(id) => (*id, false),
            Call::Request(request) => match &**request {
                Request::LeaseGrant { id, .. } | Request::LeaseRevoke { id } => (*id, true),
                Request::Put(put) if put.lease != 0 => (put.lease, false),
                _ => return None,
            },
        };
        let mut leases = self.0.lock();
        let lease = leases.entry(id).or_default();
        let ClientEvent::Ended { sent_ns, clocks, outcome, .. } = event else {
            lease.unsettled += u32::from(is_change);
            lease.promised_ns.take_if(|_| is_change);
            return None;
        };
        if !is_change {
            lease.promised_ns.filter(|promised_ns| *promised_ns < sent_ns && !lease.is_over(cluster))?;
            if lease.is_reused {
                cluster.handle().enter(|world| world.count("judged: uses of a lease with a reused ID"));
            }
            return (*outcome == Outcome::Failed(ClientError::LeaseNotFound)).then(|| {
                ("lease-promise", format!("lease {id} is said to be gone within the TTL of its grant"))
            });
        }
        lease.unsettled -= u32::from(!matches!(outcome, Outcome::Unknown(_)));
        if let Outcome::Ok(Response::LeaseGrant { ttl, .. }) = outcome {
            lease.is_reused = !lease.ends.is_empty();
            lease.may_have_expired |= lease.is_over(cluster);
            let is_sure = lease.unsettled == 0 && !lease.may_have_expired;
            lease.promised_ns = is_sure.then(|| cluster.handle().now());
            lease.ends = clocks.iter().map(|asked| *asked + Span::secs(ttl.unsigned_abs())).collect();
        }
        None
    }
}
