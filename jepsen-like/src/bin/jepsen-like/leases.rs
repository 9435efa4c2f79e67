//! `jepsen-like leases`: measures the cost of very many leases. Clients grant and renew them and let them expire while
//! another client measures the latency of puts.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use detcd_proto::etcdserverpb as pb;
use prost::Message as _;

use crate::etcd::{
    Connection, Metadata, Received, Server, Target, TlsArgs, encoded, http_get, path, temp_directory,
};
use crate::util::at_path;

/// The writer's pause between two puts.
const PUT_PAUSE: Duration = Duration::from_millis(10);
/// How long the writer measures puts in each phase.
const PHASE_TIME: Duration = Duration::from_secs(5);
/// The wait between the end of the first TTL and the measurement of expiry.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
/// Renewals in flight on one stream.
const WINDOW: i64 = 100;

/// Grants very many leases, renews them, lets them expire, and measures the cost
#[derive(Args)]
pub struct LeasesArgs {
    /// The server: a binary, http://HOST:PORT, or 3.5.1 or 3.4.23 to fetch a real etcd
    #[arg(long, value_name = "SERVER")]
    a: String,
    #[arg(long, default_value_t = 100_000)]
    count: i64,
    /// The TTL of each lease, in seconds
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    ttl: i64,
    /// The number of concurrent clients
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(i64).range(1..))]
    clients: i64,
    /// Seconds to measure puts for while the leases expire
    #[arg(long, default_value_t = 30, value_name = "SECONDS")]
    watch: u64,
    #[command(flatten)]
    tls: TlsArgs,
    /// The directory for the server's data
    #[arg(long, value_name = "DIR", default_value_os_t = temp_directory())]
    dir: PathBuf,
}

