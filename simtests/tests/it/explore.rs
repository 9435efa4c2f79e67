//! `etcdsim run --explore`: the same options give the same runs, and each failure can be replayed.
use crate::support::{TempDir, etcdsim, text};
use std::fs;

const SEARCH: [&str; 9] =
    ["run", "--explore", "--profile", "quick", "--jobs", "1", "--progress", "none", "--keep-going"];

#[test]
fn exploring_is_deterministic() {
    let search = || text(&etcdsim(&[&SEARCH[..], &["--seeds", "12"]].concat()).stdout);
    let last = |text: String| text.lines().last().map(str::to_owned);
    let one = search();
    assert!(one.contains("12 clean, 0 failed"), "{one}");
    assert_eq!(last(one), last(search()));
}

#[test]
fn each_failure_of_a_branch_can_be_replayed() {
    let folder = TempDir::new("explore");
    let out = folder.file("found");
    let searched = etcdsim(&[&SEARCH[..], &["--seeds", "12", "--canary", "3000", "--out", &out]].concat());
    assert_eq!(searched.status.code(), Some(1), "{}", text(&searched.stderr));
    let said = text(&searched.stdout);
    let branch = said.lines().find(|line| line.starts_with("FAIL canary") && line.contains('@'));
    let branch = branch.unwrap_or_else(|| panic!("no branch failed: {said}"));
    let token = branch.split_whitespace().find(|word| word.contains('@')).expect("the line has it");
    let replayed = etcdsim(&["replay", token, "--canary", "3000"]);
    assert_eq!(replayed.status.code(), Some(1));
    assert!(text(&replayed.stdout).contains(branch), "the replay of {token} gives another line");

    let files = fs::read_dir(format!("{out}/failures")).expect("failures are saved");
    let file = files.flatten().find(|file| file.file_name().to_string_lossy().starts_with(token));
    let file = file.expect("there is a file for this failure").path();
    let replayed = etcdsim(&["replay", file.to_str().expect("a path that is text")]);
    assert_eq!(replayed.status.code(), Some(1), "{}", text(&replayed.stdout));
}
