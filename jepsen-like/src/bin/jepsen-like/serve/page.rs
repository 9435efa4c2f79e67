//! The report of a session as one HTML page without external resources. It begins with the application's mistakes.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use detcd_client_lints::record::{SECOND, Time};
use detcd_client_lints::{Finding, Level};

use super::results::{Report, shell_word};

/// The maximum number of rows in a table, since more make browsers slow. The page says how many it leaves out.
const ROWS_MAX: usize = 5_000;

/// A table row: timestamp, source and message.
type Row = (Time, String, String);

pub fn page(report: &Report) -> String {
    let mut page = String::from(HEAD);
    body(&mut page, report).expect("writing to a String cannot fail");
    page
}

fn body(page: &mut String, report: &Report) -> fmt::Result {
    let record = &report.record;
    let (class, verdict) = match report.mistakes().count() {
        0 if report.why_not_judged().is_some() => ("open", "No verdict".to_owned()),
        0 => report
            .open_questions()
            .map_or_else(|| ("good", "No mistake found".to_owned()), |text| ("open", text)),
        1 => ("bad", "The application made a mistake".to_owned()),
        many => ("bad", format!("The application made {many} mistakes")),
    };
    let questions = match report.questions().count() {
        0 => String::new(),
        _ if class == "open" && report.why_not_judged().is_none() => String::new(),
        1 => ", <span class=open>one question</span>".to_owned(),
        many => format!(", <span class=open>{many} questions</span>"),
    };
    writeln!(page, "<h1 class={class}>{verdict}{questions}</h1>")?;
    writeln!(page, "<p>{}<br>Started at {}</p>", escaped(&report.facts), report.clock.whole(0))?;
    for remark in
        report.why_not_judged().map(|why| format!("The reason: {why}")).into_iter().chain(report.remarks())
    {
        writeln!(page, "<p>{remark}</p>")?;
    }
    for finding in &report.findings {
        section(page, report, finding)?;
    }
    timeline(page, report)?;
    writeln!(page, "<h2>Injected faults</h2>")?;
    let faults = record.faults.iter().map(|fault| {
        let request = fault.call.map(|call| format!(" — {}", record.calls[call].text)).unwrap_or_default();
        (fault.at, fault.fault.to_owned(), format!("{}{request}", fault.text))
    });
    table(page, report, &faults.collect::<Vec<_>>())?;
    writeln!(page, "<details><summary>All {} requests</summary>", record.calls.len())?;
    let requests = record.calls.iter().map(|call| {
        (call.at, record.clients[call.client].name.clone(), format!("{}: {}", call.text, call.outcome()))
    });
    table(page, report, &requests.collect::<Vec<_>>())?;
    writeln!(page, "</details></main></html>")
}

fn class(finding: &Finding) -> &'static str {
    if finding.level == Level::Mistake { "mistake" } else { "question" }
}

fn section(page: &mut String, report: &Report, finding: &Finding) -> fmt::Result {
    let (title, advice) = match finding.level {
        Level::Mistake => ("Mistake", "Change:"),
        Level::Question => ("Question", "If not:"),
    };
    let (class, key) = (class(finding), escaped(&finding.key));
    writeln!(page, "<section class={class}><h2>{title}: {} of <code>{key}</code></h2>", finding.rule)?;
    writeln!(page, "<p>{}</p>", escaped(&finding.text))?;
    let rows = finding.evidence.iter().map(|one| (one.at, one.source(&report.record), one.text.clone()));
    table(page, report, &rows.collect::<Vec<_>>())?;
    if finding.repeats > 0 {
        writeln!(page, "<p>More cases with this key: {}.</p>", finding.repeats)?;
    }
    writeln!(page, "<p class=advice><b>{advice}</b> {}</p>", escaped(finding.advice))?;
    let selector = escaped(&shell_word(&finding.selector()));
    if finding.level == Level::Mistake {
        writeln!(page, "<p>If the application intends this: <code>--allow {selector}</code></p>")?;
    } else {
        writeln!(
            page,
            "<p>Answer yes with <code>--allow {selector}</code>, or no with <code>--deny {selector}</code>.</p>"
        )?;
    }
    writeln!(page, "</section>")
}

fn table(page: &mut String, report: &Report, rows: &[Row]) -> fmt::Result {
    page.push_str("<table>\n");
    for (at, source, text) in rows.iter().take(ROWS_MAX) {
        writeln!(page, "<tr><td>{}<td>{}<td>{}", report.clock.of_day(*at), escaped(source), escaped(text))?;
    }
    page.push_str("</table>\n");
    match rows.len() {
        0 => writeln!(page, "<p>None.</p>"),
        rows if rows > ROWS_MAX => writeln!(page, "<p>{} more are in record.txt.</p>", rows - ROWS_MAX),
        _ => Ok(()),
    }
}

