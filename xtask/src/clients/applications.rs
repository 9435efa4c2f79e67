//! Runs the programs in `tests/applications` under `jepsen-like serve`. It must find the mistake of each, and have no
//! finding for the corrected form.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::language::Language;
use super::process::{self, Ended, last_line};
use crate::Failure;
use crate::cargo::{release, target_dir};

struct Application {
    /// The application's file in tests/applications.
    file: &'static str,
    language: Language,
    /// The rule of `jepsen-like serve` that it breaks.
    rule: &'static str,
}

const APPLICATIONS: &[Application] = &[
    Application { file: "worker.go", language: Language::Go, rule: "write-after-lost-lock" },
    Application { file: "orders.py", language: Language::Python, rule: "doubled-write" },
    Application { file: "settings.rs", language: Language::Rust, rule: "missed-events" },
];

/// Number of seeds within which a mistake must be found.
const SEEDS_TO_FIND: u64 = 10;
/// Timeout of a run. The programs end themselves after a minute.
const RUN_MAX: Duration = Duration::from_secs(150);

pub const HELP: &str = "\
Builds the programs in tests/applications and runs them under `jepsen-like serve`. The mistake of each must be found \
within ten seeds, and with --fixed there must be no finding with any seed.

Examples:
  cargo xtask applications                 five seeds
  cargo xtask applications --seeds 50 --only go

The folder of a run with findings is kept in target/applications.
Exit code 1 if a mistake was not found, a corrected program has findings, or a language is missing without \
--allow-missing.";

#[derive(Args)]
pub struct Options {
    /// Run the corrected programs with the seeds from 0 up to this number
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Only these languages: go, python, rust
    #[arg(long, value_enum, value_delimiter = ',', hide_possible_values = true)]
    only: Vec<Language>,
    /// Use this etcd instead of building one
    #[arg(long, value_name = "PATH")]
    etcd: Option<PathBuf>,
    /// Use this jepsen-like instead of building one
    #[arg(long, value_name = "PATH")]
    jepsen_like: Option<PathBuf>,
    /// Skip languages whose tools or packages are not available, instead of failing
    #[arg(long)]
    allow_missing: bool,
}

/// Runs the corrected programs with fifty seeds, for releases.
pub fn soak(root: &Path) -> Result<(), Failure> {
    run(root, &Options { seeds: 50, only: Vec::new(), etcd: None, jepsen_like: None, allow_missing: false })
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let chosen: Vec<&Application> = APPLICATIONS
        .iter()
        .filter(|application| options.only.is_empty() || options.only.contains(&application.language))
        .collect();
    if chosen.is_empty() {
        return Err(Failure::new("applications: none is written in that language"));
    }
    let target = target_dir(root);
    let etcd = options.etcd.clone().map_or_else(|| release(root, "detcd", "etcd"), Ok)?;
    let jepsen_like =
        options.jepsen_like.clone().map_or_else(|| release(root, "detcd-jepsen-like", "jepsen-like"), Ok)?;
    let (mut failed, mut built) = (Vec::new(), Vec::new());
    for application in chosen {
        let file = application.file;
        match build(root, &target, application) {
            Ok(program) => {
                let runs = Runs { jepsen_like: &jepsen_like, etcd: &etcd, scratch: &target, file, program };
                built.push((application, runs));
            }
            Err(Failure(why)) => {
                println!("{file}: {}: {why}", if options.allow_missing { "skipped" } else { "not tested" });
                if !options.allow_missing {
                    failed.push(file);
                }
            }
        }
    }
    // The programs mostly wait, so they run at the same time.
    let seeds = options.seeds;
    thread::scope(|scope| {
        let tests: Vec<_> = built
            .iter()
            .map(|(application, runs)| (application, scope.spawn(|| runs.test(application, seeds))))
            .collect();
        for (Application { file, rule, .. }, test) in tests {
            match test.join() {
                Ok(Ok(seed)) => {
                    println!(
                        "{file}: {rule} is found with seed {seed}, and --fixed has no finding with {seeds} seeds"
                    );
                }
                Ok(Err(Failure(why))) => {
                    println!("{file}: FAIL: {why}");
                    failed.push(*file);
                }
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
    });
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("applications: FAILED: {}", failed.join(", "))))
}

fn build(root: &Path, target: &Path, application: &Application) -> Result<Command, Failure> {
    let language = application.language;
    if let Some(tool) = language.missing_tool() {
        return Err(Failure::new(format!("this machine has no {tool}")));
    }
    // The clients of the same language have the same packages.
    let output = target.join("clients").join(language.name());
    std::fs::create_dir_all(&output)?;
    let file = root.join("tests/applications").join(application.file);
    language.build(&file, &root.join("tests/clients").join(language.name()), &output)
}

