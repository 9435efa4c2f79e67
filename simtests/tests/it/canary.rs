//! A violation that is reported on purpose fails the run, and the printed command reproduces it exactly.

use crate::support::{TempDir, etcdsim, text};
use detcd_simtests::report::Failure;
use std::fs;

#[test]
fn the_command_of_a_failure_reproduces_it() {
    for jobs in ["1", "2"] {
        let folder = TempDir::new(&format!("canary-{jobs}"));
        let out = folder.file("out");
        let run = ["run", "--seeds", "20..24", "--jobs", jobs, "--keep-going", "--progress", "none"];
        let output = etcdsim(&[&run[..], &["--canary", "100", "--out", &out]].concat());
        assert_eq!(output.status.code(), Some(1), "{}", text(&output.stdout));
        let printed = text(&output.stdout);
        let lines: Vec<&str> = printed.lines().filter(|line| line.starts_with("FAIL canary")).collect();
        assert_eq!(lines.len(), 4, "every seed fails: {printed}");
        for line in lines {
            let event = line.split(" event=").nth(1).unwrap().split(' ').next().unwrap();
            assert!(event.parse::<u64>().unwrap() >= 100, "{line}");
            let command = line.split("replay: cargo etcdsim ").nth(1).expect("a command to be pasted");
            let replay = etcdsim(&command.split(' ').collect::<Vec<_>>());
            assert_eq!(replay.status.code(), Some(1), "{command}");
            let said = text(&replay.stdout);
            assert!(said.lines().any(|again| again == line), "another failure than\n{line}\n{said}");

            let token = command.split(' ').nth(1).unwrap();
            let mut files =
                fs::read_dir(folder.file("out/failures")).unwrap().map(|file| file.unwrap().path());
            let file =
                files.find(|file| file.file_name().unwrap().to_str().unwrap().starts_with(token)).unwrap();
            let saved: Failure = serde_json::from_str(&fs::read_to_string(file).unwrap()).unwrap();
            assert_eq!(saved.event.to_string(), event);
            assert_eq!(said.lines().last(), Some(format!("transcript {}", saved.digest).as_str()));
        }
    }
}

#[test]
fn the_same_seeds_are_clean_without_the_canary() {
    let output = etcdsim(&["run", "--seeds", "20..24", "--progress", "none"]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stdout));
}
