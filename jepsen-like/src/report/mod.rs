//! Verdicts as one HTML page without external resources.

mod timeline;

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
};

pub use timeline::{Fault, Timeline};

use crate::{
    check::Verdict,
    subject::{Bar, Chart, Mark},
};

/// One history on the page.
pub struct Section<'s> {
    pub title: String,
    pub facts: String,
    pub verdict: &'s Verdict,
    pub picture: Picture<'s>,
}

pub enum Picture<'s> {
    /// Single operations, with the orders that explain them.
    Chart(&'s Chart),
    /// All operations, with the faults.
    Timeline(Timeline<'s>),
}

const LANE: u32 = 30;
const LEFT: u32 = 70;
const CHARACTER_WIDTH: f64 = 6.7;
const LABEL_MAX: usize = 44;

pub fn page(sections: &[Section<'_>]) -> String {
    let mut page = [HEAD, timeline::STYLE, INTRODUCTION].concat();
    for (n, section) in sections.iter().enumerate() {
        write_section(&mut page, n, section).expect("writing to a String cannot fail");
    }
    page + TAIL
}

fn write_section(page: &mut String, n: usize, section: &Section<'_>) -> fmt::Result {
    let (class, word, text) = match section.verdict {
        Verdict::Ok { .. } => ("legal", "legal", String::new()),
        Verdict::Illegal(violation) => ("illegal", "illegal", violation.text.clone()),
        Verdict::Unknown(why) => ("unknown", "no verdict", why.clone()),
    };
    let Section { title, facts, picture, .. } = section;
    writeln!(page, "<section><h2><b class={class}>{word}</b> {}</h2>", escaped(title))?;
    writeln!(page, "<p>{}</p>", escaped(facts))?;
    if !text.is_empty() {
        writeln!(page, "<pre>{}</pre>", escaped(&text))?;
    }
    match picture {
        Picture::Chart(chart) if chart.bars.is_empty() => {}
        Picture::Chart(chart) => draw(page, n, chart)?,
        Picture::Timeline(timeline) => timeline.draw(page)?,
    }
    writeln!(page, "</section>")
}

fn draw(page: &mut String, section: usize, chart: &Chart) -> fmt::Result {
    let times = Times::of(chart);
    let rows = rows(chart, &times);
    let mut lanes: BTreeMap<&str, u32> = BTreeMap::new();
    for (lane, clients) in (0..).zip(&rows) {
        lanes.extend(clients.iter().map(|client| (*client, lane)));
    }
    let (before, after) = chart.left_out;
    let places = [(before, "earlier"), (after, "later")];
    let hidden: Vec<String> = places
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, place)| format!("{count} {place}"))
        .collect();
    if !hidden.is_empty() {
        writeln!(page, "<p>Operations not shown: {}.</p>", hidden.join(", "))?;
    }
    for (n, (order, stuck)) in chart.orders.iter().enumerate() {
        let label = match stuck {
            Some(stuck) => format!("valid order of length {}, without #{stuck}", order.len()),
            None => format!("valid order of length {}", order.len()),
        };
        let checked = if n == 0 { " checked" } else { "" };
        writeln!(
            page,
            "<input type=radio name=s{section} id=s{section}o{n}{checked}><label for=s{section}o{n}>{label}</label>\
                 <style>#s{section}o{n}:checked~div .o{n}{{display:inline}}</style>"
        )?;
    }
    let (width, height) = (times.width + 20, rows.len() as u32 * LANE + 2);
    writeln!(page, "<div><svg width={width} height={height}>")?;
    for row in 0..rows.len() as u32 {
        let y = row * LANE + 15;
        writeln!(page, "<line x1={LEFT} x2={width} y1={y} y2={y} />")?;
    }
    for bar in &chart.bars {
        let (from, to) = times.of_bar(bar);
        let class = match bar.mark {
            Mark::Usual if bar.ret.is_none() => "open",
            Mark::Usual => "usual",
            Mark::Evidence => "evidence",
            Mark::Impossible => "impossible",
        };
        let (y, line) = (lanes[bar.client.as_str()] * LANE + 4, bar.line);
        let place = if line > 0 { format!(", line {line}") } else { String::new() };
        writeln!(
            page,
            "<g class={class}><title>#{} of {}{place}: {}</title><rect x={from} y={y} width={} height=22 rx=3 />\
                 <text x={} y={}>{}</text></g>",
            bar.id,
            escaped(&bar.client),
            escaped(&bar.label),
            to.saturating_sub(from).max(4),
            from + 5,
            y + 15,
            escaped(&caption(bar))
        )?;
    }
    let bars: BTreeMap<usize, &Bar> = chart.bars.iter().map(|bar| (bar.id, bar)).collect();
    for (n, (order, _)) in chart.orders.iter().enumerate() {
        let mut at = 0;
        let mut points = String::new();
        let mut dots = String::new();
        for bar in order.iter().filter_map(|id| bars.get(id)) {
            at = times.of_bar(bar).0.max(at + 2);
            let y = lanes[bar.client.as_str()] * LANE + 25;
            points.push_str(&format!("{at},{y} "));
            dots.push_str(&format!("<circle cx={at} cy={y} r=2.5 />"));
        }
        writeln!(page, "<g class=\"order o{n}\"><polyline points=\"{points}\" />{dots}</g>")?;
    }
    let edge = LEFT - 8;
    writeln!(page, "<g class=who><rect width={edge} height={height} />")?;
    for (row, clients) in (0_u32..).zip(&rows) {
        let (y, names) = (row * LANE + 19, clients.join(" "));
        writeln!(page, "<text x=4 y={y}>{}</text>", escaped(&short(&names, 8)))?;
    }
    writeln!(page, "</g></svg></div>")
}

