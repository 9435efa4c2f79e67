//! Runs the programs in `tests/applications` under `jepsen-like serve`. It must blame no correct one, and find the mistake
//! of each twin.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::language::Language;
use super::process::{self, log_summary};
use crate::Failure;
use crate::cargo::{release, target_dir};

/// A file or a folder in tests/applications.
struct Source {
    path: &'static str,
    language: Language,
    /// The rule that finds the mistake of a single program, which `--fixed` corrects. The others list their programs.
    rule: Option<&'static str>,
}

const SOURCES: &[Source] = &[
    Source { path: "python/main.py", language: Language::Python, rule: None },
    Source { path: "go", language: Language::Go, rule: None },
    Source { path: "settings.rs", language: Language::Rust, rule: Some("missed-events?") },
];

/// Number of seeds within which a mistake must be found.
const SEEDS_TO_FIND: u64 = 150;
/// The seconds after which a program counts as hanging.
const RUN_SECONDS: u64 = 120;

pub const HELP: &str = "\
Builds the programs in tests/applications and runs them under `jepsen-like serve`. A correct program must succeed \
without a mistake with every seed. The mistake of its twin must be found within 150 seeds: as a mistake, or as a question \
where the program's list says so.

Examples:
  cargo xtask applications                          five seeds
  cargo xtask applications --seeds 50 --all-seeds   how often each mistake is found
  cargo xtask applications --only go --name mutex

The reports are kept in target/applications.
Exit code 1 if a mistake was not found, a correct program is blamed or fails, or a language is missing without \
--allow-missing.";

#[derive(Args)]
pub struct Options {
    /// Run the correct programs with the seeds from 0 up to this number
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Run the twins with all these seeds, too, and not only until their mistake is found
    #[arg(long)]
    all_seeds: bool,
    /// Only these languages: go, python, rust
    #[arg(long, value_enum, value_delimiter = ',', hide_possible_values = true)]
    only: Vec<Language>,
    /// Only the programs of these names
    #[arg(long, value_delimiter = ',')]
    name: Vec<String>,
    /// Number of parallel sessions; they are mostly idle
    #[arg(long, value_name = "N", default_value_t = JOBS, value_parser = clap::value_parser!(u64).range(1..))]
    jobs: u64,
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

const JOBS: u64 = 10;

/// Runs all programs with fifty seeds, for releases.
pub fn soak(root: &Path, etcd: Option<PathBuf>, jepsen_like: Option<PathBuf>) -> Result<(), Failure> {
    let (only, name) = (Vec::new(), Vec::new());
    run(
        root,
        &Options {
            seeds: 50,
            all_seeds: true,
            only,
            name,
            jobs: JOBS,
            etcd,
            jepsen_like,
            allow_missing: false,
        },
    )
}

/// A correct program, or its twin.
struct Program<'a> {
    name: String,
    command: &'a Command,
    arguments: Vec<String>,
    /// The rule that finds the mistake of a twin, with `?` if it can only ask.
    rule: Option<String>,
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let target = target_dir(root);
    let (mut failed, mut built) = (Vec::new(), Vec::new());
    for source in SOURCES.iter().filter(|it| options.only.is_empty() || options.only.contains(&it.language)) {
        match build(root, &target, source) {
            Ok(command) => built.push((source, command)),
            Err(Failure(why)) if options.allow_missing => println!("{}: skipped: {why}", source.path),
            Err(Failure(why)) => {
                println!("{}: not tested: {why}", source.path);
                failed.push(source.path.to_owned());
            }
        }
    }
    let mut programs = Vec::new();
    for (source, command) in &built {
        programs.extend(list(source, command, &options.name)?);
    }
    if programs.is_empty() && failed.is_empty() && !options.allow_missing {
        return Err(Failure::new("applications: none has that language and name"));
    }
    let etcd = options.etcd.clone().map_or_else(|| release(root, "detcd", "etcd"), Ok)?;
    let jepsen_like =
        options.jepsen_like.clone().map_or_else(|| release(root, "detcd-jepsen-like", "jepsen-like"), Ok)?;
    let runs = Runs { jepsen_like, etcd, folder: target.join("applications"), options };
    std::fs::create_dir_all(&runs.folder)?;
    failed.extend(runs.test_all(&programs));
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("applications: FAILED: {}", failed.join(", "))))
}

