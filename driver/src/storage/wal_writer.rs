//! Appends encoded records to the write-ahead log and reports when they are durable.
//!
//! A failed write or sync is never retried, except when the disk is full.
use crate::{
    Disk, Fault, File, Level, Runtime,
    observe::meters::Meters,
    sync::{latch::Latch, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{Input, Line, SeededBug, SeededBugs, Span, wal::SegmentName};
use std::{io, sync::Arc};

/// etcd's folder of the log, relative to the data directory.
pub const FOLDER: &str = "member/wal";

pub struct Write {
    pub segment: SegmentName,
    pub upto: u64,
    pub bytes: Bytes,
}

pub struct OpenSegment<F> {
    pub segment: SegmentName,
    pub file: F,
    /// The durable length. The file has no bytes beyond it between writes.
    pub length: u64,
}

/// Pause before a write to a full disk is retried.
pub const RETRY: Span = Span::secs(1);
/// Interval of the log lines while a write waits for space.
const REMINDER: Span = Span::secs(60);

/// An error in the status of a member while its log waits for space.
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
    /// The disk is full, and the partial write has been cut off: the write can be retried.
    Full(io::Error),
    /// The content of the file is unknown.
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
                            // No client was told that this write is durable.
                            return writer.ended.open();
                        }
                        rt.sleep_until(rt.now() + RETRY).await;
                    }
                    // After a failed write or sync, the content of the disk is unknown: halt, and recover by reading.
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
                    // Disks allocate space on write, so the bytes that were synced are unaffected.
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
                // Opening a new segment would create the data directory again, without the data.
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

    /// Syncs the first record before the rename, so that a named segment always has a complete head.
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
            // The folders were created with the log.
            disk.sync_dir("member").await?;
            disk.sync_dir("").await?;
        }
        let file = disk.open(&name).await?;
        Ok(OpenSegment { segment: write.segment, file, length: write.bytes.len() as u64 })
    }
}
