//! Reads checkpoints and logs, and writes files atomically, for the offline tool and the import.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use detcd_core::SeededBugs;
use detcd_core::checkpoint::{
    Image, Inspected, Inspector, Loaded, Loader, Located, Locator, Planning, Sink, Summing, Sums, Walk, snap,
};
use detcd_core::config::COLD_FROM_BYTES;
use detcd_core::wal::{Reader, Replayed, SegmentName, contiguous_segments};
use detcd_runtime_tokio::disk;
use sha2::{Digest as _, Sha256};

use crate::go::describe;

/// Bytes per read or write.
const PIECE_BYTES: usize = 1 << 20;
/// Size of a snapshot's blocks, and of the digest after the last one, in bytes.
const SECTOR: u64 = 512;
const DIGEST: u64 = 32;

/// Feeds the parts of a file that a walk asks for.
fn feed<S: Sink>(mut walk: Walk<S>, file: &File) -> Result<Walk<S>, String> {
    let mut buffer = Vec::new();
    while let Some((offset, len)) = walk.wants() {
        buffer.resize(len, 0);
        let mut filled = 0;
        while filled < len {
            let rest = buffer.get_mut(filled..).unwrap_or_default();
            match file.read_at(rest, offset + filled as u64).map_err(|error| error.to_string())? {
                0 => break,
                read => filled += read,
            }
        }
        walk.give(buffer.get(..filled).unwrap_or_default()).map_err(|damage| damage.to_string())?;
    }
    Ok(walk)
}

pub fn load(path: &Path) -> Result<Loaded, String> {
    let file = open(path)?;
    let len = length(&file)?;
    let mut loader = Loader::new(len, SeededBugs::NONE);
    // The values of a large file may not fit into memory.
    if len >= COLD_FROM_BYTES
        && let Ok(image) = disk::map(&file, path)
    {
        loader = loader.with_image(image.into(), true);
    }
    feed(loader, &file)?.finish().map_err(|damage| damage.to_string())
}

pub fn inspect(path: &Path) -> Result<Inspected, String> {
    let file = open(path)?;
    let len = length(&file)?;
    feed(Inspector::new(len), &file)?.finish().map_err(|damage| damage.to_string())
}

/// The log position of a backend file, without reading its keys.
pub fn locate(path: &Path) -> Result<Located, String> {
    let file = open(path)?;
    let len = length(&file)?;
    feed(Locator::new(len), &file)?.finish().map_err(|damage| damage.to_string())
}

/// Whether there is a non-empty backend file. detcd creates an empty one, because etcd requires the file.
pub fn has_backend(snaps: &Path) -> bool {
    fs::metadata(snaps.join(snap::BACKEND)).is_ok_and(|summary| summary.len() > 0)
}

pub fn open(path: &Path) -> Result<File, String> {
    File::open(path).map_err(|error| describe("open", path, &error))
}

fn length(file: &File) -> Result<u64, String> {
    file.metadata().map(|metadata| metadata.len()).map_err(|error| error.to_string())
}

/// Checks the digest of a snapshot. A database that was copied from a data directory has whole sectors and no digest.
pub fn check_end(path: &Path) -> Result<(), String> {
    let why = match length(&open(path)?)? % SECTOR {
        0 => return Ok(()),
        DIGEST if check_digest(path).is_ok() => return Ok(()),
        DIGEST => "its contents do not match the SHA-256 at its end",
        _ => "its end is missing",
    };
    Err(format!(
        "{} is damaged: {why}. Take another snapshot with `etcdctl snapshot save FILE`; if that is not possible, `etcdutl snapshot \
         restore --skip-hash-check` restores what this one has",
        path.display()
    ))
}

/// Checks the SHA-256 digest at the end of a snapshot.
pub fn check_digest(path: &Path) -> Result<(), String> {
    let mut file = open(path)?;
    let len = length(&file)?;
    if len % SECTOR != DIGEST {
        return Err("snapshot missing hash but --skip-hash-check=false".to_string());
    }
    let read_error = |error: io::Error| describe("read", path, &error);
    let mut digest = Sha256::new();
    let mut left = len - DIGEST;
    let mut buffer = vec![0; PIECE_BYTES];
    while left > 0 {
        let wanted = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        let piece = buffer.get_mut(..wanted).unwrap_or_default();
        file.read_exact(piece).map_err(read_error)?;
        digest.update(piece);
        left -= wanted as u64;
    }
    let mut expected = [0; DIGEST as usize];
    file.read_exact(&mut expected).map_err(read_error)?;
    let got = digest.finalize();
    if expected[..] == got[..] {
        return Ok(());
    }
    let list = |bytes: &[u8]| bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(" ");
    Err(format!("expected sha256 [{}], got [{}]", list(&expected), list(&got)))
}

/// Creates a folder with mode 0700, and its parents.
pub fn make_folder(path: &Path) -> Result<(), String> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| describe("mkdir", path, &error))
}

pub fn is_empty_or_absent(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut names) => names.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Creates a file atomically.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), String> {
    write_by(path, |file| file.write_all(bytes))
}

pub fn write_image(path: &Path, image: Image) -> Result<(), String> {
    write_by(path, |file| write_pages(file, image, |_| {}))
}

