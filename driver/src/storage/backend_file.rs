//! The backend file `member/snap/db`. Operators copy it as a backup, so it is either current or empty, never stale.
//!
//! A clean shutdown writes the state there: the *shutdown copy*. Its checksums in `db.sums` distinguish it from a file
//! that etcd or a restore wrote. Startup empties the file before the member accepts a write.
use crate::{
    Disk, File, Level, Runtime,
    storage::checkpoint_files::{self as files, save},
    sync::mailbox::Mailbox,
};
use bytes::Bytes;
use detcd_core::{
    Config, Line, Moment, View,
    checkpoint::{Image, Located, Locator, LogPosition, Summing, Sums, snap},
};
use std::{io, sync::Arc};

/// Writes the state to `member/snap/db`. Delays shutdown by at most the request timeout, whatever the state's size or
/// the disk's speed.
pub async fn write_at_stop<R: Runtime>(rt: &R, config: &Arc<Config>, view: View, position: LogPosition) {
    let (result, deadline) = (Mailbox::bounded(1), rt.now() + config.request_timeout());
    let (writer, config, done) = (rt.clone(), config.clone(), result.clone());
    rt.spawn_pinned("stop-copy", async move {
        let written = write(&writer, &config, Image::new(view, &position), deadline).await;
        if written.is_err() {
            // If this fails, the next start removes the temporary file.
            writer.disk().remove(&files::draft(&files::backend())).await.ok();
        }
        done.push_completion(written);
    });
    let mut results = Vec::new();
    result.recv_until(rt, Some(deadline), &mut results, 1).await;
    if let Err(error) = results.pop().unwrap_or_else(|| Err(too_slow())) {
        let line = Line::new(
            "member/snap/db stays empty; the WAL and the checkpoints have all data, and `etcdutl salvage` makes a snapshot of them",
        );
        rt.log(Level::Warn, line.text("error", error));
    }
}

fn too_slow() -> io::Error {
    io::Error::other("writing it would delay the stop for too long")
}

async fn write<R: Runtime>(rt: &R, config: &Config, mut image: Image, deadline: Moment) -> io::Result<()> {
    let (disk, draft, begun) = (rt.disk(), files::draft(&files::backend()), rt.now());
    let mut file = disk.open(&draft).await?;
    let (mut sums, mut synced, mut piece) = (Summing::default(), 0, Vec::new());
    while image.next(config.limits.checkpoint_piece_bytes, &mut piece) {
        sums.feed(&piece);
        file.append(std::mem::take(&mut piece).into()).await?;
        if sums.fed() - synced >= config.limits.snapshot_synced_bytes as u64 {
            file.sync().await?;
            synced = sums.fed();
            // Give up early if the write is projected to miss the deadline. One slow fsync says little, so wait for a
            // quarter of the allowed time first.
            let (spent, allowed) = (u128::from((rt.now() - begun).0), u128::from((deadline - begun).0));
            if 4 * spent > allowed && spent * u128::from(image.len()) > allowed * u128::from(synced) {
                return Err(too_slow());
            }
        }
    }
    file.sync().await?;
    drop(file);
    // Write the checksums first: without them, the copy would be imported as etcd's file.
    save(disk, &files::backend_sums(), sums.finish().encode().into()).await?;
    disk.sync_dir(files::FOLDER).await?;
    disk.rename(&draft, &files::backend()).await?;
    disk.sync_dir(files::FOLDER).await
}

/// Whether `db.sums` exists and matches the length of `db`. `names` lists the directory's files.
pub async fn has_sums(disk: &impl Disk, names: &[String]) -> io::Result<bool> {
    if !names.iter().any(|name| name == snap::BACKEND_SUMS) {
        return Ok(false);
    }
    let sums = disk.open(&files::backend_sums()).await?.read_at(0, usize::MAX).await?;
    let len = disk.open(&files::backend()).await?.len().await?;
    Ok(Sums::decode(&sums).is_some_and(|sums| sums.image_len() == len))
}

/// The log position of `db`; `None` if the file is damaged.
pub async fn locate(disk: &impl Disk) -> io::Result<Option<Located>> {
    let mut file = disk.open(&files::backend()).await?;
    let mut locator = Locator::new(file.len().await?);
    while let Some((offset, len)) = locator.wants() {
        if locator.give(&file.read_at(offset, len).await?).is_err() {
            return Ok(None);
        }
    }
    Ok(locator.finish().ok())
}

/// The action that startup takes on a non-empty `db` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Turn `db` into the checkpoint at this index: it holds a restored state that no other file has.
    Checkpoint(u64),
    /// Discard `db`: the member has the same or a later state.
    Discard,
    /// Keep `db` under another name: it may hold data that the member lacks.
    Aside,
}

/// Replaces `db` with an empty file, which etcd needs to start on the directory. After a crash at any step, the next
/// start resumes.
pub async fn empty(disk: &impl Disk, fate: Fate) -> io::Result<()> {
    let name = files::backend();
    match fate {
        Fate::Checkpoint(index) => {
            let (mut file, mut sums) = (disk.open(&name).await?, Summing::default());
            while sums.fed() < file.len().await? {
                sums.feed(&file.read_at(sums.fed(), Sums::BLOCK).await?);
            }
            save(disk, &files::sums(index), sums.finish().encode().into()).await?;
            disk.sync_dir(files::FOLDER).await?;
            disk.rename(&name, &files::image(index)).await?;
            disk.sync_dir(files::FOLDER).await?;
        }
        Fate::Aside => {
            disk.rename(&name, &files::broken(&name)).await?;
            disk.sync_dir(files::FOLDER).await?;
        }
        Fate::Discard => {}
    }
    // Replace the file: truncating it would also empty a hard-linked backup.
    save(disk, &name, Bytes::new()).await?;
    disk.sync_dir(files::FOLDER).await
}
