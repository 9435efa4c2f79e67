//! Reads a member's WAL and backend at startup, and prepares the WAL's tail for appending.

use super::{
    backend::LiveBackend,
    backend_recovery::SnapDir,
    checkpoint_files as files,
    recovery_errors::{self, io_fault},
    wal_files::{WalFiles, read_wal},
    wal_writer::{OpenSegment, WAL_DIR, segment_path},
};
use crate::{Disk, Fault, File, Runtime};
use detcd_core::{
    ClusterId, Config, MemberId,
    checkpoint::snap,
    replica::RecoveredData,
    seeded,
    wal::{self, Reader, SegmentName, contiguous_segments},
};

/// The recovered state, the last WAL segment, open for appending, and the backend if the state came from one.
pub type Recovery<F> = (RecoveredData, OpenSegment<F>, Option<LiveBackend<F>>);

/// Reads the member's state from its disk. Returns `None` if there is no WAL yet.
pub async fn recover<R: Runtime>(
    rt: &R,
    config: &Config,
) -> Result<Option<Recovery<<R::Disk as Disk>::File>>, Fault> {
    let disk = rt.disk();
    let (mut segments, mut broken) = (Vec::new(), Vec::new());
    for name in disk.list(WAL_DIR).await.map_err(io_fault("listing", WAL_DIR))? {
        if let Some(segment) = SegmentName::parse(&name) {
            segments.push(segment);
        } else if name.ends_with(".tmp") {
            // A temporary WAL segment that was never renamed into place.
            remove(rt, &format!("{WAL_DIR}/{name}")).await?;
        } else if let Some(segment) = name.strip_suffix(snap::BROKEN_SUFFIX).and_then(SegmentName::parse) {
            broken.push(segment);
        }
    }
    segments.sort();
    let kept = contiguous_segments(&segments);
    let Some(last) = kept.last().copied() else { return Ok(None) };

    let snap_dir = SnapDir::read(rt, config).await?;
    let from = snap_dir.first_needed_index();
    let (mut wal, open, end) = read_wal(disk, kept, Reader::new(config.bugs).keep_entries_from(from)).await?;
    let (member, cluster) = (wal.metadata.node_id, wal.metadata.cluster_id);
    if (member, cluster) != (config.me.id.0, config.cluster_id.0) {
        return Err(Fault(format!(
            "the log belongs to member {member:x} of cluster {cluster:x}, not to {} of {}",
            config.me.id, config.cluster_id
        )));
    }
    let mut wal_files = WalFiles { segments: kept, from, open, end, has_backup: broken.contains(&last) };
    let choice = snap_dir.choose(&mut wal, &mut wal_files).await?;
    seeded!(wal_files.truncate_tail(rt, wal.tail).await?, config.bugs, WalTailNotZeroed = ());
    let (mut open, name) = (wal_files.open, segment_path(last));
    // If only the process crashed, the WAL may have records that are in the page cache but were never fsynced. Make
    // them durable before relying on them.
    open.file.sync().await.map_err(io_fault("syncing", &name))?;
    for dir in [WAL_DIR, "member", ""] {
        disk.sync_dir(dir).await.map_err(io_fault("syncing", dir))?;
    }
    // The kept segments are durable now, so the older segments can be removed.
    for segment in segments.iter().take(segments.len() - kept.len()) {
        remove(rt, &segment_path(*segment)).await?;
    }
    for segment in broken.into_iter().filter(|segment| !kept.contains(segment)) {
        remove(rt, &files::broken_path(&segment_path(segment))).await?;
    }
    let (checkpoint, backend) = snap_dir.settle(choice, &wal).await?.unzip();
    Ok(Some((RecoveredData { checkpoint, wal }, open, backend)))
}

/// Whether the snap directory has a non-empty `db`. Earlier releases kept an empty one.
pub(super) async fn has_backend(disk: &impl Disk, names: &[String]) -> Result<bool, Fault> {
    if !names.iter().any(|name| name == snap::BACKEND_FILE) {
        return Ok(false);
    }
    let name = files::backend_path();
    let mut file = disk.open(&name).await.map_err(io_fault("opening", &name))?;
    Ok(file.len().await.map_err(io_fault("reading", &name))? > 0)
}

pub(super) async fn remove<R: Runtime>(rt: &R, name: &str) -> Result<(), Fault> {
    rt.disk().remove(name).await.map_err(io_fault("removing", name))
}

// Not in `Limits`: part of a format, or a unit.
/// Bytes to read from a WAL segment to find its member and cluster IDs. The header is far shorter.
const HEADER_READ_BYTES: usize = 4096;

/// The member and cluster IDs from the WAL's header; `None` if there is no WAL yet. Reads nothing else.
pub async fn owner(disk: &impl Disk) -> Result<Option<(MemberId, ClusterId)>, Fault> {
    let names = disk.list(WAL_DIR).await.map_err(io_fault("listing", WAL_DIR))?;
    let Some(first) = names.iter().filter_map(|name| SegmentName::parse(name)).min() else {
        // Refuse a checkpoint without a WAL: starting a new WAL would silently discard the state.
        let names = disk.list(files::SNAP_DIR).await.map_err(io_fault("listing", files::SNAP_DIR))?;
        // Its checksums count too: the next start would take them for proof of a lost WAL tail.
        let has_image =
            names.iter().any(|name| snap::parse_image_name(name.trim_end_matches(".sums")).is_some());
        let has_state = has_image || has_backend(disk, &names).await?;
        return if has_state { Err(recovery_errors::missing_wal_error()) } else { Ok(None) };
    };
    let name = segment_path(first);
    let mut file = disk.open(&name).await.map_err(io_fault("opening", &name))?;
    let header = file.read_at(0, HEADER_READ_BYTES).await.map_err(io_fault("reading", &name))?;
    let owner = wal::read_owner(&header).ok_or_else(|| recovery_errors::corrupt_header_error(&name))?;
    Ok(Some((MemberId(owner.node_id), ClusterId(owner.cluster_id))))
}
