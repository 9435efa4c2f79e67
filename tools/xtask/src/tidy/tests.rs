//! Each rule reports code that breaks it and accepts similar code that does not.

use super::rules::ALL;
use super::source::{Source, std_modules};
use super::{Fault, Tree, faults};

/// Expects `rule` to report exactly these lines.
#[track_caller]
fn check(rule: &str, path: &str, text: &str, expected: &[usize]) {
    assert!(ALL.iter().any(|r| r.name == rule), "no rule is called {rule}");
    let tree = if path.ends_with(".rs") {
        Tree { rust: vec![Source::new(path, text)], other: vec![], names: vec![] }
    } else {
        Tree { rust: vec![], other: vec![(path.to_owned(), text.to_owned())], names: vec![] }
    };
    let mut lines: Vec<usize> = found(&tree, rule).iter().map(|fault| fault.line).collect();
    lines.sort_unstable();
    lines.dedup();
    assert_eq!(lines, expected, "{rule} on {path}:\n{text}");
}

fn found(tree: &Tree, rule: &str) -> Vec<Fault> {
    faults(tree).into_iter().filter(|fault| fault.rule == rule).collect()
}

#[test]
fn forbidden_imports_in_core_are_found() {
    for line in [
        "use std::vec::Vec;",
        "extern crate std;",
        "use hashbrown::HashMap;",
        "fn now() -> Instant {}",
        "async fn run() {}",
        "let share: f64 = x;",
        "let share = 0.5;",
        "let many = 1e9;",
        "println!(\"x\");",
        "use tracing::info;",
        "unsafe { x() }",
    ] {
        check("core-words", "core/src/raft/log.rs", &format!("//! m\n{line}\n"), &[2]);
    }
}

#[test]
fn sockets_are_opened_in_one_module() {
    let text =
        "//! m\nfn f() { TcpStream::connect(a); }\nfn g() { a.to_socket_addrs(); }\nfn h(s: TcpStream) {}\n";
    check("sockets", "src/proxy/gateway.rs", text, &[2, 3]);
    check("sockets", "runtime-tokio/src/peer/client.rs", text, &[2, 3]);
    check("sockets", "runtime-tokio/src/transport/socket/dial.rs", text, &[]);
    check("sockets", "runtime-tokio/src/peer/tests.rs", text, &[]);
}

#[test]
fn comments_and_literals_in_core_are_not_checked() {
    for line in [
        "use core::fmt;",
        "// std::time is not here",
        "/* async /* f64 */ Instant */",
        "const TEXT: &str = \"std:: HashMap 1.5\";",
        "const RAW: &str = r#\"f64 \" std\"#;",
        "let x = pair.0.1 + 0x1e3 + 1.max(2);",
        "for i in 0..5 {}",
        "let standard = my_std + InstantLike;",
        "fn f<'a>(x: &'a str) -> char { 'x' }",
    ] {
        check("core-words", "core/src/raft/log.rs", &format!("//! m\n{line}\n"), &[]);
    }
}

#[test]
fn tests_in_core_may_use_std() {
    let text = "//! m\nfn a() {}\n#[cfg(test)]\nmod tests {\n    use std::fmt;\n    fn x() { 1.5; }\n}\nuse std::io;\n";
    check("core-words", "core/src/raft/log.rs", text, &[8]);
    check("core-words", "core/src/raft/log/tests.rs", "//! m\nuse std::fmt;\n", &[]);
    check("core-words", "core/src/raft/tests/log.rs", "//! m\nuse std::fmt;\n", &[]);
    check("core-words", "core/src/a.rs", "#[cfg(test)]\nmod tests;\nuse std::io;\n", &[3]);
    check("core-words", "core/src/a.rs", "#[cfg(test)]\n#[path = \"x.rs\"]\nmod t;\nuse std::io;\n", &[4]);
}

