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
        wal_writer::{self, path},
    },
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{
    Config, Input, Line, Moment, SeededBug, Span, View,
    checkpoint::{Image, LogPosition, Summing, Sums, snap},
    store::Packer,
    wal::{SegmentName, obsolete_segments},
};
use detcd_proto::raftpb;
use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};

/// The longest pause after an fsync. Longer pauses would delay a checkpoint too much on slow disks.
const PAUSE_MAX: Span = Span::millis(5);

pub enum Order {
    Write { view: Box<View>, log_position: Box<LogPosition> },
    Forget { checkpoints_below: u64, log_upto: u64 },
}

pub struct CheckpointWriter<R: Runtime> {
    pub rt: R,
    pub work: Mailbox<Order>,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub meters: Arc<Meters>,
    pub config: Arc<Config>,
    pub budgets: Arc<Budgets>,
}

pub async fn run<R: Runtime>(writer: CheckpointWriter<R>) {
    let mut batch = Vec::new();
    while writer.work.recv_batch(&mut batch, 1).await {
        for order in batch.drain(..) {
            match order {
                Order::Write { view, log_position } => writer.write_and_report(*view, &log_position).await,
                Order::Forget { checkpoints_below, log_upto } => {
                    writer.forget_checkpoints(checkpoints_below).await;
                    writer.forget_log(log_upto).await;
                }
            }
        }
    }
}

pub struct WrittenImage {
    begun: Moment,
    /// The content of the `.snap` file.
    message: raftpb::Snapshot,
    pub sums: Sums,
    packer: Packer,
}

