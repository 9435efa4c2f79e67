//! A chart of latencies, with the faults that were injected meanwhile.

use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
};

use super::escaped;
use crate::history::{Operation, Outcome};

/// An injected fault. Times are microseconds of the history.
#[derive(Clone, Debug)]
pub struct Fault {
    pub from: u64,
    pub upto: u64,
    pub text: String,
}

/// A dot for every response. The times of the operations have to be microseconds.
pub struct Timeline<'h> {
    pub ops: Vec<&'h Operation>,
    pub faults: &'h [Fault],
}

const WIDTH: f64 = 1_200.0;
const HEIGHT: f64 = 260.0;
/// The margins of the plot.
const LEFT: f64 = 56.0;
const TOP: f64 = 16.0;
/// The latency axis is logarithmic and starts at 0.1 ms.
const SHORTEST_US: f64 = 100.0;
const DECADES: [&str; 6] = ["0.1 ms", "1 ms", "10 ms", "0.1 s", "1 s", "10 s"];
/// The width reserved for a fault's number label.
const NUMBER: f64 = 20.0;
/// Responses in the same square of this size share a dot.
const DOT: f64 = 2.0;
/// The maximum number of labels on the time axis.
const MARKS_MAX: u64 = 12;

impl Timeline<'_> {
    pub(super) fn draw(&self, page: &mut String) -> fmt::Result {
        let answers = self.ops.iter().map(|op| op.ret.unwrap_or(op.call));
        let end = answers.chain(self.faults.iter().map(|fault| fault.upto)).max().unwrap_or(0).max(1);
        let x = |at: u64| LEFT + at as f64 / end as f64 * (WIDTH - LEFT);
        let decade = HEIGHT / (DECADES.len() - 1) as f64;
        let y = |took: u64| {
            TOP + HEIGHT - ((took as f64 / SHORTEST_US).max(1.0).log10() * decade).min(HEIGHT - DOT)
        };

        let below = TOP + HEIGHT + 14.0;
        writeln!(page, "<div><svg viewBox=\"0 0 {WIDTH} {}\" class=time>", below + 4.0)?;
        let mut free = 0.0;
        for (number, fault) in (1..).zip(self.faults) {
            let (from, upto) = (x(fault.from), x(fault.upto));
            // A fault has no number if there is no room for it.
            let mut label = String::new();
            if from >= free {
                label = number.to_string();
                free = from + NUMBER;
            }
            writeln!(
                page,
                "<g class=fault><title>{number}. {}</title><rect x={from:.1} y={TOP} width={:.1} height={HEIGHT} />\
                     <text x={from:.1} y={}>{label}</text></g>",
                escaped(&fault.text),
                (upto - from).max(1.0),
                TOP - 4.0
            )?;
        }
        for (n, label) in (0..).zip(DECADES) {
            let y = TOP + HEIGHT - f64::from(n) * decade;
            writeln!(
                page,
                "<line x1={LEFT} x2={WIDTH} y1={y} y2={y} /><text x=4 y={}>{label}</text>",
                y + 4.0
            )?;
        }
        let seconds = end / 1_000_000;
        let step = [1, 5, 10, 30, 60, 300, 600, 3_600].into_iter().find(|step| seconds / step <= MARKS_MAX);
        for second in (0..=seconds).step_by(step.unwrap_or(seconds / MARKS_MAX) as usize) {
            writeln!(page, "<text x={:.0} y={below}>{second} s</text>", x(second * 1_000_000))?;
        }

        // The most important dots are on top.
        for fate in ["done", "refused", "open"] {
            let ops = self.ops.iter().filter(|op| css_class(&op.outcome) == fate);
            let places: BTreeSet<(u32, u32)> = ops
                .filter_map(|op| op.ret.map(|ret| (x(op.call), y(ret - op.call))))
                .map(|(x, y)| ((x / DOT) as u32, (y / DOT) as u32))
                .collect();
            let dots: String = places
                .iter()
                .map(|(x, y)| format!("M{} {}h{DOT}", f64::from(*x) * DOT, f64::from(*y) * DOT))
                .collect();
            writeln!(page, "<path class={fate} d=\"{dots}\" />")?;
        }
        page.push_str("</svg></div>\n<p>Latency of each request, by the time it was sent: ");
        page.push_str(
            "<b class=done>succeeded</b>, <b class=refused>failed</b>, <b class=open>outcome unknown</b>. ",
        );
        page.push_str("Shaded: the injected faults, listed below.</p>\n<ol>");
        for Fault { from, text, .. } in self.faults {
            writeln!(page, "<li>{:.1} s: {}", *from as f64 / 1e6, escaped(text))?;
        }
        writeln!(page, "</ol>")
    }
}

const fn css_class(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Ok(_) => "done",
        Outcome::Failed(_) => "refused",
        Outcome::Unknown(_) => "open",
    }
}

pub(super) const STYLE: &str = "
svg.time{width:100%;min-width:50rem} svg.time text{fill:#888} path{fill:none;stroke-width:2} b.done,b.refused,b.open{font-weight:600}
.fault rect{fill:#8883;stroke:none} .fault:hover rect{fill:#8886} path.done{stroke:#4a86c5} b.done{color:#4a86c5}
path.refused{stroke:#d98a00} b.refused{color:#d98a00} path.open{stroke:#b3261e} b.open{color:#b3261e} ol{columns:30rem;column-gap:3rem;font-size:.9rem}
";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{History, Request};

    #[test]
    fn dots_show_call_time_and_latency() {
        let mut history = History::new();
        // Two responses at one place share a dot.
        for client in 0..2 {
            let id = history.call(client, 5_000_000, Request::Compact { revision: 1 });
            history.ret(id, 5_001_000, Outcome::Unknown("gone".into()));
        }
        let faults = [Fault { from: 0, upto: 10_000_000, text: "kill <m1>".into() }];
        let mut page = String::new();
        Timeline { ops: history.ops().iter().collect(), faults: &faults }.draw(&mut page).unwrap();
        assert!(page.contains("<path class=done d=\"\" />"), "{page}");
        // In the middle of the time axis; 1 ms is a fifth of the way up.
        assert!(page.contains("<path class=open d=\"M628 224h2\" />"), "{page}");
        assert!(page.contains("1. kill &lt;m1&gt;"), "{page}");
    }
}
