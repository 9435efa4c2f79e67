//! `jepsen-like check`: runs the library's checkers on recorded histories.

mod expected;
mod progress;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Args;
use detcd_jepsen_like::{
    check::{
        self, Verdict, ViolationKind, etcd,
        txn::{Consistency, Level},
        wgl,
    },
    formats::{self, Recorded, jepsen::Recording},
    history::{History, Outcome, Request},
    report,
    subject::{self, Basis, Chart, Subject},
};
use serde_json::json;

use self::expected::Expected;
use crate::exit_code;
use crate::histories::{self, Loaded};
use crate::util::at_path;

/// Checks whether recorded histories are legal
#[derive(Args, Clone)]
#[command(after_help = "\
A history is what clients did and saw. It is legal if one order of all
operations explains every response, with each operation taking effect between
its invocation and its response.

Input formats, detected by content regardless of the file name:
  Jepsen's EDN    {:process 0, :type :ok, :f :read, :value 5}
  elle-cli's JSON {\"process\":0,\"type\":\"ok\",\"f\":\"read\",\"value\":5}
  Jepsen's log    INFO  [jepsen worker 0] jepsen.util: 0 :ok :read 5
  history.txt     0 :ok :read 5
  etcd's calls    as this program's library writes them: JSON lines, or one array
  reports of etcd's robustness tests: directories with client-*/operations.json,
                  with the watches and the members' logs beside them

Examples:
  jepsen-like check store/latest                 the output of a Jepsen run
  jepsen-like check --timeout 60 runs/           histories under a directory
  jepsen-like check --html page.html h.edn       visualized and explained
  jepsen-like check --expect verdicts.txt runs/  a table: their verdicts, ours

Exit codes: 0 all histories are legal, 1 a history is illegal, 2 a history has
no verdict and none is illegal. A history in which too little succeeded has no
verdict.")]
pub struct CheckArgs {
    /// Histories, or directories of histories
    #[arg(required = true, value_name = "FILE|DIR")]
    paths: Vec<PathBuf>,
    /// The history's data type, if it cannot be inferred from the operation names: register, strings,
    /// mutex, counter, set, bank, registers, transactions, watches
    #[arg(long = "as", value_name = "SUBJECT", value_parser = subject)]
    subject: Option<Subject>,
    /// The consistency model for transactions: read-uncommitted, read-committed, snapshot-isolation, serializable
    /// (each also with the prefix strong-session- or strong-), cursor-stability, monotonic-atomic-view, read-atomic,
    /// parallel-snapshot-isolation, consistent-view, repeatable-read, strict-serializable
    #[arg(long, value_name = "LEVEL", default_value = "strict-serializable", value_parser = level)]
    consistency: Consistency,
    /// Visualize each history as HTML
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Time limit for one history, in seconds; inf for no limit
    #[arg(long, value_name = "SECONDS", default_value_t = 60.0)]
    timeout: f64,
    /// The number of independent parts of a history (mostly keys) to check in parallel [default: the number of
    /// CPUs]
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// Memory for the search's visited states, in MiB; less memory makes it slower
    #[arg(long, value_name = "MIB", default_value_t = 1024)]
    memory: usize,
    /// Compare with the verdicts in this file: lines of `legal` or `illegal` and a path suffix, in which * matches
    /// any string
    #[arg(long, value_name = "FILE")]
    expect: Option<PathBuf>,
    /// Print one JSON object per history
    #[arg(long, conflicts_with = "expect")]
    json: bool,
    /// Print verdicts only
    #[arg(long, short)]
    quiet: bool,
}

impl CheckArgs {
    fn timeout(&self) -> Option<Duration> {
        let timeout = Duration::try_from_secs_f64(self.timeout).ok();
        timeout.filter(|timeout| Instant::now().checked_add(*timeout).is_some())
    }
}

fn subject(name: &str) -> Result<Subject, String> {
    let found = Subject::ALL.into_iter().find(|subject| subject.name() == name);
    found.ok_or_else(|| one_of(Subject::ALL.map(Subject::name)))
}

