//! Appends encoded records to the WAL and reports when they are durable.
//!
//! A failed write or fsync is never retried, except for a write to a full disk.
use crate::{
    Disk, Fault, File, Level, Runtime,
    observe::meters::Meters,
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{Input, Line, SeededBug, SeededBugs, Span, wal::SegmentName};
use std::{io, sync::Arc};

/// etcd's WAL directory, relative to the data directory.
pub const FOLDER: &str = "member/wal";

pub struct Write {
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

/// Pause before a write to a full disk is retried.
pub const RETRY: Span = Span::secs(1);
/// How often to repeat the error log line while the disk is full.
const REMINDER: Span = Span::secs(60);

/// The error in a member's status while a WAL write waits for disk space.
pub const DISK_FULL: &str = "the disk is full: the log waits for space";

pub fn path(segment: SegmentName) -> String {
    format!("{FOLDER}/{segment}")
}

pub struct LogWriter<R: Runtime> {
    pub rt: R,
    pub work: Mailbox<Write>,
    pub inbox: Mailbox<Input>,
    pub stopping: Latch,
    pub ended: Latch,
    pub meters: Arc<Meters>,
    pub bugs: SeededBugs,
}

enum Failed {
    /// The disk is full, and the partial write was truncated, so the write can be retried.
    Full(io::Error),
    /// The WAL file's content is unknown after this error, so the member must halt.
    Unsure(io::Error),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Failed {
        Failed::Unsure(error)
    }
}

pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub async fn run<R: Runtime>(writer: LogWriter<R>, mut open: Option<OpenSegment<<R::Disk as Disk>::File>>) {
    let LogWriter { rt, work, inbox, .. } = &writer;
    let mut batch = Vec::new();
    while work.recv_batch(&mut batch, 1).await {
        for write in batch.drain(..) {
            let (upto, mut reminded) = (write.upto, None);
            writer.meters.wal_bytes.add(write.bytes.len() as u64);
            loop {
                writer.meters.wal_begun_ns.set(rt.now().0.max(1));
                match writer.write(&mut open, &write).await {
                    Ok(()) => break,
                    Err(Failed::Full(error)) => {
                        if reminded.is_none() {
                            writer.meters.wal_full.set(1);
                            inbox.push_completion(Input::DiskFull);
                        }
                        if reminded.is_none_or(|reminded| rt.now() - reminded >= REMINDER) {
                            reminded = Some(rt.now());
                            let line = "the log waits for space; free some, and the member goes on by itself";
                            rt.log(Level::Error, Line::new(line).text("error", &error));
                        }
                        if writer.stopping.is_open() {
                            // Dropping the write is safe: it was never acked to a client.
                            return writer.ended.open();
                        }
                        rt.sleep_until(rt.now() + RETRY).await;
                    }
                    // After a failed write or fsync, the content of the disk is unknown. Halt, and let recovery read it
                    // back.
                    Err(Failed::Unsure(error)) => {
                        return rt.halt(Fault(format!("writing the log up to {upto}: {error}"))).await;
                    }
                }
            }
            writer.meters.wal_durable_bytes.add(write.bytes.len() as u64);
            writer.meters.wal_begun_ns.set(0);
            if reminded.is_some() {
                writer.meters.wal_full.set(0);
                rt.log(Level::Info, Line::new("there is space for the log again"));
            }
            inbox.push_completion(Input::Persisted { upto });
        }
    }
    writer.ended.open();
}

impl<R: Runtime> LogWriter<R> {
    async fn write(
        &self,
        open: &mut Option<OpenSegment<<R::Disk as Disk>::File>>,
        write: &Write,
    ) -> Result<(), Failed> {
        let (rt, meters) = (&self.rt, &self.meters);
        match open {
            Some(OpenSegment { segment, file, length }) if *segment == write.segment => {
                let begun = rt.now();
                if let Err(error) = file.append(write.bytes.clone()).await {
                    if !is_full(&error) {
                        return Err(Failed::Unsure(error));
                    }
                    // Space is allocated at write time, so the fsynced bytes are intact. Truncate the partial write.
                    file.truncate(*length).await?;
                    return Err(Failed::Full(error));
                }
                let written = rt.now();
                meters.wal_write.observe(written - begun);
                match file.sync().await {
                    Err(_) if self.bugs.has(SeededBug::FsyncErrorRetry) => file.sync().await?,
                    synced => synced?,
                }
                *length += write.bytes.len() as u64;
                meters.wal_fsync.observe(rt.now() - written);
            }
            _ => {
                // Check that the current segment still exists. Otherwise a new segment would recreate a deleted data
                // directory without its data.
                if let Some(OpenSegment { segment, .. }) = open
                    && !rt.disk().list(FOLDER).await?.contains(&segment.to_string())
                {
                    let why = format!(
                        "{} has gone: the data directory was deleted, moved or unmounted",
                        path(*segment)
                    );
                    return Err(Failed::Unsure(io::Error::new(io::ErrorKind::NotFound, why)));
                }
                *open = Some(self.begin(write).await?);
            }
        }
        Ok(())
    }

    /// Creates a WAL segment. Its first write is fsynced before the rename, so a segment under its final name always
    /// has a complete header.
    async fn begin(&self, write: &Write) -> Result<OpenSegment<<R::Disk as Disk>::File>, Failed> {
        let (name, temporary) = (path(write.segment), format!("{FOLDER}/{}.tmp", write.segment));
        let disk = self.rt.disk();
        let full = |error| if is_full(&error) { Failed::Full(error) } else { Failed::Unsure(error) };
        let mut file = disk.open(&temporary).await.map_err(full)?;
        file.truncate(0).await?;
        file.append(write.bytes.clone()).await.map_err(full)?;
        file.sync().await?;
        drop(file);
        disk.rename(&temporary, &name).await?;
        if write.segment.seq == 0 || !self.bugs.has(SeededBug::RenameNoDirsync) {
            disk.sync_dir(FOLDER).await?;
        }
        if write.segment.seq == 0 {
            // The parent directories were created with the first segment, so fsync them too.
            disk.sync_dir("member").await?;
            disk.sync_dir("").await?;
        }
        let file = disk.open(&name).await?;
        Ok(OpenSegment { segment: write.segment, file, length: write.bytes.len() as u64 })
    }
}
