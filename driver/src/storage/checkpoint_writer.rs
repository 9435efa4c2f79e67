//! Writes checkpoints from an immutable view, outside the main loop, and purges old checkpoints and WAL segments.
//!
//! A failed write never halts the member: the WAL is complete, and the core retries later. Ordering matters twice: a
//! file is fsynced before it is renamed, and the directory is fsynced before the core is notified.
use crate::{
    Disk, File, Level, Runtime,
    budget::Budgets,
    observe::meters::Meters,
    storage::{
        checkpoint_files::{self as files, FileKind},
        image,
        wal_writer::{self, segment_path},
    },
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{
    Config, Input, Line, Moment, Span, View,
    checkpoint::{Checksummer, Checksums, Image, LogPosition, snap},
    seeded,
    store::BlockPacker,
    wal::{SegmentName, obsolete_segments},
};
use detcd_proto::raftpb;
use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};

/// The longest pause after an fsync. Longer pauses would delay a checkpoint too much on slow disks.
const PAUSE_MAX: Span = Span::millis(5);

pub enum CheckpointCommand {
    Write { view: Box<View>, log_position: Box<LogPosition> },
    Purge { checkpoints_below: u64, wal_upto: u64 },
}

pub struct CheckpointWriter<R: Runtime> {
    pub rt: R,
    pub work: Mailbox<CheckpointCommand>,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub meters: Arc<Meters>,
    pub config: Arc<Config>,
    pub budgets: Arc<Budgets>,
}

pub async fn run<R: Runtime>(writer: CheckpointWriter<R>) {
    let mut batch = Vec::new();
    while writer.work.recv_batch(&mut batch, 1).await {
        for command in batch.drain(..) {
            match command {
                CheckpointCommand::Write { view, log_position } => {
                    writer.write_and_report(*view, &log_position).await
                }
                CheckpointCommand::Purge { checkpoints_below, wal_upto } => {
                    writer.purge_checkpoints(checkpoints_below).await;
                    writer.purge_wal(wal_upto).await;
                }
            }
        }
    }
}

pub struct WrittenImage {
    started_at: Moment,
    /// The content of the `.snap` file.
    message: raftpb::Snapshot,
    pub checksums: Checksums,
    packer: BlockPacker,
}

impl<R: Runtime> CheckpointWriter<R> {
    pub fn with_work(&self, work: Mailbox<CheckpointCommand>) -> CheckpointWriter<R> {
        CheckpointWriter {
            rt: self.rt.clone(),
            work,
            inbox: self.inbox.clone(),
            stopping: self.stopping.clone(),
            meters: self.meters.clone(),
            config: self.config.clone(),
            budgets: self.budgets.clone(),
        }
    }

    async fn write_and_report(&self, view: View, log_position: &LogPosition) {
        let index = log_position.index;
        match self.write(view, log_position).await {
            Ok(Some(WrittenImage { checksums, packer, .. })) => {
                seeded!((), self.config.bugs, SnapWalOrder = return);
                let mapped = match self.rt.disk().open(&files::image_path(index)).await {
                    Ok(mut file) => image::mmap_cold_values(&mut file, &self.config).await,
                    Err(_) => None,
                };
                let cold = mapped.map(|mapped| packer.finish(mapped));
                self.inbox.push_completion(Input::CheckpointDone {
                    index,
                    bytes: checksums.image_len(),
                    cold,
                });
            }
            // The member is stopping. The next start removes the temporary file.
            Ok(None) => {}
            Err(error) => {
                seeded!((), self.config.bugs, SnapWalOrder = return);
                self.rt.log(
                    Level::Warn,
                    Line::new("failed to save snapshot")
                        .with("snapshot-index", index)
                        .with_text("error", &error),
                );
                self.remove_failed(log_position).await;
                self.inbox.push_completion(Input::CheckpointFailed { index });
            }
        }
    }

