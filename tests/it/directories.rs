//! Starts on data directories of a real etcd.
use crate::support::{Member, TempDir, alone, error_of, etcdutl, hash_kv, json, started, stdout_of};
use detcd_core::{
    SeededBugs,
    wal::{Reader, SegmentName, Writer},
};
use detcd_proto::etcdserverpb::Request;
use prost::Message as _;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The state of a real member when it stopped.
pub struct Expected {
    id: String,
    cluster: String,
    hash: (u64, u64, i64),
}

const VERSIONS: [&str; 4] = ["3.4.23", "3.5.1", "3.7.1", "3.7.1-snapcount20"];

pub fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("core/tests/data")
}

/// Creates the data directory of a real member of this version.
pub fn lay_out(version: &str, to: &Path) -> Expected {
    let data = fixtures();
    let (snaps, wals) = (to.join("member/snap"), to.join("member/wal"));
    fs::create_dir_all(&snaps).unwrap();
    fs::create_dir_all(&wals).unwrap();
    fs::copy(data.join(format!("bolt/{version}.db")), snaps.join("db")).unwrap();
    fs::copy(data.join(format!("wal/{version}.wal")), wals.join("0000000000000000-0000000000000000.wal"))
        .unwrap();
    if version == "3.7.1-snapcount20" {
        let small = "0000000000000002-000000000000003f.snap";
        fs::copy(data.join("bolt/3.7.1-snapcount20.snap"), snaps.join(small)).unwrap();
    }
    let table = fs::read_to_string(data.join("wal/expected.txt")).unwrap();
    let line = table.lines().find(|line| line.split(' ').next() == Some(version)).unwrap();
    let [_, id, cluster, .., revision, bound, hash] = &line.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{line}")
    };
    Expected {
        id: id.to_string(),
        cluster: cluster.to_string(),
        hash: (hash.parse().unwrap(), revision.parse().unwrap(), bound.parse().unwrap()),
    }
}

/// Copies the files of a fixture.
pub fn lay_out_files(from: &Path, to: &Path) {
    for (name, bytes) in files_below(from) {
        let path = to.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

/// The contents of all files below a folder, following symbolic links.
fn files_below(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(&next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                found.insert(path.strip_prefix(folder).unwrap().to_path_buf(), fs::read(&path).unwrap());
            }
        }
    }
    found
}

fn check(member: &Member, expected: &Expected) {
    assert_eq!(hash_kv(member), expected.hash);
    let members = json(&stdout_of(member.etcdctl(&["member", "list", "-w", "json"])));
    assert_eq!(members["members"][0]["ID"].to_string(), expected.id);
    assert_eq!(members["header"]["cluster_id"].to_string(), expected.cluster);
    assert_eq!(stdout_of(member.etcdctl(&["user", "list"])), "alice\nroot\n");
    let leases = stdout_of(member.etcdctl(&["lease", "list"]));
    let output =
        stdout_of(member.etcdctl(&["lease", "timetolive", "--keys", leases.lines().last().unwrap()]));
    assert!(output.contains("attached keys([/leased/a /leased/b])"), "{output}");
}

#[test]
fn a_start_imports_the_directory_of_etcd_once() {
    for version in VERSIONS {
        let folder = TempDir::new(&format!("in-place-{version}"));
        let mut member = alone(&folder);
        let dir = PathBuf::from(member.setting("data-dir"));
        let expected = lay_out(version, &dir);
        let before = files_below(&dir.join("member"));
        for _ in 0..2 {
            member.start_healthy();
            check(&member, &expected);
            member.terminate();
            assert_eq!(files_below(&dir.join("before-import/member")), before, "{version}: etcd can go on");
            assert!(!dir.join("before-import.2").exists() && !dir.join("import.tmp").exists());
            assert_eq!(member.files("member/snap").iter().filter(|name| *name == "db").count(), 1);
        }
        assert_eq!(member.log_text().matches("importing etcd data").count(), 1, "{version}");
        assert!(
            member.log_text().contains("before-import"),
            "the log names the folder with the original files"
        );
        // `etcdutl import` also accepts detcd's own directories.
        let copy = folder.path().join("copy");
        let copy = copy.to_str().unwrap();
        stdout_of(etcdutl(&["import", "--from-data-dir", dir.to_str().unwrap(), "--data-dir", copy]));
        member.set("data-dir", copy);
        member.start_healthy();
        check(&member, &expected);
    }
}