pub async fn run(args: &LeasesArgs) -> Result<ExitCode, String> {
    let folder = args.dir.join(format!("jepsen-like-{}-leases", std::process::id()));
    let server = Server::open(&Target::parse(&args.a, &args.tls)?, &folder).await?;
    println!(
        "{:<22} {:>9} {:>9} {:>9} {:>9} {:>9} {:>8}",
        "", "calls", "a second", "p50", "p99", "max", "memory"
    );
    let writes = |count, span| tokio::spawn(write(server.connection.clone(), count, span));
    print_puts("puts before", &server, writes(200, PHASE_TIME)).await?;
    let writer = writes(usize::MAX, PHASE_TIME);
    for_all_clients(args, &server, "grants", grant).await?;
    print_puts("puts meanwhile", &server, writer).await?;
    let renewed = Instant::now();
    let writer = writes(usize::MAX, PHASE_TIME);
    for_all_clients(args, &server, "renewals", renew).await?;
    print_puts("puts meanwhile", &server, writer).await?;

    // The leases expire in the order of their renewal.
    tokio::time::sleep_until((renewed + Duration::from_secs(args.ttl.unsigned_abs()) + EXPIRY_MARGIN).into())
        .await;
    let (begin, before) = (Instant::now(), listed(&server.connection).await?);
    print_puts("puts during expiry", &server, writes(usize::MAX, Duration::from_secs(args.watch))).await?;
    let expired = before.saturating_sub(listed(&server.connection).await?);
    println!("{expired} of {before} expired in {:.0} s", begin.elapsed().as_secs_f64());
    drop(server);
    if folder.exists() {
        std::fs::remove_dir_all(&folder).map_err(at_path(&folder))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `work` in every client, each with its share of the leases.
async fn for_all_clients<F>(
    args: &LeasesArgs,
    server: &Server,
    what: &str,
    work: impl Fn(Connection, Vec<i64>, i64) -> F,
) -> Result<(), String>
where
    F: Future<Output = Result<Vec<Duration>, String>> + Send + 'static,
{
    let begin = Instant::now();
    let share = |client| (1..=args.count).skip(client as usize).step_by(args.clients as usize).collect();
    let tasks: Vec<_> = (0..args.clients)
        .map(|client| tokio::spawn(work(server.connection.clone(), share(client), args.ttl)))
        .collect();
    let mut times = Vec::new();
    for task in tasks {
        times.extend(task.await.map_err(|error| error.to_string())??);
    }
    print_row(what, server, times, Some(begin.elapsed())).await
}

async fn grant(connection: Connection, leases: Vec<i64>, ttl: i64) -> Result<Vec<Duration>, String> {
    let mut times = Vec::new();
    for id in leases {
        let begin = Instant::now();
        ask(&connection, path::LEASE_GRANT, encoded(&pb::LeaseGrantRequest { ttl, id })).await?;
        times.push(begin.elapsed());
    }
    Ok(times)
}

/// Renews all leases on one stream.
async fn renew(connection: Connection, leases: Vec<i64>, _ttl: i64) -> Result<Vec<Duration>, String> {
    let mut stream = connection.stream(path::LEASE_KEEP_ALIVE, Metadata::new());
    let mut times = Vec::new();
    for batch in leases.chunks(WINDOW as usize) {
        let begin = Instant::now();
        batch.iter().for_each(|id| stream.send(encoded(&pb::LeaseKeepAliveRequest { id: *id })));
        for _ in batch {
            let Received::Message(answer) = stream.recv().await else {
                return Err("a stream of renewals ended".to_owned());
            };
            let answer = pb::LeaseKeepAliveResponse::decode(answer).map_err(|error| error.to_string())?;
            if answer.ttl <= 0 {
                return Err(format!("lease {} had expired before its renewal", answer.id));
            }
            times.push(begin.elapsed());
        }
    }
    Ok(times)
}

/// Sequential puts, until there are `count` or `span` is over.
async fn write(connection: Connection, count: usize, span: Duration) -> Result<Vec<Duration>, String> {
    let (begin, mut times) = (Instant::now(), Vec::new());
    while times.len() < count && begin.elapsed() < span {
        let put = pb::PutRequest { key: "key".into(), value: "value".into(), ..Default::default() };
        let asked = Instant::now();
        ask(&connection, path::PUT, encoded(&put)).await?;
        times.push(asked.elapsed());
        tokio::time::sleep(PUT_PAUSE).await;
    }
    Ok(times)
}

async fn ask(connection: &Connection, path: &'static str, request: Bytes) -> Result<Bytes, String> {
    let answer = connection.unary(path, &Metadata::new(), request).await;
    answer.map_err(|status| format!("{path}: {}", status.message()))
}

async fn listed(connection: &Connection) -> Result<usize, String> {
    let answer = ask(connection, path::LEASE_LEASES, Bytes::new()).await?;
    let answer = pb::LeaseLeasesResponse::decode(answer).map_err(|error| error.to_string())?;
    Ok(answer.leases.len())
}

type Writer = tokio::task::JoinHandle<Result<Vec<Duration>, String>>;

async fn print_puts(what: &str, server: &Server, writer: Writer) -> Result<(), String> {
    let times = writer.await.map_err(|error| error.to_string())??;
    print_row(what, server, times, None).await
}

/// Prints one row. `took` gives a rate, for calls that were made without pauses.
async fn print_row(
    what: &str,
    server: &Server,
    mut times: Vec<Duration>,
    took: Option<Duration>,
) -> Result<(), String> {
    times.sort_unstable();
    let at = |permille: usize| {
        let time = times.get((times.len() * permille / 1000).min(times.len().saturating_sub(1)));
        format!("{:.1} ms", time.copied().unwrap_or_default().as_secs_f64() * 1e3)
    };
    let metrics =
        http_get(server.address(), "/metrics").await.map_err(|error| format!("/metrics: {error}"))?;
    let memory = metrics.lines().find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
    let memory = memory.and_then(|bytes| bytes.trim().parse::<f64>().ok()).unwrap_or(0.0) / 1e6;
    let rate = took.map_or(String::new(), |took| format!("{:.0}", times.len() as f64 / took.as_secs_f64()));
    println!(
        "{what:<22} {:>9} {rate:>9} {:>9} {:>9} {:>9} {memory:>5.0} MB",
        times.len(),
        at(500),
        at(990),
        at(1000)
    );
    Ok(())
}
