//! Tests of the rotation, retention and locking of recording files.
use super::{Settings, files::RecordingFiles};
use detcd_test_cluster::TempDir;
use std::{fs, time::Duration};

struct RecordingDir(TempDir);

impl RecordingDir {
    fn new(name: &str) -> RecordingDir {
        RecordingDir(TempDir::new(name))
    }

    fn settings(&self, bytes_max: u64) -> Settings {
        Settings {
            dir: self.0.path().to_owned(),
            bytes_max,
            age_max: Duration::ZERO,
            is_redacted: false,
            build: "test",
        }
    }

    fn open(&self, bytes_max: u64) -> RecordingFiles {
        RecordingFiles::open(&self.settings(bytes_max)).unwrap()
    }

    fn names(&self) -> Vec<String> {
        let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
        let mut names: Vec<String> = fs::read_dir(self.0.path()).unwrap().map(name).collect();
        names.sort();
        names
    }
}

fn name(number: usize) -> String {
    format!("{:016x}-{number:08x}.recording", 1)
}

#[test]
fn the_oldest_files_are_removed_even_across_restarts() {
    let dir = RecordingDir::new("room");
    for first in [0, 3] {
        let mut files = dir.open(1000);
        for number in first..first + 3 {
            files.start_file(&name(number)).unwrap();
            files.append(&[0; 100]).unwrap();
            files.mark_state_written();
            assert!(!files.is_rotation_due());
            files.append(&[0; 200]).unwrap();
            assert!(files.is_rotation_due(), "there are an eighth of all bytes, and more than the state has");
            files.remove_old().unwrap();
        }
        files.finish().unwrap();
    }
    assert_eq!(dir.names(), [name(3), name(4), name(5)]);
    fs::write(dir.0.path().join("notes.txt"), "of the operator").unwrap();
    dir.open(10).remove_old().unwrap();
    assert_eq!(dir.names(), ["notes.txt"]);
}

#[test]
fn two_members_cannot_share_a_recording_dir() {
    let dir = RecordingDir::new("shared");
    let files = dir.open(1000);
    let reason = RecordingFiles::open(&dir.settings(1000)).err().unwrap().to_string();
    assert!(reason.contains("each member needs one of its own"), "{reason}");
    drop(files);
    dir.open(1000);
}

#[test]
fn new_files_sort_after_existing_files() {
    let dir = RecordingDir::new("lives");
    let mut files = dir.open(1000);
    assert_eq!(files.started_ns_min(), 0);
    files.start_file(&name(5)).unwrap();
    drop(files);
    assert_eq!(dir.open(1000).started_ns_min(), 2);
}

#[test]
fn a_file_that_is_too_large_alone_is_an_error() {
    let dir = RecordingDir::new("large");
    let mut files = dir.open(1000);
    assert!(files.check_state_fits(1000).is_ok() && files.check_state_fits(1001).is_err());
    files.start_file(&name(0)).unwrap();
    files.append(&[0; 1001]).unwrap();
    let reason = files.remove_old().unwrap_err().to_string();
    assert!(reason.contains("--record-max-bytes is 1000"), "{reason}");
}
