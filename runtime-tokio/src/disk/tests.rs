use super::*;
use detcd_test_cluster::TempDir;
use std::os::unix::fs::PermissionsExt as _;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

#[test]
fn appended_bytes_are_read_back_and_truncation_cuts_the_end() {
    let dir = TempDir::new("disk");
    let disk = DataDir::open(&dir.path().join("a/b")).unwrap();
    block_on(async {
        let mut file = disk.open("member/wal/0").await.unwrap();
        file.append(Bytes::from_static(b"hello ")).await.unwrap();
        file.append(Bytes::from_static(b"world")).await.unwrap();
        file.sync().await.unwrap();
        disk.sync_dir("member/wal").await.unwrap();
        assert_eq!(file.len().await.unwrap(), 11);
        assert_eq!(&file.read_at(6, 1 << 40).await.unwrap()[..], b"world");
        assert_eq!(&file.read_at(11, 5).await.unwrap()[..], b"");
        assert_eq!(&file.read_at(99, 5).await.unwrap()[..], b"");
        file.truncate(7).await.unwrap();
        file.append(Bytes::from_static(b"!")).await.unwrap();
        drop(file);
        let mut reopened = disk.open("member/wal/0").await.unwrap();
        assert_eq!(&reopened.read_at(0, 100).await.unwrap()[..], b"hello w!");
        let mode = fs::metadata(dir.path().join("a/b/member/wal/0")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let mode = fs::metadata(dir.path().join("a/b/member/wal")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    });
}

#[test]
fn records_overwrite_a_segments_preallocated_zeros() {
    let dir = TempDir::new("disk");
    let disk = DataDir::open(dir.path()).unwrap();
    let path = dir.path().join("0.wal");
    block_on(async {
        let mut file = disk.open("0.wal").await.unwrap();
        let mut content: Vec<u8> = Vec::new();
        let mut append = async |file: &mut DataFile, len: usize| {
            let added = vec![b'a' + (content.len() % 26) as u8; len];
            content.extend_from_slice(&added);
            file.append(added.into()).await.unwrap();
            file.sync().await.unwrap();
            assert_eq!(file.len().await.unwrap(), content.len() as u64);
            assert!(file.read_at(0, usize::MAX).await.unwrap() == content);
            let whole = fs::read(&path).unwrap();
            assert!(whole.starts_with(&content) && whole[content.len()..].iter().all(|byte| *byte == 0));
            whole.len()
        };
        let first = append(&mut file, 100).await;
        assert_eq!(first, 100 + (64 << 10));
        assert_eq!(append(&mut file, 200).await, first);
        assert_eq!(append(&mut file, first - 301).await, first, "one byte of the reserve is left");
        let second = append(&mut file, 100_000).await;
        assert_eq!(second, first + 99_999 + (488 << 10), "a long append among short ones gets zeros");
        let end = append(&mut file, 500_000).await;
        assert_eq!(end, first + 599_999, "long appends get none");
        assert_eq!(append(&mut file, 1).await, end + 1, "nor does a short one among them");
        assert_eq!(append(&mut file, 1).await, end + 2);
        assert_eq!(append(&mut file, 1).await, end + 3 + (456 << 10), "short appends get them again");

        file.truncate(50).await.unwrap();
        assert_eq!(fs::read(&path).unwrap().len(), 50);
        file.append(Bytes::from_static(b"end")).await.unwrap();
        assert_eq!(&file.read_at(48, 9).await.unwrap()[..], b"aaend");
        drop(file);
        // Reopen as after a restart: the preallocated zeros count as content until WAL recovery truncates them.
        let mut reopened = disk.open("0.wal").await.unwrap();
        assert!(reopened.len().await.unwrap() > 53);
        reopened.truncate(53).await.unwrap();
        reopened.append(Bytes::from_static(b"!")).await.unwrap();
        assert_eq!(&reopened.read_at(50, 9).await.unwrap()[..], b"end!");
    });
}

#[cfg(target_os = "linux")]
#[test]
fn long_appends_allocate_a_segment_only_on_an_ample_disk() {
    use std::os::unix::fs::MetadataExt as _;
    let (dir, segment) = (TempDir::new("disk"), detcd_core::config::SEGMENT_BYTES);
    for (free, is_in_memory, allocates) in
        [(64 * segment, false, true), (64 * segment - 1, false, false), (u64::MAX, true, false)]
    {
        let mut file = fs::File::create(dir.path().join("0.wal")).unwrap();
        let mut preallocation = Preallocation::new(true);
        for _ in 0..8 {
            preallocation.append(&mut file, &[1; 100_000], || Ok((free, is_in_memory))).unwrap();
        }
        let metadata = file.metadata().unwrap();
        assert_eq!((metadata.len(), metadata.blocks() * 512 >= segment), (800_000, allocates));
    }
}

#[test]
fn fsync_fails_for_a_moved_or_replaced_segment() {
    let dir = TempDir::new("disk");
    let disk = DataDir::open(dir.path()).unwrap().without_fsync();
    let (here, away) = (dir.path().join("wal"), dir.path().join("away"));
    block_on(async {
        let mut file = disk.open("wal/0.wal").await.unwrap();
        fs::rename(&here, &away).unwrap();
        assert_eq!(file.sync().await.unwrap_err().kind(), io::ErrorKind::NotFound);
        fs::create_dir(&here).unwrap();
        fs::write(here.join("0.wal"), "another file").unwrap();
        assert_eq!(file.sync().await.unwrap_err().kind(), io::ErrorKind::NotFound);
        fs::rename(away.join("0.wal"), here.join("0.wal")).unwrap();
        file.sync().await.unwrap();
    });
}

#[test]
fn a_replaced_directory_is_left_alone_and_a_lost_wal_still_allows_a_copy_of_the_state() {
    let fill = |root: &Path| {
        for name in ["member/wal/0.wal", "member/snap/a", "member/snap/b"] {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), "").unwrap();
        }
    };
    for (moved, is_refilled, may_write) in [
        ("", true, false),
        ("member", true, false),
        ("member/snap", true, false),
        ("member/wal/0.wal", true, false),
        ("member", false, false),
        ("member/wal", false, true),
        ("member/snap", false, true),
    ] {
        let dir = TempDir::new("disk");
        let root = dir.path().join("data");
        fill(&root);
        let disk = DataDir::open(&root).unwrap();
        block_on(async {
            disk.open("member/wal/0.wal").await.unwrap();
            disk.list("member/snap").await.unwrap();
            fs::rename(root.join(moved), dir.path().join("away")).unwrap();
            if is_refilled {
                fill(&root);
            }
            let results = [
                disk.open("member/snap/a").await.map(drop),
                disk.rename("member/snap/a", "member/snap/b").await,
                disk.remove("member/snap/b").await,
            ];
            assert_eq!(results.map(|result| result.is_ok()), [may_write; 3], "{moved}");
            assert_eq!(root.join("member").exists(), is_refilled || may_write, "{moved}");
        });
    }
}