fn level(name: &str) -> Result<Consistency, String> {
    Consistency::named(name).ok_or_else(|| one_of(Consistency::names()))
}

fn one_of(names: impl IntoIterator<Item = &'static str>) -> String {
    format!("it must be one of {}", Vec::from_iter(names).join(", "))
}

/// A checker's result, with a remark on its limits.
type Judged = Result<(subject::Checked, Option<&'static str>), String>;

struct Checked {
    about: &'static str,
    basis: Basis,
    verdict: Verdict,
    chart: Chart,
    /// A caveat to the verdict, such as WALs that could not be read.
    remark: Option<String>,
    /// The time for checking, without reading the file.
    took: Duration,
}

impl Checked {
    fn word(&self) -> &'static str {
        match self.verdict {
            Verdict::Ok { .. } => "legal",
            Verdict::Illegal(_) => "illegal",
            Verdict::Unknown(_) => "unknown",
        }
    }
}

enum NotChecked {
    Empty,
    Unread(String),
}

impl NotChecked {
    fn into_verdict(self) -> Verdict {
        Verdict::Unknown(match self {
            Self::Empty => "it has no operations".into(),
            Self::Unread(why) => why,
        })
    }
}

pub fn run(args: &CheckArgs) -> Result<ExitCode, String> {
    let read = |path: &PathBuf| {
        let text = formats::decode(std::fs::read(path).map_err(at_path(path))?);
        Expected::read(&text).map_err(at_path(path))
    };
    let mut expected = args.expect.as_ref().map(read).transpose()?;
    let (mut illegal, mut without, mut unread) = (0, 0, 0);
    let mut drawn = Vec::new();
    let histories = histories::find(&args.paths)?;
    for path in &histories {
        let checked = check_file(args, path);
        match checked.as_ref().map(|checked| &checked.verdict) {
            Ok(Verdict::Ok { .. }) => {}
            Ok(Verdict::Illegal(_)) => illegal += 1,
            Ok(Verdict::Unknown(_)) | Err(_) => without += 1,
        }
        match (&mut expected, &checked) {
            (Some(expected), Ok(checked)) => {
                println!("{}", expected.compare(path, checked.word(), checked.took));
            }
            (Some(expected), Err(NotChecked::Empty)) => {
                println!("{}", expected.compare(path, "empty", Duration::ZERO));
            }
            (Some(expected), Err(NotChecked::Unread(why))) => {
                // A directory may hold files that are not histories, such as a repository's package.json.
                let is_history = args.paths.contains(path) || histories::is_run(path);
                unread += usize::from(is_history && expected.of(path).is_none());
                println!("{}: {why}", expected.compare(path, "unread", Duration::ZERO));
            }
            (None, _) if args.json => println!("{}", json(path, &checked)),
            (None, Ok(checked)) => print_verdict(args, path, checked),
            (None, Err(NotChecked::Empty)) => {
                println!("empty    {}: it has no operations", path.display())
            }
            (None, Err(NotChecked::Unread(why))) => println!("unread   {}: {why}", path.display()),
        }
        if args.html.is_some() {
            drawn.push((path.display().to_string(), checked.map_err(NotChecked::into_verdict)));
        }
    }
    if histories.len() > 1 && !args.json {
        let legal = histories.len() - illegal - without;
        println!(
            "{} histories: {legal} legal, {illegal} illegal, {without} without a verdict",
            histories.len()
        );
    }
    if let Some(to) = &args.html {
        std::fs::write(to, page(&drawn)).map_err(at_path(to))?;
    }
    if let Some(expected) = &expected {
        let (compared, different) = expected.counts();
        println!("{compared} verdicts compared, {different} different");
        if compared == 0 {
            eprintln!("no line of the --expect file matches a history");
        }
        return Ok(exit_code::of(different, unread + usize::from(compared == 0)));
    }
    Ok(exit_code::of(illegal, without))
}

