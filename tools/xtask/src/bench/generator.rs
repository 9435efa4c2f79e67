//! Runs the load generator, and reads its results.

use std::io::Read as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::Stop;
use super::cluster::Cluster;
use super::table::Row;
use detcd_test_cluster::Process;

/// Enough requests in flight to fill a server fast.
pub const FILL: &str = "put connections=20 clients=400";

/// Keys per request of the load `batch`. Importing the constant would make xtask compile a TLS library.
pub const BATCH_KEYS: u32 = 100;

/// The load of a row that measures requests.
pub fn load_of(row: &Row) -> &'static str {
    match row.name {
        "put-1" => "put",
        "put-1000" => "put connections=100 clients=1000",
        "get" => "get connections=10 clients=100",
        "get-serializable" => "serializable-get connections=10 clients=100",
        "txn" => "txn connections=10 clients=100",
        "range" | "keys-range" => "range connections=4 clients=8",
        "watch" => "watch connections=10 clients=1000",
        "watch-shared" => "watch connections=10 clients=10 per-stream=100",
        _ => "put connections=10 clients=100",
    }
}

/// The results of a load: words such as `p99=120`.
pub struct Output(String);

impl Output {
    pub fn number(&self, name: &str) -> Result<f64, String> {
        let found = self.0.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        found
            .and_then(|number| number.parse().ok())
            .ok_or_else(|| format!("no {name} in `{}`", self.0.trim()))
    }
}

pub struct Generator {
    pub program: PathBuf,
    pub stop: Stop,
}

impl Generator {
    pub fn run(&self, cluster: &Cluster, load: &str) -> Result<Output, String> {
        self.end(self.begin(cluster, load)?)
    }

    /// Puts the leader under a load, and measures the CPU time of all members.
    pub fn begin(&self, cluster: &Cluster, load: &str) -> Result<Process, String> {
        self.begin_at(cluster.leader()?, load, &cluster.processes())
    }

    pub fn begin_at(&self, address: &str, load: &str, processes: &[u32]) -> Result<Process, String> {
        Process::start(&mut self.command(address, load, processes))
    }

    pub fn command(&self, address: &str, load: &str, processes: &[u32]) -> Command {
        let processes: Vec<String> = processes.iter().map(ToString::to_string).collect();
        let mut command = Command::new(&self.program);
        command.arg(address).args(load.split(' ')).arg(format!("processes={}", processes.join(",")));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub fn end(&self, mut load: Process) -> Result<Output, String> {
        let status = self.stop.wait_for(&mut load)?;
        let (mut output, mut errors) = (String::new(), String::new());
        let read = load.0.stdout.take().map(|mut it| it.read_to_string(&mut output));
        read.transpose().map_err(|error| error.to_string())?;
        let read = load.0.stderr.take().map(|mut it| it.read_to_string(&mut errors));
        read.transpose().map_err(|error| error.to_string())?;
        if status.success() { Ok(Output(output)) } else { Err(errors.trim().to_owned()) }
    }
}