    /// Removes the files that a failed checkpoint write left.
    pub async fn remove_failed(&self, log_position: &LogPosition) {
        let index = log_position.index;
        // The `.snap` file is renamed last. If it exists, the checkpoint was complete before this attempt to
        // write it again. Assume so if the listing fails, as with EMFILE: this may be the only checkpoint.
        let snap_path = files::snap(log_position.term, index);
        let names = self.rt.disk().list(files::SNAP_DIR).await.ok();
        let is_complete = names
            .is_none_or(|names| names.iter().any(|name| snap_path == format!("{}/{name}", files::SNAP_DIR)));
        for name in [snap_path, files::checksums_path(index), files::image_path(index)] {
            seeded!(
                self.remove(&files::temp_path(&name)).await,
                self.config.bugs,
                FailedCheckpointStays = false
            );
            if !is_complete {
                self.remove(&name).await;
            }
        }
    }

    /// Writes all files of a checkpoint. Returns `None` if shutdown interrupted the write.
    pub async fn write(&self, view: View, log_position: &LogPosition) -> io::Result<Option<WrittenImage>> {
        let Some(image) = self.write_temp_image(view, log_position).await? else { return Ok(None) };
        self.finalize(&image, log_position).await?;
        Ok(Some(image))
    }

    /// Writes the image under its temporary name. Returns `None` if shutdown interrupted the write.
    async fn write_temp_image(
        &self,
        view: View,
        log_position: &LogPosition,
    ) -> io::Result<Option<WrittenImage>> {
        let started_at = self.rt.now();
        // The `.snap` file contains the members, so build it before the image consumes the view.
        let message = snap::message(&view, log_position);
        let keyspace = view.keyspace.clone();
        let mut image = Image::new(view, log_position);
        let mut packer = BlockPacker::new(self.config.keeps_small_values_on_disk(image.len()))
            .with_bugs(self.config.bugs)
            .sharing_keys_with(keyspace);
        let mut file = self.create_temporary(&files::image_path(log_position.index)).await?;
        let (mut checksums, mut unsynced_chunks) = (Checksummer::default(), 0);
        let chunks_per_sync_min = self.config.limits.checkpoint_pieces_synced;
        let mut chunks_per_sync = chunks_per_sync_min;
        let chunk_bytes = self.config.limits.checkpoint_piece_bytes;
        loop {
            let mut chunk =
                Vec::with_capacity(chunk_bytes.min(usize::try_from(image.len()).unwrap_or(chunk_bytes)));
            if self.stopping.is_open() {
                return Ok(None);
            }
            if !image.write_next_with_offsets(chunk_bytes, &mut chunk, Some(&mut packer)) {
                break;
            }
            self.purge_during_write(log_position.index).await;
            checksums.feed(&chunk);
            file.append(Bytes::from(chunk)).await?;
            unsynced_chunks += 1;
            if unsynced_chunks >= chunks_per_sync {
                unsynced_chunks = 0;
                let sync_duration = self.timed_sync(&mut file).await?;
                if self.budgets.is_checkpoint_urgent.load(Relaxed) {
                    chunks_per_sync = 16 * chunks_per_sync_min;
                    continue;
                }
                // On a hard disk an fsync is slow however little was written, so write more chunks per fsync.
                chunks_per_sync = if sync_duration > PAUSE_MAX {
                    (2 * chunks_per_sync).min(8 * chunks_per_sync_min)
                } else {
                    chunks_per_sync_min
                };
                // Pause to leave half of the disk's time to the WAL, or less if fsyncs are slow.
                let pause = self.rt.sleep_until(self.rt.now() + sync_duration.min(PAUSE_MAX));
                if self.stopping.run_until_open(pause).await.is_none() {
                    return Ok(None);
                }
            }
        }
        seeded!(
            (),
            self.config.bugs,
            SnapWalOrder = {
                let (index, bytes) = (log_position.index, checksums.bytes_fed());
                self.inbox.push_completion(Input::CheckpointDone { index, bytes, cold: None });
            }
        );
        self.meters.snap_db_fsync.observe(self.timed_sync(&mut file).await?);
        Ok(Some(WrittenImage { started_at, message, checksums: checksums.finish(), packer }))
    }

