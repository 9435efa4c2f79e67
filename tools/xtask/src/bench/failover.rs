//! Errors and latencies at two followers when the leader is killed, goes silent, or is stopped.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use detcd_test_cluster::{Server, Signal, unused_address};

use super::cluster::{Cluster, http};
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
        let call = &|number: usize| {
            let ((path, body, field), begun) = (CALLS[number % CALLS.len()], Instant::now());
            let response = http(stop, &followers[number % 2], "POST", path, body);
            (response.is_ok_and(|text| text.contains(field)), begun.elapsed())
        };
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
        let (election, results) = thread::scope(|scope| {
            let election = scope.spawn(|| (elect(), ended_at.set(Instant::now())).0);
            let mut calls = Vec::new();
            while ended_at.get().is_none_or(|at| at.elapsed() < MARGIN) {
                let number = calls.len();
                calls.push(scope.spawn(move || call(number)));
                thread::sleep(INTERVAL);
            }
            let results = Vec::from_iter(calls.into_iter().map(|call| call.join().expect("no call panics")));
            election.join().expect("no call panics").map(|election| (election, results))
        })?;
        if fault == Fault::Stopped {
            cluster.member_mut(&leader)?.wait_exit(ELECTION_MAX)?;
        }
        cluster.kill_member(&leader, Duration::ZERO)?;
        let slowest = results.iter().map(|(_, time)| *time).max().unwrap_or_default();
        let failed = results.iter().filter(|(is_ok, _)| !is_ok).count();
        Ok((failed, if fault == Fault::Silent { slowest.saturating_sub(election) } else { slowest }))
    }
}

/// Puts a proxy at the member's advertised peer URL. It lives as long as this process.
fn delay_peer_port(member: &mut Server, rtt: Duration) -> Result<(), String> {
    let front = TcpListener::bind(member.setting("listen-peer-urls").trim_start_matches("http://"));
    let (front, back) = (front.map_err(|error| error.to_string())?, unused_address()?);
    member.set("listen-peer-urls", &format!("http://{back}"));
    thread::spawn(move || {
        for (client, back) in front.incoming().flatten().zip(std::iter::repeat(back)) {
            thread::spawn(move || {
                // The handshake.
                thread::sleep(rtt);
                let Ok(server) = TcpStream::connect(back) else { return };
                thread::scope(|scope| {
                    scope.spawn(|| carry(&client, &server, rtt / 2));
                    carry(&server, &client, rtt / 2);
                });
            });
        }
    });
    Ok(())
}

fn carry(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    let (sender, receiver) = mpsc::channel::<(Instant, Vec<u8>)>();
    to.set_nodelay(true).ok();
    thread::scope(|scope| {
        scope.spawn(move || {
            for (read_at, bytes) in receiver {
                thread::sleep(delay.saturating_sub(read_at.elapsed()));
                if bytes.is_empty() || to.write_all(&bytes).is_err() {
                    break;
                }
            }
            to.shutdown(Shutdown::Both).ok();
        });
        let mut buffer = vec![0; 64 << 10];
        loop {
            let len = from.read(&mut buffer).unwrap_or(0);
            if sender.send((Instant::now(), buffer[..len].to_vec())).is_err() || len == 0 {
                break;
            }
        }
    });
}