/// The clients of each row. A client that starts after another one has ended shares its row, since Jepsen renames a
/// process whenever a response is missing.
fn rows<'c>(chart: &'c Chart, times: &Times) -> Vec<Vec<&'c str>> {
    let mut clients: Vec<(&str, u32, u32)> = Vec::new();
    for bar in &chart.bars {
        let (from, to) = times.of_bar(bar);
        match clients.iter_mut().find(|(client, ..)| *client == bar.client) {
            Some((.., end)) => *end = to.max(*end),
            None => clients.push((&bar.client, from, to)),
        }
    }
    let mut rows: Vec<(Vec<&str>, u32)> = Vec::new();
    for (client, from, to) in clients {
        match rows.iter_mut().find(|(_, end)| *end < from) {
            Some((names, end)) => {
                names.push(client);
                *end = to;
            }
            None => rows.push((vec![client], to)),
        }
    }
    rows.into_iter().map(|(names, _)| names).collect()
}

/// The horizontal position of each event: in order, and far enough apart for the labels.
struct Times {
    places: BTreeMap<u64, u32>,
    width: u32,
}

impl Times {
    fn of(chart: &Chart) -> Self {
        let mut events: Vec<(u64, Option<&Bar>)> = Vec::new();
        for bar in &chart.bars {
            events.push((bar.call, None));
            events.extend(bar.ret.map(|ret| (ret, Some(bar))));
        }
        events.sort_by_key(|(at, bar)| (*at, bar.is_some()));
        let mut places: BTreeMap<u64, u32> = BTreeMap::new();
        let mut x = LEFT;
        for (at, ended) in events {
            let wide = ended.map_or(0, |bar| places[&bar.call] + width(bar));
            let known = places.entry(at).or_insert(x + 9);
            *known = (*known).max(wide);
            x = x.max(*known);
        }
        let open =
            chart.bars.iter().filter(|bar| bar.ret.is_none()).map(|bar| places[&bar.call] + width(bar));
        let width = open.max().unwrap_or(0).max(x);
        Self { places, width }
    }

    fn of_bar(&self, bar: &Bar) -> (u32, u32) {
        let from = self.places[&bar.call];
        (from, bar.ret.map_or(from + width(bar), |ret| self.places[&ret]))
    }
}

