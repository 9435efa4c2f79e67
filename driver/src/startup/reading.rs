//! Reads the checkpoints and the WAL of a stopped member.
use super::{Access, Files, OpenFile, text::describe};
use detcd_core::{
    SeededBugs, View,
    checkpoint::{Inspected, Inspector, Loaded, Loader, Loading, Located, Locator, Sink, Sums, Walk, snap},
    config::COLD_FROM_BYTES,
    store::Heap,
    wal::{Reader, Replayed, SegmentName, contiguous_segments},
};
use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
};

impl Files<'_> {
    pub fn read(self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let file = self.open(path.as_ref(), Access::Read)?;
        let mut bytes = vec![0; usize::try_from(file.stat()?.len).map_err(io::Error::other)?];
        let len = file.read_at(&mut bytes, 0)?;
        bytes.truncate(len);
        Ok(bytes)
    }

    pub fn load(self, path: &Path) -> Result<Loaded, String> {
        let mut loader = self.walk_state(path, |len| Loader::new(len, SeededBugs::NONE))?;
        let (excess, loaded) = (loader.excess(), loader.finish().map_err(|damage| damage.to_string())?);
        self.refuse_excess(excess, &loaded.view).map(|()| loaded)
    }

    /// Loads and inspects a backend file. The outer error means that it is unreadable, the inner error that it exceeds
    /// the memory budget.
    pub fn inspect(self, path: &Path) -> Result<Result<Inspected, String>, String> {
        let mut inspector = self.walk_state(path, Inspector::new)?;
        let (excess, found) = (inspector.excess(), inspector.finish().map_err(|damage| damage.to_string())?);
        Ok(self.refuse_excess(excess, &found.loaded.view).map(|()| found))
    }

    fn walk_state<S: Sink + AsMut<Loading>>(
        self,
        path: &Path,
        new: impl Fn(u64) -> Walk<S>,
    ) -> Result<Walk<S>, String> {
        let ((file, len), memory) = (self.open_with_len(path)?, (self.memory)());
        let mut walk = new(len).within(memory.map(|budget| budget.for_loading()));
        // Mmap a large file, because its values may not fit in memory.
        if (len >= COLD_FROM_BYTES || memory.is_some_and(|budget| len >= budget.hot))
            && let Ok(image) = file.map()
        {
            walk = walk.with_image(image.into(), true);
        }
        feed(walk, &*file)
    }

    fn refuse_excess(self, excess: Option<Heap>, view: &View) -> Result<(), String> {
        excess.zip((self.memory)()).map_or(Ok(()), |(heap, budget)| Err(budget.refusal(heap, view)))
    }

    /// The log position of a backend file, without reading its keys.
    pub fn locate(self, path: &Path) -> Result<Located, String> {
        let (file, len) = self.open_with_len(path)?;
        feed(Locator::new(len), &*file)?.finish().map_err(|damage| damage.to_string())
    }

    /// Whether there is a non-empty backend file. A running or crashed detcd has an empty one.
    pub fn has_backend(self, snaps: &Path) -> bool {
        self.metadata(snaps.join(snap::BACKEND)).is_ok_and(|facts| facts.len > 0)
    }

    /// Whether a backend file is the redundant copy of the state that detcd wrote at a clean shutdown. The content is
    /// not verified. If etcd has run since, it has committed a transaction, so leftover checksums do not count.
    pub fn is_stop_copy(self, backend: &Path) -> bool {
        self.check_blocks(backend, &Files::sums_of(backend), 0).is_ok()
            && !self.locate(backend).is_ok_and(|located| located.is_changed)
    }

    /// Whether there is a backend file that is not derived from the checkpoints and the WAL beside it.
    pub fn has_own_backend(self, snaps: &Path) -> bool {
        self.has_backend(snaps) && !self.is_stop_copy(&snaps.join(snap::BACKEND))
    }

    /// The file with the checksums of an image.
    pub fn sums_of(image: &Path) -> PathBuf {
        let mut sums = OsString::from(image);
        sums.push(".sums");
        sums.into()
    }

    /// Checks an image against its checksums, block by block.
    pub fn check_sums(self, path: &Path, sums: &Path) -> Result<(), String> {
        self.check_blocks(path, sums, usize::MAX)
    }

    fn check_blocks(self, path: &Path, sums: &Path, blocks: usize) -> Result<(), String> {
        let bytes = self.read(sums).map_err(|error| describe("read", sums, &error))?;
        let sums = Sums::decode(&bytes).ok_or_else(|| format!("{} is damaged", sums.display()))?;
        let (file, len) = self.open_with_len(path)?;
        if len != sums.image_len() {
            return Err(format!("{} does not have the expected length", path.display()));
        }
        let mut buffer = Vec::new();
        for block in 0..sums.blocks().min(blocks) {
            let (offset, len) = sums.place(block);
            buffer.resize(len, 0);
            let read = file.read_at(&mut buffer, offset).map_err(|error| describe("read", path, &error))?;
            if read < len || !sums.is_sound(block, &buffer) {
                return Err(format!("{}: wrong checksum of the block at byte {offset}", path.display()));
            }
        }
        Ok(())
    }

    /// The segments of a WAL, in order. A missing directory counts as empty.
    pub fn segments(self, folder: &Path) -> Result<Vec<SegmentName>, String> {
        Ok(self.names_if_any(folder)?.iter().filter_map(|name| SegmentName::parse(name)).collect())
    }

    pub fn has_log(self, folder: &Path) -> Result<bool, String> {
        Ok(!self.segments(folder)?.is_empty())
    }

    /// Verifies the whole WAL, and keeps the entries from index `from` on.
    pub fn replay(self, folder: &Path, from: u64) -> Result<Replayed, String> {
        self.stat(folder).map_err(|error| describe("open", folder, &error))?;
        let segments = self.segments(folder)?;
        let whole = contiguous_segments(&segments);
        let mut reader = Reader::new(SeededBugs::NONE).keeping_from(from);
        for segment in whole {
            let path = folder.join(segment.file_name());
            let is_last = whole.last() == Some(segment);
            // Prefer mmap, because the WAL may not fit in memory.
            let file = self.open(&path, Access::Read).ok();
            let bytes = match file.and_then(|file| file.map().ok()) {
                Some(mapped) => mapped,
                None => self.read(&path).map_err(|error| describe("read", &path, &error))?.into(),
            };
            reader.shared_segment(*segment, &bytes, is_last).map_err(|damage| damage.to_string())?;
        }
        reader.finish().map_err(|damage| damage.to_string())
    }

    fn open_with_len(self, path: &Path) -> Result<(Box<dyn OpenFile>, u64), String> {
        let file = self.open(path, Access::Read).map_err(|error| describe("open", path, &error))?;
        let len = file.stat().map_err(|error| error.to_string())?.len;
        Ok((file, len))
    }
}

/// Drives a walk over a bbolt file to its end, reading each byte range that it requests.
fn feed<S: Sink>(mut walk: Walk<S>, file: &dyn OpenFile) -> Result<Walk<S>, String> {
    let mut buffer = Vec::new();
    while let Some((offset, len)) = walk.wants() {
        buffer.resize(len, 0);
        let filled = file.read_at(&mut buffer, offset).map_err(|error| error.to_string())?;
        walk.give(buffer.get(..filled).unwrap_or_default()).map_err(|damage| damage.to_string())?;
    }
    Ok(walk)
}
