//! Snapshots: saved, inspected and restored into new clusters; and `etcdutl import`.
use crate::support::{
    Member, TempDir, alone, error_of, etcdutl, free_port, hash_kv, json, retry, started, stdout_of,
};
use std::{fs, path::Path};

fn whole_hash(member: &Member) -> u64 {
    let (code, body) = member.http_post("/v3/maintenance/hash", "{}");
    assert_eq!(code, 200, "{body}");
    json(&body)["hash"].as_u64().unwrap()
}

fn restart(member: &mut Member) {
    member.terminate();
    member.start_healthy();
}

/// The arguments that restore a snapshot into this member's data directory.
fn restore<'a>(file: &'a str, member: &'a Member, cluster: &'a str) -> Vec<&'a str> {
    let flags = ["--name", "m0", "--data-dir", member.setting("data-dir"), "--initial-cluster", cluster];
    let peer = ["--initial-advertise-peer-urls", member.setting("initial-advertise-peer-urls")];
    ["snapshot", "restore", file].into_iter().chain(flags).chain(peer).collect()
}

#[test]
fn a_snapshot_is_saved_inspected_and_restored() {
    let folder = TempDir::new("snapshots");
    let file = folder.path().join("saved.db");
    let file = file.to_str().unwrap();
    let mut member = started(&folder, &[]);
    for round in 0..40 {
        stdout_of(member.etcdctl(&["put", &format!("k{}", round % 9), &format!("value {round}")]));
    }
    stdout_of(member.etcdctl(&["del", "k3"]));
    stdout_of(member.etcdctl(&["compact", "20"]));
    let before = whole_hash(&member);
    stdout_of(member.etcdctl(&["put", "large", &"x".repeat(100_000)]));
    assert_ne!(whole_hash(&member), before, "a write changes the hash");

    assert_eq!(
        stdout_of(member.etcdctl(&["snapshot", "save", file])),
        format!("Snapshot saved at {file}\nServer version 3.7.0\n")
    );
    assert!(!Path::new(&format!("{file}.part")).exists());
    let (hash, revision, bound) = hash_kv(&member);
    let keys = stdout_of(member.etcdctl(&["get", "--prefix", ""]));
    let status = json(&stdout_of(etcdutl(&["snapshot", "status", file, "-w", "json"])));
    assert_eq!(status["revision"].as_u64(), Some(revision));
    assert_eq!((status["totalKey"].as_u64(), status["version"].as_str()), (Some(9), Some("3.7.0")));
    assert_eq!(stdout_of(etcdutl(&["hashkv", file])), format!("{hash}, {revision}, {bound}\n"));
    let (code, why) = error_of(etcdutl(&["hashkv", file, "--rev", "5"]));
    assert_eq!((code, why.as_str()), (1, "Error: mvcc: required revision has been compacted"));

    // With authentication, only root can save snapshots.
    for words in
        [&["user", "add", "root:pw"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]]
    {
        stdout_of(member.etcdctl(words));
    }
    let other = folder.path().join("other.db");
    let other = other.to_str().unwrap();
    let (code, why) = error_of(member.etcdctl(&["snapshot", "save", other]));
    assert_eq!((code, why.as_str()), (5, "Error: etcdserver: user name is empty"));
    assert!(!Path::new(other).exists() && !Path::new(&format!("{other}.part")).exists());
    stdout_of(member.etcdctl(&["snapshot", "save", other, "--user", "root:pw"]));
    member.terminate();

    // One new cluster keeps the revisions, one skips ahead.
    for keeps in [true, false] {
        let folder = TempDir::new(if keeps { "restored-same" } else { "restored-new" });
        let mut member = alone(&folder);
        let initial = format!("m0={}", member.setting("initial-advertise-peer-urls"));
        let mut words = restore(file, &member, &initial);
        if keeps {
            words.push("--keep-revisions");
        }
        stdout_of(etcdutl(&words));
        let (code, why) = error_of(etcdutl(&words));
        assert_eq!(code, 1);
        assert!(why.ends_with("not empty or could not be read"), "{why}");
        member.start_healthy();
        assert_eq!(stdout_of(member.etcdctl(&["get", "--prefix", ""])), keys);
        let now = hash_kv(&member);
        if keeps {
            assert_eq!(now, (hash, revision, bound));
        } else {
            let skipped = revision + 1_000_000_000;
            assert_eq!((now.1, now.2), (skipped, skipped as i64));
            let (_, why) = error_of(member.etcdctl(&["get", "k1", "--rev", &revision.to_string()]));
            assert_eq!(why, "Error: etcdserver: mvcc: required revision has been compacted");
        }
        stdout_of(member.etcdctl(&["put", "k1", "after"]));
        let now = hash_kv(&member);
        restart(&mut member);
        assert_eq!(hash_kv(&member), now);
        assert_eq!(stdout_of(member.etcdctl(&["get", "k1"])), "k1\nafter\n");
        member.terminate();
        // detcd's checkpoints need no defragmentation, and the restored file survives it.
        stdout_of(etcdutl(&["defrag", "--data-dir", member.setting("data-dir")]));
        member.start_healthy();
        assert_eq!(hash_kv(&member), now);
        member.terminate();
    }
}

