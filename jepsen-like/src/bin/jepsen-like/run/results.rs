//! The results of a run: verdicts on the console, files, and a report for a browser.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use detcd_jepsen_like::{
    check::{self, Verdict, Violation, ViolationKind, wgl},
    formats::{jepsen, jsonl},
    history::{History, Operation, Outcome, Request, Response},
    report::{self, Fault, Picture, Section, Timeline},
    subject::{self, Bar, Basis, Chart, Mark, Subject},
};

use super::checkers::{Observations, Watcher};
use super::console::print;
use super::recorder::WATCH_CLIENT;
use super::workload::Workload;
use crate::exit_code;
use crate::util::at_path;

/// The time limit for a search in lists or sets.
const SEARCH_MAX: Duration = Duration::from_secs(60);
/// The number of operations around a violation that the report shows.
const NEIGHBOURS: usize = 30;
/// The maximum number of violations shown per rule. A broken member usually violates a rule repeatedly.
const FINDINGS_MAX: usize = 5;

/// The facts of a run besides its history.
pub struct RunInfo<'r> {
    pub folder: &'r Path,
    /// One line that describes the run.
    pub facts: String,
    pub workloads: Vec<Workload>,
    pub faults: Vec<Fault>,
    /// The members' data directories.
    pub data: Vec<PathBuf>,
    /// Why the run stopped before the final checks.
    pub broken: Option<String>,
}

/// The verdict on one rule.
struct Checked {
    rule: &'static str,
    facts: String,
    verdict: Verdict,
    chart: Chart,
}

const NO_EVIDENCE: &str =
    "no verdict, because the run has nothing to judge; run longer, or with fewer faults";

impl Checked {
    fn without_evidence(rule: &'static str, facts: String) -> Checked {
        Checked { rule, facts, verdict: Verdict::Unknown(NO_EVIDENCE.to_owned()), chart: Chart::default() }
    }

    /// Whether the verdict counts for a run of these workloads. A rule that no workload exercises must not make the run
    /// inconclusive.
    fn counts_for(&self, workloads: &[Workload]) -> bool {
        let workload = match self.rule {
            "lists" => Workload::Append,
            "sets" => Workload::Set,
            "watches" => Workload::Watch,
            "leases" => Workload::Lease,
            "locks" => Workload::Lock,
            _ => return true,
        };
        workloads.contains(&workload) || !matches!(&self.verdict, Verdict::Unknown(why) if why == NO_EVIDENCE)
    }
}