#[test]
fn the_driver_uses_no_runtime_and_no_system_calls() {
    let path = "driver/src/node/mod.rs";
    check("driver-words", path, "use tokio::spawn;", &[1]);
    check("driver-words", path, "tonic::Status::ok()", &[1]);
    check("driver-words", path, "futures::select! {}", &[1]);
    check("driver-words", path, "\nuse std::fs;\n", &[2]);
    check("driver-words", path, "let x = std::env::var(name);", &[1]);
    check("driver-words", path, "use std::{collections::BTreeMap, time::Duration};", &[1]);
    check("driver-words", path, "use std::{\n    fmt,\n    net,\n};", &[1]);
    check("driver-words", path, "use std::{self as s};", &[1]);
    check("driver-words", path, "use std::{collections::{self, BTreeMap}, sync::Arc};\n// tokio\n", &[]);
    check("driver-words", path, "use std::sync::Arc; let select = 1; let env = 2;", &[]);
}

#[test]
fn use_groups_are_split() {
    let names: Vec<String> = std_modules("use std::{io::{self, Read}, fs, env::var as v}; std::mem::take(x)")
        .into_iter()
        .map(|(_, name)| name)
        .collect();
    assert_eq!(names, ["io", "fs", "env", "mem"]);
}

#[test]
fn the_simulator_does_not_use_tokio() {
    check("sim-words", "runtime-sim/src/net.rs", "use tokio::net;", &[1]);
    check("sim-words", "simtests/src/lib.rs", "use tonic::Status;", &[1]);
    check("sim-words", "simtests/src/lib.rs", "use madsim::task;", &[]);
}

#[test]
fn runtime_tokio_does_not_use_effects() {
    check("effect", "runtime-tokio/src/disk/mod.rs", "match effect { Effect::Persist => {} }", &[1]);
    check("effect", "runtime-tokio/src/disk/mod.rs", "// carries out Effects\n", &[1]);
    check("effect", "runtime-tokio/src/disk/mod.rs", "// SideEffect, effect\n", &[]);
    check("effect", "driver/src/perform.rs", "match effect { Effect::Persist => {} }", &[]);
}

#[test]
fn higher_modules_of_core_are_not_used_by_lower_ones() {
    check("arrows", "core/src/raft/leader.rs", "use crate::store::Tree;", &[1]);
    check("arrows", "core/src/store.rs", "use crate::raft::Entry;", &[1]);
    check("arrows", "core/src/watch/hub.rs", "crate::replica::Replica", &[1]);
    check("arrows", "core/src/replica/boot.rs", "use crate::raft::Raft;", &[]);
    check("arrows", "core/src/raft/leader.rs", "use crate::stored::Tree;", &[]);
    check("arrows", "core/src/raft/leader.rs", "use crate::{limits, store::Tree};", &[1]);
}

#[test]
fn a_room_uses_only_lower_layers() {
    check("arrows", "src/server/run.rs", "use crate::config::Settings;\nuse crate::server::listen;", &[]);
    check("arrows", "src/server/run.rs", "\nlet text = crate::ctl::print::draw(rows);", &[2]);
    check("arrows", "src/logging.rs", "use crate::config::Values;", &[1]);
    check("arrows", "src/logging.rs", "#[cfg(test)]\nuse crate::config::Values;", &[]);
    check("arrows", "src/lib.rs", "pub use crate::ctl::etcdctl;", &[]);
}

#[test]
fn a_reexport_belongs_to_its_room() {
    let rust = vec![
        Source::new("driver/src/lib.rs", "\npub use node::{Loads, Node};\npub use runtime::Disk;"),
        Source::new("driver/src/storage/image.rs", "use crate::{Disk, Node};"),
    ];
    let faults = found(&Tree { rust, other: vec![], names: vec![] }, "arrows");
    assert_eq!(Vec::from_iter(faults.iter().map(|fault| &fault.text)), ["storage must not use node"]);
}

#[test]
fn a_room_without_a_layer_is_found() {
    check("arrows", "src/attic/mod.rs", "//! m\n", &[0]);
    check("arrows", "src/server/run.rs", "use crate::attic::Box;", &[1]);
    check("arrows", "src/server/run.rs", "use crate::*;", &[1]);
}