    /// Renames the image into place, then writes its checksums and the `.snap` file.
    async fn finalize(&self, image: &WrittenImage, log_position: &LogPosition) -> io::Result<()> {
        let (disk, name) = (self.rt.disk(), files::image_path(log_position.index));
        disk.rename(&files::temp_path(&name), &name).await?;
        self.save(&files::checksums_path(log_position.index), Bytes::from(image.checksums.encode())).await?;
        self.meters.snap_db_save.observe(self.rt.now() - image.started_at);

        let started_at = self.rt.now();
        let snap = snap::encode(&image.message);
        self.meters.snap_marshalling.observe(self.rt.now() - started_at);
        let sync_duration =
            self.save(&files::snap(log_position.term, log_position.index), Bytes::from(snap)).await?;
        self.meters.snap_fsync.observe(sync_duration);
        seeded!(disk.sync_dir(files::SNAP_DIR).await?, self.config.bugs, SnapRenameNoDirsync = ());
        self.meters.snap_save.observe(self.rt.now() - started_at);
        Ok(())
    }

    /// Opens an empty file at the temporary path for `name`.
    async fn create_temporary(&self, name: &str) -> io::Result<<R::Disk as Disk>::File> {
        let mut file = self.rt.disk().open(&files::temp_path(name)).await?;
        if file.len().await? > 0 {
            file.truncate(0).await?;
        }
        Ok(file)
    }

    /// Fsyncs the file, and returns how long that took.
    async fn timed_sync(&self, file: &mut <R::Disk as Disk>::File) -> io::Result<Span> {
        let started_at = self.rt.now();
        file.sync().await?;
        Ok(self.rt.now() - started_at)
    }

    /// Writes a temporary file, fsyncs it and renames it to `name`. Returns the duration of the fsync.
    pub async fn save(&self, name: &str, bytes: Bytes) -> io::Result<Span> {
        let mut file = self.create_temporary(name).await?;
        file.append(bytes).await?;
        let sync_duration = self.timed_sync(&mut file).await?;
        drop(file);
        self.rt.disk().rename(&files::temp_path(name), name).await?;
        Ok(sync_duration)
    }

    /// Runs a queued purge while the checkpoint at `index` is being written, since the write may need the disk space. A
    /// purge that depends on this checkpoint waits until it is complete.
    async fn purge_during_write(&self, index: u64) {
        let is_older = |command: &CheckpointCommand| matches!(command, CheckpointCommand::Purge { checkpoints_below, .. } if *checkpoints_below < index);
        if let Some(CheckpointCommand::Purge { checkpoints_below, wal_upto }) = self.work.pop_if(is_older) {
            self.purge_checkpoints(checkpoints_below).await;
            self.purge_wal(wal_upto).await;
        }
    }

    async fn purge_checkpoints(&self, below: u64) {
        for name in self.list(files::SNAP_DIR).await {
            let path = format!("{}/{name}", files::SNAP_DIR);
            if let Some(FileKind::Checkpoint(index)) = FileKind::parse(&name)
                && seeded!(
                    index < below,
                    self.config.bugs,
                    OldSumsStay = index < below && path != files::checksums_path(index)
                )
            {
                self.remove(&path).await;
            }
        }
    }

    /// Purges obsolete WAL segments, oldest first, so that the remaining segments are contiguous after a power loss.
    async fn purge_wal(&self, upto: u64) {
        let names = self.list(wal_writer::WAL_DIR).await;
        let mut segments: Vec<SegmentName> =
            names.iter().filter_map(|name| SegmentName::parse(name)).collect();
        segments.sort();
        for segment in obsolete_segments(&segments, upto) {
            let name = segment_path(*segment);
            if self.remove(&name).await {
                self.rt.log(Level::Info, Line::new("purged").with("path", name));
            }
        }
    }

    async fn list(&self, dir: &str) -> Vec<String> {
        self.rt.disk().list(dir).await.unwrap_or_else(|error| {
            self.rt.log(Level::Warn, Line::formatted(format_args!("listing {dir}: {error}")));
            Vec::new()
        })
    }

    /// Removes a file, and returns whether it did. A failed removal is retried after the next checkpoint, or at the
    /// next start.
    async fn remove(&self, name: &str) -> bool {
        match self.rt.disk().remove(name).await {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => {
                self.rt.log(Level::Warn, Line::formatted(format_args!("removing {name}: {error}")));
                false
            }
        }
    }
}
