//! The rules, with their tables of words, attributes and exceptions.

use super::arrows::arrows;
use super::comments::comments;
use super::documents::{index, links};
use super::limits::limits;
use super::source::{Source, find_word, is_word, lines_with, std_modules};
use super::texts::texts;
use super::{Report, Tree};

pub struct Rule {
    pub name: &'static str,
    pub summary: &'static str,
    pub check: fn(&Tree, Report),
}

pub const ALL: &[Rule] = &[
    Rule { name: "attributes", summary: "crate roots contain their required attributes", check: attributes },
    Rule {
        name: "core-words",
        summary: "no std, clock, float, async or unordered map in core",
        check: core_words,
    },
    Rule { name: "arrows", summary: "inside a crate, lower modules do not use higher ones", check: arrows },
    Rule {
        name: "driver-words",
        summary: "no runtime and no operating system in driver",
        check: driver_words,
    },
    Rule { name: "sim-words", summary: "no tokio and no tonic in the simulator", check: sim_words },
    Rule { name: "effect", summary: "runtime-tokio does not use the driver's effects", check: effect },
    Rule { name: "sockets", summary: "only `socket` and `dns` bind, connect and resolve", check: sockets },
    Rule {
        name: "platform",
        summary: "programs use Linux-only calls through crates/platform",
        check: platform,
    },
    Rule { name: "unfinished", summary: "no todo!, unimplemented!, dbg! or ignored test", check: unfinished },
    Rule { name: "dropped", summary: "every `let _ =` has a comment with the reason", check: dropped },
    Rule { name: "length", summary: "a source file has at most 600 lines", check: length },
    Rule { name: "first-line", summary: "a source file begins with `//!` documentation", check: first_line },
    Rule { name: "lints", summary: "every crate uses the workspace's lints", check: lints },
    Rule { name: "comments", summary: "comments begin with their subject and name it", check: comments },
    Rule {
        name: "index",
        summary: "the index of docs/ARCHITECTURE.md names existing functions",
        check: index,
    },
    Rule { name: "links", summary: "links in documents lead to existing files and headings", check: links },
    Rule {
        name: "guards",
        summary: "each fixed bug of the corpus names a test or a seeded bug",
        check: super::regressions::guards,
    },
    Rule {
        name: "limits",
        summary: "sizes and timers of core, driver and archive are in `Limits`, so that the simulator draws them",
        check: limits,
    },
    Rule { name: "texts", summary: "recognized texts exist: etcd's errors, log lines", check: texts },
    Rule { name: "machine", summary: "no path of a single machine, no conflict marker", check: machine },
];

/// Required lines of crate roots.
const ATTRIBUTES: &[(&str, &str)] = &[
    ("proto/src/lib.rs", "#![no_std]"),
    ("proto/src/lib.rs", "#![forbid(unsafe_code)]"),
    ("core/src/lib.rs", "#![no_std]"),
    ("core/src/lib.rs", "#![forbid(unsafe_code)]"),
    ("driver/src/lib.rs", "#![forbid(unsafe_code)]"),
    ("runtime-sim/src/lib.rs", "#![forbid(unsafe_code)]"),
];

const CORE_WORDS: &[(&str, &str)] = &[
    ("std", "core has alloc only"),
    ("HashMap", "its order differs between runs; use BTreeMap"),
    ("HashSet", "its order differs between runs; use BTreeSet"),
    ("Instant", "core gets the time as an argument"),
    ("SystemTime", "core gets the time as an argument"),
    ("async", "core is synchronous"),
    ("await", "core is synchronous"),
    ("f32", "no floats in decisions"),
    ("f64", "no floats in decisions"),
    ("unsafe", "core forbids it"),
    ("println!", "core returns a Note"),
    ("eprintln!", "core returns a Note"),
    ("tracing", "core returns a Note"),
];

/// Uses a thread-local of `std`, behind a feature that only the simulator enables.
const METER: &str = "core/src/meter.rs";

const DRIVER_WORDS: &[(&str, &str)] = &[
    ("tokio", "the driver runs on any Runtime"),
    ("tonic", "the driver handles messages, not gRPC"),
    ("madsim", "the driver runs on any Runtime"),
    ("select!", "each task awaits a single future"),
    ("select_biased!", "each task awaits a single future"),
];

const DRIVER_STD: &[&str] = &["fs", "net", "thread", "time", "env", "self"];