#[test]
fn rooms_are_found_in_groups_and_behind_super() {
    let path = "src/client/dial.rs";
    check("arrows", path, "use crate::{\n    cli::{Exit, write_out},\n    ctl::print,\n};", &[1]);
    check("arrows", path, "use crate::{cli::{ctl, server}, go,};", &[]);
    check("arrows", path, "use super::{ctl, link::Link};\npub(super) fn ctl() {}", &[]);
    check("arrows", path, "use super::super::ctl;", &[1]);
    check("arrows", path, "use super::{link, super::{go, ctl}};", &[1]);
    check("arrows", "src/client/mod.rs", "use super::ctl;", &[1]);
    check("arrows", "src/logging.rs", "mod inner {\n    use super::ctl;\n}\nuse super::ctl;", &[4]);
}

#[test]
fn linux_outside_the_platform_crate_is_found() {
    let code = "read(\"/proc/self/status\");\nuse std::os::linux::net;\nlibc::fsync(fd);\nfile.sync_all();";
    check("platform", "src/run.rs", code, &[1, 2, 3]);
    check("platform", "crates/platform/src/linux/files.rs", code, &[]);
    check("platform", "tests/it/memory.rs", code, &[]);
}

#[test]
fn unfinished_work_is_found() {
    check("unfinished", "src/run.rs", "fn a() { todo!() }", &[1]);
    check("unfinished", "src/run.rs", "unimplemented!(\"x\")", &[1]);
    check("unfinished", "src/run.rs", "dbg!(x);", &[1]);
    check("unfinished", "core/tests/a.rs", "#[test]\n#[ignore = \"slow\"]\nfn a() {}", &[2]);
    check("unfinished", "src/run.rs", "// todo!() is not allowed\nlet x = \"todo!\";", &[]);
}

#[test]
fn a_dropped_result_needs_a_reason() {
    let path = "driver/src/node/mod.rs";
    check("dropped", path, "//! m\nlet _ = send();\n", &[2]);
    check("dropped", path, "//! m\n\nlet _ = send(\"// no\");\n", &[3]);
    check("dropped", path, "//! m\n/// Doc.\nlet _ = send();\n", &[3]);
    check("dropped", path, "//! m\n// the receiver is gone\nlet _ = send();\n", &[]);
    check("dropped", path, "//! m\nlet _ = send(); // the receiver is gone\n", &[]);
    check("dropped", path, "//! m\n\nlet _guard = lock();\n", &[]);
    check("dropped", "proto/src/generated/a.rs", "let _ = send();\n", &[]);
}

#[test]
fn long_files_are_found() {
    let long = "//! m\n".repeat(601);
    check("length", "core/src/a.rs", &long, &[0]);
    check("length", "core/src/a.rs", &"//! m\n".repeat(600), &[]);
    check("length", "core/src/a/tests.rs", &long, &[]);
    check("length", "proto/src/generated/a.rs", &long, &[]);
}

#[test]
fn a_file_begins_with_documentation() {
    check("first-line", "core/src/a.rs", "use core::fmt;\n", &[1]);
    check("first-line", "core/src/a.rs", "//! Why.\n", &[]);
    check("first-line", "core/src/a/tests.rs", "use super::*;\n", &[]);
}

#[test]
fn every_crate_uses_the_lints() {
    check("lints", "core/Cargo.toml", "[package]\n", &[0]);
    check("lints", "core/Cargo.toml", "[package]\n\n[lints]\nworkspace = true\n", &[]);
}

#[test]
fn paths_of_a_single_machine_are_found() {
    check("machine", "README.md", "see\n/work/x\n", &[2]);
    check("machine", ".ci/run", "cd /home/me\n", &[1]);
    check("machine", "README.md", "<<<<<<< HEAD\n", &[1]);
    check("machine", "README.md", "homework/x, /var/lib/etcd\n", &[]);
}

#[test]
fn crate_roots_need_their_attributes() {
    let good = "//! m\n#![no_std]\n#![forbid(unsafe_code)]\n";
    let missing = |text: &str| {
        let tree = Tree { rust: vec![Source::new("core/src/lib.rs", text)], other: vec![], names: vec![] };
        found(&tree, "attributes").into_iter().filter(|fault| fault.path == "core/src/lib.rs").count()
    };
    assert_eq!(missing(good), 0);
    assert_eq!(missing("//! m\n#![no_std]\n"), 1);
    assert_eq!(missing("//! m\n"), 2);
}

