//! Requests and seconds of the everyday commands on a month of objects.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use detcd_test_cluster::Process;

use super::{Bench, archive, json, rfc3339, s3};
use crate::bench::cluster::http;

/// The options of this part.
#[derive(clap::Args, Default)]
pub struct Month {
    /// The length of the month [default: 30]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=366))]
    days: Option<u64>,
    /// The latency of each request in the month [default: 20]
    #[arg(long, value_name = "MS")]
    latency_ms: Option<u64>,
    /// Measure the month with this etcdutl; repeat the flag to compare programs
    #[arg(long, value_name = "FILE")]
    etcdutl: Vec<PathBuf>,
}

pub fn run(bench: &Bench, mock: &Path, month: &Month) -> Result<(), String> {
    let (days, latency_ms) = (month.days.unwrap_or(30), month.latency_ms.unwrap_or(20));
    let args = [days, latency_ms].map(|number| number.to_string());
    let mut mock = Process::start(Command::new(mock).args(args).stdout(Stdio::piped()))?;
    let ready = mock.0.stdout.take().and_then(|out| BufReader::new(out).lines().next()?.ok());
    let ready = json(&ready.ok_or("the mock has exited")?)?;
    let (server, url) = (ready["address"].as_str().unwrap_or_default(), format!("s3://{}", s3::BUCKET));
    let old_time = format!("--time={}", rfc3339(ready["oldTime"].as_u64().unwrap_or_default())?);
    let snapshot = bench.folder.0.join("month.db");
    println!("{} entry files, {days} full copies, {latency_ms} ms per request\n", ready["files"]);
    println!("| program | command | LIST | GET | seconds |\n|---|---|---:|---:|---:|");
    for etcdutl in month.etcdutl.iter().chain(month.etcdutl.is_empty().then_some(&bench.etcdutl)) {
        let measure = |label: &str, args: &[&str]| {
            let begun = Instant::now();
            let (out, _) = archive(etcdutl, server, args)?;
            let seconds = begun.elapsed().as_secs_f64();
            let requests = http(&bench.stop, server, "GET", "/requests", "")?.replace(' ', " | ");
            println!("| {} | {label} | {requests} | {seconds:.1} |", etcdutl.display());
            Ok::<_, String>(out)
        };
        let has_since = |command| {
            archive(etcdutl, server, &[command, "--help"]).map(|(help, _)| help.contains("--since"))
        };
        measure("list", &["list", &url])?;
        if has_since("list")? {
            measure("list --since '25h ago'", &["list", &url, "--since=25h ago"])?;
        }
        let restore = ["restore", &url, &snapshot.to_string_lossy(), &old_time, "-w=json"];
        let saved = measure("restore of the middle of the first day", &restore)?;
        if json(&saved)?["state"]["entry"] != ready["oldEntry"] {
            return Err(format!("expected entry {}: {saved}", ready["oldEntry"]));
        }
        if has_since("verify")? {
            measure("verify --since '25h ago'", &["verify", &url, "--since=25h ago"])?;
        } else {
            measure("verify", &["verify", &url])?;
        }
    }
    Ok(())
}
