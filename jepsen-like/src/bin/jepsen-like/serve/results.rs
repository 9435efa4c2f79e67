//! The results of a session: files for people, CI and programs, and a summary on the terminal.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use detcd_client_lints::messages::span_text;
use detcd_client_lints::record::{Record, Time};
use detcd_client_lints::{Answers, Evidence, Finding, Level, RULES, check};
use serde_json::{Value, json};

use super::basis::{Basis, why_inconclusive};
use super::clock::Clock;
use super::faults::Drawn;
use super::page::{escaped, page};
use super::session::Session;
use crate::util::at_path;

/// The text that a session prints at its end.
pub const SUMMARY_TEXT: &str = "summary.txt";
/// The files of a report.
pub const FILES: [&str; 5] = ["report.html", "junit.xml", "record.txt", SUMMARY_TEXT, "findings.json"];

/// The maximum number of findings of one rule and level in the summary. The page has all.
const SHOWN_MAX: usize = 3;

pub struct Report {
    /// Seed, members and command, in words.
    pub facts: String,
    pub record: Record,
    pub clock: Clock,
    /// Mistakes, and then questions.
    pub findings: Vec<Finding>,
    /// The number of findings that `--allow` suppressed.
    pub allowed: usize,
    /// The number of API calls and stream messages that the proxy forwarded without decoding them.
    pub unread: usize,
    pub drawn: Vec<Drawn>,
    /// The timeout in seconds, if it ended the session.
    pub timed_out: Option<u64>,
    /// Whether a member exited on its own.
    pub has_crashed: bool,
}

impl Report {
    /// Checks the record of a session that has ended at `end`.
    pub fn new(facts: String, session: &Session, end: Time, answers: &Answers) -> Report {
        let record = Record { end, ..session.record().clone() };
        let (findings, allowed) = answers.apply(check(&record));
        let drawn = session.faults().drawn.clone();
        Report {
            facts,
            record,
            clock: session.clock(),
            findings,
            allowed,
            unread: session.unread(),
            drawn,
            timed_out: None,
            has_crashed: false,
        }
    }

    fn of_level(&self, level: Level) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.level == level)
    }

    pub fn mistakes(&self) -> impl Iterator<Item = &Finding> {
        self.of_level(Level::Mistake)
    }

    pub fn questions(&self) -> impl Iterator<Item = &Finding> {
        self.of_level(Level::Question)
    }

    pub fn basis(&self) -> Basis {
        Basis::of(&self.record, self.unread)
    }

    /// The reason why there is no verdict. A mistake is a verdict, however little else was seen.
    pub fn why_not_judged(&self) -> Option<&'static str> {
        let why = self.has_crashed.then_some("a member crashed.");
        why.or_else(|| why_inconclusive(&self.record, self.unread))
            .filter(|_| self.mistakes().next().is_none())
    }

    /// The verdict if there are questions and no mistakes.
    pub fn open_questions(&self) -> Option<String> {
        match (self.mistakes().count(), self.questions().count()) {
            (1.., _) | (_, 0) => None,
            (0, 1) => Some("1 open question: this is a mistake unless the application intends it".to_owned()),
            (0, many) => {
                Some(format!("{many} open questions: each is a mistake unless the application intends it"))
            }
        }
    }

    /// Lines about what the verdict rests on, and what it leaves out.
    pub fn remarks(&self) -> Vec<String> {
        let timeout = self.timed_out.map(|seconds| format!("Stopped by the --timeout of {seconds} s."));
        let allowed = (self.allowed > 0).then(|| format!("Findings that --allow accepts: {}.", self.allowed));
        [self.basis().to_string()].into_iter().chain(timeout).chain(allowed).collect()
    }

    fn describe(&self, finding: &Finding) -> String {
        let text = finding.describe(&self.record, |at| self.clock.of_day(at));
        let selector = shell_word(&finding.selector());
        match finding.level {
            Level::Mistake => format!("{text}  If the application intends this: --allow {selector}\n"),
            Level::Question => {
                format!("{text}  Answer yes with --allow {selector}, or no with --deny {selector}\n")
            }
        }
    }
}

/// Writes all files, and prints the summary.
pub fn write(folder: &Path, report: &Report) -> Result<(), String> {
    let texts = [page(report), junit(report), list(report), summary(report), format!("{:#}\n", json(report))];
    // findings.json is written last, so its presence means that the other files exist.
    for (name, text) in FILES.iter().zip(&texts) {
        let path = folder.join(name);
        std::fs::write(&path, text).map_err(at_path(&path))?;
    }
    // The pipe may be closed if the parent process has exited.
    writeln!(std::io::stdout(), "{}report: {}", texts[3], folder.join(FILES[0]).display()).ok();
    Ok(())
}

