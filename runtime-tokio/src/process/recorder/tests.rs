//! Tests of the rotation, retention and locking of recording files.
use super::{Settings, files::Files};
use detcd_test_cluster::TempDir;
use std::{fs, time::Duration};

struct RecordingDir(TempDir);

impl RecordingDir {
    fn new(name: &str) -> RecordingDir {
        RecordingDir(TempDir::new(name))
    }

    fn settings(&self, bytes_max: u64) -> Settings {
        Settings {
            folder: self.0.path().to_owned(),
            bytes_max,
            age_max: Duration::ZERO,
            hides_values: false,
            build: "test",
        }
    }

    fn open(&self, bytes_max: u64) -> Files {
        Files::open(&self.settings(bytes_max)).unwrap()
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
fn the_oldest_files_make_room_also_those_of_earlier_starts() {
    let folder = RecordingDir::new("room");
    for first in [0, 3] {
        let mut files = folder.open(1000);
        for number in first..first + 3 {
            files.begin(&name(number)).unwrap();
            files.append(&[0; 100]).unwrap();
            files.state_written();
            assert!(!files.wants_group());
            files.append(&[0; 200]).unwrap();
            assert!(files.wants_group(), "there are an eighth of all bytes, and more than the state has");
            files.remove_old().unwrap();
        }
        files.finish().unwrap();
    }
    assert_eq!(folder.names(), [name(3), name(4), name(5)]);
    fs::write(folder.0.path().join("notes.txt"), "of the operator").unwrap();
    folder.open(10).remove_old().unwrap();
    assert_eq!(folder.names(), ["notes.txt"]);
}

#[test]
fn each_member_needs_a_folder_of_its_own() {
    let folder = RecordingDir::new("shared");
    let files = folder.open(1000);
    let why = Files::open(&folder.settings(1000)).err().unwrap().to_string();
    assert!(why.contains("each member needs one of its own"), "{why}");
    drop(files);
    folder.open(1000);
}

#[test]
fn a_start_comes_after_those_in_the_folder() {
    let folder = RecordingDir::new("lives");
    let mut files = folder.open(1000);
    assert_eq!(files.started_ns_min(), 0);
    files.begin(&name(5)).unwrap();
    drop(files);
    assert_eq!(folder.open(1000).started_ns_min(), 2);
}

#[test]
fn a_file_that_is_too_large_alone_is_an_error() {
    let folder = RecordingDir::new("large");
    let mut files = folder.open(1000);
    assert!(files.require_room(1000).is_ok() && files.require_room(1001).is_err());
    files.begin(&name(0)).unwrap();
    files.append(&[0; 1001]).unwrap();
    let why = files.remove_old().unwrap_err().to_string();
    assert!(why.contains("--record-max-bytes is 1000"), "{why}");
}
