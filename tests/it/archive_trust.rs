//! Archives with a second writer, missing objects or old times, in a directory.
use crate::archive::{archive_in, keys, lone, refusal, restored, until};
use crate::support::{Member, TempDir, alone, error_of, etcdutl, hash_kv, json, retry, stdout_of, texts};
use detcd_archive::{ChainId, ChainName, Claim, Link, Marker, Owner, Packing, Point, Writer};
use detcd_core::{ClusterId, MemberId, checkpoint::LoadedState};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const DAY_MS: i64 = 86_400_000;

fn uploader(directory: &TempDir, url: &str) -> Member {
    let mut member = alone(directory);
    member.flag(&format!("--archive={url}"));
    member.flag("--archive-interval=20ms");
    member
}

fn metric(member: &Member, name: &str) -> f64 {
    member.metric(&format!("etcd_server_archive_{name}")).parse().unwrap()
}

/// Puts the key, and waits until the member reports it as archived.
fn archive_key(member: &Member, key: &str) {
    until("the chain has a full copy", || metric(member, "index") > 0.0);
    retry(member, &["put", key, "1"]);
    let status = json(&retry(member, &["endpoint", "status", "-w=json"]));
    let applied = status[0]["Status"]["raftAppliedIndex"].as_f64().unwrap();
    until("the key is archived", || metric(member, "index") >= applied);
}

fn root(url: &str) -> &Path {
    Path::new(url.strip_prefix("file://").unwrap())
}

/// The objects under `full` or `log` with this ending, ascending.
fn objects(url: &str, top: &str, ending: &str) -> Vec<PathBuf> {
    let children = |path: PathBuf| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let mut objects: Vec<_> = children(root(url).join(top)).flat_map(children).flat_map(children).collect();
    objects.retain(|path| path.to_str().unwrap().ends_with(ending));
    objects.sort();
    objects
}

fn restored_keys(url: &str, moment: &[&str]) -> String {
    keys(&restored(&TempDir::new("trust-check"), url, moment, &[]))
}

fn saved_file(directory: &TempDir) -> String {
    directory.path().join("saved.db").display().to_string()
}

