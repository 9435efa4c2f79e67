//! `etcdsim mutant-worker`: runs seeds for `cargo xtask mutants`.
//!
//! Each input line is a [`Request`], and each output line describes its run.
use super::exit::{CLEAN, Error, VIOLATION};
use crate::{
    check::scenarios,
    run::{self, Options, Verdict},
};
use detcd_core::mutant;
use detcd_runtime_sim::transcript::StableHasher;
use serde_json::json;
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// The process's CPU time, in microseconds, at which the current run counts as an endless loop.
static DEADLINE_US: AtomicU64 = AtomicU64::new(u64::MAX);

/// A JSON array: a seed, a CPU limit in milliseconds, the mutants to enable, and a scenario. Without a scenario, only the
/// seed's cluster runs.
#[derive(serde::Deserialize)]
struct Request(u64, u64, Vec<u16>, #[serde(default)] String);

fn cpu_us() -> u64 {
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    cpu.tv_sec as u64 * 1_000_000 + cpu.tv_nsec as u64 / 1000
}

pub(super) fn run() -> Result<u8, Error> {
    std::thread::spawn(|| {
        while cpu_us() < DEADLINE_US.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(100));
            // A deadlock uses no CPU time, so a twentieth of the wall time counts too.
            DEADLINE_US.fetch_sub(5000, Relaxed);
        }
        println!("{}", json!({ "failure": "endless loop" }));
        std::process::exit(VIOLATION.into());
    });
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let Request(seed, limit_ms, enabled, scenario) =
            serde_json::from_str(&line).map_err(|error| format!("{line}: {error}"))?;
        mutant::select(&enabled);
        let begun = cpu_us();
        DEADLINE_US.store(begun + 1000 * limit_ms, Relaxed);
        let scenario = scenarios::all().find(|it| it.name == scenario);
        let options = Options { with_properties: false, ..Options::default() };
        let outcome = scenario
            .map_or_else(|| run::run(seed, options), |property| run::check_property(property, seed, options));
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
        let scenarios = Vec::from_iter(scenarios::all().filter(|it| it.is_in(seed)).map(|it| it.name));
        println!(
            "{}",
            json!({
                "failure": failure, "transcript": transcript, "cpu_us": cpu_us, "reached": reached, "scenarios": scenarios,
            })
        );
    }
    Ok(CLEAN)
}
