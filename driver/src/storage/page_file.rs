//! A runtime's file as the file of a backend.

use crate::{File, sync::lock};
use bytes::Bytes;
use detcd_backend::PageFile;
use detcd_core::{Limits, checkpoint::page::PAGE_BYTES};
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    io, mem,
    sync::{Arc, Mutex},
};

/// Returns the wait after a write of this many bytes of the running commit, if there is one.
pub type Pause = Box<dyn FnMut(usize) -> Option<BoxFuture<'static, ()>> + Send>;
pub type PauseSlot = Arc<Mutex<Option<Pause>>>;

/// Fsyncs a large commit in pieces, because an fsync of the WAL waits for other dirty pages.
pub struct PacedFile<F> {
    file: F,
    pub pause: PauseSlot,
    piece_bytes: usize,
    unsynced_bytes_min: usize,
    unsynced: usize,
    /// The bytes of the running commit that were fsynced since its last pause.
    synced: usize,
}

impl<F> PacedFile<F> {
    pub fn new(file: F, limits: &Limits) -> PacedFile<F> {
        let piece_bytes = limits.backend.piece_bytes;
        PacedFile {
            file,
            pause: PauseSlot::default(),
            piece_bytes,
            unsynced_bytes_min: piece_bytes * limits.backend.pieces_synced,
            unsynced: 0,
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

    fn write_at(&mut self, mut offset: u64, mut bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        async move {
            while !bytes.is_empty() {
                // Without pauses, the pieces grow, so that a disk with slow fsyncs catches up.
                if self.unsynced >= self.unsynced_bytes_min + self.synced / 16 {
                    self.synced += mem::take(&mut self.unsynced);
                    self.file.sync().await?;
                }
                let len = if self.synced == 0 { self.piece_bytes / 4 } else { self.piece_bytes };
                let len = len.max(PAGE_BYTES).min(bytes.len());
                self.file.write_at(offset, bytes.split_to(len)).await?;
                (offset, self.unsynced) = (offset + len as u64, self.unsynced + len);
                let pause = lock(&self.pause).as_mut().and_then(|pause| pause(len));
                if let Some(pause) = pause {
                    self.synced = 0;
                    self.file.start_writeback();
                    pause.await;
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn truncate(&mut self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        self.file.truncate(len).boxed()
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        (self.unsynced, self.synced) = (0, 0);
        self.file.sync().boxed()
    }
}