/// The flag that accepts a finding, quoted for a shell.
pub fn allow_flag(selector: &str) -> String {
    format!("--allow {}", shell_word(selector))
}

/// Quotes a word for a shell, if it needs that.
pub fn shell_word(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:,=@+".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn json(report: &Report) -> Value {
    let seconds = |at: Time| at as f64 / 1e6;
    let evidence = |one: &Evidence| {
        json!({
            "seconds": seconds(one.at),
            "time": report.clock.whole(one.at),
            "process": report.record.clients[one.client].name,
            "caller": one.caller,
            "text": one.text,
        })
    };
    let finding = |finding: &Finding| {
        json!({
            "rule": finding.rule,
            "key": finding.key,
            "text": finding.text,
            "advice": finding.advice,
            "allow": allow_flag(&finding.selector()),
            "seconds": seconds(finding.at),
            "time": report.clock.whole(finding.at),
            "evidence": finding.evidence.iter().map(evidence).collect::<Vec<_>>(),
        })
    };
    let faults = report.drawn.iter().map(|fault| json!({ "id": fault.id, "text": fault.text }));
    json!({
        "session": report.facts,
        "findings": report.mistakes().map(finding).collect::<Vec<_>>(),
        "questions": report.questions().map(finding).collect::<Vec<_>>(),
        "not_judged": report.why_not_judged(),
        "basis": report.basis(),
        "timed_out": report.timed_out.is_some(),
        "faults": faults.collect::<Vec<_>>(),
    })
}

/// One test case for each rule. A rule with questions only counts as skipped.
fn junit(report: &Report) -> String {
    let failures =
        RULES.iter().filter(|rule| report.mistakes().any(|finding| finding.rule == **rule)).count();
    let errors = report.why_not_judged().map_or(0, |_| RULES.len());
    let counts = format!("tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\"", RULES.len());
    let mut xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n<testsuite name=\"jepsen-like serve: {}\" {counts}>\n",
        escaped(&report.facts)
    );
    for rule in RULES {
        let found: Vec<&Finding> = report.findings.iter().filter(|finding| finding.rule == rule).collect();
        xml += &format!("<testcase classname=\"jepsen-like.serve\" name=\"{rule}\">");
        if let Some(why) = report.why_not_judged() {
            xml += &format!("<error message=\"not judged: {why}\"/>");
        } else if let Some(first) = found.first() {
            let tag = if first.level == Level::Mistake { "failure" } else { "skipped" };
            let texts: Vec<String> = found.iter().map(|one| report.describe(one)).collect();
            xml += &format!(
                "<{tag} message=\"{}\">{}</{tag}>",
                escaped(&first.text),
                escaped(&texts.join("\n"))
            );
        }
        xml += "</testcase>\n";
    }
    xml += &format!("<system-out>{}</system-out>\n", escaped(&report.remarks().join("\n")));
    xml + "</testsuite>\n</testsuites>\n"
}

/// Faults, requests, watches and renewals in the order of their times.
fn list(Report { record, clock, .. }: &Report) -> String {
    let from = |connection: usize| &record.clients[record.owner(connection)].name;
    let calls = record.calls.iter().map(|call| {
        let member = call.member.map_or(String::new(), |member| format!(" to m{}", member + 1));
        let caller = call.caller.as_ref().map_or(String::new(), |caller| format!(" at {caller}"));
        let client = &record.clients[call.client].name;
        (call.at, format!("{client}{caller}{member}  {}: {}", call.text, call.outcome()))
    });
    let watches = record.watches.iter().map(|watch| {
        let keys = span_text(&watch.span.key, &watch.span.end);
        let first = watch.first().map_or(String::new(), |first| format!(" from revision {first}"));
        (watch.at, format!("{}  watch {keys}{first}: {}", from(watch.connection), watch.outcome()))
    });
    let renewals = record.renewals.iter().map(|renewal| {
        let outcome = renewal.told.map_or_else(|| "no answer".to_owned(), |(_, ttl)| format!("TTL {ttl} s"));
        let from = from(record.streams[renewal.stream].connection);
        (renewal.at, format!("{from}  renew lease {:x}: {outcome}", renewal.lease))
    });
    let faults =
        record.faults.iter().map(|fault| (fault.at, format!("FAULT  {}: {}", fault.fault, fault.text)));
    let mut lines: Vec<(u64, String)> = calls.chain(watches).chain(renewals).chain(faults).collect();
    lines.sort_by_key(|(at, _)| *at);
    lines
        .iter()
        .map(|(at, text)| format!("{:>10.3}  {}  {text}\n", *at as f64 / 1e6, clock.of_day(*at)))
        .collect()
}

