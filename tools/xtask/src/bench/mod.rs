//! Compares the speed and memory of this etcd with those of another one, under the same load.

pub mod cluster;
mod delay;
mod failover;
pub mod generator;
mod groups;
pub mod instructions;
mod kubernetes;
mod learners;
pub mod limits;
mod stalls;
mod storage;
pub mod table;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::cargo::{release, target_dir};
use crate::{Failure, simulator};
use generator::Generator;
use groups::Bench;
use table::{Group, Row, Table};

pub const HELP: &str = "\
Runs both servers on free loopback ports, puts each under load in turn, and prints medians. A ratio \
below 1 means that this etcd needs less. Servers under load are compared by CPU time per request, which \
depends less on the machine and its other work than throughput does. docs/operating/performance.md describes the method.

Examples:
  cargo xtask bench --against /usr/bin/etcd                      everything, in about 130 minutes
  cargo xtask bench --against /usr/bin/etcd --quick              less data and fewer rounds, in about 10 minutes
  cargo xtask bench --against /usr/bin/etcd --only put,range     some rows; --list prints their names
  cargo xtask bench --instructions                               instructions per request in the simulator

Exit code 1 if a row cannot be measured; a missed goal is not a failure. Needs Linux.";

#[derive(Args, Default)]
pub struct Options {
    /// The etcd to compare with
    #[arg(long, value_name = "ETCD", required_unless_present_any = ["list", "instructions"])]
    against: Option<PathBuf>,
    /// Use this etcd as ours instead of building one
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// Use this load generator instead of building it
    #[arg(long, value_name = "FILE")]
    load: Option<PathBuf>,
    /// Only rows with these names or name prefixes
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Measurements of each row and server [default: 5, and 30 for `leader`; 3 with --quick]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: Option<u32>,
    /// Less data, fewer rounds, shorter loads
    #[arg(long)]
    quick: bool,
    /// Also write the results of all rounds to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Directory for the servers' data, which is removed at the end [default: the target directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// A cgroup in which this user may create child cgroups with memory limits; without it, the rows `limit` and `full` are
    /// skipped
    #[arg(long, value_name = "DIR")]
    cgroup: Option<PathBuf>,
    /// Print the rows and their goals
    #[arg(long)]
    list: bool,
    /// Only count the instructions of a simulated workload with valgrind, as CI does
    #[arg(long, conflicts_with = "against")]
    instructions: bool,
    /// Save the counts as the baseline, before a release
    #[arg(long, requires = "instructions")]
    save: bool,
}

/// Set by Ctrl-C, so that everything that was started is ended before the process ends.
#[derive(Clone, Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    /// Waits until `process` exits. Fails on Ctrl-C.
    pub fn wait_for(
        &self,
        process: &mut detcd_test_cluster::Process,
    ) -> Result<std::process::ExitStatus, String> {
        loop {
            if let Some(status) = process.0.try_wait().map_err(|error| error.to_string())? {
                return Ok(status);
            }
            self.sleep(Duration::from_millis(2))?;
        }
    }

    pub fn by_signal() -> Result<Stop, Failure> {
        let stop = Stop::default();
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, stop.0.clone())?;
        }
        Ok(stop)
    }

    pub fn check(&self) -> Result<(), String> {
        if self.0.load(Ordering::Relaxed) { Err("interrupted".to_owned()) } else { Ok(()) }
    }

    pub fn sleep(&self, time: Duration) -> Result<(), String> {
        let begun = Instant::now();
        while begun.elapsed() < time {
            self.check()?;
            std::thread::sleep(Duration::from_millis(10).min(time));
        }
        Ok(())
    }
}

/// A folder that is removed with its content.
pub struct Folder(pub PathBuf);

