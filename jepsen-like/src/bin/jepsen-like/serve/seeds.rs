//! `--seeds`: runs many sessions in parallel, and minimizes the faults of the first failure.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::ops::Range;
use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use tokio::sync::watch;

use super::basis::Basis;
use super::faults::Drawn;
use super::reduce::reduce;
use super::results::{FILES, SUMMARY_TEXT, allow_flag, shell_word};
use super::trial::{OUTPUT, Outcome, Trial};
use super::{ServeArgs, remove_earlier};
use crate::etcd::log_tail;
use crate::exit_code::{COMMAND_FAILED, NO_RESULT, VIOLATION};
use crate::run;
use crate::util::at_path;

pub const SUMMARY: &str = "summary.json";

/// Parses `N` or `A..B`.
pub fn parse(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").unwrap_or(("0", text));
    let [from, to] = [from, to].map(|number| number.trim().parse::<u64>());
    let seeds = from.ok().zip(to.ok()).map(|(from, to)| from..to).filter(|seeds| !seeds.is_empty());
    seeds.ok_or_else(|| "expected a number of seeds such as 50, or a range such as 100..150".to_owned())
}

/// Whether `--seeds` gives this name to a file or a directory.
pub fn is_own(name: &str) -> bool {
    let numbered = name.trim_end_matches(".log").split_once('-');
    name == SUMMARY
        || numbered
            .is_some_and(|(word, number)| matches!(word, "seed" | "reduced") && number.parse::<u64>().is_ok())
}

struct Search<'a> {
    args: &'a ServeArgs,
    etcd: &'a Path,
    folder: PathBuf,
    jobs: usize,
    interrupted: watch::Receiver<bool>,
}

/// Returns the exit code.
pub async fn run(
    args: &ServeArgs,
    seeds: Range<u64>,
    etcd: &Path,
    interrupted: impl Future<Output = ()>,
) -> Result<u8, String> {
    let folder =
        args.out.clone().unwrap_or_else(|| format!("runs/seeds-{}-{}", seeds.start, seeds.end).into());
    remove_earlier(&folder)?;
    let folder = run::folder(Some(&folder), seeds.start)?;
    // Write the summary file first, so that the directory is recognised even if the search is killed.
    std::fs::write(folder.join(SUMMARY), "{}\n").map_err(at_path(&folder))?;
    let jobs = args
        .jobs
        .map_or_else(|| 2 * std::thread::available_parallelism().map_or(1, NonZero::get), NonZero::get);
    let (interrupt, receiver) = watch::channel(false);
    let search = Search { args, etcd, folder, jobs, interrupted: receiver };
    let signal = async {
        interrupted.await;
        interrupt.send_replace(true);
        std::future::pending().await
    };
    tokio::select! {
        code = search.run(seeds) => code,
        never = signal => never,
    }
}

