//! A process of the mutated `etcdsim`. Its side of the protocol is in simtests/src/cli/mutant_worker.rs.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use detcd_test_cluster::Process;
use serde::{Deserialize, Serialize};

use crate::Failure;

/// Bounds the address space, because a mutant can allocate without end.
const LAUNCHER: &str = r#"ulimit -c 0; ulimit -v 6000000; exec "$0" mutant-worker"#;

/// The result of a seed's cluster, or of one of its scenarios.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    pub seed: u64,
    pub scenario: Option<String>,
    /// All scenarios that the seed has.
    #[serde(skip_serializing)]
    pub scenarios: Vec<String>,
    /// The position among the baselines: see [`super::trial::schedule`].
    #[serde(skip)]
    pub turn: u64,
    /// The name of the check that failed.
    pub failure: Option<String>,
    pub transcript: u64,
    pub cpu_us: u64,
    /// The sorted switches that a run without mutants reached.
    pub reached: Vec<u16>,
}

pub struct Worker<'a> {
    program: &'a Path,
    process: Option<Process>,
}

impl Worker<'_> {
    pub fn new(program: &Path) -> Worker<'_> {
        Worker { program, process: None }
    }

    pub fn run(
        &mut self,
        seed: u64,
        scenario: Option<String>,
        limit_ms: u64,
        switches: &[u16],
    ) -> Result<Run, Failure> {
        let mut launch = Command::new("/bin/sh");
        launch.args(["-c", LAUNCHER]).arg(self.program).env("RUST_BACKTRACE", "0");
        launch.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = self.process.take().map_or_else(|| Process::start(&mut launch), Ok)?;
        let mut line = String::new();
        if let (Some(input), Some(output)) = (&mut process.0.stdin, &mut process.0.stdout) {
            let scenario = scenario.as_ref().map_or(String::new(), |name| format!(", {name:?}"));
            input.write_all(format!("[{seed}, {limit_ms}, {switches:?}{scenario}]\n").as_bytes())?;
            BufReader::new(output).read_line(&mut line)?;
        }
        let run = match line.as_str() {
            "" => Run { failure: Some("crash".into()), ..Run::default() },
            line => serde_json::from_str(line)?,
        };
        // A failure can leave the process in any state.
        self.process = run.failure.is_none().then_some(process);
        Ok(Run { seed, scenario, ..run })
    }
}
