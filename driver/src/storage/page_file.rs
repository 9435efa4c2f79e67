//! A runtime's file as the file of a backend.

use crate::{File, budget::lock};
use bytes::Bytes;
use detcd_backend::PageFile;
use detcd_core::Limits;
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    io,
    sync::{Arc, Mutex},
};

/// Returns the wait before the next piece of the running commit, if there is one.
pub type Pause = Box<dyn FnMut() -> Option<BoxFuture<'static, ()>> + Send>;
pub type PauseSlot = Arc<Mutex<Option<Pause>>>;

/// Fsyncs a large commit in pieces, because an fsync of the WAL waits for other dirty pages.
pub struct PacedFile<F> {
    file: F,
    pub pause: PauseSlot,
    piece_bytes: usize,
    unsynced_bytes_min: usize,
    /// The bytes of the running commit, and those of them that are fsynced.
    written: usize,
    synced: usize,
}

impl<F> PacedFile<F> {
    pub fn new(file: F, limits: &Limits) -> PacedFile<F> {
        let piece_bytes = limits.checkpoint_piece_bytes;
        PacedFile {
            file,
            pause: PauseSlot::default(),
            piece_bytes,
            unsynced_bytes_min: piece_bytes * limits.checkpoint_pieces_synced,
            written: 0,
            synced: 0,
        }
    }
}

impl<F: File> PageFile for PacedFile<F> {
    fn size(&mut self) -> BoxFuture<'_, io::Result<u64>> {
        self.file.len().boxed()
    }

    fn read_at(&mut self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        self.file.read_at(offset, len).boxed()
    }

    fn write_at(&mut self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        async move {
            for start in (0..bytes.len()).step_by(self.piece_bytes) {
                // Without pauses, the pieces grow, so that a disk with slow fsyncs catches up.
                if self.written - self.synced >= self.unsynced_bytes_min + self.synced / 16 {
                    self.synced = self.written;
                    self.file.sync().await?;
                    let pause = lock(&self.pause).as_mut().and_then(|pause| pause());
                    if let Some(pause) = pause {
                        // There is time for half pieces.
                        (self.written, self.synced) = (self.unsynced_bytes_min / 2, 0);
                        pause.await;
                    }
                }
                let piece = bytes.slice(start..bytes.len().min(start + self.piece_bytes));
                self.written += piece.len();
                self.file.write_at(offset + start as u64, piece).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn truncate(&mut self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        self.file.truncate(len).boxed()
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        (self.written, self.synced) = (0, 0);
        self.file.sync().boxed()
    }
}