fn build(root: &Path, target: &Path, source: &Source) -> Result<Command, Failure> {
    let language = source.language;
    if let Some(tool) = language.missing_tool() {
        return Err(Failure::new(format!("this machine has no {tool}")));
    }
    // The clients of the same language have the same packages.
    let output = target.join("clients").join(language.name());
    std::fs::create_dir_all(&output)?;
    let path = root.join("tests/applications").join(source.path);
    language.build(&path, &root.join("tests/clients").join(language.name()), &output)
}

/// Adds the program of `inner` with its arguments and variables to another command.
fn nest(outer: &mut Command, inner: &Command) {
    outer.args(inner.get_args()).envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
}

fn list<'a>(source: &Source, command: &'a Command, names: &[String]) -> Result<Vec<Program<'a>>, Failure> {
    let listed = match source.rule {
        Some(rule) => format!("{} {rule}", source.path),
        None => {
            let mut listing = Command::new(command.get_program());
            nest(&mut listing, command);
            let output = listing.arg("--list").output()?;
            if !output.status.success() {
                return Err(Failure::new(format!(
                    "{}: {}",
                    source.path,
                    String::from_utf8_lossy(&output.stderr)
                )));
            }
            String::from_utf8_lossy(&output.stdout).into_owned()
        }
    };
    let rows = listed.lines().filter_map(|line| line.split_once(' '));
    let chosen = rows.filter(|(name, _)| names.is_empty() || names.iter().any(|wanted| wanted == name));
    let both = chosen.flat_map(|(name, rule)| {
        let (correct, twin): (&[&str], &[&str]) =
            if source.rule.is_some() { (&["--fixed"], &[]) } else { (&[name], &[name, "--mistake"]) };
        [("", correct, None), ("-twin", twin, Some(rule.to_owned()))].map(|(suffix, arguments, rule)| {
            Program {
                name: format!("{}-{}{suffix}", source.language.name(), name.trim_end_matches(".rs")),
                command,
                arguments: arguments.iter().map(ToString::to_string).collect(),
                rule,
            }
        })
    });
    Ok(both.collect())
}

/// Numbers of seeds.
#[derive(Debug, Default, PartialEq)]
struct Tally {
    seeds: u64,
    /// Seeds with a mistake: of the twin's rule, or any of a correct program.
    mistakes: u64,
    /// Other seeds with such a question.
    questions: u64,
    /// Seeds in which the program has failed or was not judged, and no mistake was found.
    failed: u64,
}

impl Tally {
    /// Adds the summary.json of a search.
    fn add(&mut self, summary: &str, rule: &str) -> Result<(), Failure> {
        let summary: Value = serde_json::from_str(summary).unwrap_or_default();
        for seed in summary["seeds"].as_array().ok_or_else(|| Failure::new("summary.json has no seeds"))? {
            let has = |list: &str| {
                seed[list]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_str)
                    .any(|it| it.starts_with(rule))
            };
            self.seeds += 1;
            self.mistakes += u64::from(has("mistakes"));
            self.questions += u64::from(has("questions") && !has("mistakes"));
            self.failed += u64::from(seed["code"] != 0 && seed["code"] != 1);
        }
        Ok(())
    }

    fn is_expected(&self, rule: Option<&str>) -> bool {
        match rule {
            None => self.mistakes == 0 && self.failed == 0,
            Some(rule) => self.mistakes > 0 || rule.ends_with('?') && self.questions > 0,
        }
    }
}

struct Runs<'a> {
    jepsen_like: PathBuf,
    etcd: PathBuf,
    folder: PathBuf,
    options: &'a Options,
}

