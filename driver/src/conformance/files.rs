//! The contract of a runtime's files.
//!
//! - `open` creates an empty file and its parent directories, or opens an existing file without changing it.
//! - `open_read_only` creates nothing, and sees the appends of another handle, also to a WAL segment.
//! - `append` writes at the current end of the file. The bytes are immediately visible to every handle. WAL segments
//!   are an exception: see [`Disk::open`](crate::Disk::open).
//! - `read_at` returns up to `len` bytes: fewer only at the end, and none beyond it. A `len` far beyond the end costs
//!   nothing.
//! - `write_at`, on a handle from `open_for_update`, overwrites or extends. A gap reads as zeros.
//! - `is_at` follows the file, not the name under which it was opened.
//! - `truncate` never makes a file longer.
//! - `sync` works at any time.
//! - A handle stays valid when its file is renamed or unlinked.
//! - `map` mmaps the whole file, or fails with `Unsupported`. The mapping survives closing and unlinking the file.
use crate::{Disk as _, File, Runtime};
use bytes::Bytes;
use std::io::ErrorKind;

/// Checks the contract of files. Leaves test files in the directory `conformance/files`.
pub async fn files<R: Runtime>(rt: &R) {
    open_creates_missing_files(rt).await;
    a_reader_follows_the_writer(rt).await;
    reads_stop_at_end_of_file(rt).await;
    truncation_only_shortens(rt).await;
    handles_share_one_file(rt).await;
    handles_survive_rename_and_unlink(rt).await;
    mapped_files_outlive_handles(rt).await;
    updates_stay_in_their_file(rt).await;
}

async fn open<R: Runtime>(rt: &R, name: &str) -> impl File {
    rt.disk().open(&format!("conformance/files/{name}")).await.expect("a file can be opened")
}

async fn read_all(file: &mut impl File) -> Bytes {
    file.read_at(0, usize::MAX).await.expect("a file can be read")
}

async fn append(file: &mut impl File, bytes: &'static [u8]) {
    file.append(Bytes::from_static(bytes)).await.expect("a file can be appended to");
}

async fn open_creates_missing_files<R: Runtime>(rt: &R) {
    let mut file = open(rt, "a/b/c").await;
    assert_eq!(file.len().await.expect("a length"), 0, "a new file is empty");
    assert!(read_all(&mut file).await.is_empty(), "a new file is empty");
    file.sync().await.expect("an empty file can be synced");
    append(&mut file, b"one").await;
    append(&mut file, b"").await;
    append(&mut file, b" two").await;
    assert_eq!(file.len().await.expect("a length"), 7);
    file.sync().await.expect("a file can be synced");
    file.sync().await.expect("and again");
    drop(file);
    let mut reopened = open(rt, "a/b/c").await;
    assert_eq!(&read_all(&mut reopened).await[..], b"one two", "opening changes nothing");
    append(&mut reopened, b"!").await;
    assert_eq!(
        &read_all(&mut reopened).await[..],
        b"one two!",
        "a file opened again is appended to at its end"
    );
}

async fn a_reader_follows_the_writer<R: Runtime>(rt: &R) {
    let open_reader = || rt.disk().open_read_only("conformance/files/shared.wal");
    for _ in 0..2 {
        assert_eq!(open_reader().await.err().map(|error| error.kind()), Some(ErrorKind::NotFound));
    }
    let (mut writer, mut reader) =
        (open(rt, "shared.wal").await, open_reader().await.expect("the file exists"));
    append(&mut writer, b"one").await;
    assert!(read_all(&mut reader).await.starts_with(b"one"));
    drop(reader);
    append(&mut writer, b" two").await;
    assert_eq!(&read_all(&mut writer).await[..], b"one two");
}

async fn reads_stop_at_end_of_file<R: Runtime>(rt: &R) {
    let mut file = open(rt, "read").await;
    // The length exceeds the page, sector and buffer sizes, and is not a multiple of any of them.
    let pattern: Vec<u8> = (0..300_007_u32).map(|i| (i % 251) as u8).collect();
    for part in pattern.chunks(77_777) {
        file.append(Bytes::copy_from_slice(part)).await.expect("an append");
    }
    let end = pattern.len();
    assert_eq!(file.len().await.expect("a length"), end as u64);
    for (offset, len) in [
        (0, 0),
        (0, 1),
        (0, end),
        (0, end + 1),
        (1, 65_536),
        (77_776, 2),
        (end - 1, 1),
        (end - 1, 2),
        (end - 3, usize::MAX),
        (end, 0),
        (end, 5),
        (end + 1, 5),
        (usize::MAX / 2, 5),
    ] {
        let read = file.read_at(offset as u64, len).await.expect("a read");
        let expected = &pattern[offset.min(end)..offset.saturating_add(len).min(end)];
        assert!(read == expected, "read_at({offset}, {len}) of {end} bytes gives {} bytes", read.len());
    }
    let beyond = file.read_at(u64::MAX, usize::MAX).await.expect("a read");
    assert!(beyond.is_empty(), "nothing is beyond the end");
}

