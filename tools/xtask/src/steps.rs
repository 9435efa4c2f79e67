//! The steps of `verify`, `fix` and `ci`.

use std::path::Path;
use std::time::Instant;

use crate::cargo::{self, SHIPPED, cargo};
use crate::{Failure, clients, portability, purity, scripts, simulator, tidy};

pub type Run = fn(&Path) -> Result<(), Failure>;

/// A step with its name.
type Step = (&'static str, Run);

/// The quick checks, shortest first. None writes to the source tree; `--locked` keeps Cargo.lock as it is.
const CHECKS: &[Step] = &[
    ("fmt", |root| cargo(root, &["fmt", "--all", "--check"])),
    ("tidy", tidy::run),
    ("purity", purity::run),
    ("licences and bans", deny),
    ("scripts", scripts::run),
];

const CLIPPY: Step = (
    "clippy",
    // Without the seeded bugs, as it ships; the tests compile them in.
    |root| {
        cargo::deny_warnings(cargo::cargo_command(root), &[&["clippy"], SHIPPED, &["--all-targets"]].concat())
    },
);

/// The tests include this check.
const GENERATED: Step = ("codegen", |root| codegen(root, true));

/// The steps that compile. Clippy lints meanwhile, and tests and simulator share the build, so that CI compiles each crate
/// once.
fn builds<const DENIES_WARNINGS: bool>() -> [Step; 2] {
    fn compile(denies_warnings: bool) -> cargo::Compile {
        if denies_warnings { cargo::deny_warnings } else { cargo::run }
    }
    [
        ("core without std", |root| portability::core_without_std(root, compile(DENIES_WARNINGS))),
        ("build, with clippy", |root| {
            compile(DENIES_WARNINGS)(cargo::shared_build(root, "test"), &["--no-run"])
        }),
    ]
}

const TESTS: Step = ("tests", |root| cargo::test(cargo::shared_build(root, "test")));

/// The steps of `ci` besides `verify` and the tests.
const SIMULATOR: &[Step] = &[
    ("fixed seeds", simulator::fixed_seeds),
    ("fresh seeds", |root| simulator::fresh_seeds(root, &simulator::CI)),
    ("same transcript", simulator::same_transcript),
    ("seeded bugs", |root| simulator::seeded_bugs(root, &simulator::CI)),
    ("instructions per request", |root| simulator::instructions(root, false)),
];

const FIX: &[Step] = &[
    ("codegen", |root| codegen(root, false)),
    ("clippy --fix", |root| {
        cargo(root, &["clippy", "--fix", "--workspace", "--all-targets", "--allow-dirty", "--allow-staged"])
    }),
    ("fmt", |root| cargo(root, &["fmt", "--all"])),
];

pub fn verify(root: &Path, tests: bool) -> Result<(), Failure> {
    let [without_std, build] = builds::<true>();
    let last = if tests { [build, TESTS] } else { [CLIPPY, GENERATED] };
    run_all("verify", root, &[CHECKS, &[without_std], &last].concat())
}

pub fn fix(root: &Path) -> Result<(), Failure> {
    run_all("fix", root, FIX)
}

pub fn ci(root: &Path, denies_warnings: bool) -> Result<(), Failure> {
    let builds = if denies_warnings { builds::<true>() } else { builds::<false>() };
    let steps = [CHECKS, &builds, &[TESTS], SIMULATOR].concat();
    std::thread::scope(|scope| {
        // With the lowest priority: many tests wait for servers and leave the CPU idle.
        scope.spawn(|| clients::build_for_ci(root));
        run_all("ci", root, &steps)
    })
}

/// Runs the generators; `check` only reports outdated files.
pub fn codegen(root: &Path, check: bool) -> Result<(), Failure> {
    let check: &[&str] = if check { &["--", "--check"] } else { &[] };
    cargo(root, &[&["run", "--locked", "--quiet", "--package", "detcd-codegen"], check].concat())
}

/// The summary repeats so many lines of each failure, for readers who get only the end of a long log.
const REASON_LINES: usize = 30;

/// Runs all steps even if one fails, then lists the failed ones.
pub fn run_all(
    task: &str,
    root: &Path,
    steps: &[(&str, impl Fn(&Path) -> Result<(), Failure>)],
) -> Result<(), Failure> {
    let (mut failed, mut incomplete, mut times) = (Vec::new(), Vec::new(), Vec::new());
    let mut reasons = String::new();
    for (name, run) in steps {
        println!("== {name}");
        let (start, cpu_before) = (Instant::now(), children_cpu_seconds());
        let result = completely(|| run(root));
        let seconds = start.elapsed().as_secs_f32();
        let cpu = children_cpu_seconds().zip(cpu_before).map(|(after, before)| after - before);
        let cpu = cpu.map_or_else(|| "?".to_string(), |cpu| format!("{cpu:.0}"));
        times.push(format!("{seconds:>8.1} s {cpu:>6} s CPU  {name}"));
        match result {
            Ok(true) => println!("== {name}: ok ({seconds:.1} s)\n"),
            Ok(false) => {
                println!("== {name}: skipped in whole or in part ({seconds:.1} s)\n");
                incomplete.push(*name);
            }
            Err(Failure(text)) => {
                println!("{text}\n== {name}: FAIL ({seconds:.1} s)\n");
                failed.push(*name);
                reasons.extend(text.lines().take(REASON_LINES).flat_map(|line| [line, "\n"]));
            }
        }
    }
    println!("{}", times.join("\n"));
    if failed.is_empty() {
        match steps.len() - incomplete.len() {
            passed if incomplete.is_empty() => println!("{task}: all {passed} steps passed"),
            passed => {
                println!("{task}: {passed} steps passed; checks were skipped in: {}", incomplete.join(", "))
            }
        }
        Ok(())
    } else {
        Err(Failure::new(format!("{reasons}{task}: FAILED: {}", failed.join(", "))))
    }
}

/// Runs a step. Returns whether neither it nor one of its processes skipped a check.
pub fn completely(step: impl FnOnce() -> Result<(), Failure>) -> Result<bool, Failure> {
    let logged = || Some(std::fs::metadata(std::env::var_os(detcd_test_cluster::SKIP_LOG)?).ok()?.len());
    let before = logged();
    step().map(|()| logged() == before)
}

/// The CPU time of all finished child processes. It shows the cost of a step on a busy machine too. Only on Linux.
fn children_cpu_seconds() -> Option<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The process name can contain spaces. The times follow the 13th of the other fields.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(13);
    let mut ticks = || fields.next()?.parse::<f64>().ok();
    Some((ticks()? + ticks()?) / TICKS_PER_SECOND)
}

/// Checks the dependencies against deny.toml.
fn deny(root: &Path) -> Result<(), Failure> {
    if !crate::soak::is_installed("cargo-deny", "--version") {
        return crate::skip("cargo-deny is not installed; to install it: cargo install --locked cargo-deny");
    }
    cargo(root, &["deny", "--locked", "check", "licenses", "bans", "sources"])
}