#[test]
fn the_segments_of_a_backup_show_that_it_has_replaced_the_files() {
    let dir = TempDir::new("disk");
    let disk = DataDir::open(dir.path()).unwrap();
    block_on(disk.open("member/wal/7.wal")).unwrap();
    fs::remove_file(dir.path().join("member/wal/7.wal")).unwrap();
    assert!(block_on(disk.open("member/snap/a")).is_ok());
    fs::write(dir.path().join("member/wal/0.wal"), "").unwrap();
    assert!(block_on(disk.open("member/snap/a")).is_err());
}

#[test]
fn the_file_system_keeps_its_contract() {
    let dir = TempDir::new("file-system");
    detcd_driver::conformance::file_system(&OsFileSystem, &dir.path().canonicalize().unwrap());
}

#[test]
fn a_listing_is_sorted_and_follows_renames_and_removals() {
    let dir = TempDir::new("disk");
    let disk = DataDir::open(dir.path()).unwrap();
    block_on(async {
        assert!(disk.list("member/wal").await.unwrap().is_empty());
        for name in ["member/wal/b.wal", "member/wal/a.wal", "member/wal/c.tmp"] {
            disk.open(name).await.unwrap();
        }
        disk.open("member/wal/deeper/d").await.unwrap();
        assert_eq!(disk.list("member/wal").await.unwrap(), ["a.wal", "b.wal", "c.tmp"]);
        disk.rename("member/wal/a.wal", "member/wal/b.wal").await.unwrap();
        disk.remove("member/wal/c.tmp").await.unwrap();
        assert_eq!(disk.list("member/wal").await.unwrap(), ["b.wal"]);
        assert_eq!(disk.remove("nothing").await.unwrap_err().kind(), io::ErrorKind::NotFound);
    });
}

#[test]
fn a_second_owner_is_rejected_until_the_first_releases_the_lock() {
    let dir = TempDir::new("disk");
    let first = DataDir::open(dir.path()).unwrap();
    let refused = DataDir::open(dir.path()).err().unwrap();
    assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
    assert!(refused.to_string().contains("another process"), "{refused}");
    drop(first);
    DataDir::open(dir.path()).unwrap();
}

#[test]
fn a_second_owner_waits_for_the_first() {
    let dir = TempDir::new("disk");
    let first = DataDir::open(dir.path()).unwrap();
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
        let root = dir.path().to_path_buf();
        let second = tokio::spawn(async move { DataDir::open_when_free(&root).await.map(|_| ()) });
        tokio::time::sleep(2 * LOCK_RETRY_INTERVAL).await;
        assert!(!second.is_finished());
        drop(first);
        second.await.unwrap().unwrap();
    });
}

/// etcd locks its backend file and its WAL segments, not the directory.
#[test]
fn files_locked_by_a_real_etcd_are_not_opened() {
    let dir = TempDir::new("disk");
    let snaps = dir.path().join("member/snap");
    fs::create_dir_all(&snaps).unwrap();
    let backend = fs::File::create(snaps.join("db")).unwrap();
    backend.lock().unwrap();
    assert_eq!(DataDir::open(dir.path()).err().unwrap().kind(), io::ErrorKind::WouldBlock);
    drop(backend);
    let disk = DataDir::open(dir.path()).unwrap();
    assert!(fs::File::open(snaps.join("db")).unwrap().try_lock().is_err(), "it is ours now");

    let path = dir.path().join("0.wal");
    fs::File::create(&path).unwrap();
    let etcd_lock = lock::lock_segment(&path).unwrap();
    assert_eq!(block_on(disk.open("0.wal")).err().unwrap().kind(), io::ErrorKind::WouldBlock);
    drop(etcd_lock);
    // The lock outlives the file handle.
    drop(block_on(disk.open("0.wal")).unwrap());
    assert_eq!(lock::lock_segment(&path).err().unwrap().kind(), io::ErrorKind::WouldBlock);
}

#[test]
fn without_sync_no_call_waits_for_the_disk() {
    let dir = TempDir::new("disk");
    let disk = DataDir::open(dir.path()).unwrap().without_fsync();
    block_on(async {
        let mut file = disk.open("a").await.unwrap();
        file.append(Bytes::from_static(b"a")).await.unwrap();
        file.sync().await.unwrap();
        disk.sync_dir("").await.unwrap();
        disk.sync_dir("nothing").await.unwrap();
        assert_eq!(&file.read_at(0, 9).await.unwrap()[..], b"a");
    });
}
