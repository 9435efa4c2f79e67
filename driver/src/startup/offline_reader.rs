//! Reads the checkpoints and the WAL of a stopped member.
use super::{Files, OpenFile, OpenMode, text::format_path_error};
use bytes::Bytes;
use detcd_backend::{Backend, MetaPage, Origin, PageFile, is_damage, read_newest, read_position};
use detcd_core::{
    SeededBugs,
    checkpoint::{
        BackendPosition, Checksums, Inspection, Inspector, LoadedState, Loader, PageWalker, PositionSink,
        RowSink, StateBuilder, snap,
    },
    config::COLD_THRESHOLD_BYTES,
    store::HeapUsage,
    wal::{Reader, ReplayedWal, SegmentName, contiguous_segments},
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use sha2::{Digest as _, Sha256};
use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
};

impl Files<'_> {
    pub fn read(self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let file = self.open(path.as_ref(), OpenMode::Read)?;
        // Not simulated: a length that overflows `usize`, which is impossible on 64-bit targets.
        let mut bytes = vec![0; usize::try_from(file.stat()?.len).map_err(io::Error::other)?];
        let len = file.read_at(&mut bytes, 0)?;
        bytes.truncate(len);
        Ok(bytes)
    }

    pub fn load(self, path: &Path) -> Result<LoadedState, String> {
        self.verify_pages(path)?;
        self.load_unverified(path)
    }

    /// Checks the SHA-256 that follows the last whole sector of a snapshot.
    pub fn check_digest(self, path: &Path) -> Result<(), String> {
        let ((file, len), mut expected) = (self.open_with_len(path)?, [0; 32]);
        // Not simulated: a missing or wrong hash, and I/O errors.
        if len % 512 != expected.len() as u64 {
            return Err("snapshot missing hash but --skip-hash-check=false".to_owned());
        }
        let read = |into: &mut [u8], at| {
            file.read_at(into, at).map_err(|error| format_path_error("read", path, &error))
        };
        let (mut digest, mut buffer, end) = (Sha256::new(), vec![0; 64 << 10], len - expected.len() as u64);
        for offset in (0..end).step_by(buffer.len()) {
            let count = (end - offset).min(read(&mut buffer, offset)? as u64);
            digest.update(&buffer[..count as usize]);
        }
        read(&mut expected, end)?;
        let [expected, got] =
            [&expected[..], &digest.finalize()[..]].map(|it| format!("{it:?}").replace(',', ""));
        if got == expected { Ok(()) } else { Err(format!("expected sha256 {expected}, got {got}")) }
    }

    /// Verifies the pages of a backend that a member has written. Other files have no checksums in them.
    pub fn verify_pages(self, path: &Path) -> Result<(), String> {
        if self.origin(path)? != Some(Origin::Own) {
            return Ok(());
        }
        let file = Box::new(ReadOnlyPages(self.open_with_len(path)?.0));
        let opened = Backend::open(file, None, &mut PositionSink::default(), SeededBugs::NONE).now_or_never();
        // Not simulated: a backend that fails this verification, or that cannot be opened a second time.
        opened.expect("no read waits").map(drop).map_err(|error| {
            format!("{error}: the file is damaged, or was copied while its member wrote to it")
        })
    }

    /// The last program that has changed a backend file; `None` if it has no valid meta page.
    pub(super) fn origin(self, path: &Path) -> Result<Option<Origin>, String> {
        Ok(self.last_commit(path)?.ok().map(MetaPage::origin))
    }

    /// The inner error means that the file has no valid meta page.
    fn last_commit(self, path: &Path) -> Result<Result<MetaPage, String>, String> {
        let mut file = ReadOnlyPages(self.open_with_len(path)?.0);
        match read_newest(&mut file).now_or_never().expect("no read waits") {
            Err(error) if !is_damage(&error) => Err(format_path_error("read", path, &error)),
            last => Ok(last.map_err(|damage| damage.to_string())),
        }
    }

    /// Whether a member has made the last commit to a backend file.
    pub fn is_own_backend(self, path: &Path) -> bool {
        self.origin(path) == Ok(Some(Origin::Own))
    }

    pub fn load_unverified(self, path: &Path) -> Result<LoadedState, String> {
        let mut loader = self.walk_state(path, |len| Loader::new(len, SeededBugs::NONE))?;
        let (excess, loaded) =
            (loader.heap_if_over_limit(), loader.finish().map_err(|damage| damage.to_string())?);
        self.reject_over_budget(excess).map(|()| loaded)
    }

    /// Loads and inspects a backend file. The outer error means that it is unreadable, the inner error that it exceeds
    /// the memory budget.
    pub fn inspect(self, path: &Path) -> Result<Result<Inspection, String>, String> {
        self.verify_pages(path)?;
        let mut inspector = self.walk_state(path, Inspector::new)?;
        let (excess, found) =
            (inspector.heap_if_over_limit(), inspector.finish().map_err(|damage| damage.to_string())?);
        Ok(self.reject_over_budget(excess).map(|()| found))
    }

    fn walk_state<S: RowSink + AsMut<StateBuilder>>(
        self,
        path: &Path,
        new: impl Fn(u64) -> PageWalker<S>,
    ) -> Result<PageWalker<S>, String> {
        let ((file, len), memory) = (self.open_with_len(path)?, (self.memory_budget)());
        let mut walk = new(len).with_memory_limit(memory.map(|budget| budget.loading_bytes_max()));
        // Mmap a large file, because its values may not fit in memory.
        if (len >= COLD_THRESHOLD_BYTES || memory.is_some_and(|budget| len >= budget.hot))
            && let Ok(image) = file.mmap()
        {
            walk = walk.with_image(image.into(), true);
        }
        // The walk alone would also trust a meta page with a wrong stamp.
        // Not simulated: a file without a valid meta page.
        if let Ok(last) = self.last_commit(path)? {
            walk = walk.at_meta_page(last.fields).map_err(|damage| damage.to_string())?;
        }
        run_walk(walk, &*file)
    }

    fn reject_over_budget(self, excess: Option<HeapUsage>) -> Result<(), String> {
        excess
            .zip((self.memory_budget)())
            .map_or(Ok(()), |(heap, budget)| Err(budget.over_limit_message(heap)))
    }

    /// The log position of a backend file, without reading its keys.
    pub fn read_log_position(self, path: &Path) -> Result<BackendPosition, String> {
        // Not simulated: a file without a valid meta page.
        let (last, mut file) = (self.last_commit(path)??, ReadOnlyPages(self.open_with_len(path)?.0));
        let position = read_position(&mut file, last).now_or_never().expect("no read waits");
        position
            .map_err(|error| format_path_error("read", path, &error))?
            .map_err(|damage| damage.to_string())
    }

    /// Whether there is a non-empty backend file. Earlier releases left an empty one after a crash.
    pub fn has_backend(self, snap_dir: &Path) -> bool {
        self.metadata(snap_dir.join(snap::BACKEND_FILE)).is_ok_and(|metadata| metadata.len > 0)
    }

    /// Whether a backend file is the redundant copy of the state that an earlier release wrote at a clean shutdown. The content is
    /// not verified. If etcd has run since, it has committed a transaction, so leftover checksums do not count.
    pub fn is_shutdown_copy(self, backend: &Path) -> bool {
        // Not simulated: a backend with a matching checksum file, as an earlier release left it at shutdown.
        self.check_blocks(backend, &Files::checksums_path(backend), 0).is_ok()
            && !self.read_log_position(backend).is_ok_and(|located| located.is_modified)
    }

    /// Whether there is a backend file that is not derived from the checkpoints and the WAL beside it.
    pub fn has_independent_backend(self, snap_dir: &Path) -> bool {
        self.has_backend(snap_dir) && !self.is_shutdown_copy(&snap_dir.join(snap::BACKEND_FILE))
    }

    /// The file with the checksums of an image.
    pub fn checksums_path(image: &Path) -> PathBuf {
        let mut checksums = OsString::from(image);
        checksums.push(".sums");
        checksums.into()
    }

    /// Checks an image against its checksums, block by block.
    pub fn verify_checksums(self, path: &Path, checksums: &Path) -> Result<(), String> {
        self.check_blocks(path, checksums, usize::MAX)
    }

    fn check_blocks(self, path: &Path, checksums: &Path, blocks: usize) -> Result<(), String> {
        let bytes = self.read(checksums).map_err(|error| format_path_error("read", checksums, &error))?;
        let checksums =
            Checksums::decode(&bytes).ok_or_else(|| format!("{} is damaged", checksums.display()))?;
        // Not simulated: an I/O error of this open.
        let (file, len) = self.open_with_len(path)?;
        if len != checksums.image_len() {
            return Err(format!("{} does not have the expected length", path.display()));
        }
        let mut buffer = Vec::new();
        for block in 0..checksums.blocks().min(blocks) {
            let (offset, len) = checksums.block_extent(block);
            buffer.resize(len, 0);
            let read =
                file.read_at(&mut buffer, offset).map_err(|error| format_path_error("read", path, &error))?;
            if read < len || !checksums.is_block_valid(block, &buffer) {
                return Err(format!("{}: wrong checksum of the block at byte {offset}", path.display()));
            }
        }
        Ok(())
    }

    /// The segments of a WAL, in order. A missing directory counts as empty.
    pub fn segments(self, dir: &Path) -> Result<Vec<SegmentName>, String> {
        Ok(self.list_sorted_or_empty(dir)?.iter().filter_map(|name| SegmentName::parse(name)).collect())
    }

    pub fn has_wal(self, dir: &Path) -> Result<bool, String> {
        Ok(!self.segments(dir)?.is_empty())
    }

    /// Verifies the whole WAL, and keeps the entries from index `from` on.
    pub fn replay_wal(self, dir: &Path, from: u64) -> Result<ReplayedWal, String> {
        self.stat(dir).map_err(|error| format_path_error("open", dir, &error))?;
        let segments = self.segments(dir)?;
        let contiguous = contiguous_segments(&segments);
        let mut reader = Reader::new(SeededBugs::NONE).keep_entries_from(from);
        for segment in contiguous {
            let path = dir.join(segment.file_name());
            let is_last = contiguous.last() == Some(segment);
            // Prefer mmap, because the WAL may not fit in memory.
            let file = self.open(&path, OpenMode::Read).ok();
            let bytes = match file.and_then(|file| file.mmap().ok()) {
                Some(mapped) => mapped,
                None => self.read(&path).map_err(|error| format_path_error("read", &path, &error))?.into(),
            };
            reader.read_segment_zero_copy(*segment, &bytes, is_last).map_err(|damage| damage.to_string())?;
        }
        reader.finish().map_err(|damage| damage.to_string())
    }

    fn open_with_len(self, path: &Path) -> Result<(Box<dyn OpenFile>, u64), String> {
        let file =
            self.open(path, OpenMode::Read).map_err(|error| format_path_error("open", path, &error))?;
        let len = file.stat().map_err(|error| error.to_string())?.len;
        Ok((file, len))
    }
}

