//! `etcd --archive-key-file`, `etcdutl archive --key-file` and `etcdutl archive keygen`.
use crate::archive::until;
use crate::support::{TIMEOUT, TempDir, alone, error_of, etcdutl, json, retry, started, stdout_of};
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Output},
    thread,
    time::{Duration, Instant},
};

/// The `age` program encrypted this archive: one object with a post-quantum key, the rest with an X25519 key.
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/archive-stores/tests/data/encrypted");
const FIXTURE_KEYS: &str = include_str!("../../crates/archive-stores/tests/data/keys.txt");

/// Returns the file's path, its content and the public key.
fn keygen(dir: &TempDir, name: &str) -> (String, String, String) {
    let path = dir.file(name);
    let created = json(&stdout_of(etcdutl(&["archive", "keygen", &path, "-w=json"])));
    (path.clone(), fs::read_to_string(path).unwrap(), created["publicKey"].as_str().unwrap().to_owned())
}

fn changes(url: &str, key_file: &str) -> Output {
    etcdutl(&["archive", "changes", url, "--key-file", key_file])
}

/// Waits until a restore has at least this many keys.
fn await_keys(url: &str, key_file: &str, count: u64) {
    let (begun, file) = (Instant::now(), format!("{url}.db"));
    loop {
        let output = etcdutl(&["archive", "restore", url, &file, "--key-file", key_file, "-w=json"]);
        fs::remove_file(&file).ok();
        if output.status.success() && json(&stdout_of(output.clone()))["keys"].as_u64() >= Some(count) {
            return;
        }
        assert!(begun.elapsed() < TIMEOUT, "{output:?}");
        thread::sleep(Duration::from_millis(50));
    }
}

fn assert_encrypted(path: &Path) {
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| assert_encrypted(&entry.unwrap().path()));
    } else {
        let bytes = fs::read(path).unwrap();
        assert!(bytes.is_empty() || bytes.starts_with(b"age-encryption.org/v1\n"), "{path:?}");
    }
}

#[test]
fn keys_rotate_in_a_running_member_and_a_bad_file_keeps_the_old_keys() {
    let dir = TempDir::new("encryption-rotation");
    let [(old_file, old, _), (_, new, _), (escrow_file, _, escrow)] =
        ["old", "new", "escrow"].map(|name| keygen(&dir, name));
    let (url, keys) = (dir.file("archive"), dir.file("keys"));
    let replace_keys = |content: &str| {
        fs::write(dir.file("next"), content).unwrap();
        fs::rename(dir.file("next"), &keys).unwrap();
    };
    fs::create_dir(&url).unwrap();
    replace_keys(&format!("{old}{escrow}"));
    let mut member = started(
        &dir,
        &[&format!("--archive={url}"), "--archive-interval=50ms", &format!("--archive-key-file={keys}")],
    );
    await_keys(&url, &old_file, 0);

    replace_keys(&new[..new.len() - 5]);
    member.wait_for_line("failed to reload the archive's keys");
    retry(&member, &["put", "a", "1"]);
    await_keys(&url, &old_file, 1);

    replace_keys(&format!("{new}{old}{escrow}"));
    member.wait_for_line("reloaded the archive's keys");
    retry(&member, &["put", "b", "2"]);
    await_keys(&url, &keys, 2);
    member.terminate();
    await_keys(&url, &escrow_file, 2);
    assert!(error_of(changes(&url, &old_file)).1.contains("no key in"));
    assert_encrypted(url.as_ref());
    assert!(!member.log_text().contains("AGE-SECRET-KEY-1"));
}

