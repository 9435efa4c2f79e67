//! Performance: after all faults have healed, a cluster is as fast as its settings allow. This catches bugs that cost
//! only time, such as an in-flight window that never reopens, or batches of a single entry.
//!
//! Tail latencies of links and disks are disabled for this phase, so the worst case of a healthy cluster can be
//! computed: [`Bound`]. Three things are measured at the leader, in simulated time: a single write, a burst of writes,
//! and a burst of reads. The message count reveals retransmissions.
use crate::{
    plan::{
        Plan,
        burst::Burst,
        faults::{FaultKind, PermanentFailures},
    },
    world::{
        client::{Client, Ended},
        cluster::Cluster,
    },
};
use detcd_jepsen_like::history::{Outcome, Request};
use detcd_runtime_sim::{Event, Latency, Receiver, Slot, disk::Knobs, links::Weather, observer, oneshot};
use detcd_testkit::keys;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Counts the messages of members.
#[derive(Clone, Default)]
pub struct Traffic(Arc<AtomicU64>);

impl Traffic {
    fn messages(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

observer! {
    impl Observer for Traffic (&mut self, _) {
        Sending { .. } => { self.0.fetch_add(1, Ordering::Relaxed); }
    }
}

/// A latency model of a healthy cluster. It uses mean latencies for long sequences, and maximums for single steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound {
    followers: u64,
    heartbeat_ns: u64,
    /// The mean and the maximum one-way latency between members.
    link_ns: u64,
    link_ns_max: u64,
    /// The mean latency of one WAL write, including its fsync.
    write_ns: u64,
    /// The maximum round-trip time between a client and the leader.
    client_ns_max: u64,
    message_bytes: u64,
    window: u64,
    /// Large requests are batched into one WAL write up to this size.
    batch_bytes: u64,
    segment_bytes: u64,
}

impl Bound {
    pub fn of(plan: &Plan, client_link: Latency) -> Bound {
        let (settings, disk) = (&plan.settings, &plan.disk);
        let mean = |latency: Latency| latency.floor_ns + latency.spread_ns / 2;
        let longest = |latency: Latency| latency.floor_ns + latency.spread_ns;
        Bound {
            followers: settings.members as u64 - 1,
            heartbeat_ns: settings.heartbeat.as_nanos(),
            link_ns: mean(plan.weather.latency),
            link_ns_max: longest(plan.weather.latency),
            write_ns: mean(disk.append) + mean(disk.sync) + mean(disk.answer),
            client_ns_max: 2 * longest(client_link),
            message_bytes: settings.max_message_bytes as u64,
            window: settings.max_inflight_messages as u64,
            batch_bytes: settings.max_apply_bytes as u64,
            segment_bytes: settings.segment_bytes,
        }
    }

    /// The time to acknowledge a burst of writes. Leader and followers write in parallel, so the slower side decides.
    pub fn writes_ns(&self, burst: Burst) -> u64 {
        let leader_ns = (burst.parts(self.batch_bytes) + 1) * self.write_ns + self.segments_ns(burst);
        self.client_ns_max + leader_ns.max(self.followers_ns(burst))
    }

    /// The time for followers to persist a burst. The first requests take one extra window, and each WAL write may have
    /// to wait for the previous write.
    fn followers_ns(&self, burst: Burst) -> u64 {
        let windows = burst.parts(self.message_bytes).div_ceil(self.window) + 1;
        let all_ns = windows * 2 * (self.link_ns + self.write_ns) + self.segments_ns(burst);
        if self.followers > 0 { all_ns } else { 0 }
    }

    /// The time for WAL rotation: each new segment costs two more disk operations.
    fn segments_ns(&self, burst: Burst) -> u64 {
        2 * (burst.requests * burst.request_bytes() / self.segment_bytes + 1) * self.write_ns
    }

    /// The time to serve a burst of reads: they share one ReadIndex round, or just miss it and wait for the next.
    pub fn reads_ns(&self) -> u64 {
        self.client_ns_max + if self.followers > 0 { 4 * self.link_ns_max } else { 0 }
    }

