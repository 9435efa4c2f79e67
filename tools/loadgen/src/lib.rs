//! Keeps an etcd server busy with requests of one kind, and measures its CPU time and latencies.
//!
//! Each connection has a thread that writes a request when a response arrives. That costs a few microseconds per
//! request, so the servers are measured and not this program. `cargo xtask bench` runs it.
//!
//! This crate is internal to detcd: its interface may change in any release.

#![forbid(unsafe_code)]

mod client;
mod http2;
mod kubernetes;
mod messages;
mod probe;
mod requests;
mod stalls;
mod watches;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

pub use kubernetes::ApiServer;
pub use messages::{BATCH_KEYS, RANGE_KEYS, Request};
pub use probe::Probed;
pub use stalls::{Heavy, Stall};

/// Maximum time without any answer.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Time under load before the measurement.
const WARM_UP: Duration = Duration::from_millis(300);
/// A file counts as being written for this long after its mtime, which is coarse and precedes the fsync.
const WRITE_TIME: Duration = Duration::from_millis(10);
/// The deletion of a WAL segment can stall the disk for this long, which would inflate the quiet p99.
const PURGE_TIME: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub struct Load {
    /// The server's host and port.
    pub address: String,
    pub kind: Kind,
    pub connections: u32,
    /// Requests in flight on all connections together.
    pub clients: u32,
    /// The number of keys that exist. They are numbered from 0.
    pub keys: u32,
    pub value_bytes: usize,
    /// Time between a response and the next request on the same connection.
    pub pause: Duration,
    /// The maximum of requests per second, on average since the start.
    pub rate: Option<std::num::NonZero<u32>>,
    pub amount: Amount,
    /// The processes whose CPU time is measured.
    pub processes: Vec<u32>,
    /// While a file exists whose path begins like this, requests count as disturbed. The load ends afterwards.
    pub disturbed_by: Option<PathBuf>,
    /// Requests also count as disturbed while the backend in this `member` directory is written. The load then goes on.
    pub member_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Requests for random keys.
    Requests(Request),
    /// `per_stream` watchers of one key on each of `clients` streams, while another connection changes the key.
    Watch { per_stream: u32 },
    /// The same watchers, while another load changes the key for longer than this one lasts.
    Listen { per_stream: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amount {
    For(Duration),
    /// One request for each key with a number in this range.
    Keys(u32, u32),
}

#[derive(Debug, Default, PartialEq)]
pub struct Report {
    /// Requests, or events of watchers, in the measured time.
    pub count: u64,
    pub seconds: f64,
    pub server_cpu_seconds: f64,
    pub client_cpu_seconds: f64,
    /// The latencies of undisturbed requests, in microseconds, ascending.
    pub latencies: Vec<u32>,
    pub disturbed_latencies: Vec<u32>,
}

impl Report {
    pub fn server_cpu_us(&self) -> f64 {
        self.server_cpu_seconds * 1e6 / self.count.max(1) as f64
    }

    pub fn client_cpu_us(&self) -> f64 {
        self.client_cpu_seconds * 1e6 / self.count.max(1) as f64
    }
}

/// The latency that `percent` of the requests do not exceed; `latencies` ascend.
pub fn percentile(latencies: &[u32], percent: usize) -> Option<u32> {
    latencies.get((latencies.len() * percent / 100).min(latencies.len().checked_sub(1)?)).copied()
}

const WARMING_UP: u8 = 0;
const MEASURED: u8 = 1;
const DISTURBED: u8 = 2;
const DONE: u8 = 3;
/// Neither quiet nor disturbed.
const UNCLASSIFIED: u8 = 4;

/// The state that the threads share.
#[derive(Default)]
struct Shared {
    phase: AtomicU8,
    /// The number of the next key of [`Amount::Keys`].
    next_key: AtomicU32,
    /// Watchers that exist, and the events that they received.
    watchers: AtomicU64,
    events: AtomicU64,
    /// Threads that have ended.
    ended: AtomicU32,
}

#[derive(Default)]
struct Latencies {
    quiet: Vec<u32>,
    disturbed: Vec<u32>,
    unclassified: u64,
}

/// Runs a load to its end. Any error of a request is an error.
pub fn run(load: &Load) -> Result<Report, String> {
    if load.connections == 0 || load.clients < load.connections {
        return Err("each connection needs a client".to_owned());
    }
    let shared = Shared::default();
    if let Amount::Keys(from, _) = load.amount {
        shared.next_key.store(from, Relaxed);
        shared.phase.store(MEASURED, Relaxed);
    }
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        let shared = &shared;
        let ended = move |result| {
            shared.ended.fetch_add(1, Relaxed);
            result
        };
        for number in 0..load.connections {
            threads.push(scope.spawn(move || {
                ended(match load.kind {
                    Kind::Requests(request) => requests::run(load, request, shared, number),
                    Kind::Watch { per_stream } | Kind::Listen { per_stream } => {
                        watches::listen(load, per_stream, shared, number)
                    }
                })
            }));
        }
        if let Kind::Watch { per_stream } = load.kind {
            threads.push(scope.spawn(move || ended(watches::change(load, per_stream, shared))));
        }
        let mut report = measure(load, shared, threads.len() as u32);
        shared.phase.store(DONE, Relaxed);
        for thread in threads {
            let latencies = thread.join().map_err(|_| "a thread of the load has panicked")??;
            report.count +=
                (latencies.quiet.len() + latencies.disturbed.len()) as u64 + latencies.unclassified;
            report.latencies.extend(latencies.quiet);
            report.disturbed_latencies.extend(latencies.disturbed);
        }
        report.latencies.sort_unstable();
        report.disturbed_latencies.sort_unstable();
        Ok(report)
    })
}