#[test]
fn damaged_snapshots_have_etcds_errors() {
    let folder = TempDir::new("damaged");
    let at = |name: &str| folder.path().join(name).to_str().unwrap().to_string();
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("core/tests/data/bolt");
    let whole = fs::read(fixture.join("3.7.1.snapshot")).unwrap();
    let mut flipped = whole.clone();
    let value = whole.windows(5).position(|bytes| bytes == b"/app/").unwrap();
    flipped[value] ^= 1;
    fs::write(at("flipped"), &flipped).unwrap();
    fs::write(at("bare"), &whole[..whole.len() - 32]).unwrap();
    fs::write(at("whole"), &whole).unwrap();
    let restore = |file: &str, more: &[&str]| {
        let (file, to) = (at(file), at("to"));
        let mut words = vec!["snapshot", "restore", &file, "--data-dir", &to];
        words.extend_from_slice(more);
        error_of(etcdutl(&words))
    };
    let (code, why) = restore("flipped", &[]);
    assert_eq!(code, 1);
    assert!(why.starts_with("Error: expected sha256 [") && why.contains("], got ["), "{why}");
    let missing = "Error: snapshot missing hash but --skip-hash-check=false".to_string();
    assert_eq!(restore("bare", &[]), (1, missing));
    let together = "Error: --mark-compacted required if --revision-bump > 0".to_string();
    assert_eq!(restore("whole", &["--bump-revision", "5"]), (128, together));
    let (code, why) = restore("whole", &["--name", "x"]);
    let unknown = "Error: couldn't find local name \"x\" in the initial cluster configuration";
    assert_eq!((code, why.as_str()), (1, unknown));
    assert!(!Path::new(&at("to")).exists(), "nothing was made");
    fs::write(at("cut"), &whole[..whole.len() - 7]).unwrap();
    let status = |file: &str| error_of(etcdutl(&["snapshot", "status", &at(file)]));
    for (file, cause) in [("flipped", "do not match the SHA-256"), ("cut", "its end is missing")] {
        let (code, why) = status(file);
        assert!(code == 1 && why.contains(cause) && why.contains("`etcdctl snapshot save FILE`"), "{why}");
    }
    for file in ["whole", "bare"] {
        stdout_of(etcdutl(&["snapshot", "status", &at(file)]));
    }
    let (bare, to) = (at("bare"), at("to"));
    stdout_of(etcdutl(&["snapshot", "restore", &bare, "--data-dir", &to, "--skip-hash-check"]));

    // Corrupts the page references.
    let mut torn = whole;
    torn[2 * 4096 + 8] = 0xee;
    torn[3 * 4096 + 8] = 0xee;
    torn[4 * 4096 + 8] = 0xee;
    fs::write(at("torn"), &torn).unwrap();
    let output = etcdutl(&["snapshot", "status", &at("torn")]);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.starts_with("Error: snapshot file integrity check failed. 1 errors found.\nbolt: page "),
        "{text}"
    );
}