fn page(drawn: &[(String, Result<Checked, Verdict>)]) -> String {
    let blank = Chart::default();
    let sections = drawn.iter().map(|(title, checked)| {
        let (facts, verdict, chart) = match checked {
            Ok(Checked { about, basis, verdict, chart, remark, .. }) => {
                let remark = remark.as_deref().unwrap_or_default();
                (format!("{about}, {} operations: {basis}. {remark}", basis.operations()), verdict, chart)
            }
            Err(verdict) => ("not checked".into(), verdict, &blank),
        };
        report::Section { title: title.clone(), facts, verdict, picture: report::Picture::Chart(chart) }
    });
    report::page(&sections.collect::<Vec<_>>())
}

fn json(path: &Path, checked: &Result<Checked, NotChecked>) -> serde_json::Value {
    let path = path.display().to_string();
    let checked = match checked {
        Ok(checked) => checked,
        Err(NotChecked::Empty) => return json!({"path": path, "verdict": "empty"}),
        Err(NotChecked::Unread(why)) => return json!({"path": path, "verdict": "unread", "reason": why}),
    };
    let reason = match &checked.verdict {
        Verdict::Ok { .. } => None,
        Verdict::Illegal(violation) => Some(&violation.text),
        Verdict::Unknown(why) => Some(why),
    };
    json!({
        "path": path,
        "verdict": checked.word(),
        "reason": reason,
        "subject": checked.about,
        "operations": checked.basis,
        "remark": checked.remark,
    })
}

fn check_file(args: &CheckArgs, path: &Path) -> Result<Checked, NotChecked> {
    check_loaded(args, path, histories::read(path).map_err(NotChecked::Unread)?)
}

fn check_loaded(args: &CheckArgs, path: &Path, loaded: Loaded) -> Result<Checked, NotChecked> {
    type Work = Box<dyn FnOnce(&wgl::Progress) -> Judged + Send>;
    let Loaded { recorded, log, remark, incomplete } = loaded;
    let missing = incomplete.as_ref().map(|why| format!("the history is marked incomplete: {why}"));
    let (about, basis, work): (_, _, Work) = match recorded {
        Recorded::Etcd(history) if history.is_empty() => return Err(NotChecked::Empty),
        Recorded::Jepsen(recording) if recording.ops.is_empty() => return Err(NotChecked::Empty),
        Recorded::Etcd(history) => (
            "etcd",
            Basis::of_etcd(&history),
            Box::new(move |_| Ok((check_etcd(&history, log, incomplete), None))),
        ),
        Recorded::Jepsen(recording) => {
            let subject = args.subject.or_else(|| Subject::of(&recording.ops)).ok_or_else(|| {
                let names: BTreeSet<&str> = recording.ops.iter().map(|op| op.f.as_str()).collect();
                NotChecked::Unread(format!("cannot tell what {names:?} are about; use --as"))
            })?;
            let (args, basis) = (args.clone(), Basis::of(&recording, subject));
            (
                subject.name(),
                basis,
                Box::new(move |progress| check_jepsen(&args, &recording, subject, progress)),
            )
        }
    };
    let start = Instant::now();
    let (subject::Checked { verdict, chart }, limit) =
        match progress::supervise(path, args.quiet, args.timeout(), work) {
            Ok(judged) => judged.map_err(NotChecked::Unread)?,
            Err(why) => (subject::Checked { verdict: Verdict::Unknown(why), chart: Chart::default() }, None),
        };
    let took = start.elapsed();
    let is_late =
        matches!(verdict, Verdict::Unknown(_)) && args.timeout().is_some_and(|timeout| took >= timeout);
    let limit = if is_late { Some("--timeout allows more time; inf removes the limit") } else { limit };
    Ok(Checked {
        about,
        basis,
        verdict: basis.qualify(verdict),
        chart,
        remark: [remark, missing, limit.map(String::from)].into_iter().flatten().reduce(|a, b| a + "; " + &b),
        took,
    })
}