#[test]
fn comments_begin_with_their_subject() {
    let path = "src/run.rs";
    check("comments", path, "//! What it does.\n", &[1]);
    check("comments", path, "/// The port. Who listens\n/// there: Whoever came first.\n", &[1, 2]);
    check("comments", path, "/// The port.\n/// What listens there.\n", &[2]);
    check("comments", path, "let a = 1; // What is left.\n", &[1]);
    check("comments", path, "/* The port.\n * What listens there. */\n", &[2]);
    check("comments", path, "/// The member\n/// What remains.\n", &[]);
    check("comments", path, "/// The port\n// What remains.\n/// What listens\n", &[2, 3]);
    check("comments", path, "/// The port, and what listens there.\n/// Whole. `What` is a word.\n", &[]);
    check("comments", path, "let a = \"// What is left\";\n", &[]);
}

#[test]
fn comments_name_their_subject() {
    let path = "src/run.rs";
    check("comments", path, "/// Read by nobody.\n\n// It is\n// Somebody's port.\n", &[1, 4]);
    check("comments", path, "/// As contract-raft 5 says.\n", &[1]);
    check("comments", path, "/// The user `nobody`. Body, contract, anywhere.\n", &[]);
    check("comments", "proto/src/generated/a.rs", "/// Read by nobody.\n", &[]);
}

#[test]
fn a_constant_that_bounds_something_is_found() {
    for bound in
        ["pub const INBOX_MAX: usize = 9;", "const BATCH: u64 = 9;", "    const HASH_STEP: usize = 2;"]
    {
        check("limits", "driver/src/member/event_loop.rs", &format!("//! m\n{bound}\n"), &[2]);
        check("limits", "src/run.rs", &format!("//! m\n{bound}\n"), &[]);
    }
    check("limits", "core/src/json.rs", "let batch: usize = 1;\nconst PAUSE: Span = Span::secs(1);", &[2]);
    for (count, faults) in [("", &[3, 5][..]), (" (2 constants)", &[5]), (" (3 constants)", &[1, 5])] {
        let constants = "const A: u32 = 1;\nconst B: u32 = 2;\n\nconst C: u32 = 3;";
        check("limits", "core/src/a.rs", &format!("// Not in `Limits`{count}: units.\n{constants}"), faults);
    }
    check("limits", "core/src/a.rs", "// Not in `Limits`: \nconst A: u32 = 1;", &[2]);
}

#[test]
fn a_fixed_bug_needs_a_guard_that_exists() {
    let list =
        "# A bug.\n# Guard: kept\n1\n# A bug.\n# Guard: gone\n2\n# False alarm: a checker.\n3\n# A bug.\n4";
    let other = vec![("simtests/regressions/a.txt".to_owned(), list.to_owned())];
    let tree = Tree { rust: vec![Source::new("core/src/a.rs", "fn kept() {}")], other, names: vec![] };
    assert_eq!(Vec::from_iter(found(&tree, "guards").iter().map(|fault| fault.line)), [4, 9]);
}

#[test]
fn an_error_text_that_etcd_does_not_have_is_found() {
    let list =
        ("core/tests/data/errors.txt".to_owned(), "NotFound  etcdserver: member not found\n".to_owned());
    let lines = [
        "//! m",
        "const GOOD: &str = \"etcdserver: member not found\";",
        "const BAD: &str = \"etcdserver: member not find_new\";",
        "let rest = text.strip_prefix(\"etcdserver: \");",
    ];
    let tree =
        Tree { rust: vec![Source::new("src/a.rs", lines.join("\n"))], other: vec![list], names: vec![] };
    assert_eq!(found(&tree, "texts").iter().map(|fault| fault.line).collect::<Vec<_>>(), [3]);
}

#[test]
fn an_event_that_no_member_logs_is_found() {
    let table = "//! m\n    (\"became leader\", \"seen: a\"),\n    (\"became king\", \"seen: b\"),\n";
    let rust = vec![
        Source::new("simtests/src/check/probes/notes.rs", table),
        Source::new("core/src/note.rs", "//! m\nconst LINE: &str = \"became leader term=\";"),
    ];
    let tree = Tree { rust, other: vec![], names: vec![] };
    assert_eq!(found(&tree, "texts").iter().map(|fault| fault.line).collect::<Vec<_>>(), [3]);
}
