//! `etcdutl salvage` on the WAL of a killed member: its report and its exit code.
use crate::support::{TempDir, etcdutl, started, stdout_of, texts};
use std::{fs, path::PathBuf};

const BLOCK: usize = 4096;
const KEYS: usize = 60;
const SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";

/// The data directory of a member that took `keys` puts, and its WAL up to the end of the last block in use.
fn killed(folder: &TempDir, keys: usize) -> (PathBuf, Vec<u8>) {
    let mut member = started(folder, &[]);
    for key in 0..keys {
        let put = format!(r#"{{"key":"{key:04}","value":"{}"}}"#, "dnZ2".repeat(130));
        assert_eq!(member.http_post("/v3/kv/put", &put).0, 200);
    }
    stdout_of(member.etcdctl(&["get", "k"]));
    member.kill();
    let directory = PathBuf::from(member.setting("data-dir"));
    fs::remove_file(directory.join("member/snap/db")).unwrap();
    let mut wal = fs::read(directory.join(SEGMENT)).unwrap();
    wal.resize((wal.iter().rposition(|byte| *byte != 0).unwrap() + 16).next_multiple_of(BLOCK), 0);
    (directory, wal)
}

#[test]
fn the_report_and_the_exit_code_tell_loss_from_no_loss() {
    let (folder, other) = (TempDir::new("salvage"), TempDir::new("salvage-other"));
    let ((directory, wal), (_, foreign)) = (killed(&folder, KEYS), killed(&other, 2 * KEYS));
    let saved = folder.path().join("saved.db");
    let salvage = |wal: &[u8], flags: &[&str], code, lines: &[&str]| {
        fs::write(directory.join(SEGMENT), wal).unwrap();
        let words = ["salvage", "--data-dir", directory.to_str().unwrap(), saved.to_str().unwrap()];
        let (found, text, errors) = texts(etcdutl(&[&words, flags].concat()));
        assert!(
            found == Some(code) && lines.iter().all(|line| text.contains(line)),
            "{found:?} {text} {errors}"
        );
        text
    };
    let (all, end) = (&*format!(": {KEYS} keys"), "The log was read to its end");
    let late_block = &foreign[foreign.len() - 3 * BLOCK..][..BLOCK];
    salvage(&wal, &[], 0, &[all, "Kept: log indices 1 to ", end]);
    salvage(&[&wal, &wal[BLOCK..2 * BLOCK]].concat(), &[], 0, &[all, "Ignored: stale records", end]);
    salvage(&[&wal, late_block].concat(), &[], 0, &[all, "Ignored: records of another member", end]);

    let with = |at: usize, block: &[u8]| [&wal[..at], block, &wal[at + BLOCK..]].concat();
    let lost = "Lost: the changes of log indices ";
    let holed = with(2 * BLOCK, &[0; BLOCK]);
    salvage(&holed, &[], 7, &["Damaged: wal: ", lost, "--bump-revision", end]);
    salvage(&holed, &["--until-lost"], 7, &["Left out by --until-lost", lost, "Later changes are lost"]);
    let text = salvage(&with(wal.len() - BLOCK, late_block), &[], 7, &["Later changes are lost"]);
    assert!(!text.contains(end), "{text}");
    // The only header is another cluster's.
    let text = salvage(&with(0, &foreign[..BLOCK]), &[], 7, &["Lost: the changes of log indices 1 to "]);
    assert!(!text.contains("Kept: log indices 1 to"), "{text}");
}

#[test]
fn a_rejected_backend_is_the_last_resort() {
    let folders = ["salvage-own", "salvage-rejected"].map(TempDir::new);
    let [own, other] = [(&folders[0], 3), (&folders[1], 9)].map(|(folder, keys)| {
        let mut member = started(folder, &[]);
        (0..keys).for_each(|key| drop(stdout_of(member.etcdctl(&["put", &key.to_string(), "v"]))));
        member.terminate();
        PathBuf::from(member.setting("data-dir"))
    });
    let (backend, broken) = (own.join("member/snap/db"), own.join("member/snap/db.broken"));
    let saved = folders[0].path().join("saved.db");
    let salvage = || {
        let (_, text, errors) =
            texts(etcdutl(&["salvage", "--data-dir", own.to_str().unwrap(), saved.to_str().unwrap()]));
        assert!(text.contains(": 3 keys"), "{text} {errors}");
        errors.contains("using a rejected checkpoint")
    };
    fs::copy(other.join("member/snap/db"), &broken).unwrap();
    assert!(!salvage(), "a higher index does not make it the member's history");
    fs::rename(backend, broken).unwrap();
    assert!(salvage());
}
