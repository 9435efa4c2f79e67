//! The report of a session as one HTML page without external resources. It begins with the application's mistakes.

use std::fmt::{self, Write as _};

use super::checkers::{Evidence, Finding};
use super::record::{Record, Time};

/// The maximum number of rows in a table, since more make browsers slow. The page says how many it leaves out.
const ROWS_MAX: usize = 5_000;

pub fn page(facts: &str, findings: &[Finding], record: &Record) -> String {
    let mut page = String::from(HEAD);
    body(&mut page, facts, findings, record).expect("writing to a String cannot fail");
    page
}

fn body(page: &mut String, facts: &str, findings: &[Finding], record: &Record) -> fmt::Result {
    let verdict = match findings.len() {
        0 => "<h1 class=good>No mistake found</h1>".to_owned(),
        1 => "<h1 class=bad>The application made a mistake</h1>".to_owned(),
        many => format!("<h1 class=bad>The application made {many} mistakes</h1>"),
    };
    writeln!(page, "{verdict}\n<p>{}</p>", escaped(facts))?;
    for finding in findings {
        writeln!(page, "<section><h2>{}</h2>", finding.rule)?;
        writeln!(page, "<p>{}</p>", escaped(&finding.text))?;
        table(page, &finding.evidence)?;
        writeln!(page, "<p class=advice><b>Change:</b> {}</p></section>", escaped(finding.advice))?;
    }
    timeline(page, findings, record)?;
    writeln!(page, "<h2>What was done to it</h2>")?;
    let faults = record.faults.iter().map(|fault| {
        let request = fault.call.map(|call| format!(" — {}", record.calls[call].text)).unwrap_or_default();
        Evidence { at: fault.at, text: format!("{}: {}{request}", fault.fault, fault.text) }
    });
    table(page, &faults.collect::<Vec<_>>())?;
    writeln!(page, "<details><summary>All {} requests</summary>", record.calls.len())?;
    let requests = record.calls.iter().map(|call| Evidence {
        at: call.at,
        text: format!("client {} to m{}: {}: {}", call.client, call.member + 1, call.text, call.outcome()),
    });
    table(page, &requests.collect::<Vec<_>>())?;
    writeln!(page, "</details></main></html>")
}

fn table(page: &mut String, rows: &[Evidence]) -> fmt::Result {
    page.push_str("<table>\n");
    for Evidence { at, text } in rows.iter().take(ROWS_MAX) {
        writeln!(page, "<tr><td>{:.3} s<td>{}", *at as f64 / 1e6, escaped(text))?;
    }
    page.push_str("</table>\n");
    match rows.len() {
        0 => writeln!(page, "<p>Nothing.</p>"),
        rows if rows > ROWS_MAX => writeln!(page, "<p>{} more are in record.txt.</p>", rows - ROWS_MAX),
        _ => Ok(()),
    }
}

/// Requests as ticks, with faults above and mistakes below.
fn timeline(page: &mut String, findings: &[Finding], record: &Record) -> fmt::Result {
    const WIDTH: f64 = 1000.0;
    let calls = || record.calls.iter().map(|call| call.at);
    let end = calls().chain(record.faults.iter().map(|fault| fault.at)).max().unwrap_or(0).max(1);
    let x = |at: Time| at as f64 * WIDTH / end as f64;
    writeln!(
        page,
        "<svg viewBox=\"0 0 1000 46\" role=img aria-label=\"requests, faults and mistakes over time\">"
    )?;
    for at in calls().take(ROWS_MAX) {
        writeln!(page, "<path class=call d=\"M{:.1} 18v10\"/>", x(at))?;
    }
    for fault in &record.faults {
        let text = escaped(&fault.text);
        writeln!(page, "<circle class=fault cx={:.1} cy=10 r=4><title>{text}</title></circle>", x(fault.at))?;
    }
    for finding in findings {
        let text = escaped(&finding.text);
        writeln!(
            page,
            "<circle class=mistake cx={:.1} cy=38 r=5><title>{text}</title></circle>",
            x(finding.at)
        )?;
    }
    writeln!(
        page,
        "</svg><p class=key>Yellow: faults. Lines: requests. Red: mistakes. {:.1} s in all.</p>",
        end as f64 / 1e6
    )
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
.good{color:#287a3e} .bad{color:#c2362b}
section{border-left:4px solid #c2362b;padding:.1rem 1rem;margin:1rem 0;background:#8881}
.advice{background:#287a3e22;padding:.6rem .8rem;border-radius:6px}
table{border-collapse:collapse;font:13px/1.5 ui-monospace,monospace} td{padding:.15rem .8rem .15rem 0;vertical-align:top;overflow-wrap:anywhere}
td:first-child{white-space:nowrap;text-align:right;opacity:.7}
svg{width:100%;margin-top:1rem} .call{stroke:currentColor;opacity:.5} .fault{fill:#e0a100} .mistake{fill:#c2362b} .key{font-size:.85rem;opacity:.8}
</style><main>
";