    /// An upper bound on the message count. Each entry and each commit index update may need its own append, and each
    /// append has a response. A heartbeat response may cause one more append.
    pub fn messages(&self, requests: u64, took_ns: u64) -> u64 {
        let heartbeats = 4 * (took_ns / self.heartbeat_ns + 2);
        self.followers * (4 * requests + heartbeats + SLACK_MESSAGES)
    }
}

/// The maximum of uncommitted bytes at the end of a storm, and the size of the smallest entries among them.
const BACKLOG_BYTES: u64 = 100_000;
const SMALL_ENTRY_BYTES: u64 = 40;

/// The time that a cluster may need to commit the storm's backlog. Small entries take longest.
pub fn backlog_ns(plan: &Plan) -> u64 {
    let bytes = plan.settings.max_uncommitted_bytes.min(BACKLOG_BYTES);
    let burst = Burst { requests: bytes / SMALL_ENTRY_BYTES, value_bytes: 0 };
    Bound::of(plan, CLIENT_LINK).followers_ns(burst)
}

/// Additional messages for entries that the cluster writes by itself, such as lease revocations.
const SLACK_MESSAGES: u64 = 20;

/// The check is skipped if the cluster proposes more entries than this itself: hundreds of leases may expire together.
const OWN_ENTRIES_MAX: u64 = SLACK_MESSAGES / 4;

/// The factor by which a measurement may exceed its bound, in time and in messages. Clean runs stay within the bound,
/// while a window that has shrunk to one message takes up to four times as long.
const MARGIN: u64 = 3;

/// The cluster whose pace is measured.
pub struct Pace<'a> {
    pub plan: &'a Plan,
    pub cluster: &'a Cluster,
    pub traffic: &'a Traffic,
    /// Makes a client with [`CLIENT_LINK`], from its number, member, generator and timeout.
    pub client: &'a dyn Fn(u32, Slot, u64, u64) -> Client,
}

/// Checks the pace of a cluster that has converged. Returns a violation if it is too slow.
pub async fn check(pace: &Pace<'_>) -> Option<String> {
    let (plan, cluster) = (pace.plan, pace.cluster);
    let burst = plan.burst;
    // Without triggers, some faults begin after everything has healed.
    let has_late_faults = plan.faults.iter().any(|fault| fault.at_ns >= plan.storm_ns);
    // A branch of a run may have permanent failures that its plan did not have when the burst was drawn.
    let is_complete =
        plan.permanent == PermanentFailures::default() && cluster.living().len() == cluster.len();
    if burst.requests == 0 || has_late_faults || !is_complete {
        return None;
    }
    let knobs = disable_tail_latency(plan, cluster);
    let found = measure(pace, burst).await;
    cluster.handle().enter(|world| {
        let fine = world.links.fine();
        world.links.set_weather(fine);
        for (member, knobs) in knobs.into_iter().enumerate() {
            world.disk_mut(member).knobs = knobs;
        }
    });
    found
}

/// Disables the tail latencies of links and disks. Returns the disks' settings.
fn disable_tail_latency(plan: &Plan, cluster: &Cluster) -> Vec<Knobs> {
    let steady = |latency: Latency| Latency { tail_permille: 0, ..latency };
    let latency = steady(plan.weather.latency);
    cluster.handle().enter(|world| {
        world.links.set_weather(Weather { latency, ..Weather::FINE });
        let calm = |member: Slot| {
            let knobs = &mut world.disk_mut(member).knobs;
            let before = knobs.clone();
            (knobs.append, knobs.sync, knobs.answer) =
                (steady(before.append), steady(before.sync), steady(before.answer));
            before
        };
        (0..cluster.len()).map(calm).collect()
    })
}

/// Whether the links are still free of extra delay, loss and duplication.
fn is_steady(cluster: &Cluster) -> bool {
    cluster.handle().enter(|world| {
        let link = world.links.of(0, 0);
        link.in_order && link.latency.tail_permille + link.loss_permille + link.repeat_permille == 0
    })
}

/// The time by which all messages of the storm have arrived. Until then, they can block an in-order link.
fn links_clear_ns(plan: &Plan) -> u64 {
    let delays = plan.faults.iter().filter_map(|fault| match fault.kind {
        FaultKind::Weather { weather: Weather { latency, .. } }
            if fault.at_ns + fault.lasting_ns + latency.tail_ns > plan.storm_ns =>
        {
            Some(latency.floor_ns + latency.spread_ns + latency.tail_ns)
        }
        _ => None,
    });
    plan.storm_ns + delays.max().unwrap_or(0)
}