#[test]
fn a_plaintext_archive_continues_encrypted_and_restores_its_member() {
    let dir = TempDir::new("encryption-later");
    let (url, (keys, ..)) = (dir.file("archive"), keygen(&dir, "keys"));
    fs::create_dir(&url).unwrap();
    let mut member = started(&dir, &[&format!("--archive={url}"), "--archive-interval=50ms"]);
    retry(&member, &["put", "a", "1"]);
    await_keys(&url, "", 1);
    member.terminate();
    member.flag(&format!("--archive-key-file={keys}"));
    member.start_healthy();
    retry(&member, &["put", "b", "2"]);
    await_keys(&url, &keys, 2);
    member.terminate();

    fs::remove_dir_all(member.setting("data-dir")).unwrap();
    member.flag("--archive-restore");
    for (wrong, says) in [(String::new(), "no key was given"), (keygen(&dir, "other").0, "no key in")] {
        member.set("archive-key-file", &wrong);
        member.start();
        assert!(!member.wait_outcome(), "the member serves an older state");
        member.wait_for_line(says);
    }
    member.set("archive-key-file", &keys);
    member.start_healthy();
    assert_eq!(retry(&member, &["get", "", "--prefix"]), "a\n1\nb\n2\n");
}

#[test]
fn objects_of_the_age_program_open_with_a_key_file_in_any_encoding() {
    let dir = TempDir::new("encryption-fixture");
    let windows = format!("\u{feff}{}", FIXTURE_KEYS.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [FIXTURE_KEYS.into(), utf16, windows.into_bytes()] {
        fs::write(dir.file("keys"), content).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
        command.env("ETCD_ARCHIVE_KEY_FILE", dir.file("keys")).args(["archive", "changes", FIXTURE]);
        assert!(stdout_of(command.output().unwrap()).contains("PUT \"/after\""));
    }
    assert!(error_of(changes(FIXTURE, "")).1.contains("no key was given"));
}

#[test]
fn a_bad_key_file_stops_the_start_and_no_key_is_printed() {
    let dir = TempDir::new("encryption-bad");
    let secret = FIXTURE_KEYS.lines().nth(1).unwrap();
    for (path, says) in [
        (dir.file("missing").as_str(), "No such file"),
        ("/dev/null", "no secret key"),
        ("/dev/zero", "too large"),
        (secret, "not the key itself"),
    ] {
        let mut member = alone(&dir);
        member.flag(&format!("--archive={}", dir.path().display()));
        member.start_with(&[("ETCD_ARCHIVE_KEY_FILE", path)]);
        assert!(!member.wait_ended().success());
        for text in [member.log_text(), error_of(changes(FIXTURE, path)).1] {
            assert!(text.contains(says) && !text.contains(secret), "{text}");
        }
    }
}

#[test]
fn keygen_writes_a_private_file_and_never_replaces_it() {
    let dir = TempDir::new("encryption-keygen");
    let (path, content, _) = keygen(&dir, "key");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0);
    assert!(error_of(etcdutl(&["archive", "keygen", &path])).1.contains("exists"));
    assert_eq!(fs::read_to_string(path).unwrap(), content);
}

#[test]
fn a_copied_data_directory_without_the_key_uploads_no_plaintext() {
    let [dir, clone_dir] = ["encryption-original", "encryption-clone"].map(TempDir::new);
    let (url, (keys, ..)) = (dir.file("archive"), keygen(&dir, "keys"));
    fs::create_dir(&url).unwrap();
    let (archive, key_file) = (format!("--archive={url}"), format!("--archive-key-file={keys}"));
    let mut original = started(&dir, &[&archive, &key_file]);
    await_keys(&url, &keys, 0);
    original.terminate();

    let mut clone = alone(&clone_dir);
    stdout_of(
        Command::new("cp")
            .args(["-Rp", original.setting("data-dir"), clone.setting("data-dir")])
            .output()
            .unwrap(),
    );
    clone.flag(&archive);
    clone.start_healthy();
    until("the clone fails or uploads", || {
        clone.log_text().contains("no key was given") || clone.metric("etcd_server_archive_index") != "0"
    });
    clone.kill();
    assert_encrypted(&Path::new(&url).join("full"));

    // A lost key must not stop the backup.
    clone.flag(&format!("--archive-key-file={}", keygen(&dir, "new").0));
    clone.start_healthy();
    clone.wait_for_line("beginning a new chain beside the original's");
}
