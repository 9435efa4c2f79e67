//! Golden tests of Raft: `tests/script/raft/*.txt` hold commands and their expected output.
//!
//! Each paragraph of a script is a command, `----`, and the output; `#` starts a comment. `UPDATE=1` rewrites the
//! outputs, so the file's diff shows the change in behaviour. `cluster.rs` documents the commands.
mod cluster;
mod show;

use cluster::Cluster;
use detcd_core::SeededBugs;
use std::{fs, path::Path};

/// Runs a script and returns it with the outputs of this run.
fn run_script(script: &str, bugs: SeededBugs) -> String {
    let mut cluster = Cluster::new(bugs);
    let mut out = String::new();
    let mut lines = script.lines().peekable();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            out.push_str(line);
            out.push('\n');
            continue;
        }
        // Skip the old output, up to the next blank line.
        if lines.next_if_eq(&"----").is_some() {
            while lines.next_if(|line| !line.is_empty()).is_some() {}
        }
        let output = cluster.run_command(line);
        let output = if output.is_empty() { "ok\n".to_string() } else { output };
        out.push_str(&format!("{line}\n----\n{output}"));
    }
    out
}

#[test]
fn every_script_has_its_recorded_output() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/script/raft");
    let mut paths: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty());
    let mut mismatches = Vec::new();
    for path in paths {
        let script = fs::read_to_string(&path).unwrap();
        let actual = run_script(&script, SeededBugs::NONE);
        if actual == script {
            continue;
        }
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, actual).unwrap();
        } else {
            let at = script.lines().zip(actual.lines()).position(|(a, b)| a != b).unwrap_or_default();
            mismatches.push(format!(
                "{}:{}\n  recorded: {}\n  actual:   {}",
                path.display(),
                at + 1,
                script.lines().nth(at).unwrap_or_default(),
                actual.lines().nth(at).unwrap_or_default()
            ));
        }
    }
    assert!(mismatches.is_empty(), "UPDATE=1 records the new output\n{}", mismatches.join("\n"));
}

/// Seeded bugs that `raft_sim` finds rarely or never. Each bug must change the output of a script.
#[cfg(feature = "seeded-bugs")]
mod bugs {
    use super::{Path, SeededBugs, fs, run_script};
    use detcd_core::SeededBug;

    /// Asserts that `bug` adds `bad_line` to the output of the script `name`.
    fn assert_bug_adds_line(bug: SeededBug, name: &str, bad_line: &str) {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/script/raft");
        let script = fs::read_to_string(dir.join(name).with_extension("txt")).expect("a script of that name");
        let actual = run_script(&script, SeededBugs::only(bug));
        let count = |text: &str| text.lines().filter(|line| *line == bad_line).count();
        let first = script.lines().zip(actual.lines()).find(|(a, b)| a != b);
        assert!(count(&actual) > count(&script), "{}: {first:?}", bug.name());
    }

    #[test]
    fn commit_old_term_commits_entries_that_another_leader_may_overwrite() {
        assert_bug_adds_line(SeededBug::CommitOldTerm, "figure_8", "5: commit 2");
    }
    #[test]
    fn readindex_ctx_reuse_lets_a_deposed_leader_serve_a_read() {
        assert_bug_adds_line(SeededBug::ReadIndexCtxReuse, "read_late_answer", "1: may read ctx=2 at 1");
    }
    #[test]
    fn lost_tail_still_votes_elects_a_leader_without_committed_entries() {
        assert_bug_adds_line(SeededBug::LostTailStillVotes, "lost_tail", "2 -> 3 MsgVoteResp t2 yes");
    }
}
