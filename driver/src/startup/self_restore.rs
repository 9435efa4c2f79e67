//! `--archive-restore`: the only member of a cluster has lost its data, and restores the newest state in its archive.
//!
//! The member starts empty only if the object store passes a probe and holds no trace of a write. In any doubt, startup
//! fails.
use super::{
    Files, Host, restored,
    text::{format_path_error, shell_quote},
};
use crate::Level;
use detcd_archive::{
    Chain, Error, Store, all_chains, chains,
    coverage::Doubt,
    probe::{Failure, probe},
    restore::{Notice, Request, Restored, restore},
    takeover::survey,
};
use detcd_core::{
    ClusterId, Line, Member, Span,
    checkpoint::{LoadedState, new_cluster, snap},
};
use std::{path::Path, sync::Arc};

/// The temporary directory that holds the restored state until it is complete.
const WORK_DIR: &str = "restore.tmp";
/// A marker file that stays beside the restored state until the WAL is written too. It has the prefix of temporary
/// files, so a starting member removes it.
const MARKER_FILE: &str = "tmp.restoring";
// Not in `Limits`: a safety margin of restored revisions.
/// Time allowed for one archive upload, in addition to the upload interval.
const UPLOAD_MS: u64 = 2_000;

/// The archive from which a member without data restores itself.
pub struct ArchiveRestore {
    pub store: Arc<dyn Store>,
    /// The value of `--archive`.
    pub location: String,
    /// The time between two uploads.
    pub interval: Span,
    /// Whether an empty archive is an error, because the cluster is known to have run before.
    pub must_exist: bool,
    /// The only member of the new cluster, or the error in the flags. The error is reported only if the member has no
    /// data.
    pub members: Result<Vec<Member>, String>,
}

/// Whether the data directory holds an interrupted restore, which may not have written its WAL.
pub fn is_unfinished(fs: Files, data_dir: &Path) -> bool {
    fs.exists(data_dir.join(snap::SNAP_DIR).join(MARKER_FILE))
}

/// Restores the member if it has no data. The caller has locked the data directory.
pub async fn restore_if_empty(
    fs: Files<'_>,
    host: &dyn Host,
    archive: &ArchiveRestore,
    data_dir: &Path,
    wal_dir: Option<&Path>,
) -> Result<(), String> {
    let (snap_dir, work, default_wal_dir) =
        (data_dir.join(snap::SNAP_DIR), data_dir.join(WORK_DIR), data_dir.join("member/wal"));
    let wal_path = wal_dir.unwrap_or(&default_wal_dir);
    if fs.has_wal(wal_path)? || fs.has_wal(&default_wal_dir)? {
        return Ok(());
    }
    fs.remove_all(&work)?;
    if is_unfinished(fs, data_dir) {
        fs.rename_durably(&snap_dir, &work)?;
        fs.remove_all(&work)?;
    }
    let failed = |reason: String| format!("cannot restore this member from {}: {reason}", archive.location);
    if !fs.is_empty_or_absent(&snap_dir) {
        return Err(failed(format!(
            "{} has files, and the log is missing: move them away first",
            snap_dir.display()
        )));
    }
    let members = archive.members.clone()?;
    let Some(state) = restore_newest(fs, host, archive, &members[0], data_dir).await.map_err(failed)? else {
        let line = Line::new("the archive is empty; starting a new cluster");
        fs.log(Level::Info, line.with_text("archive", &archive.location));
        return Ok(());
    };
    let Restored { view, log_position, point, highest_revision, .. } = state;
    let revision_bump = restored::REVISION_BUMP.saturating_add(highest_revision - point.revision);
    let (loaded, me) = (LoadedState { view, log_position, storage_version: None }, members[0].id);
    // Not simulated: a revision that overflows; above, an I/O error while looking for the default WAL.
    let member = new_cluster(loaded, members, me, Some(revision_bump))
        .ok_or_else(|| failed("the revision would overflow".into()))?;
    let revision = member.view.keyspace.revision();
    let wal = restored::write_state(fs, member, &work)?;
    fs.create_marker(&work.join(MARKER_FILE))?;
    fs.create_dir_all(&data_dir.join("member"))?;
    fs.rename_durably(&work, &snap_dir)?;
    wal.write(fs, data_dir, wal_path)?;
    fs.remove_file(&snap_dir.join(MARKER_FILE))?;
    fs.fsync_dir(&snap_dir)?;
    let line = Line::new("restored this member from its archive; later writes are lost")
        .with_text("archive", &archive.location)
        .with("archived-until", host.format_time(point.time))
        .with("archived-revision", point.revision);
    fs.log(Level::Warn, line.with("revision", revision));
    Ok(())
}