/// The distance between the labels of a time axis: 1, 2 or 5 times a power of ten milliseconds.
fn axis_step(end: Time) -> Time {
    const STEPS_MAX: Time = 8;
    let mut steps = (3..18).flat_map(|power| [1, 2, 5].map(|factor| factor * Time::pow(10, power)));
    steps.find(|step| end / step <= STEPS_MAX).unwrap_or(end)
}

/// Rows of faults, requests and findings above a time axis.
fn timeline(page: &mut String, Report { record, findings, clock, .. }: &Report) -> fmt::Result {
    const LEFT: f64 = 70.0;
    const WIDTH: f64 = 885.0;
    let end = record.end.max(1);
    let x = |at: Time| LEFT + at.min(end) as f64 * WIDTH / end as f64;
    writeln!(
        page,
        "<div class=chart><svg viewBox=\"0 0 1000 102\" role=img aria-label=\"requests, faults and findings over time\">"
    )?;
    for (y, label) in [(14, "faults"), (34, "requests"), (54, "findings")] {
        writeln!(page, "<text y={y}>{label}</text>")?;
    }
    writeln!(page, "<g text-anchor=middle><path class=call d=\"M{LEFT} 62h{WIDTH}\"/>")?;
    for at in (0..=end).step_by(axis_step(end) as usize) {
        let (x, seconds) = (x(at), at as f64 / SECOND as f64);
        writeln!(page, "<path class=call d=\"M{x:.1} 62v5\"/><text x={x:.1} y=81>{seconds} s</text>")?;
        writeln!(page, "<text x={x:.1} y=97 opacity=.7>{}</text>", clock.of_day(at))?;
    }
    page.push_str("</g>\n");
    let streams =
        record.watches.iter().map(|watch| watch.at).chain(record.renewals.iter().map(|renewal| renewal.at));
    let requests = record.calls.iter().map(|call| call.at).chain(streams);
    // Requests at the same place share a tick, so that the chart covers a session of any size.
    for x in requests.map(|at| x(at) as u32).collect::<BTreeSet<_>>() {
        writeln!(page, "<path class=call d=\"M{x} 25v10\"/>")?;
    }
    let faults = record.faults.iter().map(|fault| ("fault", 10, fault.at, &fault.text));
    for (class, y, at, text) in faults.chain(findings.iter().map(|one| (class(one), 50, one.at, &one.text))) {
        writeln!(
            page,
            "<circle class={class} cx={:.1} cy={y} r=4><title>{}</title></circle>",
            x(at),
            escaped(text)
        )?;
    }
    let key = "Red: mistakes. Blue: questions.";
    writeln!(page, "</svg></div><p class=key>{key} Duration: {:.1} s.</p>", end as f64 / 1e6)
}

/// Escapes text for HTML and XML, and replaces the characters that XML cannot hold.
pub fn escaped(text: &str) -> String {
    let forbidden =
        |c: char| (c.is_control() && !matches!(c, '\n' | '\t')) || matches!(c, '\u{fffe}' | '\u{ffff}');
    detcd_jepsen_like::report::escaped(text).replace(forbidden, "\u{fffd}")
}

const HEAD: &str = "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content=\"width=device-width\">
<title>jepsen-like serve</title><style>
:root{color-scheme:light dark;font:15px/1.5 system-ui,sans-serif}
main{max-width:70rem;margin:0 auto;padding:1rem 1.5rem} h1{font-size:1.4rem} h2{font-size:1.05rem}
.good{color:#287a3e} .bad{color:#c2362b} .open{color:#3572c6}
section{border-left:4px solid #c2362b;padding:.1rem 1rem;margin:1rem 0;background:#8881} section.question{border-color:#3572c6}
.advice{background:#287a3e22;padding:.6rem .8rem;border-radius:6px}
table{border-collapse:collapse;font:13px/1.5 ui-monospace,monospace} td{padding:.15rem .8rem .15rem 0;vertical-align:top;overflow-wrap:anywhere}
td:first-child{white-space:nowrap;text-align:right;opacity:.7} td:nth-child(2){white-space:nowrap}
.chart{overflow-x:auto} svg{width:100%;min-width:50rem;margin-top:1rem} text{font-size:12px;fill:currentColor}
.call{stroke:currentColor;opacity:.5} .fault{fill:#e0a100} .mistake{fill:#c2362b} .question{fill:#3572c6} .key{font-size:.85rem;opacity:.8}
</style><main>
";