/// The label of a bar. Operations that the verdict names show their number.
fn caption(bar: &Bar) -> String {
    let label = short(&bar.label, LABEL_MAX);
    if bar.mark == Mark::Usual { label } else { format!("#{} {label}", bar.id) }
}

fn width(bar: &Bar) -> u32 {
    (caption(bar).chars().count() as f64 * CHARACTER_WIDTH) as u32 + 12
}

fn short(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Escapes text for HTML and XML, in elements and in attributes with double quotes.
#[doc(hidden)]
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

const HEAD: &str = "<!doctype html><html lang=en><meta charset=utf-8><title>jepsen-like</title><style>
:root{color-scheme:light dark;font:15px/1.45 system-ui,sans-serif}
body{margin:0 auto;padding:1rem 1.5rem}
h1{font-size:1.2rem} h2{font-size:1.05rem;overflow-wrap:anywhere}
h2 b{padding:.1em .6em;border-radius:4px;color:#fff} .legal{background:#287a3e} .illegal{background:#b3261e} .unknown{background:#6b6b6b}
pre{padding:.8rem;background:#8882;overflow:auto;border-radius:6px;font:13px/1.5 ui-monospace,monospace}
section>div{overflow:auto;border:1px solid #8885;border-radius:6px;margin-top:.5rem}
label{margin-right:1.2em} svg{display:block;font:11px ui-monospace,monospace} svg text{fill:#111} .who text{fill:#888} .who rect{fill:Canvas;stroke:none}
svg line{stroke:#8883} rect{stroke:#0004} .usual rect{fill:#cfe0f4} .open rect{fill:#e3e3e3;stroke-dasharray:3}
.evidence rect{fill:#ffcf70} .impossible rect{fill:#ff8a80;stroke:#b3261e;stroke-width:2}
.order{display:none} polyline{fill:none;stroke:#287a3e;stroke-width:1.2;opacity:.7} circle{fill:#287a3e}";

const INTRODUCTION: &str = "</style><main><h1>Is this history possible?</h1>
<p>Each bar is an operation, from its call to its response. Time runs from left to right.
Each row is a client; clients that do not overlap can share a row.</p>
<p>Red: the operation whose response is impossible. Yellow: the operations that prove the violation.
Dashed: an operation whose outcome is unknown. Green line: a valid order of the operations that it connects.</p>
";

/// Scrolls each drawing to the impossible operation, and keeps the names of the clients visible.
const TAIL: &str = "</main><script>
for (const drawing of document.querySelectorAll('section>div')) {
  const names = drawing.querySelector('.who');
  drawing.onscroll = () => names.setAttribute('transform', `translate(${drawing.scrollLeft})`);
  const bars = drawing.querySelectorAll('.impossible rect, .evidence rect');
  const ends = [...bars].map(bar => bar.x.baseVal.value + bar.width.baseVal.value);
  if (ends.length) drawing.scrollLeft = Math.max(...ends) + 40 - drawing.clientWidth;
}
</script></html>
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successive_clients_share_a_row() {
        let bar = |id: usize, client: &str, call, ret, mark| Bar {
            id,
            client: client.into(),
            line: 0,
            call,
            ret,
            label: "write <1>".into(),
            mark,
        };
        let bars = vec![
            bar(0, "a", 1, None, Mark::Usual),
            bar(1, "b", 2, Some(30), Mark::Usual),
            bar(2, "a2", 31, Some(40), Mark::Impossible),
        ];
        let chart = Chart { bars, ..Chart::default() };
        assert_eq!(rows(&chart, &Times::of(&chart)), [vec!["a", "a2"], vec!["b"]]);
        let verdict = Verdict::Unknown("a < b".into());
        let picture = Picture::Chart(&chart);
        let page = page(&[Section { title: "x".into(), facts: String::new(), verdict: &verdict, picture }]);
        assert!(
            page.contains(">#2 write &lt;1&gt;</text>") && page.contains("<pre>a &lt; b</pre>"),
            "{page}"
        );
    }
}
