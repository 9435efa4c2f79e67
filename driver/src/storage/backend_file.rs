//! The backend file `member/snap/db`. Operators copy it as a backup, so it is either current or empty, never stale.
//!
//! A clean shutdown writes the state there: the *shutdown copy*. Its checksums in `db.sums` distinguish it from a file
//! that etcd or a restore wrote. Startup empties the file before the member accepts a write.
use crate::{
    Disk, File, Level, Runtime,
    storage::checkpoint_files::{self as files, write_atomically},
    sync::mailbox::Mailbox,
};
use bytes::Bytes;
use detcd_core::{
    Config, Line, Moment, View,
    checkpoint::{BackendPosition, Checksummer, Checksums, Image, LogPosition, PositionReader, snap},
};
use std::{io, sync::Arc};

/// Writes the state to `member/snap/db`. Delays shutdown by at most the request timeout, whatever the state's size or
/// the disk's speed.
pub async fn write_at_shutdown<R: Runtime>(rt: &R, config: &Arc<Config>, view: View, position: LogPosition) {
    let (result, deadline) = (Mailbox::bounded(1), rt.now() + config.request_timeout());
    let (writer, config, done) = (rt.clone(), config.clone(), result.clone());
    rt.spawn_pinned("stop-copy", async move {
        let written = write(&writer, &config, Image::new(view, &position), deadline).await;
        if written.is_err() {
            // If this fails, the next start removes the temporary files.
            for path in [files::backend_path(), files::backend_checksums_path()] {
                writer.disk().remove(&files::temp_path(&path)).await.ok();
            }
        }
        done.push_completion(written);
    });
    let mut results = Vec::new();
    result.recv_until(rt, Some(deadline), &mut results, 1).await;
    if let Err(error) = results.pop().unwrap_or_else(|| Err(timeout_error())) {
        let line = Line::new(
            "member/snap/db stays empty; the WAL and the checkpoints have all data, and `etcdutl salvage` makes a snapshot of them",
        );
        rt.log(Level::Warn, line.with_text("error", error));
    }
}

fn timeout_error() -> io::Error {
    io::Error::other("writing it would delay the stop for too long")
}

async fn write<R: Runtime>(rt: &R, config: &Config, mut image: Image, deadline: Moment) -> io::Result<()> {
    let (disk, temp_path, started_at) = (rt.disk(), files::temp_path(&files::backend_path()), rt.now());
    let mut file = disk.open(&temp_path).await?;
    let (mut checksums, mut synced, mut chunk) = (Checksummer::default(), 0, Vec::new());
    while image.write_next(config.limits.checkpoint_piece_bytes, &mut chunk) {
        checksums.feed(&chunk);
        file.append(std::mem::take(&mut chunk).into()).await?;
        if checksums.bytes_fed() - synced >= config.limits.snapshot_synced_bytes as u64 {
            file.sync().await?;
            synced = checksums.bytes_fed();
            // Give up early if the write is projected to miss the deadline. One slow fsync says little, so wait for a
            // quarter of the allowed time first.
            let (spent, allowed) =
                (u128::from((rt.now() - started_at).0), u128::from((deadline - started_at).0));
            if 4 * spent > allowed && spent * u128::from(image.len()) > allowed * u128::from(synced) {
                return Err(timeout_error());
            }
        }
    }
    file.sync().await?;
    drop(file);
    // Write the checksums first: without them, the copy would be imported as etcd's file.
    write_atomically(disk, &files::backend_checksums_path(), checksums.finish().encode().into()).await?;
    disk.sync_dir(files::SNAP_DIR).await?;
    disk.rename(&temp_path, &files::backend_path()).await?;
    disk.sync_dir(files::SNAP_DIR).await
}

/// Whether `db.sums` exists and matches the length of `db`. `names` lists the directory's files.
pub async fn has_checksums(disk: &impl Disk, names: &[String]) -> io::Result<bool> {
    if !names.iter().any(|name| name == snap::BACKEND_CHECKSUMS_FILE) {
        return Ok(false);
    }
    let checksums = disk.open(&files::backend_checksums_path()).await?.read_at(0, usize::MAX).await?;
    let len = disk.open(&files::backend_path()).await?.len().await?;
    Ok(Checksums::decode(&checksums).is_some_and(|checksums| checksums.image_len() == len))
}

/// The log position of `db`; `None` if the file is damaged.
pub async fn read_log_position(disk: &impl Disk) -> io::Result<Option<BackendPosition>> {
    let mut file = disk.open(&files::backend_path()).await?;
    let mut locator = PositionReader::new(file.len().await?);
    while let Some((offset, len)) = locator.next_read() {
        if locator.feed(&file.read_at(offset, len).await?).is_err() {
            return Ok(None);
        }
    }
    Ok(locator.finish().ok())
}

/// The action that startup takes on a non-empty `db` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendDisposition {
    /// Turn `db` into the checkpoint at this index: it holds a restored state that no other file has.
    Checkpoint(u64),
    /// Discard `db`: the member has the same or a later state.
    Discard,
    /// Keep `db` under another name: it may hold data that the member lacks.
    MoveAside,
}

/// Replaces `db` with an empty file, which etcd needs to start on the directory. After a crash at any step, the next
/// start resumes.
pub async fn replace_with_empty(disk: &impl Disk, disposition: BackendDisposition) -> io::Result<()> {
    let name = files::backend_path();
    match disposition {
        BackendDisposition::Checkpoint(index) => {
            let (mut file, mut checksums) = (disk.open(&name).await?, Checksummer::default());
            while checksums.bytes_fed() < file.len().await? {
                checksums.feed(&file.read_at(checksums.bytes_fed(), Checksums::BLOCK_BYTES).await?);
            }
            write_atomically(disk, &files::checksums_path(index), checksums.finish().encode().into()).await?;
            disk.sync_dir(files::SNAP_DIR).await?;
            disk.rename(&name, &files::image_path(index)).await?;
            disk.sync_dir(files::SNAP_DIR).await?;
        }
        BackendDisposition::MoveAside => {
            disk.rename(&name, &files::broken_path(&name)).await?;
            disk.sync_dir(files::SNAP_DIR).await?;
        }
        BackendDisposition::Discard => {}
    }
    // Replace the file: truncating it would also empty a hard-linked backup.
    write_atomically(disk, &name, Bytes::new()).await?;
    disk.sync_dir(files::SNAP_DIR).await
}