/// Calls that would bypass the socket options, the descriptor budget or the resolver.
const SOCKET_WORDS: &[&str] = &[
    "TcpListener::bind",
    "TcpStream::connect",
    "TcpStream::connect_timeout",
    "UnixListener",
    "UnixStream::connect",
    "TcpSocket",
    "UdpSocket",
    "socket2",
    "HttpConnector",
    "connect_lazy",
    "to_socket_addrs",
    "lookup_host",
];

const USE_PLATFORM: &str = "add a function with a fallback to crates/platform";
const USE_STD_SYNC: &str = "use `File::sync_all` or `sync_data`, which are F_FULLFSYNC on macOS";

const PLATFORM_WORDS: &[(&str, &str)] = &[
    ("target_os", USE_PLATFORM),
    ("linux", USE_PLATFORM),
    ("procfs", USE_PLATFORM),
    ("libc::fsync", USE_STD_SYNC),
    ("fs::fsync", USE_STD_SYNC),
    ("fdatasync", USE_STD_SYNC),
];

const UNFINISHED: &[&str] = &["todo!", "unimplemented!", "dbg!", "#[ignore"];

const LINES_MAX: usize = 600;

/// Exceptions: path, maximum, and reason.
const LONG_FILES: &[(&str, usize, &str)] = &[];

/// Paths that exist on a single machine only. The files of this module are not searched.
const MACHINE_PATHS: &[&str] = &["/work/", "/root/", "/home/"];

fn attributes(tree: &Tree, report: Report) {
    for (path, line) in ATTRIBUTES {
        if !tree.file(path).is_some_and(|text| text.contains(line)) {
            report(path, 0, format!("lacks `{}`", line.replace('\n', " ")));
        }
    }
}

fn core_words(tree: &Tree, report: Report) {
    for source in files(tree, "core/src/") {
        let is_allowed = |word: &str| match word {
            "std" => source.path == METER,
            // Reads use it as a generator, without a runtime or a waker. No state of the replica is a future.
            "async" | "await" => source.path.starts_with("core/src/query/"),
            _ => false,
        };
        let forbidden: Vec<_> = CORE_WORDS.iter().copied().filter(|(word, _)| !is_allowed(word)).collect();
        words(source, &source.shipped, &forbidden, report);
        for (number, line) in source.shipped.lines().enumerate() {
            if has_float_literal(line) {
                report(&source.path, number + 1, "no floats in decisions".to_owned());
            }
        }
    }
}

fn driver_words(tree: &Tree, report: Report) {
    for source in files(tree, "driver/src/") {
        words(source, &source.shipped, DRIVER_WORDS, report);
        for (line, module) in std_modules(&source.shipped) {
            if DRIVER_STD.contains(&module.as_str()) {
                report(&source.path, line, format!("`std::{module}`: the driver uses Runtime instead"));
            }
        }
    }
}

fn sim_words(tree: &Tree, report: Report) {
    let why = "the simulator replaces them with madsim";
    let simulated = [
        "runtime-sim/src/",
        "simtests/src/",
        "crates/testkit/",
        "core/properties/",
        "driver/properties/",
        "crates/archive/properties/",
        "crates/pods/properties/",
    ];
    for source in simulated.into_iter().flat_map(|directory| files(tree, directory)) {
        words(source, &source.shipped, &[("tokio", why), ("tonic", why)], report);
    }
}

fn effect(tree: &Tree, report: Report) {
    for source in files(tree, "runtime-tokio/src/") {
        for word in ["Effect", "Effects"] {
            for line in lines_with(&source.text, word) {
                report(&source.path, line, format!("`{word}`: only the driver handles effects"));
            }
        }
    }
}

fn sockets(tree: &Tree, report: Report) {
    let forbidden: Vec<_> =
        SOCKET_WORDS.iter().map(|word| (*word, "use `socket` or `dns` of runtime-tokio")).collect();
    let owners = ["runtime-tokio/src/transport/socket/", "runtime-tokio/src/transport/dns/"];
    for source in files(tree, "src/").chain(files(tree, "runtime-tokio/src/")) {
        if !owners.iter().any(|owner| source.path.starts_with(owner)) {
            words(source, &source.shipped, &forbidden, report);
        }
    }
}