/// Sets the phases. Returns early when a thread ends early, which means that it failed or has no keys left.
fn measure(load: &Load, shared: &Shared, threads: u32) -> Report {
    let wait = |time: Duration| {
        let begun = Instant::now();
        while begun.elapsed() < time && shared.ended.load(Relaxed) == 0 {
            if shared.phase.load(Relaxed) != WARMING_UP {
                let phase = phase_of(load);
                if shared.phase.swap(phase, Relaxed) > phase && load.member_dir.is_none() {
                    return;
                }
            }
            std::thread::sleep(POLL_INTERVAL.min(time));
        }
    };
    if let Kind::Watch { per_stream } | Kind::Listen { per_stream } = load.kind {
        let all = u64::from(load.clients * per_stream);
        while shared.watchers.load(Relaxed) < all && shared.ended.load(Relaxed) == 0 {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    if let Amount::For(_) = load.amount {
        wait(WARM_UP);
        shared.phase.store(MEASURED, Relaxed);
    }
    let (begun, events) = (Instant::now(), shared.events.load(Relaxed));
    let (server, client) = (cpu_seconds(&load.processes), cpu_seconds(&[std::process::id()]));
    match load.amount {
        Amount::For(time) => wait(time),
        Amount::Keys(..) => {
            while shared.ended.load(Relaxed) < threads {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }
    Report {
        count: shared.events.load(Relaxed) - events,
        seconds: begun.elapsed().as_secs_f64(),
        server_cpu_seconds: cpu_seconds(&load.processes) - server,
        client_cpu_seconds: cpu_seconds(&[std::process::id()]) - client,
        ..Report::default()
    }
}

fn phase_of(load: &Load) -> u8 {
    let has_changed = |name, within| {
        let mtime = load.member_dir.as_ref().and_then(|dir| dir.join(name).metadata().ok()?.modified().ok());
        mtime.is_some_and(|at| at.elapsed().unwrap_or_default() < within)
    };
    if has_changed("snap/db", WRITE_TIME) || load.disturbed_by.as_deref().is_some_and(exists) {
        DISTURBED
    } else if has_changed("wal", PURGE_TIME) {
        UNCLASSIFIED
    } else {
        MEASURED
    }
}

fn exists(prefix: &Path) -> bool {
    let (Some(folder), Some(name)) = (prefix.parent(), prefix.file_name()) else { return false };
    let begins =
        |entry: std::fs::DirEntry| entry.file_name().as_encoded_bytes().starts_with(name.as_encoded_bytes());
    std::fs::read_dir(folder).is_ok_and(|entries| entries.flatten().any(begins))
}

/// The CPU time that these processes have used, without their children. 0 outside Linux.
fn cpu_seconds(processes: &[u32]) -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let ticks = processes.iter().filter_map(|id| {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        // The name, in parentheses, can contain spaces. User and system time are the fields 14 and 15.
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
        Some(fields.next()?.parse::<f64>().ok()? + fields.next()?.parse::<f64>().ok()?)
    });
    ticks.sum::<f64>() / TICKS_PER_SECOND
}

/// A socket with the bytes that were received and not read yet.
struct Socket {
    stream: TcpStream,
    buffer: Vec<u8>,
    end: usize,
}

impl Socket {
    fn connect(address: &str) -> Result<Socket, String> {
        let connected = TcpStream::connect(address).and_then(|stream| {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(SILENCE_MAX))?;
            stream.set_write_timeout(Some(SILENCE_MAX))?;
            Ok(stream)
        });
        let stream = connected.map_err(|error| format!("{address}: {error}"))?;
        Ok(Socket { stream, buffer: vec![0; 1 << 18], end: 0 })
    }

    fn send(&mut self, http: &mut http2::Connection) -> Result<(), String> {
        self.stream.write_all(&http.out).map_err(|error| format!("cannot send: {error}"))?;
        http.out.clear();
        Ok(())
    }

    /// Sends the pending bytes of `http`, and waits for frames. `each` gets them in order.
    fn exchange(
        &mut self,
        http: &mut http2::Connection,
        mut each: impl FnMut(&http2::Frame) -> Result<(), String>,
    ) -> Result<(), String> {
        self.send(http)?;
        match self.stream.read(&mut self.buffer[self.end..]) {
            Ok(0) => return Err("the server has closed the connection".to_owned()),
            Ok(length) => self.end += length,
            Err(error) => return Err(format!("no response: {error}")),
        }
        let mut at = 0;
        while let Some(frame) = http.read(&self.buffer[at..self.end])? {
            each(&frame)?;
            at += frame.length;
        }
        self.buffer.copy_within(at..self.end, 0);
        self.end -= at;
        Ok(())
    }
}

/// Values of random bytes, and random keys.
struct Random {
    state: u64,
    /// Random bytes, longer than a value, so that values differ by where they start.
    pool: Vec<u8>,
    value_bytes: usize,
}

impl Random {
    fn new(seed: u32, value_bytes: usize) -> Random {
        let mut random =
            Random { state: (u64::from(seed) << 32) | 0x9e37_79b9, pool: Vec::new(), value_bytes };
        while random.pool.len() < value_bytes + 4096 {
            let bytes = random.next().to_le_bytes();
            random.pool.extend(bytes);
        }
        random
    }

    /// Marsaglia's xorshift.
    fn next(&mut self) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state
    }

    fn below(&mut self, limit: u32) -> u32 {
        (((self.next() >> 32) * u64::from(limit)) >> 32) as u32
    }

    fn value(&mut self) -> &[u8] {
        let start = self.below(4096) as usize;
        &self.pool[start..start + self.value_bytes]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_latencies_that_occurred() {
        let latencies: Vec<u32> = (1..=200).collect();
        assert_eq!(percentile(&latencies, 50), Some(101));
        assert_eq!(percentile(&latencies, 99), Some(199));
        assert_eq!(percentile(&[7], 99), Some(7));
        assert_eq!(percentile(&[], 99), None);
    }
}
