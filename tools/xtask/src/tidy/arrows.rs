//! Imports between the top-level modules of a crate, its rooms, point down. Test code may import from any room.

use super::source::{Source, find_word, first_segment, path_entries};
use super::{Report, Tree};

enum Order {
    /// Rooms, each with the rooms that it must not use. All other imports are permitted.
    Forbidden(&'static [(&'static str, &'static [&'static str])]),
    /// All rooms, the lowest layer first. A room may use only the rooms of lower layers.
    Layers(&'static [&'static [&'static str]]),
}

/// The source folders of crates, and the order of their rooms.
const CRATES: &[(&str, Order)] = &[
    ("core/src/", Order::Forbidden(CORE)),
    ("driver/src/", Order::Layers(DRIVER)),
    ("runtime-tokio/src/", Order::Layers(RUNTIME_TOKIO)),
    ("src/", Order::Layers(PROGRAMS)),
    ("simtests/src/", Order::Layers(SIMULATOR)),
];

const CORE: &[(&str, &[&str])] = &[
    ("raft", &["replica", "state", "store", "command", "query", "watch", "lease", "auth"]),
    ("store", &["replica", "raft", "state", "command", "query", "watch"]),
    ("lease", &["replica", "raft", "command", "query", "watch"]),
    ("auth", &["replica", "raft", "command", "query", "watch"]),
    ("wal", &["replica", "state", "store", "command", "query", "watch", "lease", "auth"]),
    ("command", &["replica", "raft", "watch"]),
    ("query", &["replica", "raft", "command", "watch"]),
    ("watch", &["replica", "raft", "command"]),
];

const DRIVER: &[&[&str]] = &[
    &["recorder"],
    &["runtime"],
    &["sync"],
    &["observe"],
    &["budget", "transport"],
    &["load"],
    &["storage", "watch"],
    &["peer", "startup"],
    &["node"],
    &["front"],
    &["conformance", "member"],
    &["old_names"],
];

const RUNTIME_TOKIO: &[&[&str]] = &[
    &["process"],
    &["disk", "jwt", "transport"],
    &["protocol"],
    &["peer"],
    &["runtime"],
    &["observe"],
    &["api"],
];

/// `ctl` and `server` share the top layer, so that neither uses the other.
const PROGRAMS: &[&[&str]] = &[
    &["dns", "go", "old_names", "process", "urls"],
    &["cli", "logging"],
    &["client", "config", "data_dir"],
    &["discovery", "proxy"],
    &["ctl", "server"],
];

/// The order of the data. `api_fields` is a test.
const SIMULATOR: &[&[&str]] = &[
    &["plan", "source"],
    &["world"],
    &["check"],
    &["run"],
    &["report"],
    &["recordings", "search"],
    &["api_fields", "cli", "old_names"],
];

/// The crate's root and its programs, which stand above all rooms.
const ROOTS: &[&str] = &["lib", "main", "bin"];

pub fn arrows(tree: &Tree, report: Report) {
    for (folder, order) in CRATES {
        for source in tree.rust.iter().filter(|source| !source.is_test()) {
            let Some(path) = source.path.strip_prefix(folder) else { continue };
            let module: Vec<&str> =
                path.trim_end_matches(".rs").split('/').filter(|name| *name != "mod").collect();
            let Some(room) = module.first().filter(|room| !ROOTS.contains(room)) else { continue };
            if !order.knows(room) {
                report(&source.path, 0, format!("{room} has no layer in tools/xtask/src/tidy/arrows.rs"));
                continue;
            }
            for (line, used) in used_rooms(source, module.len()) {
                let used =
                    if order.knows(used) { used } else { exporter(tree, folder, used).unwrap_or(used) };
                if used != *room && !order.permits(room, used) {
                    report(&source.path, line, format!("{room} must not use {used}"));
                }
            }
        }
    }
}

/// The room from which the crate's root re-exports `name`, or that defines the macro `name`.
fn exporter<'a>(tree: &'a Tree, src: &str, name: &str) -> Option<&'a str> {
    let root = tree.file(&format!("{src}lib.rs"))?;
    let mut exports = root.split("\npub use ").skip(1).filter_map(|rest| rest.split(';').next());
    let path = exports.find(|export| find_word(export, name).is_some()).or_else(|| {
        let definition = format!("macro_rules! {name} ");
        tree.rust.iter().find(|source| source.code.contains(&definition))?.path.strip_prefix(src)
    })?;
    Some(first_segment(path))
}

impl Order {
    fn knows(&self, room: &str) -> bool {
        match self {
            Order::Forbidden(_) => true,
            Order::Layers(layers) => layers.iter().any(|layer| layer.contains(&room)),
        }
    }

    fn permits(&self, room: &str, used: &str) -> bool {
        match self {
            Order::Forbidden(rooms) => {
                !rooms.iter().any(|(name, higher)| *name == room && higher.contains(&used))
            }
            Order::Layers(layers) => {
                layers.iter().take_while(|layer| !layer.contains(&room)).any(|layer| layer.contains(&used))
            }
        }
    }
}

/// The names in the crate's root that a file uses, with their lines. `depth`: the number of modules in the file's path.
fn used_rooms(source: &Source, depth: usize) -> Vec<(usize, &str)> {
    let code = source.shipped.as_str();
    let mut used = Vec::new();
    for start in ["crate::", "super::"] {
        let mut from = 0;
        while let Some(at) = find_word(&code[from..], start).map(|at| from + at) {
            from = at + start.len();
            let before = &code[..at];
            let depth = if start == "crate::" { 0 } else { depth + open_modules(before) - 1 };
            let line = before.matches('\n').count() + 1;
            used.extend(names_in_root(&code[from..], depth).into_iter().map(|name| (line, name)));
        }
    }
    used
}

/// The names in the crate's root that the paths at the start of `code` lead to, from a module `depth` levels below it.
fn names_in_root(code: &str, depth: usize) -> Vec<&str> {
    let mut names = Vec::new();
    for path in path_entries(code) {
        match path.strip_prefix("super::") {
            Some(rest) => names.extend(names_in_root(rest, depth.saturating_sub(1))),
            None if depth == 0 => names.push(first_segment(path)),
            None => {}
        }
    }
    names
}

/// The number of inline modules, `mod name {`, that are open at the end of `code`.
fn open_modules(code: &str) -> usize {
    let mut blocks = Vec::new();
    for (at, brace) in code.match_indices(['{', '}']) {
        if brace == "{" {
            blocks.push(code[..at].split_whitespace().nth_back(1) == Some("mod"));
        } else {
            blocks.pop();
        }
    }
    blocks.into_iter().filter(|is_module| *is_module).count()
}
