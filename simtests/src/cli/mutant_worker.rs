//! `etcdsim mutant-worker`: runs seeds for `cargo xtask mutants`.
//!
//! Each input line is a JSON array: a seed, a CPU limit in milliseconds, and the mutants to enable. Each output line
//! describes one run.
use super::exit::{CLEAN, Error, VIOLATION};
use crate::run::{self, Options, Verdict};
use detcd_core::mutant;
use detcd_runtime_sim::transcript::StableHasher;
use serde_json::json;
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// The process's CPU time, in microseconds, at which the current run counts as an endless loop.
static DEADLINE_US: AtomicU64 = AtomicU64::new(u64::MAX);

fn cpu_us() -> u64 {
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    cpu.tv_sec as u64 * 1_000_000 + cpu.tv_nsec as u64 / 1000
}

pub(super) fn run() -> Result<u8, Error> {
    std::thread::spawn(|| {
        while cpu_us() < DEADLINE_US.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(100));
        }
        println!("{}", json!({ "failure": "endless loop" }));
        std::process::exit(VIOLATION.into());
    });
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let (seed, limit_ms, enabled): (u64, u64, Vec<u16>) =
            serde_json::from_str(&line).map_err(|error| format!("{line}: {error}"))?;
        mutant::select(&enabled);
        let begun = cpu_us();
        DEADLINE_US.store(begun + 1000 * limit_ms, Relaxed);
        let outcome = run::run(seed, Options::default());
        DEADLINE_US.store(u64::MAX, Relaxed);
        let failure = match &outcome.verdict {
            Verdict::Clean | Verdict::Unknown(_) => None,
            Verdict::Fail { checker, .. } => Some(checker.as_str()),
            Verdict::Broken(_) => Some("panic"),
        };
        let transcript = StableHasher::of(
            format!("{} {} {:?}", outcome.digest, outcome.scenario_digest, outcome.counts).as_bytes(),
        );
        let (cpu_us, reached) =
            (cpu_us() - begun, if enabled.is_empty() { mutant::select(&[]) } else { Vec::new() });
        println!(
            "{}",
            json!({ "failure": failure, "transcript": transcript, "cpu_us": cpu_us, "reached": reached })
        );
    }
    Ok(CLEAN)
}
