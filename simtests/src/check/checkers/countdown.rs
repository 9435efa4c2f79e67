//! Under one leader, a lease's deadline does not move unless the lease is renewed.
use crate::world::{
    client::events::{ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
};
use detcd_core::{Moment, Span};
use detcd_runtime_sim::Slot;
use detcd_testkit::shared::Shared;
use std::collections::BTreeMap;

/// The latest deadline that the responses so far allow, by leader, term and lease.
#[derive(Default)]
pub struct Countdown(Shared<BTreeMap<(Slot, u64, i64), Moment>>);

impl ClientObserver for Countdown {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        let ClientEvent::Countdown { member, term, lease, ttl, between: (asked, answered) } = event else {
            return None;
        };
        cluster.handle().enter(|world| world.count("judged: deadlines of leases"));
        let (earliest, latest) =
            (asked + Span::secs(ttl.unsigned_abs()), answered + Span::secs(ttl.unsigned_abs() + 1));
        let mut deadlines = self.0.lock();
        let known = deadlines.entry((member, term, lease)).or_insert(latest);
        *known = latest.min(*known);
        (earliest > *known).then(|| {
            (
                "lease-late",
                format!("m{} extends lease {lease} within term {term}, without a renewal", member + 1),
            )
        })
    }
}