fn check_etcd(history: &History, log: Option<Vec<Request>>, incomplete: Option<String>) -> subject::Checked {
    // A recorded history does not show leases that expire, nor compactions by the servers or by operators.
    let mut options =
        etcd::Options { log, lease_expiry: true, auto_compaction: true, ..etcd::Options::default() };
    if incomplete.is_some() {
        // Missing writes can make a search very long, and its result proves little.
        options.budget /= 20;
    }
    let verdict = without_missing_writes(history, check::check_all(history, &options).verdict);
    let verdict = match (verdict, incomplete) {
        (Verdict::Illegal(_), Some(why)) => Verdict::Unknown(format!("writes may be missing: {why}")),
        (verdict, _) => verdict,
    };
    subject::Checked { chart: Chart::of_etcd(history, verdict.violation()), verdict }
}

/// A violation in a history that did not start with an empty store may only mean that earlier writes are missing.
fn without_missing_writes(history: &History, verdict: Verdict) -> Verdict {
    let is_of_the_past = |kind| {
        !matches!(
            kind,
            ViolationKind::Malformed | ViolationKind::DuplicateRevision | ViolationKind::RealTimeOrder
        )
    };
    if !verdict.violation().is_some_and(|violation| is_of_the_past(violation.kind)) {
        return verdict;
    }
    let ops = history.ops();
    let first = ops.iter().filter_map(|op| Some((op.ret?, op.response()?.revision()))).min();
    let Some((ret, revision)) = first else { return verdict };
    // Each write that started before the first response can account for one revision.
    let start = ops
        .iter()
        .filter(|op| op.call <= ret && op.request.can_write() && !matches!(op.outcome, Outcome::Failed(_)));
    let missing = revision - 1 - i64::try_from(start.count()).unwrap_or(i64::MAX);
    if missing <= 0 {
        return verdict;
    }
    Verdict::Unknown(format!(
        "the first answer shows revision {revision}, so at least {missing} writes came before this history; \
         only histories of a new store can be checked"
    ))
}

fn check_jepsen(
    args: &CheckArgs,
    recording: &Recording,
    subject: Subject,
    progress: &wgl::Progress,
) -> Judged {
    if matches!(subject, Subject::Transactions(_)) {
        return subject::check_transactions(&recording.ops, args.consistency)
            .map_err(|error| error.to_string());
    }
    let options = wgl::Options {
        timeout: args.timeout(),
        progress: Some(progress),
        threads: args
            .threads
            .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get)),
        memory_max: args.memory << 20,
        explain: args.html.is_some() || !args.quiet && args.expect.is_none(),
        ..wgl::Options::default()
    };
    let mut checked = subject::check(recording, subject, &options).map_err(|error| error.to_string())?;
    let is_weaker = args.consistency != Level::StrictSerializable.into();
    if is_weaker && subject == Subject::Registers && checked.verdict.violation().is_some() {
        let why = "it is not strict-serializable, and weaker models need each value to be written once";
        checked.verdict = Verdict::Unknown(why.into());
    }
    Ok((
        checked,
        is_weaker.then_some("checked for linearizability: --consistency does not apply to this subject"),
    ))
}

fn milliseconds(took: Duration) -> String {
    format!("{:.2} ms", took.as_secs_f64() * 1000.0)
}

fn print_verdict(args: &CheckArgs, path: &Path, checked: &Checked) {
    let Checked { about, basis, verdict, remark, took, .. } = checked;
    let facts = format!("{about}, {} operations, {}", basis.operations(), milliseconds(*took));
    match verdict {
        Verdict::Ok { .. } => println!("legal    {} ({facts})", path.display()),
        Verdict::Unknown(why) => println!("unknown  {} ({facts}): {why}", path.display()),
        Verdict::Illegal(violation) => {
            println!("ILLEGAL  {} ({facts})", path.display());
            if !args.quiet {
                violation.text.lines().for_each(|line| println!("    {line}"));
            }
        }
    }
    if !args.quiet {
        println!("    operations: {basis}");
    }
    if let Some(remark) = remark.as_ref().filter(|_| !args.quiet) {
        println!("    {remark}");
    }
}
