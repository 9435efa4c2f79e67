//! A simulated run rarely fills a large batch or outlasts a long timer. So core, driver and archive keep sizes and timers
//! in `Limits`, of which the simulator draws small values, and every numeric constant needs a reason.

use super::source::Source;
use super::{Report, Tree};
use crate::shipped::CRATES;

/// Begins the reason for the next constant, or with ` (3 constants)` for the next three, within one paragraph.
const REASON: &str = "// Not in `Limits`";
const NUMBERS: &[&str] = &["usize", "u64", "u32", "u16", "i64", "i32", "Span", "Duration"];

pub fn limits(tree: &Tree, report: Report) {
    let is_checked = |source: &&Source| {
        CRATES.iter().any(|name| source.path.starts_with(&format!("{name}/src/")))
            && !source.path.contains("/conformance/")
    };
    for source in tree.rust.iter().filter(is_checked) {
        // The line of the current reason, and the number of constants that it has yet to cover.
        let (mut reason_line, mut expected) = (0, 0);
        for ((text, code), line) in source.text.lines().zip(source.shipped.lines()).chain([("", "")]).zip(1..)
        {
            let reason = text.trim().strip_prefix(REASON).and_then(count);
            if reason.is_some() || text.is_empty() {
                if expected > 0 {
                    report(&source.path, reason_line, "a constant of this reason is gone".to_owned());
                }
                (reason_line, expected) = (line, reason.unwrap_or(0));
            }
            match constant(code) {
                Some(name) if expected == 0 => report(
                    &source.path,
                    line,
                    format!("`{name}`: add it to core's `Limits`, or write above it: {REASON}: why"),
                ),
                Some(_) => expected -= 1,
                None => {}
            }
        }
    }
}

/// The number of constants that a reason covers, from its text after [`REASON`].
fn count(reason: &str) -> Option<usize> {
    match reason.split_once(": ")?.0 {
        "" => Some(1),
        count => count.strip_prefix(" (")?.strip_suffix(" constants)")?.parse().ok(),
    }
}

/// The name of the numeric constant that this line declares.
fn constant(line: &str) -> Option<&str> {
    let (name, rest) = line.split_once("const ")?.1.split_once(':')?;
    NUMBERS.contains(&rest.split_once('=')?.0.trim()).then_some(name)
}
