//! Texts that are recognized elsewhere: etcd's errors, by clients and other members, and log lines, by the simulator. A
//! renaming by search must not change them.

use super::{Report, Tree};

/// Below the workspace root.
const LIST: &str = "core/tests/data/errors.txt";

/// How etcd's error texts begin.
const PREFIXES: [&str; 4] = ["etcdserver: ", "auth: ", "membership: ", "mvcc: "];

/// The simulator counts the events that members log. Its table has the beginning of each line.
const EVENTS: &str = "simtests/src/check/probes/notes.rs";

pub fn texts(tree: &Tree, report: Report) {
    errors(tree, report);
    let logs = tree
        .rust
        .iter()
        .filter(|source| ["core/src/", "driver/src/"].iter().any(|crates| source.path.starts_with(crates)));
    let logs: Vec<&str> = logs.map(|source| source.text.as_str()).collect();
    for (number, line) in tree.file(EVENTS).unwrap_or_default().lines().enumerate() {
        let row = line.trim().strip_prefix("(\"").and_then(|row| row.split_once("\", \""));
        // The end can be put together when it is logged.
        let text: String =
            row.map(|(text, _)| text.split_inclusive(' ').take(3).collect()).unwrap_or_default();
        if !logs.iter().any(|log| log.contains(text.trim_end())) {
            report(EVENTS, number + 1, format!("no member logs {text:?}"));
        }
    }
}

fn errors(tree: &Tree, report: Report) {
    let list = tree.file(LIST).unwrap_or_default();
    let known: Vec<&str> =
        list.lines().filter_map(|line| line.split_once(' ')).map(|(_, text)| text.trim()).collect();
    for source in &tree.rust {
        for (number, line) in source.text.lines().enumerate() {
            let literals = PREFIXES.iter().flat_map(|prefix| {
                line.match_indices(&format!("\"{prefix}")).map(|found| found.0).collect::<Vec<_>>()
            });
            for at in literals.filter(|at| !line[..*at].ends_with('\\') && !line[..*at].contains("//")) {
                let text = line[at + 1..].split('"').next().unwrap_or_default();
                let text = text.strip_suffix("\\n").unwrap_or(text);
                // etcd's have no parameters.
                if !text.contains('{') && !PREFIXES.contains(&text) && !known.contains(&text) {
                    report(&source.path, number + 1, format!("{text:?} is not in {LIST}"));
                }
            }
        }
    }
}
