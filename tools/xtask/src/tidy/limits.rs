//! A simulated run rarely fills a large batch or outlasts a long timer. So core, driver and archive keep sizes and timers
//! in `Limits`, of which the simulator draws small values, and every numeric constant needs a reason.

use super::source::Source;
use super::{Report, Tree};
use crate::{reasons, shipped::CRATES};

const LIST: &str = "simtests/constants.txt";
const NUMBERS: &[&str] = &["usize", "u64", "u32", "u16", "i64", "i32", "Span", "Duration"];

pub fn limits(tree: &Tree, report: Report) {
    let is_checked = |source: &&Source| {
        CRATES.iter().any(|name| source.path.starts_with(&format!("{name}/src/")))
            && !["/conformance/", "_tests/"].iter().any(|folder| source.path.contains(folder))
    };
    for source in tree.rust.iter().filter(is_checked) {
        let constants = Vec::from_iter(
            source.shipped.lines().zip(1..).filter_map(|(line, at)| Some((constant(line)?, at))),
        );
        let listed = reasons::of_file(tree.file(LIST).unwrap_or_default(), &source.path);
        for (name, line) in constants.iter().filter(|(name, _)| listed.iter().all(|(known, _)| known != name))
        {
            report(
                &source.path,
                *line,
                format!("`{name}`: make it one of core's `Limits`, or list it in {LIST}"),
            );
        }
        for (name, _) in listed.iter().filter(|(known, _)| constants.iter().all(|(name, _)| name != known)) {
            report(&source.path, 0, format!("`{name}` is listed in {LIST}, and is not there"));
        }
    }
}

/// The name of the numeric constant that this line declares.
fn constant(line: &str) -> Option<&str> {
    let (name, rest) = line.split_once("const ")?.1.split_once(':')?;
    NUMBERS.contains(&rest.split_once('=')?.0.trim()).then_some(name)
}
