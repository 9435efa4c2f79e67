//! Errors and latencies at two followers when the leader is killed, goes silent, or is stopped.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use detcd_test_cluster::{Server, Signal, unused_address};
use mio::{Events, Interest, Poll, Token};

use super::Stop;
use super::cluster::{Cluster, send};
use super::groups::Bench;
use super::table::Values;

pub const ROUNDS: u32 = 30;
/// Each request has its own connection, and starts whether or not earlier requests have ended.
const INTERVAL: Duration = Duration::from_millis(5);
/// The time under load before the fault, and after the election.
const MARGIN: Duration = Duration::from_millis(200);
const ELECTION_MAX: Duration = Duration::from_secs(20);
/// Each with a field of a good response.
const CALLS: [(&str, &str, &str); 3] = [
    ("/v3/kv/put", r#"{"key":"aw=="}"#, "revision"),
    ("/v3/kv/range", r#"{"key":"aw=="}"#, "revision"),
    ("/v3/lease/keepalive", r#"{"ID":1}"#, "TTL"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Killed,
    Silent,
    Stopped,
}

impl Bench {
    /// The failed requests of all rounds, the slowest request of each round, and the slowest of all. For a silent
    /// leader, the times exclude the election.
    pub fn failover(
        &self,
        folder: &Path,
        fault: Fault,
        rtt_ms: u64,
    ) -> Result<BTreeMap<&'static str, Values>, String> {
        let start = |at: usize| {
            let folder = folder.join(at.to_string());
            let mut members = Server::cluster(&self.programs[at], &folder, 3)?;
            if rtt_ms > 0 {
                members
                    .iter_mut()
                    .try_for_each(|member| delay_peer_port(member, Duration::from_millis(rtt_ms)))?;
            }
            let cluster = Cluster::start_members(members, &folder, &[], &[], &self.stop)?;
            cluster.call(cluster.leader()?, "lease/grant", r#"{"ID":1,"TTL":3600}"#).map(|_| cluster)
        };
        let (mut pair, mut failed, mut slowest) =
            ([start(0)?, start(1)?], [0.0; 2], [Vec::new(), Vec::new()]);
        for at in (0..self.failover_rounds).flat_map(|_| 0..2) {
            let (count, time) = self.fail_leader(&mut pair[at], fault)?;
            failed[at] += count as f64;
            slowest[at].push(time.as_secs_f64() * 1e3);
        }
        let max = slowest.each_ref().map(|times| vec![times.iter().copied().fold(0.0, f64::max)]);
        let rows = [("failed", failed.map(|count| vec![count])), ("median", slowest), ("max", max)];
        Ok(rows.map(|(name, [ours, theirs])| (name, Values { ours, theirs })).into())
    }

    fn fail_leader(&self, cluster: &mut Cluster, fault: Fault) -> Result<(usize, Duration), String> {
        let (leader, term, ended_at) = (cluster.leader()?.to_owned(), cluster.term()?, OnceLock::new());
        let followers = Vec::from_iter(cluster.clients().into_iter().filter(|client| *client != leader));
        let stop = &self.stop;
        let mut elect = || {
            stop.sleep(MARGIN)?;
            let signal = [Signal::KILL, Signal::STOP, Signal::TERM][fault as usize];
            cluster.member_mut(&leader)?.signal(signal)?;
            let begun = Instant::now();
            while begun.elapsed() < ELECTION_MAX {
                let status = cluster.call(&followers[0], "maintenance/status", "{}")?;
                if status["leader"].is_string() && status["raftTerm"].as_str() != Some(&term.to_string()) {
                    return Ok(begun.elapsed());
                }
                stop.sleep(INTERVAL)?;
            }
            Err("no leader was elected".to_owned())
        };
        let (election, calls) = thread::scope(|scope| {
            let election = scope.spawn(|| (elect(), ended_at.set(Instant::now())).0);
            let calls = run_calls(stop, &followers, &ended_at);
            (election.join().expect("it does not panic"), calls)
        });
        let (election, calls) = (election?, calls.map_err(|error| format!("a follower's client: {error}"))?);
        if fault == Fault::Stopped {
            cluster.member_mut(&leader)?.wait_exit(ELECTION_MAX)?;
        }
        cluster.kill_member(&leader, Duration::ZERO)?;
        let slowest = calls.iter().map(|(_, time)| *time).max().unwrap_or_default();
        let failed = calls.iter().filter(|(is_ok, _)| !is_ok).count();
        Ok((failed, if fault == Fault::Silent { slowest.saturating_sub(election) } else { slowest }))
    }
}

/// Calls the followers in turn, until [`MARGIN`] after `ended_at`. Returns each call's success and latency.
///
/// One thread makes all calls: a thread for each would take more CPU time after the election than the members do.
fn run_calls(
    stop: &Stop,
    followers: &[String],
    ended_at: &OnceLock<Instant>,
) -> io::Result<Vec<(bool, Duration)>> {
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(1024));
    let (mut pending, mut results, mut next_at) = (BTreeMap::new(), Vec::new(), Instant::now());
    let has_ended = |margin| ended_at.get().is_some_and(|at| at.elapsed() >= margin);
    while !has_ended(if pending.is_empty() { MARGIN } else { ELECTION_MAX }) {
        stop.check().map_err(io::Error::other)?;
        if next_at <= Instant::now() {
            next_at += INTERVAL;
            if !has_ended(MARGIN) {
                let (number, begun) = (pending.len() + results.len(), Instant::now());
                let ((path, body, field), address) = (CALLS[number % CALLS.len()], &followers[number % 2]);
                let Ok(stream) = send(address, "POST", path, body) else {
                    results.push((false, begun.elapsed()));
                    continue;
                };
                stream.set_nonblocking(true)?;
                let mut stream = mio::net::TcpStream::from_std(stream);
                poll.registry().register(&mut stream, Token(number), Interest::READABLE)?;
                pending.insert(Token(number), (stream, String::new(), field, begun));
            }
        }
        poll.poll(&mut events, Some(next_at.saturating_duration_since(Instant::now())))?;
        for event in &events {
            let Some((stream, response, field, begun)) = pending.get_mut(&event.token()) else { continue };
            let read = stream.read_to_string(response).map_err(|error| error.kind());
            if read != Err(ErrorKind::WouldBlock) {
                let is_ok =
                    read.is_ok() && response.split(' ').nth(1) == Some("200") && response.contains(*field);
                results.push((is_ok, begun.elapsed()));
                pending.remove(&event.token());
            }
        }
    }
    results.extend(pending.into_values().map(|(.., begun)| (false, begun.elapsed())));
    Ok(results)
}

/// Puts a proxy at the member's advertised peer URL.
fn delay_peer_port(member: &mut Server, rtt: Duration) -> Result<(), String> {
    let (front, back) = (member.setting("listen-peer-urls").replace("http://", ""), unused_address()?);
    member.set("listen-peer-urls", &format!("http://{back}"));
    super::delay::start(&front, back, rtt).map_err(|error| format!("a proxy at {front}: {error}"))
}