impl<R: Runtime> CheckpointWriter<R> {
    pub fn with_work(&self, work: Mailbox<Order>) -> CheckpointWriter<R> {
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
            Ok(Some(_)) if self.config.bugs.has(SeededBug::SnapWalOrder) => {}
            Ok(Some(WrittenImage { sums, packer, .. })) => {
                let mapped = match self.rt.disk().open(&files::image(index)).await {
                    Ok(mut file) => image::map(&mut file, &self.config).await,
                    Err(_) => None,
                };
                let cold = mapped.map(|mapped| packer.finish(mapped));
                self.inbox.push_completion(Input::CheckpointDone { index, bytes: sums.image_len(), cold });
            }
            // The member is stopping. The next start removes the temporary file.
            Ok(None) => {}
            Err(error) => {
                if self.config.bugs.has(SeededBug::SnapWalOrder) {
                    return;
                }
                self.rt.log(
                    Level::Warn,
                    Line::new("failed to save snapshot").with("snapshot-index", index).text("error", &error),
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
        // write it again.
        let small = files::snap(log_position.term, index);
        let names = self.list(files::FOLDER).await;
        let is_whole = names.iter().any(|name| small == format!("{}/{name}", files::FOLDER));
        for name in [small, files::sums(index), files::image(index)] {
            if !self.config.bugs.has(SeededBug::FailedCheckpointStays) {
                self.remove(&files::draft(&name)).await;
            }
            if !is_whole {
                self.remove(&name).await;
            }
        }
    }

    /// Writes all files of a checkpoint. Returns `None` if shutdown interrupted the write.
    pub async fn write(&self, view: View, log_position: &LogPosition) -> io::Result<Option<WrittenImage>> {
        let Some(image) = self.draft(view, log_position).await? else { return Ok(None) };
        self.complete(&image, log_position).await?;
        Ok(Some(image))
    }

    /// Writes the image under its temporary name. Returns `None` if shutdown interrupted the write.
    async fn draft(&self, view: View, log_position: &LogPosition) -> io::Result<Option<WrittenImage>> {
        let begun = self.rt.now();
        // The `.snap` file contains the members, so build it before the image consumes the view.
        let message = snap::message(&view, log_position);
        let keyspace = view.keyspace.clone();
        let mut image = Image::new(view, log_position);
        let mut packer = Packer::new(self.config.has_small_values_cold(image.len()))
            .with_bugs(self.config.bugs)
            .sharing_keys_with(keyspace);
        let mut file = self.create_temporary(&files::image(log_position.index)).await?;
        let (mut sums, mut unsynced) = (Summing::default(), 0);
        let usual = self.config.limits.checkpoint_pieces_synced;
        let mut together = usual;
        let piece_bytes = self.config.limits.checkpoint_piece_bytes;
        loop {
            let mut piece =
                Vec::with_capacity(piece_bytes.min(usize::try_from(image.len()).unwrap_or(piece_bytes)));
            if self.stopping.is_open() {
                return Ok(None);
            }
            if !image.next_packed(piece_bytes, &mut piece, Some(&mut packer)) {
                break;
            }
            self.forget_during(log_position.index).await;
            sums.feed(&piece);
            file.append(Bytes::from(piece)).await?;
            unsynced += 1;
            if unsynced >= together {
                unsynced = 0;
                let synced = self.sync(&mut file).await?;
                if self.budgets.is_checkpoint_urgent.load(Relaxed) {
                    together = 16 * usual;
                    continue;
                }
                // On a hard disk an fsync is slow however little was written, so write more chunks per fsync.
                together = if synced > PAUSE_MAX { (2 * together).min(8 * usual) } else { usual };
                // Pause to leave half of the disk's time to the WAL, or less if fsyncs are slow.
                let pause = self.rt.sleep_until(self.rt.now() + synced.min(PAUSE_MAX));
                if self.stopping.or_open(pause).await.is_none() {
                    return Ok(None);
                }
            }
        }
        if self.config.bugs.has(SeededBug::SnapWalOrder) {
            let (index, bytes) = (log_position.index, sums.fed());
            self.inbox.push_completion(Input::CheckpointDone { index, bytes, cold: None });
        }
        self.meters.snap_db_fsync.observe(self.sync(&mut file).await?);
        Ok(Some(WrittenImage { begun, message, sums: sums.finish(), packer }))
    }

    /// Renames the image into place, then writes its checksums and the `.snap` file.
    async fn complete(&self, image: &WrittenImage, log_position: &LogPosition) -> io::Result<()> {
        let (disk, name) = (self.rt.disk(), files::image(log_position.index));
        disk.rename(&files::draft(&name), &name).await?;
        self.save(&files::sums(log_position.index), Bytes::from(image.sums.encode())).await?;
        self.meters.snap_db_save.observe(self.rt.now() - image.begun);

        let begun = self.rt.now();
        let snap = snap::encode(&image.message);
        self.meters.snap_marshalling.observe(self.rt.now() - begun);
        let synced =
            self.save(&files::snap(log_position.term, log_position.index), Bytes::from(snap)).await?;
        self.meters.snap_fsync.observe(synced);
        if !self.config.bugs.has(SeededBug::SnapRenameNoDirsync) {
            disk.sync_dir(files::FOLDER).await?;
        }
        self.meters.snap_save.observe(self.rt.now() - begun);
        Ok(())
    }

    /// Opens an empty file at the temporary path for `name`.
    async fn create_temporary(&self, name: &str) -> io::Result<<R::Disk as Disk>::File> {
        let mut file = self.rt.disk().open(&files::draft(name)).await?;
        if file.len().await? > 0 {
            file.truncate(0).await?;
        }
        Ok(file)
    }

    /// Fsyncs the file, and returns how long that took.
    async fn sync(&self, file: &mut <R::Disk as Disk>::File) -> io::Result<Span> {
        let begun = self.rt.now();
        file.sync().await?;
        Ok(self.rt.now() - begun)
    }

    /// Writes a temporary file, fsyncs it and renames it to `name`. Returns the duration of the fsync.
    pub async fn save(&self, name: &str, bytes: Bytes) -> io::Result<Span> {
        let mut file = self.create_temporary(name).await?;
        file.append(bytes).await?;
        let took = self.sync(&mut file).await?;
        drop(file);
        self.rt.disk().rename(&files::draft(name), name).await?;
        Ok(took)
    }

    /// Runs a queued purge while the checkpoint at `index` is being written, since the write may need the disk space. A
    /// purge that depends on this checkpoint waits until it is complete.
    async fn forget_during(&self, index: u64) {
        let is_older = |order: &Order| matches!(order, Order::Forget { checkpoints_below, .. } if *checkpoints_below < index);
        if let Some(Order::Forget { checkpoints_below, log_upto }) = self.work.pop_if(is_older) {
            self.forget_checkpoints(checkpoints_below).await;
            self.forget_log(log_upto).await;
        }
    }

    async fn forget_checkpoints(&self, below: u64) {
        for name in self.list(files::FOLDER).await {
            let path = format!("{}/{name}", files::FOLDER);
            if let Some(FileKind::Checkpoint(index)) = FileKind::parse(&name)
                && index < below
                && !(self.config.bugs.has(SeededBug::OldSumsStay) && path == files::sums(index))
            {
                self.remove(&path).await;
            }
        }
    }

    /// Purges obsolete WAL segments, oldest first, so that the remaining segments are contiguous after a power loss.
    async fn forget_log(&self, upto: u64) {
        let names = self.list(wal_writer::FOLDER).await;
        let mut segments: Vec<SegmentName> =
            names.iter().filter_map(|name| SegmentName::parse(name)).collect();
        segments.sort();
        for segment in obsolete_segments(&segments, upto) {
            let name = path(*segment);
            if self.remove(&name).await {
                self.rt.log(Level::Info, Line::new("purged").with("path", name));
            }
        }
    }

    async fn list(&self, folder: &str) -> Vec<String> {
        self.rt.disk().list(folder).await.unwrap_or_else(|error| {
            self.rt.log(Level::Warn, Line::formatted(format_args!("listing {folder}: {error}")));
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
