//! Appends encoded records to the WAL and reports when they are durable.
//!
//! A failed write or fsync is never retried, except for a write to a full disk.
use crate::{
    Disk, Fault, File, Level, Runtime,
    observe::meters::Meters,
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{Input, Line, SeededBugs, Span, seeded, wal::SegmentName};
use std::{io, sync::Arc};

/// etcd's WAL directory, relative to the data directory.
pub const WAL_DIR: &str = "member/wal";

pub struct WalWrite {
    pub segment: SegmentName,
    pub upto: u64,
    pub bytes: Bytes,
}

pub struct OpenSegment<F> {
    pub segment: SegmentName,
    pub file: F,
    /// The segment's durable length in bytes. Between writes, the file has no data beyond it.
    pub length: u64,
}

// Not in `Limits`: a simulated run outlasts it.
/// Pause before a write to a full disk is retried.
pub const DISK_FULL_RETRY_DELAY: Span = Span::secs(1);
// Not in `Limits`: a scenario exceeds the real value.
/// How often to repeat the error log line while the disk is full.
const DISK_FULL_LOG_INTERVAL: Span = Span::secs(60);

/// The error in a member's status while a WAL write waits for disk space.
pub const DISK_FULL: &str = "the disk is full: the log waits for space";

pub fn segment_path(segment: SegmentName) -> String {
    format!("{WAL_DIR}/{segment}")
}

pub struct WalWriter<R: Runtime> {
    pub rt: R,
    pub work: Mailbox<WalWrite>,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub exited: Latch,
    pub meters: Arc<Meters>,
    pub bugs: SeededBugs,
}

enum WriteError {
    /// The disk is full, and the partial write was truncated, so the write can be retried.
    DiskFull(io::Error),
    /// The WAL file's content is unknown after this error, so the member must halt.
    Fatal(io::Error),
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> WriteError {
        WriteError::Fatal(error)
    }
}

pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub async fn run<R: Runtime>(writer: WalWriter<R>, mut open: Option<OpenSegment<<R::Disk as Disk>::File>>) {
    let WalWriter { rt, work, inbox, .. } = &writer;
    let mut batch = Vec::new();
    while work.recv_batch(&mut batch, 1).await {
        for write in batch.drain(..) {
            let (upto, mut logged_at) = (write.upto, None);
            writer.meters.wal_bytes.add(write.bytes.len() as u64);
            loop {
                writer.meters.wal_write_started_ns.set(rt.now().0.max(1));
                match writer.write(&mut open, &write).await {
                    Ok(()) => break,
                    Err(WriteError::DiskFull(error)) => {
                        if logged_at.is_none() {
                            writer.meters.wal_full.set(1);
                            inbox.push_completion(Input::DiskFull);
                        }
                        if logged_at.is_none_or(|logged_at| rt.now() - logged_at >= DISK_FULL_LOG_INTERVAL) {
                            logged_at = Some(rt.now());
                            let line = "the log waits for space; free some, and the member goes on by itself";
                            rt.log(Level::Error, Line::new(line).with_text("error", &error));
                        }
                        if writer.stopping.is_open() {
                            // Dropping the write is safe: it was never acked to a client.
                            return writer.exited.open();
                        }
                        rt.sleep_until(rt.now() + DISK_FULL_RETRY_DELAY).await;
                    }
                    // After a failed write or fsync, the content of the disk is unknown. Halt, and let recovery read it
                    // back.
                    Err(WriteError::Fatal(error)) => {
                        return rt.halt(Fault(format!("writing the log up to {upto}: {error}"))).await;
                    }
                }
            }
            writer.meters.wal_durable_bytes.add(write.bytes.len() as u64);
            writer.meters.wal_write_started_ns.set(0);
            if logged_at.is_some() {
                writer.meters.wal_full.set(0);
                rt.log(Level::Info, Line::new("there is space for the log again"));
            }
            inbox.push_completion(Input::Persisted { upto });
        }
    }
    writer.exited.open();
}

impl<R: Runtime> WalWriter<R> {
    async fn write(
        &self,
        open: &mut Option<OpenSegment<<R::Disk as Disk>::File>>,
        write: &WalWrite,
    ) -> Result<(), WriteError> {
        let (rt, meters) = (&self.rt, &self.meters);
        match open {
            Some(OpenSegment { segment, file, length }) if *segment == write.segment => {
                let started_at = rt.now();
                if let Err(error) = file.append(write.bytes.clone()).await {
                    if !is_disk_full(&error) {
                        return Err(WriteError::Fatal(error));
                    }
                    // Space is allocated at write time, so the fsynced bytes are intact. Truncate the partial write.
                    file.truncate(*length).await?;
                    return Err(WriteError::DiskFull(error));
                }
                let written = rt.now();
                meters.wal_write.observe(written - started_at);
                seeded!(
                    file.sync().await?,
                    self.bugs,
                    FsyncErrorRetry = if file.sync().await.is_err() {
                        file.sync().await?
                    }
                );
                *length += write.bytes.len() as u64;
                let took = rt.now() - written;
                meters.wal_fsync.observe(took);
                crate::observe::logging::warn_if_slow_fsync(rt, took);
            }
            _ => {
                // Check that the current segment still exists. Otherwise a new segment would recreate a deleted data
                // directory without its data.
                if let Some(OpenSegment { segment, .. }) = open
                    && !rt.disk().list(WAL_DIR).await?.contains(&segment.to_string())
                {
                    let reason = format!(
                        "{} has gone: the data directory was deleted, moved or unmounted",
                        segment_path(*segment)
                    );
                    return Err(WriteError::Fatal(io::Error::new(io::ErrorKind::NotFound, reason)));
                }
                *open = Some(self.create_segment(write).await?);
            }
        }
        Ok(())
    }

    /// Creates a WAL segment. Its first write is fsynced before the rename, so a segment under its final name always
    /// has a complete header.
    async fn create_segment(
        &self,
        write: &WalWrite,
    ) -> Result<OpenSegment<<R::Disk as Disk>::File>, WriteError> {
        let (name, temporary) = (segment_path(write.segment), format!("{WAL_DIR}/{}.tmp", write.segment));
        let disk = self.rt.disk();
        let classify =
            |error| if is_disk_full(&error) { WriteError::DiskFull(error) } else { WriteError::Fatal(error) };
        let mut file = disk.open(&temporary).await.map_err(classify)?;
        file.truncate(0).await?;
        file.append(write.bytes.clone()).await.map_err(classify)?;
        file.sync().await?;
        drop(file);
        disk.rename(&temporary, &name).await?;
        seeded!(
            disk.sync_dir(WAL_DIR).await?,
            self.bugs,
            RenameNoDirsync = if write.segment.seq == 0 {
                disk.sync_dir(WAL_DIR).await?
            }
        );
        if write.segment.seq == 0 {
            // The parent directories were created with the first segment, so fsync them too.
            disk.sync_dir("member").await?;
            disk.sync_dir("").await?;
        }
        let file = disk.open(&name).await?;
        Ok(OpenSegment { segment: write.segment, file, length: write.bytes.len() as u64 })
    }
}