/// Checks the history, writes all files, and prints the verdicts.
pub fn report(
    info: RunInfo<'_>,
    history: &History,
    observations: &Observations,
    keep: bool,
) -> Result<ExitCode, String> {
    let RunInfo { folder, facts, workloads, faults, data, broken } = info;
    let write = |name: &str, bytes: &[u8]| {
        let path = folder.join(name);
        std::fs::write(&path, bytes).map_err(at_path(&path))
    };
    let mut file = Vec::new();
    jsonl::write(history, &mut file).map_err(|error| error.to_string())?;
    write("history.jsonl", &file)?;
    drop(file);
    let line = |fault: &Fault| {
        format!("{:>8.2} {:>8.2}  {}\n", fault.from as f64 / 1e6, fault.upto as f64 / 1e6, fault.text)
    };
    write("plan.txt", faults.iter().map(line).collect::<String>().as_bytes())?;

    let mut all = vec![linear(history)];
    let lists = observations.lists.text();
    if lists.is_empty() {
        all.push(Checked::without_evidence("lists", "0 operations".to_owned()));
    } else {
        write("lists.edn", lists.as_bytes())?;
        all.push(jepsen("lists", &lists, Subject::Transactions(check::txn::Level::StrictSerializable))?);
    }
    let sets = observations.sets.all();
    if sets.is_empty() {
        all.push(Checked::without_evidence("sets", "0 sets".to_owned()));
    } else {
        std::fs::create_dir_all(folder.join("sets")).map_err(|error| error.to_string())?;
        let mut checked = Vec::new();
        for set in &sets {
            let text = set.history.text();
            write(&format!("sets/{}.edn", set.number), text.as_bytes())?;
            checked.push(jepsen("sets", &text, Subject::Set)?);
        }
        // Report only the worst verdict among the sets.
        let worst = checked.iter().position(|one| one.verdict.violation().is_some());
        let worst = worst.or_else(|| checked.iter().position(|one| !one.verdict.is_ok())).unwrap_or(0);
        let mut worst = checked.swap_remove(worst);
        worst.facts = format!("{} sets", sets.len());
        all.push(worst);
    }
    all.extend(rules(history, observations, broken.as_deref()));
    let unexercised = Vec::from_iter(all.extract_if(.., |one| !one.counts_for(&workloads)));

    let wrong = all.iter().filter(|one| one.verdict.violation().is_some()).count();
    let open = all.iter().filter(|one| matches!(one.verdict, Verdict::Unknown(_))).count();
    let overall = all.iter().find(|one| one.verdict.violation().is_some());
    let overall = overall.or_else(|| all.iter().find(|one| !one.verdict.is_ok())).unwrap_or(&all[0]);
    let ops = history.ops().iter().filter(|op| op.client != WATCH_CLIENT).collect();
    let whole = Section {
        title: "the whole run".to_owned(),
        facts,
        verdict: &overall.verdict,
        picture: Picture::Timeline(Timeline { ops, faults: &faults }),
    };
    let single = all.iter().map(|Checked { rule, facts, verdict, chart }| Section {
        title: (*rule).to_owned(),
        facts: facts.clone(),
        verdict,
        picture: Picture::Chart(chart),
    });
    let sections: Vec<Section<'_>> = std::iter::once(whole).chain(single).collect();
    write("report.html", report::page(&sections).as_bytes())?;

    let word = match (wrong, open) {
        (0, 0) => "legal   ",
        (0, _) => "unknown ",
        _ => "ILLEGAL ",
    };
    let first =
        overall.verdict.violation().map_or("", |violation| violation.text.lines().next().unwrap_or(""));
    print(&format!("{word} {}{}{first}", folder.display(), if first.is_empty() { "" } else { ": " }));
    for one in &all {
        let Checked { rule, facts, verdict, .. } = one;
        match verdict {
            Verdict::Ok { .. } => println!("  legal    {rule} ({facts})"),
            Verdict::Unknown(why) => println!("  unknown  {rule} ({facts}): {why}"),
            Verdict::Illegal(violation) => {
                println!("  ILLEGAL  {rule} ({facts})");
                violation.text.lines().for_each(|line| println!("      {line}"));
            }
        }
    }
    for Checked { rule, .. } in unexercised {
        println!("  not judged: {rule}, which no chosen workload uses");
    }
    if wrong + open == 0 && !keep {
        for folder in data.iter().filter(|folder| folder.exists()) {
            std::fs::remove_dir_all(folder).map_err(at_path(folder))?;
        }
    }
    Ok(exit_code::of(wrong, open))
}

/// The linearizability of all requests, checked by revisions.
fn linear(history: &History) -> Checked {
    let report = check::check_all(history, &check::etcd::Options::default());
    let stats = &report.stats;
    let facts = format!(
        "{} operations, {} with an unknown outcome, {} revisions",
        stats.ops, stats.unknown_fate, stats.revision_max
    );
    let chart = report.verdict.violation().map(|violation| evidence(history, violation)).unwrap_or_default();
    Checked { rule: "answers", facts, verdict: Basis::of_etcd(history).qualify(report.verdict), chart }
}

fn jepsen(rule: &'static str, text: &str, subject: Subject) -> Result<Checked, String> {
    let recording = jepsen::read(text).map_err(|error| error.to_string())?;
    let options = wgl::Options { timeout: Some(SEARCH_MAX), ..wgl::Options::default() };
    let checked = subject::check(&recording, subject, &options).map_err(|error| error.to_string())?;
    let facts = format!("{} operations", recording.ops.len());
    Ok(Checked { rule, facts, verdict: checked.verdict, chart: checked.chart })
}