impl Folder {
    /// Creates an empty folder. One that a killed process left is removed.
    pub fn create(path: PathBuf) -> Result<Folder, String> {
        let removed = if path.exists() { std::fs::remove_dir_all(&path) } else { Ok(()) };
        let created = removed.and_then(|()| std::fs::create_dir_all(&path));
        created.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Folder(path))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("{}: {error}", self.0.display());
        }
    }
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    if options.list {
        print!("{}", table::list());
        return Ok(());
    }
    if options.instructions {
        return simulator::instructions(root, options.save);
    }
    let mut rows = table::selected(&options.only).map_err(Failure::new)?;
    if options.cgroup.is_none() && rows.iter().any(|row| row.group.needs_control_group()) {
        if !options.only.is_empty() {
            return Err(Failure::new("the rows `limit` and `full` need --cgroup"));
        }
        println!("without --cgroup, the rows `limit` and `full` are left out");
        rows.retain(|row| !row.group.needs_control_group());
    }
    let theirs = options.against.clone().unwrap_or_default();
    for program in options.etcd.iter().chain(&options.load).chain([&theirs]) {
        if !program.is_file() {
            return Err(Failure::new(format!("{} is not a file", program.display())));
        }
    }
    let parent = options.dir.clone().unwrap_or_else(|| target_dir(root));
    std::fs::create_dir_all(&parent)?;
    if kubernetes::device_written_bytes(&parent).is_none()
        && let Some(at) = rows.iter().position(|row| row.name == "kubernetes-disk")
    {
        println!(
            "{} has no block device, so the row `{}` is left out",
            parent.display(),
            rows.remove(at).name
        );
    }
    check_resources(&parent, &rows, options.quick)?;
    let load = options.load.clone().map_or_else(|| release(root, "detcd-loadgen", "load"), Ok)?;
    let ours = match &options.etcd {
        Some(etcd) => etcd.clone(),
        None => release(root, "detcd", "etcd")?,
    };

    if options.quick {
        println!("--quick: 100,000 keys where the table says 1 M, and 200 MiB of values where it says 2 GiB");
        println!("--quick: heavy clients have a tenth of their keys, watchers and leases");
        println!("--quick: the rows of 0.4 and 4 GB have a tenth of that");
    }
    let stop = Stop::by_signal()?;
    let folder = Folder(parent.join(format!("bench-{}", std::process::id())));
    std::fs::create_dir_all(&folder.0)?;
    let mut bench = Bench {
        programs: [ours, theirs],
        generator: Generator { program: load, stop: stop.clone() },
        folder: folder.0.clone(),
        rounds: options.rounds.unwrap_or(if options.quick { 3 } else { 5 }),
        failover_rounds: options.rounds.unwrap_or(if options.quick { 3 } else { failover::ROUNDS }),
        is_quick: options.quick,
        control_group: options.cgroup.clone(),
        stop: stop.clone(),
        table: Table::begin(),
    };
    for group in Group::ALL {
        let rows: Vec<&Row> = rows.iter().copied().filter(|row| row.group == group).collect();
        if !rows.is_empty() && stop.check().is_ok() {
            bench.measure(group, &rows);
        }
    }
    if let Some(file) = &options.json {
        std::fs::write(file, bench.table.json())?;
    }
    stop.check().map_err(Failure::new)?;
    match &bench.table.failed[..] {
        [] => Ok(()),
        failed => Err(Failure::new(format!("not measured: {}", failed.join(", ")))),
    }
}

/// Fails unless there is enough free disk space and memory for both servers.
fn check_resources(folder: &Path, rows: &[&Row], is_quick: bool) -> Result<(), Failure> {
    let needed = |group| match group {
        Group::Values | Group::Storage(_) => (16, 10),
        Group::Limited => (12, 10),
        Group::Full => (12, 4),
        Group::Keys => (8, 4),
        Group::Failover(..) => (2, 1),
        Group::Stalls => (6, 6),
        Group::Requests | Group::ThreeMembers | Group::Kubernetes | Group::Learners => (6, 3),
    };
    let (disk, memory) = rows.iter().map(|row| needed(row.group)).max().unwrap_or_default();
    let (disk, memory) = if is_quick { (2, 2) } else { (disk, memory) };
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let free_memory = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let free_memory = free_memory.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    let free = free_disk(folder).zip(free_memory);
    let (free_disk, free_memory) = free.ok_or_else(|| Failure::new("needs Linux, with df and /proc"))?;
    let free_memory = free_memory >> 20;
    let place = folder.display();
    println!(
        "needs {disk} GiB of disk ({free_disk} free in {place}) and {memory} GiB of memory ({free_memory} free)"
    );
    if free_disk < disk || free_memory < memory {
        return Err(Failure::new(
            "too little space; --quick and --only need less, --dir selects another disk",
        ));
    }
    Ok(())
}

/// The free space in GiB of the disk that holds `folder`.
pub fn free_disk(folder: &Path) -> Option<u64> {
    let df = Command::new("df").arg("-Pk").arg(folder).output().ok()?;
    // The fourth column of the last line is the free space in KiB.
    let kib = String::from_utf8_lossy(&df.stdout).lines().last()?.split_whitespace().nth(3)?.parse::<u64>();
    Some(kib.ok()? >> 20)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn parse(args: &[&str]) -> Result<Options, String> {
        let line = Line::try_parse_from([&["bench"][..], args].concat());
        line.map(|line| line.options).map_err(|error| error.to_string())
    }

    #[test]
    fn the_other_etcd_is_required() {
        assert!(parse(&[]).is_err_and(|error| error.contains("--against")));
        assert!(parse(&["--list"]).is_ok_and(|options| options.list));
        let options = parse(&["--against", "a", "--only", "put,txn", "--rounds", "2"]).unwrap();
        assert_eq!((options.only, options.rounds), (vec!["put".to_owned(), "txn".to_owned()], Some(2)));
        assert!(parse(&["--against", "a", "--rounds", "0"]).is_err());
    }

    #[test]
    fn a_missing_program_is_reported_before_anything_is_built() {
        let options = parse(&["--against", "does/not/exist"]).unwrap();
        let error = run(Path::new("."), &options).unwrap_err();
        assert_eq!(error.0, "does/not/exist is not a file");
    }
}
