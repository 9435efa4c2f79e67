//! Bounded queues: nothing that waits inside a member grows without limit. The checker samples the sizes during the
//! run, because a queue that overflows under faults may be empty after they end.
use super::backlog::Backlogs;
use crate::world::{
    client::events::{ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Simulated nanoseconds between two samples.
const EVERY_NS: u64 = 100_000_000;

/// The longest queue allowed: far more than a dozen clients and four peers have in flight, far less than a leak
/// reaches.
const WAITING_MAX: usize = 4_000;
/// The most timers allowed in the whole simulated world.
const TIMERS_MAX: usize = 40_000;

/// Limits on a watch stream's queue: the events buffered for a slow client, and one response per request that is read
/// ahead. Each watch can also add one unsolicited cancellation.
const STREAM_EVENTS_MAX: usize = 128;
const STREAM_ANSWERS_MAX: usize = 16;

/// Returns a violation if `waiting` responses are too many for a stream with `watches` watches.
pub fn stream_fault(waiting: usize, watches: usize) -> Option<String> {
    let most = STREAM_EVENTS_MAX + STREAM_ANSWERS_MAX + watches + 1;
    (waiting > most).then(|| format!("{waiting} replies wait in its stream, and {most} may"))
}

/// Returns a violation if the named queue is too long.
pub fn fault(name: &str, waiting: usize) -> Option<String> {
    (waiting > WAITING_MAX).then(|| format!("{waiting} wait in the {name}, and {WAITING_MAX} are too many"))
}

/// Samples the queues of members, and counts the samples.
#[derive(Clone, Default)]
pub struct Queues(Arc<AtomicU64>);

impl Queues {
    pub fn samples(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub async fn watch(self, cluster: Cluster, stopped: impl Fn() -> bool) {
        let handle = cluster.handle().clone();
        let joined_max = cluster.settings().limits.store.compactions_joined;
        let mut backlogs = Backlogs::default();
        while !stopped() {
            for slot in 0..cluster.len() {
                let Some((node, life)) = cluster.node(slot) else { continue };
                let (loads, update) = (node.queue_lengths(), node.latest());
                drop(node);
                super::resources::check(&cluster, slot);
                if let Some(text) = backlogs.check(slot, life, &update, joined_max) {
                    handle.enter(|world| world.report_violation("compaction", text));
                }
                self.0.fetch_add(1, Ordering::Relaxed);
                let queues = [
                    ("inbox", loads.inbox),
                    ("gate", loads.pending_requests_peak),
                    ("hubs' post", loads.hub_inbox),
                ];
                for (name, waiting) in queues {
                    if let Some(text) = fault(name, waiting) {
                        let text = format!("m{}: {text}", slot + 1);
                        handle.enter(|world| world.report_violation("bounded-queues", text));
                    }
                }
            }
            handle.enter(|world| {
                let timers = world.timers();
                if timers > TIMERS_MAX {
                    world.report_violation(
                        "bounded-queues",
                        format!("{timers} timers are set, and {TIMERS_MAX} are too many"),
                    );
                }
            });
            handle.sleep(EVERY_NS).await;
        }
    }
}

impl ClientObserver for Queues {
    fn observe(&self, event: ClientEvent<'_>, _: &Cluster) -> Option<Finding> {
        let ClientEvent::StreamRead { watcher, watches, waiting } = event else { return None };
        let text = stream_fault(waiting, watches)?;
        Some(("bounded-queues", format!("watcher {watcher}: {text}")))
    }
}