/// A lagging peer would get that entry from the WAL, although the backend and a snapshot are past it.
#[test]
fn an_old_write_of_the_v2_api_keeps_the_wal_from_being_used_in_place() {
    const SEGMENT: &str = "0000000000000000-0000000000000000.wal";
    for has_v2_write in [false, true] {
        let folder = TempDir::new("old-v2-write");
        let mut member = alone(&folder);
        let dir = PathBuf::from(member.setting("data-dir"));
        let (expected, path) = (lay_out("3.7.1-snapcount20", &dir), dir.join("member/wal").join(SEGMENT));
        let (mut reader, bytes) = (Reader::new(SeededBugs::NONE), fs::read(&path).unwrap().into());
        reader.read_segment_zero_copy(SegmentName::parse(SEGMENT).unwrap(), &bytes, true).unwrap();
        let mut wal = reader.finish().unwrap();
        let write = Request { id: 1, method: "PUT".into(), path: "/1/key".into(), ..Request::default() };
        wal.entries[1].data = has_v2_write.then(|| write.encode_to_vec().into());
        let mut writer = Writer::create(&wal.metadata, u64::MAX);
        writer.save(&wal.entries, Some(&wal.hard_state));
        wal.snapshots[1..].iter().for_each(|mark| writer.mark_checkpoint(mark));
        fs::write(path, writer.take_write().unwrap().1).unwrap();
        // With this file, a start keeps no copy for the way back.
        fs::write(dir.join("member/incarnations"), "").unwrap();
        member.start_healthy();
        check(&member, &expected);
        assert_eq!(member.log_text().contains("importing etcd data"), has_v2_write);
    }
}

/// The log of this member starts in the middle, so only the backend contains the users.
#[test]
fn a_member_with_a_purged_log_keeps_everything() {
    for version in ["3.4.23", "3.5.1"] {
        let folder = TempDir::new(&format!("purged-{version}"));
        let mut member = alone(&folder);
        let dir = PathBuf::from(member.setting("data-dir"));
        let data = fixtures().join("purged").join(version);
        lay_out_files(&data, &dir.join("member"));
        for _ in 0..2 {
            member.start_healthy();
            let (_, why) = error_of(member.etcdctl(&["get", "k2"]));
            assert_eq!(why, "Error: etcdserver: user name is empty", "{version}: authentication stays on");
            // Checking a password is slow on a busy machine.
            let timeout = "--command-timeout=60s";
            let get = |user: &str, key: &str| member.etcdctl(&["get", key, "--user", user, timeout]);
            assert_eq!(stdout_of(get("alice:secret", "k1")), "k1\nvalue 41\n");
            assert_eq!(error_of(get("alice:secret", "k2")).1, "Error: etcdserver: permission denied");
            let words = ["endpoint", "hashkv", "-w", "json", "--user", "root:pw", timeout];
            let hash = &json(&stdout_of(member.etcdctl(&words)))[0]["HashKV"];
            let hash = (hash["hash"].as_u64(), hash["compact_revision"].as_i64());
            assert_eq!(hash, (Some(1_616_244_992), Some(134)), "{version}");
            member.terminate();
        }
        assert_eq!(files_below(&dir.join("before-import/member")), files_below(&data));
    }
}

/// All states that a crash can leave behind.
#[test]
fn an_interrupted_import_is_completed_or_repeated() {
    type Crash = fn(&Path);
    let crashes: [(&str, Crash); 5] = [
        ("while the new folder was written", |dir| {
            fs::create_dir_all(dir.join("import.tmp/member/snap")).unwrap();
            fs::write(dir.join("import.tmp/member/importing"), "").unwrap();
            fs::write(dir.join("import.tmp/member/snap/db.tmp"), "half").unwrap();
        }),
        ("before anything was in it", |dir| fs::create_dir_all(dir.join("import.tmp/member")).unwrap()),
        ("after the folders had changed places", |dir| {
            import(dir);
            fs::rename(dir.join("before-import"), dir.join("import.tmp")).unwrap();
            fs::write(dir.join("member/importing"), "").unwrap();
        }),
        ("between two renames", |dir| {
            import(dir);
            fs::write(dir.join("member/importing"), "").unwrap();
            fs::rename(dir.join("before-import"), dir.join("import.tmp")).unwrap();
            fs::rename(dir.join("import.tmp/member"), dir.join("import.tmp/original")).unwrap();
            fs::rename(dir.join("member"), dir.join("import.tmp/member")).unwrap();
        }),
        ("before the last file was removed", |dir| {
            import(dir);
            fs::write(dir.join("member/importing"), "").unwrap();
        }),
    ];
    for (when, crash) in crashes {
        let folder = TempDir::new("cut-short");
        let mut member = alone(&folder);
        let dir = PathBuf::from(member.setting("data-dir"));
        let expected = lay_out("3.5.1", &dir);
        let before = files_below(&dir.join("member"));
        crash(&dir);
        member.start_healthy();
        check(&member, &expected);
        member.terminate();
        assert_eq!(files_below(&dir.join("before-import/member")), before, "{when}");
        for gone in ["import.tmp", "before-import.2", "member/importing"] {
            assert!(!dir.join(gone).exists(), "{when}: {gone} is left");
        }
    }
}

/// Imports a directory in place by starting a member on it.
fn import(dir: &Path) {
    let folder = TempDir::new("imports");
    let mut member = alone(&folder);
    member.set("data-dir", dir.to_str().unwrap());
    member.start_healthy();
    member.kill();
}