async fn truncation_only_shortens<R: Runtime>(rt: &R) {
    let mut file = open(rt, "truncate").await;
    append(&mut file, b"0123456789").await;
    file.sync().await.expect("a sync");
    for (len, left) in [(10, 10), (11, 10), (1 << 40, 10), (7, 7), (7, 7), (9, 7)] {
        file.truncate(len).await.expect("a truncation");
        assert_eq!(file.len().await.expect("a length"), left, "truncate({len}) never makes a file longer");
        let expected = b"0123456789".get(..left as usize);
        assert_eq!(Some(&read_all(&mut file).await[..]), expected);
    }
    append(&mut file, b"abc").await;
    assert_eq!(&read_all(&mut file).await[..], b"0123456abc", "an append goes where the file ends now");
    file.truncate(0).await.expect("a truncation to nothing");
    assert!(read_all(&mut file).await.is_empty());
    append(&mut file, b"x").await;
    file.sync().await.expect("a sync");
    assert_eq!(&read_all(&mut file).await[..], b"x");
}

async fn handles_share_one_file<R: Runtime>(rt: &R) {
    let (mut one, mut two) = (open(rt, "shared").await, open(rt, "shared").await);
    append(&mut one, b"one ").await;
    append(&mut two, b"two ").await;
    append(&mut one, b"three").await;
    assert_eq!(&read_all(&mut two).await[..], b"one two three", "appends of two handles follow each other");
    two.truncate(4).await.expect("a truncation");
    append(&mut one, b"four").await;
    assert_eq!(&read_all(&mut one).await[..], b"one four", "what one handle cuts off is gone for the other");
}

async fn handles_survive_rename_and_unlink<R: Runtime>(rt: &R) {
    let mut file = open(rt, "before").await;
    append(&mut file, b"still ").await;
    let (before, after) = ("conformance/files/before", "conformance/files/after");
    rt.disk().rename(before, after).await.expect("a rename");
    append(&mut file, b"here").await;
    assert_eq!(
        &read_all(&mut open(rt, "after").await).await[..],
        b"still here",
        "the handle went with its file"
    );
    rt.disk().remove(after).await.expect("a removal");
    append(&mut file, b" and there").await;
    file.sync().await.expect("a file without a name can be synced");
    assert_eq!(&read_all(&mut file).await[..], b"still here and there", "a handle outlives the name");
    assert!(
        read_all(&mut open(rt, "after").await).await.is_empty(),
        "whoever opens the name gets a new file"
    );
}

async fn mapped_files_outlive_handles<R: Runtime>(rt: &R) {
    let mut file = open(rt, "mapped").await;
    match file.mmap().await {
        Err(error) if error.kind() == ErrorKind::Unsupported => return,
        mapped => assert!(mapped.expect("an empty file can be mapped").is_empty()),
    }
    // The file spans several pages and ends in a partial page.
    let pattern: Vec<u8> = (0..100_007_u32).map(|i| (i % 251) as u8).collect();
    file.append(Bytes::copy_from_slice(&pattern)).await.expect("an append");
    file.sync().await.expect("a sync");
    let first = file.mmap().await.expect("a file can be mapped");
    let second = file.mmap().await.expect("and again").slice(100_000..);
    drop(file);
    rt.disk().remove("conformance/files/mapped").await.expect("a removal");
    assert!(first == pattern, "the whole file is mapped");
    drop(first);
    assert_eq!(second, pattern[100_000..], "each mapping lives as long as a part of it is used");
}

async fn updates_stay_in_their_file<R: Runtime>(rt: &R) {
    let (disk, name, moved) = (rt.disk(), "conformance/files/updated", "conformance/files/moved");
    let mut file = disk.open_for_update(name).await.expect("a file can be created");
    let mut reader = disk.open_read_only(name).await.expect("the file exists");
    for (offset, bytes, expected) in [(0, "abcd", "abcd"), (1, "X", "aXcd"), (6, "e", "aXcd\0\0e")] {
        file.write_at(offset, bytes.into()).await.expect("a write");
        assert_eq!(read_all(&mut reader).await, expected);
        assert!(reader.mmap().await.ok().is_none_or(|mapped| mapped == expected), "a new mapping is current");
    }
    let places = || [name, moved].map(|name| disk.is_at(&reader, name).expect("a comparison"));
    assert_eq!(places(), [true, false]);
    disk.rename(name, moved).await.expect("a rename");
    let mut successor = open(rt, "updated").await;
    assert_eq!(places(), [false, true]);
    file.write_at(0, "late".into()).await.expect("a write");
    assert!(read_all(&mut successor).await.is_empty(), "a new file under the old name is left alone");
}