/// Directories of etcd 3.4, 3.5 and 3.7.
#[test]
fn the_directory_of_an_etcd_member_is_imported() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("core/tests/data");
    let expected = fs::read_to_string(data.join("wal/expected.txt")).unwrap();
    for line in expected.lines() {
        let [version, id, cluster_id, .., revision, bound, hash] = &line.split(' ').collect::<Vec<_>>()[..]
        else {
            panic!("{line}")
        };
        let folder = TempDir::new(&format!("import-{version}"));
        let from = folder.path().join("real.etcd");
        let (snaps, wals) = (from.join("member/snap"), from.join("member/wal"));
        fs::create_dir_all(&snaps).unwrap();
        fs::create_dir_all(&wals).unwrap();
        fs::copy(data.join(format!("bolt/{version}.db")), snaps.join("db")).unwrap();
        let segment = wals.join("0000000000000000-0000000000000000.wal");
        fs::copy(data.join(format!("wal/{version}.wal")), segment).unwrap();
        if *version == "3.7.1-snapcount20" {
            let small = "0000000000000002-000000000000003f.snap";
            fs::copy(data.join("bolt/3.7.1-snapcount20.snap"), snaps.join(small)).unwrap();
        }
        let mut member = alone(&folder);
        let from = from.to_str().unwrap();
        let words = ["import", "--from-data-dir", from, "--data-dir", member.setting("data-dir")];
        stdout_of(etcdutl(&words));
        let (_, why) = error_of(etcdutl(&words));
        assert!(why.ends_with("not empty or could not be read"), "{why}");
        for _ in 0..2 {
            member.start_healthy();
            let answer = (hash.parse().unwrap(), revision.parse().unwrap(), bound.parse().unwrap());
            assert_eq!(hash_kv(&member), answer, "{version}");
            let members = json(&stdout_of(member.etcdctl(&["member", "list", "-w", "json"])));
            assert_eq!(members["members"][0]["ID"].to_string(), *id, "{version}");
            assert_eq!(members["header"]["cluster_id"].to_string(), *cluster_id, "{version}");
            assert_eq!(stdout_of(member.etcdctl(&["user", "list"])), "alice\nroot\n");
            let leases = stdout_of(member.etcdctl(&["lease", "list"]));
            let lease = leases.lines().last().unwrap();
            let told = stdout_of(member.etcdctl(&["lease", "timetolive", "--keys", lease]));
            assert!(told.contains("attached keys([/leased/a /leased/b])"), "{told}");
            member.terminate();
        }
    }
}

/// Adds and starts a member, as a promoted learner if `is_learner`.
fn grow(folder: &TempDir, by: &Member, name: &str, is_learner: bool) -> Member {
    let peer = free_port();
    let url = format!("--peer-urls=http://127.0.0.1:{peer}");
    let mut words = vec!["member", "add", name, &url];
    words.extend(is_learner.then_some("--learner"));
    let told = retry(by, &words);
    let mut joining = Member::joining(folder, name, peer, &told);
    joining.start();
    if is_learner {
        let id = told.split_whitespace().nth(1).unwrap().to_string();
        retry(by, &["member", "promote", &id]);
    }
    joining.wait_healthy();
    joining
}

/// The log of a restored cluster only contains its members, so a joining member needs a snapshot. The directory in tests/data
/// was restored by the first version that could.
#[test]
fn members_that_join_a_restored_cluster_get_its_state() {
    let folder = TempDir::new("restored-grows");
    let mut old = started(&folder, &[]);
    for key in 1..=3 {
        stdout_of(old.etcdctl(&["put", &format!("key{key}"), &format!("value{key}")]));
    }
    let file = folder.path().join("saved.db");
    stdout_of(old.etcdctl(&["snapshot", "save", file.to_str().unwrap()]));
    old.terminate();
    let keys = "key1\nvalue1\nkey2\nvalue2\nkey3\nvalue3\n";
    for from in ["fixture", "restore", "keep"] {
        let folder = TempDir::new(&format!("restored-grows-{from}"));
        let mut first = alone(&folder);
        let peer_url = first.setting("initial-advertise-peer-urls").to_string();
        if from == "fixture" {
            let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/restored");
            for part in ["member/snap", "member/wal"] {
                let to = Path::new(first.setting("data-dir")).join(part);
                fs::create_dir_all(&to).unwrap();
                for name in fs::read_dir(data.join(part)).unwrap() {
                    let name = name.unwrap();
                    fs::copy(name.path(), to.join(name.file_name())).unwrap();
                }
            }
        } else {
            let initial = format!("m0={peer_url}");
            let mut words = restore(file.to_str().unwrap(), &first, &initial);
            words.extend((from == "keep").then_some("--keep-revisions"));
            stdout_of(etcdutl(&words));
        }
        first.start_healthy();
        let list = stdout_of(first.etcdctl(&["member", "list"]));
        let id = list.split(',').next().unwrap();
        // The fixture has another peer URL.
        retry(&first, &["member", "update", id, &format!("--peer-urls={peer_url}")]);
        let mut second = grow(&folder, &first, "n1", false);
        let mut third = grow(&folder, &first, "n2", true);
        for member in [&first, &second, &third] {
            assert_eq!(
                stdout_of(member.etcdctl(&["get", "--prefix", "", "--consistency=s"])),
                keys,
                "{from}"
            );
        }
        assert_eq!(hash_kv(&first), hash_kv(&third), "{from}");
        [&mut first, &mut second, &mut third].into_iter().for_each(Member::kill);
    }
}