/// Restores the newest archived state of this member's cluster; `None` if the archive is empty.
async fn restore_newest(
    fs: Files<'_>,
    host: &dyn Host,
    archive: &ArchiveRestore,
    me: &Member,
    data_dir: &Path,
) -> Result<Option<Restored>, String> {
    let (store, cluster) = (&*archive.store, ClusterId::from_members([me.id]));
    let list_hint = || format!("`etcdutl archive list {}` shows what it has", shell_quote(&archive.location));
    let mut scratch = fs
        .scratch(data_dir, (fs.memory_budget)())
        .map_err(|error| format_path_error("create a file in", data_dir, &error))?;
    let request = Request { cluster: Some(cluster), now: host.wall_ms(), ..Request::default() };
    let state = match restore(store, request, &mut *scratch).await {
        Ok(state) => state,
        Err(Error::Empty | Error::NoCopy) => {
            let unused = require_unused(archive, cluster, me, request.now).await;
            return unused.map(|()| None).map_err(|reason| format!("{reason}; {}", list_hint()));
        }
        Err(Error::Io(reason) | Error::WrongKey(reason)) => return Err(reason),
        Err(error) => return Err(format!("{error}; {}", list_hint())),
    };
    for notice in &state.notices {
        let line = match notice {
            Notice::Doubt(Doubt::NoCopy { chain, is_unfinished: false, .. }) => {
                return Err(format!("its newer chain {chain} has lost its full copy; {}", list_hint()));
            }
            Notice::Doubt(Doubt::Forked(chain)) => {
                return Err(format!("a clone has written to its chain {chain}; {}", list_hint()));
            }
            Notice::Doubt(Doubt::NoCopy { chain, .. }) => {
                Line::new("skipping a newer chain whose first full copy is unfinished")
                    .with_text("chain", chain)
            }
            // Not simulated: overlapping chains, a damaged object and the ignored notices; above, a wrong key.
            Notice::Doubt(Doubt::Rivals([(senior, _), (junior, _)])) => {
                Line::new("skipping an overlapping chain; one of the two chains is a clone's")
                    .with_text("chain", if *senior == state.chain.id { junior } else { senior })
            }
            Notice::Succeeds { chain, .. } => {
                Line::new("skipping an earlier chain of another data directory").with_text("chain", chain)
            }
            Notice::Skipped(why) => Line::new("skipping a damaged object").with_text("error", why),
            _ => continue,
        };
        fs.log(Level::Warn, line);
    }
    if let Some(other) = state.view.members.iter().find(|member| member.id != me.id) {
        return Err(format!(
            "its cluster has another member, which may live: {} at {}",
            other.id,
            other.peer_urls.join(",")
        ));
    }
    require_no_active_uploader(fs, host, archive, &state).await?;
    Ok(Some(state))
}

/// Fails unless the store works and shows that no cluster has archived a write in it.
async fn require_unused(
    archive: &ArchiveRestore,
    cluster: ClusterId,
    me: &Member,
    now: u64,
) -> Result<(), String> {
    for mut chain in all_chains(&*archive.store, None).await.map_err(|error| error.to_string())? {
        if chain.name.cluster != cluster {
            let other = chain.name.cluster;
            return Err(format!(
                "it has cluster {other}, and these peer URLs and this token make cluster {cluster}"
            ));
        }
        // Not simulated: a store error of this listing.
        chain.list_files(&*archive.store, 0, None).await.map_err(|error| error.to_string())?;
        // A new member may have died during the first full copy of its empty keyspace.
        if !chain.is_unfinished() || chain.reached().revision > 1 {
            return Err(format!("its chain {} has objects, but no full copy", chain.name.id));
        }
    }
    if archive.must_exist {
        return Err("it is empty, and --archive-must-exist is set".to_owned());
    }
    match probe(&*archive.store, cluster, me.id, now).await {
        Err(failure @ Failure::Unusable(..)) => Err(format!("it looks empty, but this member {failure}")),
        Ok(()) | Err(Failure::Undeletable(_)) => Ok(()),
    }
}

async fn newer_unfinished_chains(archive: &ArchiveRestore, state: &Restored) -> Result<Vec<Chain>, String> {
    let mut chains =
        chains(&*archive.store, Some(state.chain.cluster)).await.map_err(|error| error.to_string())?;
    chains.retain(|chain| chain.is_unfinished() && chain.reached().time > state.end.time);
    Ok(chains)
}

/// Fails if the archive is still growing: this member then runs elsewhere, for example on a partitioned node.
async fn require_no_active_uploader(
    fs: Files<'_>,
    host: &dyn Host,
    archive: &ArchiveRestore,
    state: &Restored,
) -> Result<(), String> {
    let quiet_ms = 2 * archive.interval.as_millis() + UPLOAD_MS;
    let unfinished = newer_unfinished_chains(archive, state).await?;
    // The names of parts do not tell when they were uploaded.
    let written_at = if unfinished.is_empty() { state.end.time } else { host.wall_ms() };
    let wait_ms = (written_at + quiet_ms).saturating_sub(host.wall_ms()).min(quiet_ms);
    if wait_ms > 0 {
        let line = Line::new("the archive was written just now; waiting to see that its writer has ended");
        fs.log(Level::Info, line.with("wait", format!("{wait_ms}ms")));
        host.sleep(Span::millis(wait_ms)).await;
    }
    let survey =
        survey(&*archive.store, state.chain.cluster, None).await.map_err(|error| error.to_string())?;
    let has_grown =
        survey.tails.iter().any(|tail| tail.chain == state.chain && tail.last.index > state.end.index);
    if has_grown
        || survey.chains.iter().any(|chain| chain.end().time > state.end.time)
        || newer_unfinished_chains(archive, state).await? != unfinished
    {
        return Err("it still grows, so this member runs on another machine".to_owned());
    }
    Ok(())
}