/// The runs of one program.
struct Runs<'a> {
    jepsen_like: &'a Path,
    etcd: &'a Path,
    scratch: &'a Path,
    file: &'a str,
    program: Command,
}

impl Runs<'_> {
    /// Returns the seed that finds the mistake.
    fn test(&self, application: &Application, seeds: u64) -> Result<u64, Failure> {
        let seed = self.find(application.rule)?;
        self.stay_clean(seeds)?;
        Ok(seed)
    }

    /// Returns the first seed with which the program breaks `rule`.
    fn find(&self, rule: &str) -> Result<u64, Failure> {
        for seed in 0..SEEDS_TO_FIND {
            if self.serve(seed, false)?.iter().any(|finding| finding.rule == rule) {
                return Ok(seed);
            }
        }
        Err(Failure::new(format!("{rule} is not found with {SEEDS_TO_FIND} seeds")))
    }

    /// Fails if the corrected program has a finding.
    fn stay_clean(&self, seeds: u64) -> Result<(), Failure> {
        for seed in 0..seeds {
            if let Some(Finding { rule, text }) = self.serve(seed, true)?.first() {
                let folder = self.folder(seed, true);
                return Err(Failure::new(format!(
                    "--fixed has a finding with seed {seed}: {rule}: {text} ({})",
                    folder.display()
                )));
            }
        }
        Ok(())
    }

    /// Runs the program against an etcd with the faults of `seed`.
    fn serve(&self, seed: u64, is_fixed: bool) -> Result<Vec<Finding>, Failure> {
        let folder = self.folder(seed, is_fixed);
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        let log = folder.with_extension("log");
        std::fs::create_dir_all(folder.parent().unwrap_or(self.scratch))?;
        let mut command = Command::new(self.jepsen_like);
        command.arg("serve").arg("--etcd").arg(self.etcd).args(["--seed", &seed.to_string(), "--out"]);
        command.arg(&folder).arg("--").arg(self.program.get_program()).args(self.program.get_args());
        if is_fixed {
            command.arg("--fixed");
        }
        command.envs(self.program.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let ended = process::run(&mut command, &log, RUN_MAX)?;
        let code = if let Ended::Exited(status) = &ended { status.code() } else { None };
        match code {
            Some(0) => {
                std::fs::remove_dir_all(&folder)?;
                Ok(Vec::new())
            }
            Some(1) => findings(&std::fs::read_to_string(folder.join("findings.json"))?),
            _ => {
                let why = format!("seed {seed}: jepsen-like {}: {}", ended.describe(), last_line(&log));
                Err(Failure::new(why))
            }
        }
    }

    fn folder(&self, seed: u64, is_fixed: bool) -> PathBuf {
        let form = if is_fixed { "-fixed" } else { "" };
        self.scratch.join("applications").join(self.file).join(format!("seed-{seed}{form}"))
    }
}

#[derive(Debug, PartialEq)]
struct Finding {
    rule: String,
    text: String,
}

/// Reads findings.json of a run that had findings.
fn findings(json: &str) -> Result<Vec<Finding>, Failure> {
    let invalid = |why: String| Failure::new(format!("findings.json: {why}"));
    let document: Value = serde_json::from_str(json).map_err(|error| invalid(error.to_string()))?;
    let word = |finding: &Value, name: &str| finding[name].as_str().map(str::to_owned);
    let listed = document["findings"].as_array().filter(|list| !list.is_empty());
    listed
        .and_then(|list| {
            list.iter().map(|it| Some(Finding { rule: word(it, "rule")?, text: word(it, "text")? })).collect()
        })
        .ok_or_else(|| invalid("expected a list of findings with a rule and a text".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_have_a_rule_and_a_text() {
        let json = r#"{"findings":[{"rule":"doubled-write","text":"orders/0007 repeats orders/0006"}]}"#;
        let expected =
            Finding { rule: "doubled-write".to_owned(), text: "orders/0007 repeats orders/0006".to_owned() };
        assert_eq!(findings(json).unwrap(), [expected]);
        for json in ["", "{}", r#"{"findings":[]}"#, r#"{"findings":[{"rule":"doubled-write"}]}"#] {
            assert!(findings(json).is_err(), "{json}");
        }
    }

    #[test]
    fn every_application_has_a_file() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/applications");
        for application in APPLICATIONS {
            assert!(folder.join(application.file).is_file(), "{}", application.file);
        }
    }
}
