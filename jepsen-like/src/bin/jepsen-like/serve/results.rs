//! The results of a session: files for people, CI and programs, and a summary on the terminal.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use serde_json::{Value, json};

use super::checkers::{Finding, RULES, check};
use super::messages::span_text;
use super::page::{escaped, page};
use super::record::Record;
use crate::util::at_path;

/// The files of a report.
pub const FILES: [&str; 4] = ["report.html", "junit.xml", "record.txt", "findings.json"];

/// The maximum number of findings of one rule in the summary. The page has all.
const SHOWN_MAX: usize = 3;

/// Checks the record and writes all files. Returns the number of findings.
pub fn report(folder: &Path, facts: &str, record: &Record) -> Result<usize, String> {
    let findings = check(record);
    let write = |name: &str, text: &str| {
        let path = folder.join(name);
        std::fs::write(&path, text).map_err(at_path(&path))
    };
    write("report.html", &page(facts, &findings, record))?;
    write("junit.xml", &junit(facts, &findings))?;
    write("record.txt", &list(record))?;
    // This file comes last: where it exists, the others do, too.
    write("findings.json", &format!("{:#}\n", json(facts, &findings)))?;
    print!("{}", summary(facts, &findings, record));
    println!("report: {}", folder.join("report.html").display());
    Ok(findings.len())
}

fn json(facts: &str, findings: &[Finding]) -> Value {
    let seconds = |at: u64| at as f64 / 1e6;
    let findings = findings.iter().map(|finding| {
        let requests =
            finding.evidence.iter().map(|one| json!({ "seconds": seconds(one.at), "text": one.text }));
        json!({
            "rule": finding.rule,
            "text": finding.text,
            "advice": finding.advice,
            "seconds": seconds(finding.at),
            "evidence": requests.collect::<Vec<_>>(),
        })
    });
    json!({ "session": facts, "findings": findings.collect::<Vec<_>>() })
}

/// One test case for each rule.
fn junit(facts: &str, findings: &[Finding]) -> String {
    let of = |rule: &str| findings.iter().filter(|finding| finding.rule == rule).collect::<Vec<_>>();
    let failures = RULES.iter().filter(|rule| !of(rule).is_empty()).count();
    let counts = format!("tests=\"{}\" failures=\"{failures}\" errors=\"0\"", RULES.len());
    let mut xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n<testsuite name=\"jepsen-like serve: {}\" {counts}>\n",
        escaped(facts)
    );
    for rule in RULES {
        let found = of(rule);
        xml.push_str(&format!("<testcase classname=\"jepsen-like.serve\" name=\"{rule}\">"));
        if let Some(first) = found.first() {
            let texts: Vec<String> =
                found.iter().map(|one| format!("{}\n{}", one.text, one.advice)).collect();
            let (message, texts) = (escaped(&first.text), escaped(&texts.join("\n\n")));
            xml.push_str(&format!("<failure message=\"{message}\">{texts}</failure>"));
        }
        xml.push_str("</testcase>\n");
    }
    xml.push_str("</testsuite>\n</testsuites>\n");
    xml
}

/// Faults, requests, watches and renewals in the order of their times.
fn list(record: &Record) -> String {
    let from = |connection: usize| {
        let connection = &record.connections[connection];
        format!("c{} m{}", connection.client, connection.member + 1)
    };
    let calls = record.calls.iter().map(|call| {
        let text = format!("c{} m{}  {}: {}", call.client, call.member + 1, call.text, call.outcome());
        (call.at, text)
    });
    let watches = record.watches.iter().map(|watch| {
        let keys = span_text(&watch.span.key, &watch.span.end);
        (watch.at, format!("{}  watch {keys}: {}", from(watch.connection), watch.outcome()))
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
    lines.iter().map(|(at, text)| format!("{:>10.3}  {text}\n", *at as f64 / 1e6)).collect()
}

fn summary(facts: &str, findings: &[Finding], record: &Record) -> String {
    let mut text = format!("{facts}\n");
    let mut line = |line: String| writeln!(text, "{line}").expect("writing to a String cannot fail");
    let mut faults: BTreeMap<&str, usize> = BTreeMap::new();
    for fault in &record.faults {
        *faults.entry(fault.fault).or_default() += 1;
    }
    let faults: Vec<String> = faults.iter().map(|(fault, count)| format!("{count} {fault}")).collect();
    let faults = if faults.is_empty() { "none".to_owned() } else { faults.join(", ") };
    line(format!("{} requests, {} watches; faults: {faults}", record.calls.len(), record.watches.len()));
    if findings.is_empty() {
        line("no mistake found".to_owned());
    }
    for rule in RULES {
        let found: Vec<&Finding> = findings.iter().filter(|finding| finding.rule == rule).collect();
        for finding in found.iter().take(SHOWN_MAX) {
            line(format!("\nMISTAKE  {rule}: {}", finding.text));
            for one in &finding.evidence {
                line(format!("  {:>8.3} s  {}", one.at as f64 / 1e6, one.text));
            }
            line(format!("  {}", finding.advice));
        }
        if found.len() > SHOWN_MAX {
            line(format!("\n{} more of {rule} are in the report", found.len() - SHOWN_MAX));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::checkers::Evidence;
    use super::*;

    #[test]
    fn text_of_the_application_stays_text() {
        let finding = Finding {
            rule: RULES[0],
            at: 1,
            text: "put <script> = \"a&b\"\u{1}".to_owned(),
            advice: "",
            evidence: vec![Evidence { at: 1, text: "<script>".to_owned() }],
        };
        let findings = [finding];
        let (xml, html) = (junit("seed 1", &findings), page("seed 1", &findings, &Record::default()));
        assert!(xml.contains("message=\"put &lt;script&gt; = &quot;a&amp;b&quot;\u{fffd}\""), "{xml}");
        assert!(!html.contains("<script>"), "{html}");
        assert_eq!(json("seed 1", &findings)["findings"][0]["rule"], RULES[0]);
    }
}