impl Search<'_> {
    async fn run(&self, seeds: Range<u64>) -> Result<u8, String> {
        let planned = seeds.end - seeds.start;
        let outcomes = self.explore(seeds).await?;
        let worst = [VIOLATION, NO_RESULT, COMMAND_FAILED];
        let failure = worst.iter().find_map(|code| outcomes.iter().find(|outcome| outcome.code == *code));
        let can_reduce = failure.filter(|failure| failure.code != NO_RESULT && !self.args.no_reduce);
        // Each run of the reduction could hang for the whole default timeout again.
        let can_reduce = can_reduce.filter(|failure| !failure.has_timed_out || self.args.timeout.is_some());
        let reduced = match can_reduce {
            Some(failure) => self.reduce(failure).await?,
            None => None,
        };
        let asking = outcomes.iter().find(|outcome| !outcome.questions.is_empty());
        if let Some(shown) = reduced.as_ref().or(failure).or(asking).or(outcomes.first()) {
            self.show(shown)?;
        }
        if let Some(failure) = failure {
            self.print_cause(failure, reduced.as_ref(), can_reduce.is_some());
        }
        self.summarize(&outcomes, planned, reduced.as_ref())?;
        if failure.is_none() && (outcomes.len() as u64) < planned {
            return Err("interrupted".to_owned());
        }
        Ok(failure.map_or(0, |failure| failure.code))
    }

    fn trial<'t>(&'t self, seed: u64, only: Option<&'t [Drawn]>, name: String) -> Trial<'t> {
        let (args, etcd) = (self.args, self.etcd);
        Trial { args, etcd, seed, only, timeout: args.timeout, folder: self.folder.join(name) }
    }

    /// Runs the seeds and returns their outcomes in completion order. Only the first outcome and outcomes with a
    /// failure or a question keep their files.
    async fn explore(&self, seeds: Range<u64>) -> Result<Vec<Outcome>, String> {
        let (planned, stop) = (seeds.end - seeds.start, watch::Sender::new(false));
        let trials = seeds.take_while(|_| !*stop.borrow());
        let trials = trials.map(|seed| self.trial(seed, None, format!("seed-{seed}")).run(stop.subscribe()));
        let mut running = stream::iter(trials).buffer_unordered(self.jobs);
        let (mut outcomes, mut interrupted) = (Vec::new(), self.interrupted.clone());
        loop {
            let ended = tokio::select! {
                ended = running.next() => ended,
                _ = interrupted.wait_for(|is| *is), if !*stop.borrow() => {
                    stop.send_replace(true);
                    continue;
                }
            };
            let Some(ended) = ended else { return Ok(outcomes) };
            let Some(outcome) = ended? else { continue };
            let (done, took) = (outcomes.len() + 1, outcome.took.as_secs_f64());
            eprintln!("[{done}/{planned}] seed {} after {took:.0} s: {}", outcome.seed, words(&outcome));
            let timeout = if outcome.has_timed_out { "; stopped by the timeout" } else { "" };
            eprintln!("  {}{timeout}", outcome.basis);
            if outcome.code != 0 && !self.args.keep_going {
                stop.send_replace(true);
            } else if outcome.code == 0 && outcome.questions.is_empty() && done > 1 {
                outcome.remove_files()?;
            }
            outcomes.push(outcome);
        }
    }

    /// Returns the run with the fewest faults that fails in the same way, or `None` if no fault could be removed.
    async fn reduce(&self, failure: &Outcome) -> Result<Option<Outcome>, String> {
        // A subset of the faults may make the command hang, so each run needs a timeout.
        let timeout = self
            .args
            .timeout
            .filter(|seconds| *seconds != super::NO_TIMEOUT)
            .or(Some(3 * failure.took.as_secs() + 30));
        let (mut best, mut runs, mut left) = (None::<Outcome>, 0, failure.faults.len());
        let fails = async |sets: &[Vec<Drawn>]| {
            if *self.interrupted.borrow() {
                return Ok(None);
            }
            eprintln!("reducing seed {}: after {runs} runs, faults left: {left}", failure.seed);
            let trials = sets.iter().zip(runs..).map(|(only, number)| {
                let trial = self.trial(failure.seed, Some(only), format!("reduced-{number}"));
                Trial { timeout, ..trial }.run(self.interrupted.clone())
            });
            let mut found = None;
            for outcome in try_join_all(trials).await?.into_iter().flatten() {
                if outcome.is_like(failure) && outcome.faults.len() < left {
                    (left, found) = (outcome.faults.len(), Some(outcome.faults.clone()));
                    best.replace(outcome).as_ref().map(Outcome::remove_files).transpose()?;
                } else {
                    outcome.remove_files()?;
                }
            }
            runs += sets.len();
            Ok::<_, String>(found)
        };
        reduce(&failure.faults, self.jobs, fails).await?;
        Ok(best)
    }

    /// Prints a session's result, and copies its report to the search's top-level directory.
    fn show(&self, outcome: &Outcome) -> Result<(), String> {
        for name in FILES.iter().filter(|name| outcome.folder.join(name).exists()) {
            std::fs::copy(outcome.folder.join(name), self.folder.join(name))
                .map_err(at_path(&self.folder))?;
        }
        let output = outcome.folder.join(OUTPUT);
        if outcome.code == NO_RESULT {
            println!("\nseed {}:\n{}", outcome.seed, log_tail(&output));
        } else if outcome.code != 0 || !outcome.questions.is_empty() {
            let summary = outcome.folder.join(SUMMARY_TEXT);
            println!("\n{}", std::fs::read_to_string(&summary).map_err(at_path(&summary))?);
            println!("the command's output: {}", output.display());
        }
        Ok(())
    }

    fn print_cause(&self, failure: &Outcome, reduced: Option<&Outcome>, was_tried: bool) {
        match &reduced.unwrap_or(failure).faults[..] {
            _ if !was_tried => {}
            [] => println!("needs no fault: it happens with a healthy etcd"),
            [fault] => println!("needs only this: {}", fault.text),
            faults if reduced.is_some() => {
                println!("needs only these {} of {} faults:", faults.len(), failure.faults.len());
                faults.iter().for_each(|fault| println!("  {}", fault.text));
            }
            faults => println!("did not happen again with fewer than its {} faults", faults.len()),
        }
        let only = reduced.map(|reduced| &reduced.faults[..]);
        println!("repeat: {}", self.trial(failure.seed, only, String::new()).command_line());
    }

    fn summarize(&self, outcomes: &[Outcome], planned: u64, reduced: Option<&Outcome>) -> Result<(), String> {
        let count = |code| outcomes.iter().filter(|outcome| outcome.code == code).count();
        let kinds = [
            (0, "without a mistake"),
            (VIOLATION, "with a mistake"),
            (COMMAND_FAILED, "with a failed command"),
            (NO_RESULT, "not judged"),
        ];
        let counts: String = kinds
            .iter()
            .filter(|(code, _)| count(*code) > 0)
            .map(|(code, text)| format!(", {} {text}", count(*code)))
            .collect();
        println!("\n{} of {planned} seeds ran{counts}", outcomes.len());
        let basis = outcomes.iter().map(|outcome| outcome.basis).fold(Basis::default(), Basis::plus);
        println!("  {basis}");
        let mut found: BTreeMap<(&str, &String), Vec<u64>> = BTreeMap::new();
        for outcome in outcomes {
            for (level, selectors) in [("mistake", &outcome.mistakes), ("question", &outcome.questions)] {
                selectors
                    .iter()
                    .for_each(|selector| found.entry((level, selector)).or_default().push(outcome.seed));
            }
        }
        for ((level, selector), seeds) in found {
            println!(
                "  {level} {} in {} of them, such as seed {}",
                shell_word(selector),
                seeds.len(),
                seeds[0]
            );
            println!("    if intended: {}", allow_flag(selector));
        }
        let one = |outcome: &Outcome| {
            let Outcome { seed, code, took, mistakes, questions, basis, .. } = outcome;
            json!({
                "seed": seed,
                "code": code,
                "seconds": took.as_secs_f64(),
                "mistakes": mistakes,
                "questions": questions,
                "basis": basis,
                "timed_out": outcome.has_timed_out,
            })
        };
        let needs = reduced.map(|reduced| reduced.faults.iter().map(|fault| &fault.text).collect::<Vec<_>>());
        let summary =
            json!({ "seeds": outcomes.iter().map(one).collect::<Vec<_>>(), "needs": needs, "basis": basis });
        std::fs::write(self.folder.join(SUMMARY), format!("{summary:#}\n")).map_err(at_path(&self.folder))?;
        let report = self.folder.join("report.html");
        if report.exists() {
            println!("report: {}", report.display());
        }
        Ok(())
    }
}

fn words(outcome: &Outcome) -> String {
    let verdict = match outcome.code {
        0 => "no mistake".to_owned(),
        VIOLATION => format!("MISTAKE {}", outcome.rule().unwrap_or_default()),
        COMMAND_FAILED => "the command failed".to_owned(),
        _ => "not judged".to_owned(),
    };
    match outcome.questions.len() {
        0 => verdict,
        1 => format!("{verdict}, a question"),
        many => format!("{verdict}, {many} questions"),
    }
}