/// Writes an image piece by piece. `observe` gets each piece, to compute checksums.
fn write_pages(file: &mut File, mut image: Image, mut observe: impl FnMut(&[u8])) -> io::Result<()> {
    let mut pages = Vec::new();
    while image.next(PIECE_BYTES, &mut pages) {
        observe(&pages);
        file.write_all(&pages)?;
        pages.clear();
    }
    Ok(())
}

/// The error for a file that must not be rewritten, because its unknown data would be lost.
pub fn unknown_data(path: &Path) -> String {
    format!("{} has data in it that this tool does not know", path.display())
}

/// Replaces a backend file by one with this state and storage version.
pub fn write_backend(path: &Path, loaded: Loaded, storage_version: Option<&str>) -> Result<(), String> {
    let mut planning = Planning::new(loaded.view, &loaded.log_position).with_storage_version(storage_version);
    while planning.step(usize::MAX) {}
    write_image(path, planning.finish())
}

/// Writes a checkpoint's image and its checksums.
pub fn write_summed_image(path: &Path, sums_path: &Path, image: Image) -> Result<(), String> {
    let mut sums = Summing::default();
    write_by(path, |file| write_pages(file, image, |pages| sums.feed(pages)))?;
    write(sums_path, &sums.finish().encode())
}

/// Writes an image as a snapshot, with its digest at the end.
pub fn write_snapshot(path: &Path, image: Image) -> Result<(), String> {
    write_by(path, |file| {
        let mut digest = Sha256::new();
        write_pages(file, image, |pages| digest.update(pages))?;
        file.write_all(&digest.finalize())
    })
}

/// Checks an image against its checksums, block by block.
pub fn check_sums(path: &Path, sums: &Path) -> Result<(), String> {
    let bytes = fs::read(sums).map_err(|error| describe("read", sums, &error))?;
    let sums = Sums::decode(&bytes).ok_or_else(|| format!("{} is damaged", sums.display()))?;
    let file = open(path)?;
    if length(&file)? != sums.image_len() {
        return Err(format!("{} does not have the expected length", path.display()));
    }
    let mut buffer = Vec::new();
    for block in 0..sums.blocks() {
        let (offset, len) = sums.place(block);
        buffer.resize(len, 0);
        file.read_exact_at(&mut buffer, offset).map_err(|error| describe("read", path, &error))?;
        if !sums.is_sound(block, &buffer) {
            return Err(format!("{}: wrong checksum of the block at byte {offset}", path.display()));
        }
    }
    Ok(())
}

fn write_by(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>) -> Result<(), String> {
    let mut draft = OsString::from(path);
    draft.push(".tmp");
    let draft = PathBuf::from(draft);
    let filled = || -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
        fill(&mut file)?;
        file.sync_all()?;
        fs::rename(&draft, path)
    };
    filled().map_err(|error| {
        // The error matters more than a leftover file.
        fs::remove_file(&draft).ok();
        describe("write", path, &error)
    })
}

/// A file in this folder that has no name, so that it goes when the process ends.
pub fn scratch(folder: &Path) -> Result<File, String> {
    let path = free_name(folder, &format!(".detcd-scratch-{}", std::process::id()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path);
    let file = file.map_err(|error| describe("create a file in", folder, &error))?;
    remove(&path, fs::remove_file).map(|()| file)
}

/// Makes the folder's entries durable.
pub fn sync_folder(path: &Path) -> Result<(), String> {
    open(path)?.sync_all().map_err(|error| describe("sync", path, &error))
}

/// Replays the whole log.
pub fn replay(folder: &Path) -> Result<Replayed, String> {
    let mut segments: Vec<SegmentName> =
        names(folder)?.iter().filter_map(|name| SegmentName::parse(name)).collect();
    segments.sort();
    let whole = contiguous_segments(&segments);
    let mut reader = Reader::new(SeededBugs::NONE);
    for segment in whole {
        let path = folder.join(segment.file_name());
        let is_last = whole.last() == Some(segment);
        // The log may not fit into memory. Only its last segment can change.
        let bytes = match open(&path).ok().filter(|_| !is_last).and_then(|file| disk::map(&file, &path).ok())
        {
            Some(mapped) => mapped,
            None => fs::read(&path).map_err(|error| describe("read", &path, &error))?.into(),
        };
        reader.shared_segment(*segment, &bytes, is_last).map_err(|damage| damage.to_string())?;
    }
    reader.finish().map_err(|damage| damage.to_string())
}

/// The names of the files in a folder.
pub fn names(folder: &Path) -> Result<Vec<String>, String> {
    let names = fs::read_dir(folder).map_err(|error| describe("open", folder, &error))?;
    Ok(names.flatten().filter_map(|name| name.file_name().into_string().ok()).collect())
}

/// Returns `base`, or `base.2` and so on if it exists.
pub fn free_name(folder: &Path, base: &str) -> PathBuf {
    let mut path = folder.join(base);
    let mut number = 2;
    while path.exists() {
        path = folder.join(format!("{base}.{number}"));
        number += 1;
    }
    path
}

/// Like [`names`], but a missing folder has no files.
pub fn names_if_any(folder: &Path) -> Result<Vec<String>, String> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        _ => names(folder),
    }
}

/// Removes a file or a folder with one of the functions of [`fs`]. A missing one is no error.
pub fn remove<'a>(path: &'a Path, by: fn(&'a Path) -> io::Result<()>) -> Result<(), String> {
    match by(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(describe("remove", path, &error)),
        _ => Ok(()),
    }
}