/// The rules for watches, leases, locks and members.
fn rules(history: &History, observations: &Observations, broken: Option<&str>) -> Vec<Checked> {
    let mut lock_facts = format!("{} locks granted by the service", observations.grants.count());
    let (mut disagree, mut locks_judged) = (None, 0);
    match observations.watches.made() {
        Ok(made) => {
            observations.note("watches", observations.watches.check(&made, history));
            let checked = observations.grants.check(&made);
            locks_judged = checked.as_ref().map_or(0, |upto| observations.grants.count_upto(*upto));
            match checked {
                Ok(upto) if made.last_key_value().is_some_and(|(last, _)| upto < *last) => {
                    lock_facts.push_str(&format!(", checked up to revision {upto}; the next one is unknown"));
                }
                checked => observations.note("locks", checked.map(drop)),
            }
        }
        Err(wrong) => {
            observations.note("watches", Err(wrong));
            disagree = Some("the watchers disagree about what was written");
        }
    }
    let (promised, ended) = observations.leases.checked();
    let events: usize = observations.watches.each(Watcher::events).into_iter().sum();
    let watchers = observations.watches.each(Watcher::is_over).into_iter().filter(|over| !over).count();
    let findings = observations.findings();
    let rules = [
        ("watches", format!("{watchers} watchers, {events} events"), events > 0),
        ("leases", format!("{promised} granted, {ended} seen to expire"), promised > 0),
        ("locks", lock_facts, locks_judged > 0),
        ("members", "each answers, and all hold the same data".to_owned(), true),
    ];
    let checked = |(rule, facts, has_evidence): (&'static str, String, bool)| {
        let texts: Vec<&str> =
            findings.iter().filter(|found| found.rule == rule).map(|found| found.text.as_str()).collect();
        // A rule cannot pass if some of its checks did not run.
        let open = if rule == "locks" { disagree } else { broken };
        let verdict = match (texts.len(), open) {
            (0, None) if !has_evidence => return Checked::without_evidence(rule, facts),
            (0, None) => Verdict::Ok { stats: check::Stats::default() },
            (0, Some(why)) => Verdict::Unknown(why.to_owned()),
            (len, _) => Verdict::Illegal(Violation {
                kind: ViolationKind::NotLinearizable,
                text: texts[..len.min(FINDINGS_MAX)].join("\n"),
                ops: Vec::new(),
            }),
        };
        Checked { rule, facts, verdict, chart: Chart::default() }
    };
    rules.into_iter().map(checked).collect()
}

/// The operations that prove a violation, and those around them.
fn evidence(history: &History, violation: &Violation) -> Chart {
    let mut shown: BTreeSet<usize> = violation.ops.iter().copied().collect();
    for id in &violation.ops {
        shown.extend(id.saturating_sub(NEIGHBOURS / 2)..(id + NEIGHBOURS / 2).min(history.len()));
    }
    let bar = |id: usize| {
        let op = &history.ops()[id];
        let mark = match violation.ops.iter().position(|known| *known == id) {
            Some(0) => Mark::Impossible,
            Some(_) => Mark::Evidence,
            None => Mark::Usual,
        };
        let client = op.client.to_string();
        Bar { id, client, line: id + 1, call: op.call, ret: op.ret, label: label(op), mark }
    };
    let left_out = (0, history.len() - shown.len());
    Chart { bars: shown.into_iter().map(bar).collect(), orders: Vec::new(), left_out }
}

/// A short label for a bar.
fn label(op: &Operation) -> String {
    let asked = match &op.request {
        Request::Range(range) => format!("get {}", range.key.escape_ascii()),
        Request::Put(put) => format!("put {}={}", put.key.escape_ascii(), put.value.escape_ascii()),
        Request::Delete(delete) => format!("delete {}", delete.key.escape_ascii()),
        Request::Txn(txn) => format!("txn of {}", txn.success.len().max(txn.failure.len())),
        Request::Compact { revision } => format!("compact {revision}"),
        Request::LeaseGrant { id, .. } => format!("grant {id}"),
        Request::LeaseRevoke { id } => format!("revoke {id}"),
    };
    match &op.outcome {
        Outcome::Ok(Response::Range(range)) if range.kvs.len() == 1 => {
            format!("{asked} -> {} @{}", range.kvs[0].value.escape_ascii(), range.revision)
        }
        Outcome::Ok(response) => format!("{asked} @{}", response.revision()),
        Outcome::Failed(_) => format!("{asked} refused"),
        Outcome::Unknown(_) => format!("{asked} ?"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_without_evidence_has_no_verdict() {
        let all = rules(&History::default(), &Observations::default(), None);
        let open = |workloads: &[Workload]| {
            let open = all.iter().filter(|one| one.counts_for(workloads) && !one.verdict.is_ok());
            Vec::from_iter(open.map(|one| one.rule))
        };
        assert_eq!(open(&[Workload::Watch, Workload::Lease, Workload::Lock]), ["watches", "leases", "locks"]);
        assert!(open(&[Workload::Register]).is_empty());
    }
}