/// Drives a walk over a bbolt file to its end, reading each byte range that it requests.
fn run_walk<S: RowSink>(mut walk: PageWalker<S>, file: &dyn OpenFile) -> Result<PageWalker<S>, String> {
    let mut buffer = Vec::new();
    while let Some((offset, len)) = walk.next_read() {
        buffer.resize(len, 0);
        let filled = file.read_at(&mut buffer, offset).map_err(|error| error.to_string())?;
        walk.feed(buffer.get(..filled).unwrap_or_default()).map_err(|damage| damage.to_string())?;
    }
    Ok(walk)
}

struct ReadOnlyPages(Box<dyn OpenFile>);

impl PageFile for ReadOnlyPages {
    fn size(&mut self) -> BoxFuture<'_, io::Result<u64>> {
        ready(self.0.stat().map(|metadata| metadata.len)).boxed()
    }

    fn read_at(&mut self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        let mut buffer = vec![0; len];
        ready(self.0.read_at(&mut buffer, offset).map(|len| Bytes::from(buffer).slice(..len))).boxed()
    }

    fn write_at(&mut self, _: u64, _: Bytes) -> BoxFuture<'_, io::Result<()>> {
        // Not simulated: any call; the offline reader never writes.
        self.sync()
    }

    fn truncate(&mut self, _: u64) -> BoxFuture<'_, io::Result<()>> {
        // Not simulated: any call; the offline reader never truncates.
        self.sync()
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        // Not simulated: any call; the offline reader never commits.
        ready(Err(io::ErrorKind::ReadOnlyFilesystem.into())).boxed()
    }
}