/// Writes the chain of an idle cluster, with a full copy on each of these days from today.
fn write_idle_chain(url: &str, days: std::ops::Range<i64>) {
    let time = |day: i64| (chrono::Utc::now().timestamp_millis() + day * DAY_MS).cast_unsigned();
    let chain = ChainName { cluster: ClusterId(1), id: ChainId { time: time(days.start), salt: 1 } };
    let (state, writer) =
        (LoadedState::empty(&Default::default()), Writer { member: MemberId(1), directory: 1 });
    let claim = Marker::Claim(Claim { owner: Owner(1), writer, keep: u64::MAX, audit_period: 1 });
    for time in days.map(time) {
        let state = (state.view.clone(), &state.log_position);
        let copy = Packing::new(chain, state, time, Link::default(), (writer.member, 0), usize::MAX);
        for (name, bytes) in [(chain.marker(copy.point(), claim), Default::default())].into_iter().chain(copy)
        {
            let path = root(url).join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
fn a_copied_data_directory_writes_a_chain_of_its_own() {
    let directories = [TempDir::new("trust-original"), TempDir::new("trust-clone")];
    let url = archive_in(&directories[0]);
    let [mut original, mut clone] = directories.each_ref().map(|directory| uploader(directory, &url));
    original.start_healthy();
    archive_key(&original, "both");
    original.terminate();
    let copied =
        Command::new("cp").args(["-Rp", original.setting("data-dir"), clone.setting("data-dir")]).status();
    assert!(copied.unwrap().success());
    clone.start_healthy();
    archive_key(&clone, "clone");
    original.start_healthy();
    archive_key(&original, "original");
    original.wait_for_line("another writer has begun a chain");
    archive_key(&clone, "clone");
    assert_eq!(metric(&original, "gaps_total"), 0.0);
    drop((original, clone));

    let (_, why) = error_of(etcdutl(&["archive", "restore", &url, &saved_file(&directories[0])]));
    assert!(why.contains("--chain"), "{why}");
    let (_, listed, warnings) = texts(etcdutl(&["archive", "list", &url, "-w=json"]));
    assert!(warnings.contains("overlap"), "{warnings}");
    let chain =
        |at: usize| format!("--chain={}", json(&listed)[0]["restorable"][at]["chain"].as_str().unwrap());
    assert_eq!(restored_keys(&url, &[&chain(1)]), "both clone");
    stdout_of(etcdutl(&["archive", "prune", &url, "--all", &chain(1), "--yes"]));
    assert_eq!(restored_keys(&url, &[]), "both original");
}

#[test]
fn the_uploader_heals_missing_and_corrupt_objects_and_copies_on_request() {
    let directory = TempDir::new("trust-heal");
    let url = archive_in(&directory);
    let mut member = uploader(&directory, &url);
    member.start_healthy();
    archive_key(&member, "a");
    archive_key(&member, "b");
    let heals = |audits: f64, key| {
        until("an audit fails", || metric(&member, "failed_audits_total") >= audits);
        archive_key(&member, key);
    };
    fs::remove_file(objects(&url, "log", ".gz").pop().unwrap()).unwrap();
    heals(1.0, "c");
    assert_eq!((restored_keys(&url, &[]).as_str(), metric(&member, "gaps_total")), ("a b c", 0.0));
    fs::write(objects(&url, "full", ".gz").pop().unwrap(), "rot").unwrap();
    heals(2.0, "d");
    assert_eq!(restored_keys(&url, &[]), "a b c d");
    fs::rename(root(&url).join("full"), directory.path().join("gone")).unwrap();
    heals(3.0, "e");
    let copied = json(&stdout_of(etcdutl(&["archive", "copy", &url, "-w=json"])));
    assert_eq!(copied["fullCopy"]["revision"].as_u64(), Some(hash_kv(&member).1));
    assert_eq!(restored_keys(&url, &[]), "a b c d e");
}

#[test]
fn a_requested_copy_does_not_inherit_the_clock_of_a_clone() {
    let directory = TempDir::new("trust-request");
    let url = archive_in(&directory);
    let mut member = uploader(&directory, &url);
    member.start_healthy();
    archive_key(&member, "a");
    let listed = json(&stdout_of(etcdutl(&["archive", "list", &url, "-w=json"])));
    let own_chain = listed[0]["restorable"][0]["chain"].as_str().unwrap();
    let status = json(&retry(&member, &["endpoint", "status", "-w=json"]));
    let cluster = ClusterId(status[0]["Status"]["header"]["cluster_id"].as_u64().unwrap());

    let future = chrono::Utc::now() + chrono::Duration::days(3650);
    let time = future.timestamp_millis().cast_unsigned();
    let clone = ChainName { cluster, id: ChainId { time, salt: 1 } };
    let manifest = root(&url).join(clone.manifest(Point { index: 1, revision: 1, time }));
    fs::create_dir_all(manifest.parent().unwrap()).unwrap();
    fs::write(manifest, "{}").unwrap();
    member.wait_for_line("another writer has begun a chain");

    let copied = json(&stdout_of(etcdutl(&["archive", "copy", &url, "--chain", own_chain, "-w=json"])));
    let copied_at =
        chrono::DateTime::parse_from_rfc3339(copied["fullCopy"]["time"].as_str().unwrap()).unwrap();
    assert!(copied_at < future - chrono::Duration::days(1), "{copied}");
}

#[test]
fn a_lost_manifest_is_neither_sound_nor_an_empty_archive() {
    let directory = TempDir::new("trust-manifest");
    let url = archive_in(&directory);
    let mut member = lone(&directory, &url);
    member.flag("--archive-must-exist=true");
    assert!(refusal(&mut member).contains("it is empty"));
    member.set("archive-must-exist", "false");
    for key in ["old", "new"] {
        member.start_healthy();
        archive_key(&member, key);
        member.kill();
        fs::remove_dir_all(member.setting("data-dir")).unwrap();
    }
    let manifests = objects(&url, "full", ".json");
    fs::remove_file(&manifests[1]).unwrap();
    let (code, report, _) = texts(etcdutl(&["archive", "verify", &url]));
    assert!(code == Some(1) && report.contains(".json is missing"), "{report}");
    let (_, _, warnings) = texts(etcdutl(&["archive", "restore", &url, &saved_file(&directory)]));
    assert!(warnings.contains("cannot be restored"), "{warnings}");
    assert!(refusal(&mut member).contains("has lost its full copy"));
    fs::remove_dir_all(root(&url).join("full")).unwrap();
    assert!(refusal(&mut member).contains("no full copy"));
}

#[test]
fn every_command_says_that_an_archive_is_stale_or_in_the_future() {
    for (days, says) in [(-22..-20, "is stale"), (-1..3, "in the future")] {
        let directory = TempDir::new("trust-time");
        let (url, file) = (archive_in(&directory), saved_file(&directory));
        write_idle_chain(&url, days);
        for command in [&["list", &url][..], &["changes", &url], &["restore", &url, &file]] {
            let (code, _, warnings) = texts(etcdutl(&[&["archive"], command].concat()));
            assert!(code == Some(0) && warnings.contains(says), "{command:?}: {warnings}");
        }
        let (code, report, _) = texts(etcdutl(&["archive", "verify", &url]));
        assert!(code == Some(1) && report.contains(says) && !report.contains("sound"), "{report}");
        stdout_of(etcdutl(&["archive", "verify", &url, "--max-age=0"]));
        assert!(error_of(etcdutl(&["archive", "changes", &url, "--until=30d"])).1.contains("does not cover"));
    }
}

#[test]
fn verify_since_and_prune_begin_at_the_last_copy_before_their_limit() {
    let directory = TempDir::new("trust-prune");
    let url = archive_in(&directory);
    write_idle_chain(&url, -9..1);
    let verified = json(&stdout_of(etcdutl(&["archive", "verify", &url, "--since=25h ago", "-w=json"])));
    assert_eq!(verified["chains"][0]["fullCopies"], 3);
    for (flags, copies) in
        [(&["--keep=60h"][..], 10), (&["--keep=60h", "--yes"], 4), (&["--keep=1s", "--yes"], 2)]
    {
        stdout_of(etcdutl(&[&["archive", "prune", &url], flags].concat()));
        assert_eq!(objects(&url, "full", ".json").len(), copies, "{flags:?}");
    }
    stdout_of(etcdutl(&["archive", "verify", &url]));
    assert!(error_of(etcdutl(&["archive", "prune", &url, "--all", "--yes"])).1.contains("--all needs"));
}

#[test]
fn a_second_restore_skips_the_revisions_of_an_attempt_that_was_never_archived() {
    let directory = TempDir::new("trust-revisions");
    let (url, file) = (archive_in(&directory), saved_file(&directory));
    write_idle_chain(&url, -1..1);
    let bump = || {
        json(&stdout_of(etcdutl(&["archive", "restore", &url, &file, "-w=json"])))["bumpRevision"].to_string()
    };
    let first = restored(&directory, &url, &[], &["--bump-revision", &bump(), "--mark-compacted"]);
    retry(&first, &["put", "seen", "1"]);
    assert!(bump().parse::<u64>().unwrap() > hash_kv(&first).1);
}

#[test]
fn a_member_that_cannot_use_its_archive_says_so_and_recovers() {
    let directory = TempDir::new("trust-probe");
    let mut member = uploader(&directory, &format!("{}/archive", directory.path().display()));
    member.start_healthy();
    assert!(member.wait_for_line("cannot use the archive").contains("cannot write"));
    assert_eq!(metric(&member, "probe_failed"), 1.0);
    archive_in(&directory);
    until("the probe passes", || metric(&member, "probe_failed") == 0.0);
}

/// A member and a copy of its data directory wrote this encrypted archive at the same time.
#[test]
fn an_archive_of_format_2_opens_whole() {
    let url = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/archive/tests/data/format-2");
    let key =
        concat!("--key-file=", env!("CARGO_MANIFEST_DIR"), "/crates/archive-stores/tests/data/keys.txt");
    let (code, _, warnings) = texts(etcdutl(&["archive", "verify", url, key, "--max-age=0"]));
    assert!(code == Some(0) && warnings.contains("overlap"), "{warnings}");
    assert_eq!(stdout_of(etcdutl(&["archive", "list", url, key])).matches("owner ").count(), 2);
    assert_eq!(restored_keys(url, &[key]), "both original");
    assert_eq!(restored_keys(url, &[key, "--chain=1798420953442-fe7e97de"]), "both clone");
}