async fn measure(pace: &Pace<'_>, burst: Burst) -> Option<String> {
    let (plan, handle) = (pace.plan, pace.cluster.handle());
    let bound = Bound::of(plan, CLIENT_LINK);
    // Earlier messages may still be delayed, and a lost probe is repeated after a heartbeat.
    handle.sleep(plan.weather.latency.tail_ns + plan.disk.sync.tail_ns + 4 * bound.heartbeat_ns).await;
    let lone = Burst { requests: 1, ..burst };
    let request = |step: usize, number: u64, reads: bool| {
        let key = keys::key(number % plan.keys);
        if reads { Request::get(key) } else { Request::put(key, value(step, number, burst.value_bytes)) }
    };
    let steps = [
        ("lone writes", 1, bound.writes_ns(lone), false),
        // The burst is repeated, because a window that shrinks is still open at first.
        ("writes of a burst", burst.requests, bound.writes_ns(burst), false),
        ("writes of a second burst", burst.requests, bound.writes_ns(burst), false),
        ("writes of a third burst", burst.requests, bound.writes_ns(burst), false),
        ("reads at once", burst.requests, bound.reads_ns(), true),
    ];
    for (step, (what, requests, bound_ns, reads)) in steps.into_iter().enumerate() {
        let term = term(pace.cluster);
        let leader = pace.cluster.leader_slot()?;
        let known_before =
            if reads { pace.cluster.update(leader)?.log_position.index } else { committed(pace.cluster) };
        let (begun_ns, sent_before) = (handle.now(), pace.traffic.messages());
        let timeout_ns = MARGIN * bound_ns;
        let answers: Vec<_> = (0..requests)
            .map(|number| ask(pace, leader, request(step, number, reads), number, timeout_ns))
            .collect();
        let (mut answered, mut refused) = (0, 0);
        for mut answer in answers {
            match answer.until(handle, begun_ns + timeout_ns).await {
                Some(true) => answered += 1,
                Some(false) if handle.now() < begun_ns + timeout_ns => refused += 1,
                _ => {}
            }
        }
        let took_ns = handle.now() - begun_ns;
        let messages = pace.traffic.messages() - sent_before;
        let line = format!(
            "pace: {answered} of {requests} {what} took {} us, {} us are enough; {messages} messages",
            took_ns / 1_000,
            bound_ns / 1_000
        );
        handle.enter(|world| world.record(&Event::Harness { line: &line }));
        if refused > 0 || !is_steady(pace.cluster) || term != self::term(pace.cluster) {
            // The measurement is void after a leader change, a rejected request, or a late fault that restored the
            // plan's link latencies.
            handle.enter(|world| world.count("judged: pace not measured"));
            return None;
        }
        let messages_max = bound.messages(requests, took_ns);
        let finding = if answered < requests {
            format!(
                "{answered} of {requests} {what} were answered within {} ms, and {} ms are enough for these links, disks \
                 and settings",
                timeout_ns / 1_000_000,
                bound_ns / 1_000_000
            )
        } else if messages > MARGIN * messages_max {
            format!("{requests} {what} cost {messages} messages, and {messages_max} are enough")
        } else {
            handle.enter(|world| world.count(used(took_ns, bound_ns)));
            continue;
        };
        // Let entries in flight commit, so that they are counted too.
        handle.sleep(bound_ns).await;
        let written = committed(pace.cluster).saturating_sub(known_before);
        // Wait for a possible election: a lost leader is visible only as a new term.
        handle.sleep(4 * plan.settings.election.as_nanos()).await;
        // Any concurrent write excuses slow reads: they wait for earlier entries to be applied, and so for the leader's
        // fsync.
        let most = if reads { 0 } else { OWN_ENTRIES_MAX + requests };
        if written > most || term != self::term(pace.cluster) || begun_ns < links_clear_ns(plan) {
            handle.enter(|world| world.count("judged: pace not measured"));
            return None;
        }
        return Some(finding);
    }
    None
}

/// The link latency of the measuring clients.
pub const CLIENT_LINK: Latency = Latency::new(50, 300, 0, 0);

/// The counter for the share of the bound that was used. The summary thus shows the margin against false alarms.
fn used(took_ns: u64, bound_ns: u64) -> &'static str {
    match 4 * took_ns / bound_ns {
        0 => "judged: pace within a quarter of its bound",
        1 => "judged: pace within a half of its bound",
        2 | 3 => "judged: pace within its bound",
        _ => "judged: pace beyond its bound",
    }
}

fn term(cluster: &Cluster) -> Option<u64> {
    cluster.updates().map(|(_, update)| update.raft_status.term).max()
}

fn committed(cluster: &Cluster) -> u64 {
    cluster.updates().map(|(_, update)| update.raft_status.commit).max().unwrap_or(0)
}

/// A value that is unique within the run, so that a read identifies the write that it saw.
fn value(step: usize, number: u64, bytes: u64) -> Vec<u8> {
    let mut value = format!("pace-{step}-{number}").into_bytes();
    value.resize(value.len().max(bytes as usize), b'.');
    value
}

/// Sends a request to the leader from a new client. The receiver yields whether it succeeded.
fn ask(pace: &Pace<'_>, leader: Slot, request: Request, number: u64, timeout_ns: u64) -> Receiver<bool> {
    let mut client = (pace.client)(CLIENT, leader, FIRST_GENERATOR + number, timeout_ns);
    let (done, answer) = oneshot();
    pace.cluster.handle().spawn(async move {
        let ended = client.perform(request).await;
        done.send(matches!(ended, Ended::Answered(Outcome::Ok(_))));
    });
    answer
}

/// The client number that all measuring clients have in the history.
const CLIENT: u32 = 595;
const FIRST_GENERATOR: u64 = 10_000;

#[cfg(test)]
mod tests;
