//! Pace: after everything has healed, a cluster without faults keeps the pace that its settings allow. A window that
//! does not open again, or a batch of one, breaks no rule of consistency and costs only time.
//!
//! For this stretch links and disks lose their rare long delays, so the slowest possible run of a working cluster can
//! be computed: [`Bound`]. Three things are measured at the leader, in simulated time: a lone write, many writes at
//! once, and many reads at once. Retransmissions show in the number of messages.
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

/// The time that a working cluster needs. Many steps in a row take their mean time, a single one its longest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound {
    followers: u64,
    heartbeat_ns: u64,
    /// The mean and the longest time of one way between members.
    link_ns: u64,
    link_ns_max: u64,
    /// The mean time of one durable write to the log.
    write_ns: u64,
    /// The longest time from a client to the leader and back.
    client_ns_max: u64,
    message_bytes: u64,
    window: u64,
    /// Large requests share a write to the log up to this size.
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

    /// The time in which writes of this size, sent at once, are answered: that of the slower of leader and followers,
    /// which work at the same time.
    pub fn writes_ns(&self, burst: Burst) -> u64 {
        let leader_ns = (burst.parts(self.batch_bytes) + 1) * self.write_ns + self.segments_ns(burst);
        self.client_ns_max + leader_ns.max(self.followers_ns(burst))
    }

    /// The time in which followers write all of it. The first requests fill a window of their own. A follower may
    /// finish another write before the one that counts.
    fn followers_ns(&self, burst: Burst) -> u64 {
        let windows = burst.parts(self.message_bytes).div_ceil(self.window) + 1;
        let all_ns = windows * 2 * (self.link_ns + self.write_ns) + self.segments_ns(burst);
        if self.followers > 0 { all_ns } else { 0 }
    }

    /// A new segment costs two more operations that wait for the disk.
    fn segments_ns(&self, burst: Burst) -> u64 {
        2 * (burst.requests * burst.request_bytes() / self.segment_bytes + 1) * self.write_ns
    }

    /// The time in which reads, sent at once, are answered: they share a round of heartbeats, or just miss one.
    pub fn reads_ns(&self) -> u64 {
        self.client_ns_max + if self.followers > 0 { 4 * self.link_ns_max } else { 0 }
    }

    /// The most messages needed.
    /// Each entry may travel alone, and so may the news that it is committed; each append is answered. The answer to a
    /// heartbeat may cause one more append.
    pub fn messages(&self, requests: u64, took_ns: u64) -> u64 {
        let heartbeats = 4 * (took_ns / self.heartbeat_ns + 2);
        self.followers * (4 * requests + heartbeats + SLACK_MESSAGES)
    }
}

/// The most bytes that wait for a quorum at the end of a storm, and the size of the smallest entries among them.
const BACKLOG_BYTES: u64 = 100_000;
const SMALL_ENTRY_BYTES: u64 = 40;

/// The time that a cluster may need to commit what its clients left behind. Small entries take longest.
pub fn backlog_ns(plan: &Plan) -> u64 {
    let bytes = plan.settings.max_uncommitted_bytes.min(BACKLOG_BYTES);
    let burst = Burst { requests: bytes / SMALL_ENTRY_BYTES, value_bytes: 0 };
    Bound::of(plan, CLIENT_LINK).followers_ns(burst)
}

/// Additional messages for entries that the cluster writes by itself, such as the end of a lease.
const SLACK_MESSAGES: u64 = 20;

/// The pace is not judged if the cluster writes more entries of its own: hundreds of leases may end at once.
const OWN_ENTRIES_MAX: u64 = SLACK_MESSAGES / 4;

/// How many times the bound a measurement may take, in time and in messages. Clean runs need at most all of it, so a
/// false alarm would take three times the slowest of them; a window that has shrunk to one message takes up to four
/// times as long.
const MARGIN: u64 = 3;

/// The cluster whose pace is measured.
pub struct Pace<'a> {
    pub plan: &'a Plan,
    pub cluster: &'a Cluster,
    pub traffic: &'a Traffic,
    /// Makes a client with [`CLIENT_LINK`], from its number, member, generator and timeout.
    pub client: &'a dyn Fn(u32, Slot, u64, u64) -> Client,
}

/// Checks the pace of a cluster that has converged. Returns how it is too slow.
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
    let knobs = calm_down(plan, cluster);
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

/// Takes the rare long delays from links and disks. Returns the disks' settings.
fn calm_down(plan: &Plan, cluster: &Cluster) -> Vec<Knobs> {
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

/// Whether the links are still without delays, losses and repetitions beyond the usual.
fn is_steady(cluster: &Cluster) -> bool {
    cluster.handle().enter(|world| {
        let link = world.links.of(0, 0);
        link.in_order && link.latency.tail_permille + link.loss_permille + link.repeat_permille == 0
    })
}

/// The time by which the messages of the storm have arrived. On a link that keeps the order, later ones wait for them.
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
            // Another leader, a request that some rule forbids, or a fault that ended late and brought the plan's links
            // back: that says nothing about the pace.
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
        // Entries under way count as well.
        handle.sleep(bound_ns).await;
        let written = committed(pace.cluster).saturating_sub(known_before);
        // A leader that was lost meanwhile shows in the next term.
        handle.sleep(4 * plan.settings.election.as_nanos()).await;
        // Reads wait until the entries before them are applied, and the leader applies what its own disk has.
        let most = if reads { 0 } else { OWN_ENTRIES_MAX + requests };
        if written > most || term != self::term(pace.cluster) || begun_ns < links_clear_ns(plan) {
            handle.enter(|world| world.count("judged: pace not measured"));
            return None;
        }
        return Some(finding);
    }
    None
}

/// The links of the clients that measure.
pub const CLIENT_LINK: Latency = Latency::new(50, 300, 0, 0);

/// Counts how much of the bound a working cluster needs, so that a summary shows how far false alarms are.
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

/// A unique value, as all of a run are, so that a read shows which write it saw.
fn value(step: usize, number: u64, bytes: u64) -> Vec<u8> {
    let mut value = format!("pace-{step}-{number}").into_bytes();
    value.resize(value.len().max(bytes as usize), b'.');
    value
}

/// Sends a request to the leader from a client of its own. The answer says whether it succeeded.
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
#[path = "pace_tests.rs"]
mod tests;
