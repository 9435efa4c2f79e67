//! The machine's files for the offline tool, and what only it does: snapshots with their digests, and rewriting a backend file.

use super::pages::add_page_checksums;
use std::fs::File;
use std::path::Path;

use detcd_core::checkpoint::{Image, ImagePlanner, LoadedState};
use detcd_core::{Line, MemoryBudget, SeededBugs};
use detcd_driver::Level;
use detcd_driver::startup::{Files, Scratch, temp_path_of};
use detcd_runtime_tokio::disk::{OsFileSystem, release_mapped_pages};
use sha2::{Digest as _, Sha256};

use crate::go::format_path_error;

/// For operations that log nothing.
pub const FILES: Files = Files {
    file_system: &OsFileSystem,
    log: &|_: Level, _: &Line| {},
    bugs: SeededBugs::NONE,
    memory_budget: &|| detcd_platform::memory_limit().map(MemoryBudget::from_limit),
};

/// Size of a snapshot's blocks, and of the digest after the last one, in bytes.
const SECTOR: u64 = 512;
const DIGEST: u64 = 32;

pub fn open(path: &Path) -> Result<File, String> {
    File::open(path).map_err(|error| format_path_error("open", path, &error))
}

fn length(file: &File) -> Result<u64, String> {
    file.metadata().map(|metadata| metadata.len()).map_err(|error| error.to_string())
}

/// Fails for a backend file that was taken from a member of detcd and does not have its data.
pub fn check_content(path: &Path) -> Result<(), String> {
    if path.metadata().is_ok_and(|facts| facts.is_file() && facts.len() == 0) {
        return Err(format!(
            "{} is empty. Earlier releases of detcd left member/snap/db empty while they ran and after a crash. Save \
             the data of a running member with `etcdctl snapshot save FILE`, and that of a stopped one with `etcdutl salvage \
             --data-dir DIR FILE`",
            path.display()
        ));
    }
    if FILES.is_shutdown_copy(path) {
        FILES.verify_checksums(path, &Files::checksums_path(path))
    } else {
        Ok(())
    }
}

/// Checks the digest of a snapshot. A database that was copied from a data directory has whole sectors and no digest.
pub fn check_end(path: &Path) -> Result<(), String> {
    let why = match length(&open(path)?)? % SECTOR {
        0 => return Ok(()),
        DIGEST if FILES.check_digest(path).is_ok() => return Ok(()),
        DIGEST => "its contents do not match the SHA-256 at its end",
        _ => "its end is missing",
    };
    Err(format!(
        "{} is damaged: {why}. Take another snapshot with `etcdctl snapshot save FILE`; if that is not possible, `etcdutl snapshot \
         restore --skip-hash-check` restores what this one has",
        path.display()
    ))
}

/// The error for a file that must not be rewritten, because its unknown data would be lost.
pub fn unknown_data(path: &Path) -> String {
    format!("{} has data in it that this tool does not know", path.display())
}

/// Replaces a backend file by one with this state and storage version. It gets checksums if it had some.
pub fn write_backend(path: &Path, loaded: LoadedState, storage_version: Option<&str>) -> Result<(), String> {
    let mut planning =
        ImagePlanner::new(loaded.view, &loaded.log_position).with_storage_version(storage_version);
    while planning.step(usize::MAX) {}
    let (is_stop_copy, sums) = (FILES.is_shutdown_copy(path), Files::checksums_path(path));
    let is_own = FILES.is_own_backend(path);
    // The first block of the new file could match them.
    FILES.remove_file(&sums)?;
    if is_stop_copy {
        FILES.write_image_with_checksums(path, &sums, planning.finish())
    } else {
        FILES.write_with(path, |file| {
            Files::append_image(file, planning.finish(), |_| {})?;
            if is_own { add_page_checksums(&temp_path_of(path)) } else { Ok(()) }
        })
    }
}

/// Writes an image as a snapshot, with its digest at the end.
pub fn write_snapshot(path: &Path, image: Image) -> Result<(), String> {
    FILES.write_with(path, |file| {
        let mut digest = Sha256::new();
        Files::append_image(file, image, |pages| digest.update(pages))?;
        file.append(&digest.finalize())
    })
}

/// Files in this directory that have no names, so that they go when the process ends.
pub fn scratch(folder: &Path) -> Result<Box<dyn Scratch>, String> {
    FILES
        .scratch(folder, (FILES.memory_budget)())
        .map_err(|error| format_path_error("create a file in", folder, &error))
}

/// A tool reads each value of a mapped file once. The pages would stay resident, and count for a pod's working set.
pub fn keep_resident_set_small() {
    let release = || loop {
        std::thread::sleep(std::time::Duration::from_millis(20));
        release_mapped_pages();
    };
    // Without the thread, the kernel still reclaims them.
    std::thread::Builder::new().spawn(release).ok();
}
