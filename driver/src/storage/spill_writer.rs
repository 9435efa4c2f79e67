//! Writes hot records to a spill file, so that their values can leave the heap before the next checkpoint.
//!
//! The file is a plain concatenation of encoded records. It is unlinked once it is mmapped, so its space is freed when
//! no value refers to it any more. Recovery never reads it: the WAL has the same values.
use crate::{
    Disk, File, Level, Runtime,
    observe::meters::Meters,
    storage::{checkpoint_files as files, image},
    sync::{latch::Latch, mailbox::Mailbox},
};
use detcd_core::{
    Config, Input, Line,
    store::{BlockPacker, ColdRecords, Keyspace},
};
use std::{io, mem, sync::Arc};

pub struct SpillWriter<R: Runtime> {
    pub rt: R,
    pub config: Arc<Config>,
    pub meters: Arc<Meters>,
    pub stopping: Latch,
}

impl<R: Runtime> SpillWriter<R> {
    pub async fn run(self, work: Mailbox<Box<Keyspace>>, inbox: Mailbox<Input>) {
        let mut batch = Vec::new();
        while work.recv_batch(&mut batch, 1).await {
            for keyspace in batch.drain(..) {
                inbox.push_completion(Input::Spilled { cold: self.spill(*keyspace).await });
            }
        }
    }

    /// Writes the keyspace's heap-resident records to a spill file. Returns `None` if they have to stay on the heap.
    pub async fn spill(&self, keyspace: Keyspace) -> Option<ColdRecords> {
        let name = files::spill_path();
        let written = self.write(&name, keyspace).await;
        // If the unlink fails, the next spill or start removes the file.
        self.rt.disk().remove(&name).await.ok();
        written.unwrap_or_else(|error| {
            self.rt
                .log(Level::Warn, Line::new("failed to move values out of memory").with_text("error", error));
            None
        })
    }

    async fn write(&self, name: &str, keyspace: Keyspace) -> io::Result<Option<ColdRecords>> {
        let mut file = self.rt.disk().open(name).await?;
        if file.len().await? > 0 {
            return Err(io::Error::other("the last spill file could not be removed"));
        }
        if file.mmap().await.is_err_and(|error| error.kind() == io::ErrorKind::Unsupported) {
            return Ok(None);
        }
        // Fsync each chunk: dirty pages cannot be evicted, and a large backlog of them would stall the WAL's fsync.
        let chunk_bytes = self.config.limits.checkpoint_read_bytes;
        let (mut packer, mut chunk, mut offset) =
            (BlockPacker::new(true).sharing_keys_with(keyspace.clone()), Vec::new(), 0);
        let mut records = keyspace.hot_records().peekable();
        while let Some(record) = records.next() {
            let start = chunk.len();
            record.write_backend_value(&mut chunk);
            packer.add(record, &chunk[start..], offset + start as u64);
            if chunk.len() >= chunk_bytes || records.peek().is_none() {
                if self.stopping.is_open() {
                    return Ok(None);
                }
                offset += chunk.len() as u64;
                file.append(mem::take(&mut chunk).into()).await?;
                file.sync().await?;
            }
        }
        self.meters.spilled_bytes.add(offset);
        let mapped = image::mmap_cold_values(&mut file, &self.config).await;
        Ok(mapped.map(|mapped| packer.finish(mapped)))
    }
}