/// The log of an imported member starts after its only checkpoint, so the member cannot start without that.
#[test]
fn a_member_without_an_intact_checkpoint_does_not_start_empty() {
    let folder = TempDir::new("damaged-import");
    let mut member = alone(&folder);
    let from = folder.path().join("real");
    lay_out("3.7.1", &from);
    let words =
        ["import", "--from-data-dir", from.to_str().unwrap(), "--data-dir", member.setting("data-dir")];
    stdout_of(etcdutl(&words));
    let image = member.files("member/snap").into_iter().find(|name| name.ends_with(".snap.db")).unwrap();
    let path = Path::new(member.setting("data-dir")).join("member/snap").join(image);
    let mut bytes = fs::read(&path).unwrap();
    bytes[9000] ^= 1;
    fs::write(&path, &bytes).unwrap();
    member.start();
    assert!(!member.wait_ended().success());
    let log = member.log_text();
    assert!(
        log.contains("wrong checksum of the block") && log.contains("no snapshot to start from"),
        "{log}"
    );
    assert_eq!(fs::read(&path).unwrap(), bytes, "the damaged file is kept");
}

/// `member/wal` can be a symbolic link, for example because of etcd's `--wal-dir`.
#[test]
fn a_linked_log_directory_stays_on_its_disk() {
    for is_relative in [false, true] {
        let folder = TempDir::new("linked");
        let mut member = alone(&folder);
        let dir = PathBuf::from(member.setting("data-dir"));
        let expected = lay_out("3.7.1", &dir);
        let before = files_below(&dir.join("member"));
        let fast = folder.path().join("fast");
        fs::rename(dir.join("member/wal"), &fast).unwrap();
        let link = if is_relative { PathBuf::from("../../fast") } else { fast.clone() };
        std::os::unix::fs::symlink(link, dir.join("member/wal")).unwrap();
        for _ in 0..2 {
            member.start_healthy();
            check(&member, &expected);
            member.terminate();
        }
        let place = fs::canonicalize(dir.join("member/wal")).unwrap();
        assert!(place.starts_with(fs::canonicalize(&fast).unwrap()), "{}", place.display());
        let after = files_below(&dir.join("before-import/member"));
        assert!(before.iter().all(|(name, bytes)| after.get(name) == Some(bytes)), "etcd can go on");
    }
}

/// The directory stays unchanged, and the error says what to do.
#[test]
fn a_damaged_or_locked_directory_is_not_imported() {
    let folder = TempDir::new("error_of");
    let mut member = alone(&folder);
    let dir = PathBuf::from(member.setting("data-dir"));
    lay_out("3.5.1", &dir);
    let db = dir.join("member/snap/db");
    let whole = fs::read(&db).unwrap();
    fs::write(&db, &whole[..whole.len() / 3]).unwrap();
    let before = files_below(&dir);
    member.start();
    assert!(!member.wait_ended().success());
    assert_eq!(files_below(&dir), before);
    let log = member.log_text();
    assert!(log.contains("member/snap/db: ") && log.contains("etcdutl salvage"), "{log}");
    let saved = folder.path().join("saved.db");
    let text = stdout_of(etcdutl(&["salvage", "--data-dir", dir.to_str().unwrap(), saved.to_str().unwrap()]));
    assert!(text.contains("up to log index 70"), "{text}");

    fs::write(&db, &whole).unwrap();
    let running = fs::File::open(&db).unwrap();
    running.lock().unwrap();
    member.start();
    let to = folder.path().join("to");
    let words = ["import", "--from-data-dir", dir.to_str().unwrap(), "--data-dir", to.to_str().unwrap()];
    let (_, why) = error_of(etcdutl(&words));
    assert!(why.ends_with("db is in use: stop the member first"), "{why}");
    assert!(member.is_running(), "it waits, as etcd does, until the file is free");
    drop(running);
    member.wait_healthy();
}

/// etcd 3.6 rejects snapshots and log entries of version 3.7, so a downgraded cluster must write neither.
#[test]
fn a_downgraded_cluster_has_a_checkpoint_of_the_older_version() {
    let folder = TempDir::new("goes-back");
    let mut member = started(&folder, &[]);
    stdout_of(member.etcdctl(&["put", "k", "v"]));
    let versions = |member: &Member| json(&member.http_get("/version").unwrap().1);
    let until = |member: &Member, version: &str| {
        let begin = std::time::Instant::now();
        while versions(member)["storage"] != version {
            assert!(begin.elapsed().as_secs() < 60, "{}", versions(member));
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    };
    until(&member, "3.7.0");
    assert_eq!(member.files("member/snap"), ["db"], "a new member has a backend file and no checkpoint");
    stdout_of(member.etcdctl(&["downgrade", "enable", "3.6"]));
    until(&member, "3.6.0");
    member.kill();
    let dir = PathBuf::from(member.setting("data-dir"));
    let path = dir.join("member/snap/db");
    let status = json(&stdout_of(etcdutl(&["snapshot", "status", path.to_str().unwrap(), "-w", "json"])));
    assert_eq!(status["version"], "3.6.0");
    member.start_healthy();
    assert_eq!(stdout_of(member.etcdctl(&["get", "k"])), "k\nv\n");
    assert_eq!(versions(&member)["storage"], "3.6.0");
}
