//! `--archive-restore`: the only member of a cluster has lost its data, and begins with the newest state of its archive.
//!
//! It starts empty only if the store answers and holds no archive at all. Any doubt ends the start.
use crate::{
    cli::shell_word,
    config::{Settings, archive::Archive},
    data_dir::{files, restored},
    go::{describe, format_time},
};
use detcd_archive::{
    Error, Store, chains,
    restore::{Request, Restored, restore},
    takeover::survey,
};
use detcd_core::{
    ClusterId, Member,
    checkpoint::{Loaded, new_cluster, snap},
    wal::SegmentName,
};
use detcd_runtime_tokio::clock;
use std::{fs, time::Duration};

/// The folder for the state until it is complete.
const WORK: &str = "restore.tmp";
/// An uploader's time for one upload, besides its interval.
const UPLOAD_MS: u64 = 2_000;
/// More revisions than a member makes in a millisecond.
const REVISIONS_PER_MS: i64 = 1_000;

fn now_ms() -> u64 {
    clock::wall_nanos() / 1_000_000
}

/// Restores the member if it is told to and has no data. The caller has locked the data directory.
pub async fn restore_if_empty(settings: &Settings) -> Result<(), String> {
    let Some(archive) = settings.archive.as_ref().filter(|archive| archive.restores()) else { return Ok(()) };
    let folder = &settings.data_dir;
    let wals = settings.wal_dir.clone().unwrap_or_else(|| folder.join("member/wal"));
    for log in [&wals, &folder.join("member/wal")] {
        if files::names_if_any(log)?.iter().any(|name| SegmentName::parse(name).is_some()) {
            return Ok(());
        }
    }
    let failed = |why: String| format!("cannot restore this member from {}: {why}", archive.location);
    let snaps = folder.join(snap::FOLDER);
    if !files::is_empty_or_absent(&snaps) {
        return Err(failed(format!(
            "{} has files, and the log is missing: move them away first",
            snaps.display()
        )));
    }
    let members = settings.bootstrap()?;
    let work = folder.join(WORK);
    files::remove(&work, fs::remove_dir_all)?;
    let Some(state) = newest(archive, &members[0], settings).await.map_err(failed)? else {
        tracing::info!(archive = %archive.location, "the archive is empty; starting a new cluster");
        return Ok(());
    };
    let Restored { view, log_position, point, highest_revision, .. } = state;
    // The skip grows with the time. A member that loses its data again before its first upload must not repeat revisions.
    let elapsed_ms = i64::try_from(now_ms().saturating_sub(point.time)).unwrap_or(i64::MAX);
    let skip = elapsed_ms.saturating_mul(REVISIONS_PER_MS).saturating_add(restored::SKIP);
    let skip = skip.saturating_add(highest_revision - point.revision);
    let (loaded, me) = (Loaded { view, log_position, storage_version: None }, members[0].id);
    let member = new_cluster(loaded, members, me, Some(skip))
        .ok_or_else(|| failed("the revision would overflow".into()))?;
    let revision = member.view.keyspace.revision();
    let log = restored::write_state(member, &work)?;
    files::make_folder(&folder.join("member"))?;
    fs::rename(&work, &snaps).map_err(|error| describe("rename", &work, &error))?;
    files::sync_folder(&folder.join("member"))?;
    log.write(folder, &wals)?;
    tracing::warn!(
        archive = %archive.location,
        "archived-until" = format_time(point.time),
        "archived-revision" = point.revision,
        revision,
        "restored this member from its archive; later writes are lost"
    );
    Ok(())
}

/// The newest state of this member's cluster; None if the archive is empty.
async fn newest(archive: &Archive, me: &Member, settings: &Settings) -> Result<Option<Restored>, String> {
    let (store, cluster) = (archive.store(true)?, ClusterId::of_members([me.id]));
    let by_hand =
        || format!("`etcdutl archive list {}` shows what it has", shell_word(&archive.location.to_string()));
    let mut scratch = files::scratch(&settings.data_dir)?;
    let state = match restore(&*store, Request { cluster: Some(cluster), ..Request::default() }, &mut scratch)
        .await
    {
        Ok(state) => state,
        Err(Error::Empty) => {
            let chains = chains(&*store, None).await.map_err(|error| error.to_string())?;
            return match chains.iter().find(|chain| !chain.copies.is_empty()) {
                None => Ok(None),
                Some(other) => Err(format!(
                    "it has cluster {}, and these peer URLs and this token make cluster {cluster}; {}",
                    other.name.cluster,
                    by_hand()
                )),
            };
        }
        Err(Error::Io(why)) => return Err(why),
        Err(error) => return Err(format!("{error}; {}", by_hand())),
    };
    if let Some(other) = state.view.members.iter().find(|member| member.id != me.id) {
        return Err(format!(
            "its cluster has another member, which may live: {} at {}",
            other.id,
            other.peer_urls.join(",")
        ));
    }
    require_silence(&*store, archive, &state).await?;
    Ok(Some(state))
}

/// Fails if the archive still grows: this member then runs elsewhere, for example on a node that is cut off.
async fn require_silence(store: &dyn Store, archive: &Archive, state: &Restored) -> Result<(), String> {
    let quiet_ms = 2 * archive.settings.interval.as_millis() + UPLOAD_MS;
    let wait = Duration::from_millis((state.end.time + quiet_ms).saturating_sub(now_ms()).min(quiet_ms));
    if !wait.is_zero() {
        tracing::info!(?wait, "the archive was written just now; waiting to see that its writer has ended");
        tokio::time::sleep(wait).await;
    }
    let survey = survey(store, state.chain.cluster).await.map_err(|error| error.to_string())?;
    let has_grown =
        survey.tails.iter().any(|tail| tail.chain == state.chain && tail.last.index > state.end.index);
    if has_grown || survey.time > Some(state.end.time) {
        return Err("it still grows, so this member runs on another machine".to_owned());
    }
    Ok(())
}