impl Runs<'_> {
    /// Prints a row for each program, and returns the names of those that went wrong.
    fn test_all(&self, programs: &[Program<'_>]) -> Vec<String> {
        println!("{:<32} {:<23} seeds mistake question failed", "program", "rule");
        let at_once = self.options.jobs.min(programs.len() as u64).max(1);
        let (waiting, failed) = (Mutex::new(programs.iter()), Mutex::new(Vec::new()));
        let next = || waiting.lock().ok()?.next();
        let work = || {
            while let Some(program) = next() {
                let (name, rule) = (&program.name, program.rule.as_deref());
                let tally = self.test(program, self.options.jobs / at_once);
                let is_right = tally.as_ref().is_ok_and(|tally| tally.is_expected(rule));
                match tally {
                    Ok(Tally { seeds, mistakes, questions, failed }) => println!(
                        "{name:<32} {:<23} {seeds:>5} {mistakes:>7} {questions:>8} {failed:>6}{}",
                        rule.unwrap_or("-"),
                        if is_right { "" } else { "  FAIL" }
                    ),
                    Err(Failure(why)) => println!("{name}: FAIL: {why}"),
                }
                if let (false, Ok(mut failed)) = (is_right, failed.lock()) {
                    failed.push(name.clone());
                }
            }
        };
        thread::scope(|scope| (0..at_once).for_each(|_| drop(scope.spawn(work))));
        failed.into_inner().unwrap_or_default()
    }

    fn test(&self, program: &Program<'_>, jobs: u64) -> Result<Tally, Failure> {
        let (mut tally, rule) = (Tally::default(), program.rule.as_deref());
        if rule.is_none() || self.options.all_seeds {
            self.serve(program, self.options.seeds, jobs, &mut tally)?;
        }
        while rule.is_some() && !tally.is_expected(rule) && tally.seeds < SEEDS_TO_FIND {
            self.serve(program, jobs, jobs, &mut tally)?;
        }
        Ok(tally)
    }

    /// Runs so many more seeds.
    fn serve(&self, program: &Program<'_>, seeds: u64, jobs: u64, tally: &mut Tally) -> Result<(), Failure> {
        let folder = self.folder.join(&program.name);
        let log = folder.with_extension("log");
        let mut command = Command::new(&self.jepsen_like);
        command.args(["serve", "--keep-going", "--no-reduce", "--end-with-parent", "--etcd"]).arg(&self.etcd);
        command.arg(format!("--seeds={}..{}", tally.seeds, tally.seeds + seeds));
        command.args([format!("--jobs={jobs}"), format!("--timeout={RUN_SECONDS}")]);
        command.arg("--out").arg(&folder).arg("--").arg(program.command.get_program());
        nest(&mut command, program.command);
        let ended = process::run(
            command.args(&program.arguments),
            &log,
            Duration::from_secs(2 * RUN_SECONDS * seeds),
        )?;
        let summary = std::fs::read_to_string(folder.join("summary.json")).unwrap_or_default();
        let rule = program.rule.as_deref().unwrap_or_default().trim_end_matches('?');
        let before = tally.seeds;
        match tally.add(&summary, rule) {
            Ok(()) if tally.seeds == before + seeds => Ok(()),
            _ => Err(Failure::new(format!("jepsen-like {}: {}", ended.describe(), log_summary(&log)))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_twin_needs_its_own_rule_and_a_correct_program_may_only_be_asked() {
        let tally = |seed: &str, rule: &str| {
            let mut tally = Tally::default();
            tally.add(&format!(r#"{{"seeds":[{seed}]}}"#), rule).map(|()| tally).ok().unwrap()
        };
        let (asked, blamed) =
            (r#"{"code":0,"questions":["lost-update:a"]}"#, r#"{"code":1,"mistakes":["lost-update:a"]}"#);
        assert!(tally(asked, "").is_expected(None));
        assert!(!tally(blamed, "").is_expected(None) && !tally(r#"{"code":3}"#, "").is_expected(None));
        assert!(tally(asked, "lost-update").is_expected(Some("lost-update?")));
        assert!(!tally(asked, "lost-update").is_expected(Some("lost-update")));
        assert!(tally(blamed, "lost-update").is_expected(Some("lost-update")));
        assert!(!tally(blamed, "missed-events").is_expected(Some("missed-events?")));
        assert!(Tally::default().add("{}", "").is_err());
    }

    #[test]
    fn every_source_exists() {
        for source in SOURCES {
            assert!(
                crate::workspace_root().join("tests/applications").join(source.path).exists(),
                "{}",
                source.path
            );
        }
    }
}
