//! A simulated run rarely fills a large batch or outlasts a long timer. So core, driver and archive keep sizes and timers
//! in `Limits`, of which the simulator draws small values, and every numeric constant needs a reason.

use super::source::Source;
use super::{Report, Tree};
use crate::shipped::CRATES;

/// Begins the reason for the constants up to the next empty line.
const REASON: &str = "// Not in `Limits`: ";
const NUMBERS: &[&str] = &["usize", "u64", "u32", "u16", "i64", "i32", "Span", "Duration"];

pub fn limits(tree: &Tree, report: Report) {
    let is_checked = |source: &&Source| {
        CRATES.iter().any(|name| source.path.starts_with(&format!("{name}/src/")))
            && !source.path.contains("/conformance/")
    };
    for source in tree.rust.iter().filter(is_checked) {
        let mut has_reason = false;
        for ((text, code), line) in source.text.lines().zip(source.shipped.lines()).zip(1..) {
            has_reason = text.contains(REASON) || has_reason && !text.is_empty();
            if let Some(name) = constant(code).filter(|_| !has_reason) {
                report(
                    &source.path,
                    line,
                    format!("`{name}`: add it to core's `Limits`, or write above it: {REASON}why"),
                );
            }
        }
    }
}

/// The name of the numeric constant that this line declares.
fn constant(line: &str) -> Option<&str> {
    let (name, rest) = line.split_once("const ")?.1.split_once(':')?;
    NUMBERS.contains(&rest.split_once('=')?.0.trim()).then_some(name)
}
