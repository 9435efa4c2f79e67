//! The load generator as a program, which `cargo xtask bench` builds with optimisation and runs.

#![forbid(unsafe_code)]

use std::process::ExitCode;
use std::time::Duration;

use detcd_loadgen::{Amount, ApiServer, Heavy, Kind, Load, Report, Request, Stall, percentile};

const USAGE: &str = "\
Usage: load ADDRESS REQUEST [NAME=VALUE]...

REQUEST: put, get, serializable-get, txn, range, batch (100 puts), watch, or listen (watch without the puts)

These fill an empty server with `keys` keys, and report the maximum latency of a probe beside a heavy client:
stall-sorted, stall-txn, stall-history, stall-unread, stall-delete, stall-revoke, stall-renewals,
share-puts, share-lists, quiet (no heavy client)

  connections=1    connections, each with its own thread
  clients=1        requests in flight on all connections; watch streams
  per-stream=1     watchers on each stream
  keys=100000      keys that exist
  value=256        value size in bytes
  seconds=2        time to measure
  fill=FROM..TO    instead of a time, one request for each of these keys
  rate=0           maximum requests per second; 0 means no limit
  pause-us=0       time between a response and the next request
  processes=ID,…   measure the CPU time of these servers
  disturbed=PATH   count requests separately while a file with this path prefix exists, then exit
  member=DIR       also count them separately while DIR/snap/db is being written, and do not exit

Usage: load ADDRESS,… kubernetes certificates=DIR [rate=500] [seconds=30] [processes=ID,…]

Sends an API server's requests over TLS to the members of an empty cluster, `rate` per second. DIR has ca.pem,
client.pem and client-key.pem.";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let parsed = match &args[..] {
        [addresses, request, settings @ ..] if request == "kubernetes" => {
            parse_kubernetes(addresses, settings).map(|load| load.run().map(print_report))
        }
        _ => parse(&args).map(|(load, heavy)| match heavy {
            Some(heavy) => stall(load, heavy),
            None => detcd_loadgen::run(&load).map(print_report),
        }),
    };
    let result = match parsed {
        Ok(result) => result,
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = result {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn print_report(report: Report) {
    let latency = |latencies, percent| percentile(latencies, percent).unwrap_or(0);
    println!(
        "count={} seconds={:.3} server-us={:.3} client-us={:.3} p50={} p99={} disturbed={} disturbed-p50={} disturbed-p99={}",
        report.count,
        report.seconds,
        report.server_cpu_us(),
        report.client_cpu_us(),
        latency(&report.latencies, 50),
        latency(&report.latencies, 99),
        report.disturbed_latencies.len(),
        latency(&report.disturbed_latencies, 50),
        latency(&report.disturbed_latencies, 99),
    );
}

fn stall(load: Load, heavy: Heavy) -> Result<(), String> {
    let Load { address, keys, value_bytes, amount: Amount::For(time), .. } = load else {
        return Err("a heavy client takes seconds=, not fill=".to_owned());
    };
    let rest = Duration::from_secs(2);
    let (probed, worked) = Stall { address, heavy, keys, value_bytes, time, rest }.run()?;
    let [put, get, renewal] = probed.latencies_max.map(|latency| latency.as_micros());
    let [put_p99, get_p99, _] = probed.p99;
    println!(
        "max-us={} put-us={put} get-us={get} renewal-us={renewal} put-p99={put_p99} get-p99={get_p99} lease-lost={} heavy-failed={}",
        put.max(get).max(renewal),
        u8::from(probed.is_lease_lost),
        u8::from(worked.is_err()),
    );
    if let Err(error) = worked {
        eprintln!("the heavy client: {error}");
    }
    Ok(())
}

fn parse_kubernetes(addresses: &str, settings: &[String]) -> Result<ApiServer, String> {
    let mut load = ApiServer {
        addresses: addresses.split(',').map(str::to_owned).collect(),
        certificates: ".".into(),
        rate: 500,
        time: Duration::from_secs(30),
        processes: Vec::new(),
    };
    for setting in settings {
        let number = |text: &str| text.parse::<u32>().map_err(|error| format!("{setting}: {error}"));
        match setting.split_once('=') {
            Some(("certificates", value)) => load.certificates = value.into(),
            Some(("rate", value)) => load.rate = number(value)?,
            Some(("seconds", value)) => load.time = Duration::from_secs(number(value)?.into()),
            Some(("processes", value)) => {
                load.processes = value.split(',').map(number).collect::<Result<_, _>>()?
            }
            _ => return Err(format!("unknown setting {setting}")),
        }
    }
    Ok(load)
}

fn parse(args: &[String]) -> Result<(Load, Option<Heavy>), String> {
    let [address, request, settings @ ..] = args else {
        return Err("an address and a request are needed".into());
    };
    let request_kind = Request::ALL.iter().find(|(name, _)| name == request).map(|(_, kind)| *kind);
    let heavy = Heavy::ALL.iter().find(|(name, _)| name == request).map(|(_, heavy)| *heavy);
    let mut load = Load {
        address: address.clone(),
        kind: match request_kind {
            Some(kind) => Kind::Requests(kind),
            None if heavy.is_some() => Kind::Requests(Request::Batch),
            None if request == "watch" => Kind::Watch { per_stream: 1 },
            None if request == "listen" => Kind::Listen { per_stream: 1 },
            None => return Err(format!("unknown request {request}")),
        },
        connections: 1,
        clients: 1,
        keys: 100_000,
        value_bytes: 256,
        pause: Duration::ZERO,
        amount: Amount::For(Duration::from_secs(2)),
        processes: Vec::new(),
        disturbed_by: None,
        member_dir: None,
        rate: None,
    };
    for setting in settings {
        let (name, value) = setting.split_once('=').ok_or_else(|| format!("{setting} is not NAME=VALUE"))?;
        let number = |text: &str| text.parse::<u32>().map_err(|error| format!("{setting}: {error}"));
        match name {
            "connections" => load.connections = number(value)?,
            "clients" => load.clients = number(value)?,
            "per-stream" => match &mut load.kind {
                Kind::Watch { per_stream } | Kind::Listen { per_stream } => *per_stream = number(value)?,
                Kind::Requests(_) => return Err(format!("{setting}: only watchers have streams")),
            },
            "keys" => load.keys = number(value)?,
            "value" => load.value_bytes = number(value)? as usize,
            "seconds" => load.amount = Amount::For(Duration::from_secs(number(value)?.into())),
            "fill" => {
                let (from, to) = value.split_once("..").ok_or_else(|| format!("{setting}: not FROM..TO"))?;
                load.amount = Amount::Keys(number(from)?, number(to)?);
            }
            "rate" => load.rate = std::num::NonZero::new(number(value)?),
            "pause-us" => load.pause = Duration::from_micros(number(value)?.into()),
            "processes" => load.processes = value.split(',').map(number).collect::<Result<_, _>>()?,
            "member" => load.member_dir = Some(value.into()),
            "disturbed" => load.disturbed_by = Some(value.into()),
            _ => return Err(format!("unknown setting {name}")),
        }
    }
    Ok((load, heavy))
}
