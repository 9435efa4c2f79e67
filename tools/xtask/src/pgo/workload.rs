//! The work that a program does while its profile is recorded. Code that does not run here is taken for rare, and is made
//! small rather than fast.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use super::Program;
use crate::Failure;
use crate::bench::Stop;
use crate::bench::cluster::{Cluster, last_line};
use crate::bench::generator::{FILL, Generator, load_of};
use crate::bench::table::{Group, ROWS};
use crate::cargo::release;
use detcd_test_cluster::Process;

const KEYS: u32 = 100_000;

/// Simulation, profile and number of seeds.
pub const SEEDS: &[(&str, &str, u32)] = &[
    ("member", "all", 330),
    ("replica", "all", 110),
    ("replica", "swarm", 4),
    ("replica", "quick", 4),
    ("replica", "disk", 4),
    ("replica", "watch", 4),
    ("replica", "lease", 4),
    ("replica", "auth", 4),
    ("replica", "members", 4),
    ("replica", "space", 4),
    ("replica", "restore", 4),
    ("replica", "values", 4),
    ("replica", "archive", 4),
    ("replica", "learners", 4),
    ("replica", "features", 4),
    ("replica", "heavy", 4),
];

/// Runs the program at `path`, with its data and logs in `folder`.
pub fn run(root: &Path, program: Program, path: &Path, folder: &Path, stop: &Stop) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    match program {
        Program::Etcd => {
            let load = release(root, "detcd-loadgen", "load");
            let load = load.map_err(|Failure(text)| text)?;
            etcd(path, folder, &Generator { program: load, stop: stop.clone() })
        }
        Program::Etcdsim => SEEDS.iter().try_for_each(|seeds| etcdsim(path, folder, stop, *seeds)),
    }
}

fn etcd(etcd: &Path, folder: &Path, generator: &Generator) -> Result<(), String> {
    let mut one = Cluster::start(etcd, &folder.join("one"), 1, &generator.stop)?;
    generator.run(&one, &format!("{FILL} fill=0..{KEYS}"))?;
    for row in ROWS.iter().filter(|row| row.group == Group::Requests) {
        println!("{}", row.title);
        // A range or an event for many watchers counts as much as hundreds of puts.
        let seconds = if row.name.starts_with("put") { 5 } else { 2 };
        let load = format!("{} keys={KEYS} seconds={seconds}", load_of(row));
        generator.run(&one, &load).map_err(|error| format!("{}: {error}", row.title))?;
    }
    println!("values in files");
    generator.run(&one, &format!("{FILL} fill=0..{}", 4 * KEYS))?;
    for request in ["get connections=10 clients=100", "range connections=4 clients=8"] {
        generator.run(&one, &format!("{request} keys={KEYS} seconds=1"))?;
    }
    println!("compaction, and a start with data");
    one.compact()?;
    one.end()?;
    one.start_again()?;
    one.end()?;
    println!("put, 3 members");
    let mut three = Cluster::start(etcd, &folder.join("three"), 3, &generator.stop)?;
    generator.run(&three, &format!("put connections=10 clients=100 keys={KEYS} seconds=3"))?;
    three.end()
}

/// Runs seeds of one profile, as listed in [`SEEDS`].
pub fn etcdsim(
    etcdsim: &Path,
    folder: &Path,
    stop: &Stop,
    (sim, profile, count): (&str, &str, u32),
) -> Result<(), String> {
    println!("{count} seeds of {profile}, {sim}");
    let run = format!("run --sim {sim} --profile {profile} --seeds 9000..+{count} --keep-going");
    let log = folder.join("etcdsim.log");
    // LLVM warns there about values that it does not count.
    let output = File::create(&log).and_then(|file| Ok((file.try_clone()?, file)));
    let (stdout, stderr) = output.map_err(|error| format!("{}: {error}", log.display()))?;
    let mut command = Command::new(etcdsim);
    command.args(run.split(' ')).args(["--progress", "none"]);
    command.stdin(Stdio::null()).stdout(stdout).stderr(stderr);
    let status = stop.wait_for(&mut Process::start(&mut command)?)?;
    let text = std::fs::read_to_string(&log).map_err(|error| format!("{}: {error}", log.display()))?;
    // The last line of every summary.
    if !text.lines().any(|line| line.starts_with("transcript ")) {
        return Err(format!("`etcdsim {run}` ended with {status}: {}", last_line(&log)));
    }
    // A seed that fails still adds to the profile.
    if status.code() == Some(1) {
        println!("  a seed failed; to see it: cargo etcdsim {run}");
    }
    Ok(())
}