fn summary(report: &Report) -> String {
    let Record { calls, watches, faults: injected, .. } = &report.record;
    let mut faults: BTreeMap<&str, usize> = BTreeMap::new();
    for fault in injected {
        *faults.entry(fault.fault).or_default() += 1;
    }
    let faults: Vec<String> = faults.iter().map(|(fault, count)| format!("{count} {fault}")).collect();
    let faults = if faults.is_empty() { "none".to_owned() } else { faults.join(", ") };
    let mut text =
        format!("{}\n{} requests, {} watches; faults: {faults}\n", report.facts, calls.len(), watches.len());
    text.extend(report.remarks().into_iter().map(|remark| remark + "\n"));
    if let Some(why) = report.why_not_judged() {
        text += &format!("not judged: {why}\nno verdict\n");
    } else if let Some(questions) = report.open_questions() {
        text += &format!("{questions}\n");
    } else if report.mistakes().next().is_none() {
        text += "no mistake found\n";
    }
    for (level, rule) in
        [Level::Mistake, Level::Question].into_iter().flat_map(|level| RULES.map(|rule| (level, rule)))
    {
        let found: Vec<&Finding> = report.of_level(level).filter(|finding| finding.rule == rule).collect();
        text.extend(found.iter().take(SHOWN_MAX).map(|finding| format!("\n{}", report.describe(finding))));
        if found.len() > SHOWN_MAX {
            text += &format!("\n{} more of {rule} are in the report\n", found.len() - SHOWN_MAX);
            text.extend(
                found[SHOWN_MAX..].iter().map(|finding| format!("  {}\n", allow_flag(&finding.selector()))),
            );
        }
    }
    if report.why_not_judged().is_none() && report.open_questions().is_some() {
        // Scripts look for the last line.
        text += "\nApart from these questions:\nno mistake found\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_has_the_basis_and_the_allow_flag_and_escapes_text() {
        let mut record = Record::default();
        let (client, caller) = (record.client("<script>".to_owned()), Some("<script>".to_owned()));
        let watch =
            detcd_client_lints::record::Watch::new(record.connected(client), 0, None, &Default::default());
        record.watches.push(watch);
        record.watches[0].created = Some(1);
        let finding = Finding {
            rule: RULES[0],
            level: Level::Question,
            key: "<script>'$(x)".to_owned(),
            at: 1,
            text: "put <script> = \"a&b\"\u{1}".to_owned(),
            advice: "",
            evidence: vec![Evidence { at: 1, client, caller, text: "<script>".to_owned() }],
            repeats: 0,
        };
        let (facts, clock, findings) = ("<script>".to_owned(), Clock::now(), vec![finding]);
        let mut report = Report {
            facts,
            record,
            clock,
            findings,
            allowed: 0,
            unread: 0,
            drawn: Vec::new(),
            timed_out: None,
            has_crashed: false,
        };
        let (xml, html) = (junit(&report), page(&report));
        assert!(xml.contains("message=\"put &lt;script&gt; = &quot;a&amp;b&quot;\u{fffd}\""), "{xml}");
        assert!(!html.contains("<script>") && !xml.contains("<script>"), "{html}");
        assert!(summary(&report).contains(r"--allow 'write-after-lost-lock:<script>'\''$(x)'"));
        assert_eq!(json(&report)["questions"][0]["rule"], RULES[0]);
        for level in [Level::Question, Level::Mistake] {
            report.findings[0].level = level;
            for text in [summary(&report), junit(&report), page(&report)] {
                assert!(text.contains("--allow ") && text.contains("1 ok, 0 failed, 0 unknown"), "{text}");
                let above_finding = text.split("--allow ").next().unwrap();
                assert!(!above_finding.to_lowercase().contains("no mistake"), "{text}");
            }
            assert_eq!(summary(&report).ends_with("\nno mistake found\n"), level == Level::Question);
        }
        report.unread = 9;
        assert_eq!(report.why_not_judged(), None, "unjudged traffic must not hide a mistake");
    }
}
