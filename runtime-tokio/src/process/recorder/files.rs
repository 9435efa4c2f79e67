//! Rotation and retention of a recording's files. Each file holds a state snapshot and the turns after it. The oldest
//! files are removed first.
use super::Settings;
use detcd_driver::recorder::is_file_name;
use std::{
    collections::VecDeque,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

/// The target number of files per recording, so that removing the oldest file keeps most of the recording.
const TARGET_FILE_COUNT: u32 = 8;
/// Bytes written between two fsyncs. It bounds the dirty data on the disk, which an fsync of the WAL may have to wait
/// for.
const SYNC_INTERVAL_BYTES: u64 = 1 << 20;

pub struct RecordingFiles {
    pub dir: PathBuf,
    /// Holds the directory lock: two members that shared a directory would remove each other's files.
    _lock: File,
    bytes_max: u64,
    age_max: Duration,
    /// Finished files with their lengths in bytes, oldest first. Includes files from before a restart.
    finished_files: VecDeque<(PathBuf, u64)>,
    current: Option<OpenFile>,
}

struct OpenFile {
    file: File,
    path: PathBuf,
    created_at: Instant,
    bytes: u64,
    /// The length of the state snapshot at the start of the file.
    state_bytes: u64,
    unsynced_bytes: u64,
}

impl RecordingFiles {
    pub fn open(settings: &Settings) -> io::Result<RecordingFiles> {
        let Settings { dir, bytes_max, age_max, .. } = settings;
        // Only the owner may read a recording, since it contains client data.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let lock = File::open(dir)?;
        // Other lock errors are ignored: some network file systems do not support locking.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(io::Error::other("the directory is in use; each member needs one of its own"));
        }
        let mut finished_files = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(is_file_name) {
                finished_files.push((entry.path(), entry.metadata()?.len()));
            }
        }
        finished_files.sort();
        Ok(RecordingFiles {
            dir: dir.clone(),
            _lock: lock,
            bytes_max: *bytes_max,
            age_max: *age_max,
            finished_files: finished_files.into(),
            current: None,
        })
    }

    /// The lowest start timestamp that new file names may use, so that they sort after all existing files.
    pub fn started_ns_min(&self) -> u64 {
        let name = self.finished_files.back().and_then(|(path, _)| path.file_name()?.to_str());
        let started_ns = name.and_then(|name| u64::from_str_radix(name.get(..16)?, 16).ok());
        started_ns.map_or(0, |started_ns| started_ns.saturating_add(1))
    }

    /// Fails if a snapshot of `state` bytes can never fit, so that no older files are removed for it in vain.
    pub fn check_state_fits(&self, state: u64) -> io::Result<()> {
        if state <= self.bytes_max {
            return Ok(());
        }
        let max = self.bytes_max;
        Err(io::Error::other(format!("the state takes at least {state} bytes; --record-max-bytes is {max}")))
    }

    /// Finishes the current file and creates the next file.
    pub fn start_file(&mut self, name: &str) -> io::Result<()> {
        self.finish()?;
        let path = self.dir.join(name);
        let file = OpenOptions::new().append(true).create_new(true).mode(0o600).open(&path)?;
        let created_at = Instant::now();
        self.current = Some(OpenFile { file, path, created_at, bytes: 0, state_bytes: 0, unsynced_bytes: 0 });
        Ok(())
    }

    pub fn finish(&mut self) -> io::Result<()> {
        if let Some(current) = self.current.take() {
            current.file.sync_data()?;
            self.finished_files.push_back((current.path, current.bytes));
        }
        Ok(())
    }

    pub fn append(&mut self, records: &[u8]) -> io::Result<()> {
        let Some(current) = &mut self.current else { return Ok(()) };
        current.file.write_all(records)?;
        let len = records.len() as u64;
        current.bytes += len;
        current.unsynced_bytes += len;
        if current.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            current.unsynced_bytes = 0;
            current.file.sync_data()?;
            self.remove_old()?;
        }
        Ok(())
    }

    /// Marks the end of a state snapshot. Only a file's first snapshot sets `state_bytes`.
    pub fn mark_state_written(&mut self) {
        if let Some(current) = self.current.as_mut().filter(|current| current.state_bytes == 0) {
            current.state_bytes = current.bytes;
        }
    }

    /// Removes the oldest files until the recording is within its size and age limits. Fails if the current file alone
    /// is too large.
    pub fn remove_old(&mut self) -> io::Result<()> {
        let current = self.current.as_ref().map_or(0, |current| current.bytes);
        let mut bytes: u64 = current + self.finished_files.iter().map(|(_, bytes)| bytes).sum::<u64>();
        while let Some((path, len)) = self.finished_files.front() {
            if bytes <= self.bytes_max && !self.is_too_old(path) {
                break;
            }
            match fs::remove_file(path) {
                // A missing file is fine: an operator may have moved it.
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            bytes -= len;
            self.finished_files.pop_front();
        }
        if bytes > self.bytes_max {
            return Err(io::Error::other(format!(
                "the state and the turns behind it take {bytes} bytes; --record-max-bytes is {}",
                self.bytes_max
            )));
        }
        Ok(())
    }

    fn is_too_old(&self, path: &Path) -> bool {
        if self.age_max.is_zero() {
            return false;
        }
        let modified_at = fs::metadata(path).and_then(|metadata| metadata.modified());
        let age = modified_at.ok().and_then(|modified_at| SystemTime::now().duration_since(modified_at).ok());
        age.is_some_and(|age| age > self.age_max)
    }

    /// Whether the current file is large or old enough to rotate. Each file starts with a state snapshot, so a large
    /// state rotates less often: snapshots then cost no more bytes than the turns do.
    pub fn is_rotation_due(&self) -> bool {
        let Some(current) = &self.current else { return false };
        let state = current.state_bytes;
        let turns = current.bytes - state;
        // The next state snapshot is about as large as this file's, and must fit beside this file. The lower bound
        // keeps a snapshot that never fits from being rewritten constantly.
        let room = self.bytes_max.saturating_sub(2 * state);
        let is_long = turns >= state.min(room).max(self.bytes_max / u64::from(TARGET_FILE_COUNT));
        let is_old =
            !self.age_max.is_zero() && current.created_at.elapsed() >= self.age_max / TARGET_FILE_COUNT;
        turns > 0 && (is_long || is_old)
    }
}