fn platform(tree: &Tree, report: Report) {
    let is_shipped = |source: &&Source| {
        !["tools/", "crates/platform/", "core/"].iter().any(|dir| source.path.starts_with(dir))
    };
    for source in tree.rust.iter().filter(is_shipped) {
        words(source, &source.shipped, PLATFORM_WORDS, report);
        // `shipped` has neither tests nor the contents of strings.
        for (at, (text, code)) in source.text.lines().zip(source.shipped.lines()).enumerate() {
            if !code.trim().is_empty() && ["\"/proc", "\"/sys/"].iter().any(|path| text.contains(path)) {
                report(&source.path, at + 1, format!("a path of Linux: {USE_PLATFORM}"));
            }
        }
    }
}

fn unfinished(tree: &Tree, report: Report) {
    for source in &tree.rust {
        for word in UNFINISHED {
            for line in lines_with(&source.code, word) {
                report(&source.path, line, format!("`{word}`"));
            }
        }
    }
}

fn dropped(tree: &Tree, report: Report) {
    for source in tree.rust.iter().filter(|source| !source.is_generated()) {
        for line in lines_with(&source.code, "let _ =") {
            if !source.has_remark(line) && !source.has_remark(line - 1) {
                report(
                    &source.path,
                    line,
                    "add a comment on this or the previous line: why is the result unused?".to_owned(),
                );
            }
        }
    }
}

fn length(tree: &Tree, report: Report) {
    for source in tree.rust.iter().filter(|source| !source.is_generated() && !source.is_test()) {
        let lines = source.text.lines().count();
        let exception = LONG_FILES.iter().find(|(path, ..)| *path == source.path);
        let max = exception.map_or(LINES_MAX, |(_, max, _)| *max);
        if lines > max {
            report(&source.path, 0, format!("{lines} lines, at most {max}: split it"));
        } else if exception.is_some() && lines <= LINES_MAX {
            report(&source.path, 0, "no longer needs its exception in LONG_FILES".to_owned());
        }
    }
}

fn first_line(tree: &Tree, report: Report) {
    for source in tree.rust.iter().filter(|source| !source.is_generated() && !source.is_test()) {
        if !source.text.starts_with("//!") {
            report(&source.path, 1, "begin with `//!` and the purpose of the file".to_owned());
        }
    }
}

fn lints(tree: &Tree, report: Report) {
    for (path, text) in &tree.other {
        if path.ends_with("Cargo.toml") && !text.contains("[lints]\nworkspace = true") {
            report(path, 0, "lacks `[lints] workspace = true`".to_owned());
        }
    }
}

fn machine(tree: &Tree, report: Report) {
    let rust =
        tree.rust.iter().filter(|s| !s.path.starts_with("tools/xtask/src/tidy/")).map(|s| (&s.path, &s.text));
    for (path, text) in rust.chain(tree.other.iter().map(|(path, text)| (path, text))) {
        for (number, line) in text.lines().enumerate() {
            if let Some(found) = MACHINE_PATHS.iter().find(|found| line.contains(**found)) {
                report(path, number + 1, format!("`{found}` is a path of one machine"));
            }
            if line.starts_with("<<<<<<< ") || line.starts_with(">>>>>>> ") {
                report(path, number + 1, "conflict marker".to_owned());
            }
        }
    }
}

fn files<'a>(tree: &'a Tree, prefix: &'a str) -> impl Iterator<Item = &'a Source> {
    tree.rust.iter().filter(move |source| source.path.starts_with(prefix) && !source.is_generated())
}

fn words(source: &Source, code: &str, words: &[(&str, &str)], report: Report) {
    for (word, why) in words {
        for line in lines_with(code, word) {
            report(&source.path, line, format!("`{word}`: {why}"));
        }
    }
}

/// `1.5` and `2e3`, but neither `pair.0.1` nor `0..5` nor `1.max(2)` nor `0x1e3`.
fn has_float_literal(line: &str) -> bool {
    let chars: Vec<char> = line.chars().collect();
    let mut at = 0;
    while at < chars.len() {
        let starts =
            chars[at].is_ascii_digit() && (at == 0 || !(is_word(chars[at - 1]) || chars[at - 1] == '.'));
        if !starts {
            at += 1;
            continue;
        }
        let from = at;
        while at < chars.len() && is_word(chars[at]) {
            at += 1;
        }
        let number: String = chars[from..at].iter().collect();
        let point = chars.get(at) == Some(&'.') && chars.get(at + 1).is_some_and(char::is_ascii_digit);
        let decimal = !(number.starts_with("0x") || number.starts_with("0b") || number.starts_with("0o"));
        if point || (decimal && find_word(&number.replace(['e', 'E'], " e "), "e").is_some()) {
            return true;
        }
    }
    false
}
