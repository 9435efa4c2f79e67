//! The steps before a member runs: `--wal-dir`, `--archive-restore`, the import of etcd's data, joining a cluster, and
//! the forced-cluster marker. `etcdutl` restores and imports with the same code.
//!
//! A server calls [`prepare`], opens its peer port, and calls [`resolve_identity`]. It then starts the member,
//! and serves clients after [`ForceNewCluster::persist_marker`]. The process may die or lose power
//! between any two file operations: the next start with the same flags completes or repeats the step.
mod fail_stop;
mod files;
mod force_new_cluster;
pub mod import;
mod join;
mod offline_reader;
pub mod restored;
mod self_restore;
pub mod text;
mod traits;
pub mod wal_dir;

pub use detcd_archive::Scratch;
pub use fail_stop::FailStop;
pub use files::{Files, temp_path_of};
pub use force_new_cluster::{ForceMode, ForceNewCluster};
pub use join::{JoinConfig, LATE_RESPONSE_WAIT};
pub use self_restore::ArchiveRestore;
pub use traits::{BootstrapRole, FileSystem, FileType, Host, Metadata, OpenFile, OpenMode, RemoteCluster};

use crate::{Disk, Level};
use detcd_core::{ClusterId, Line, MemberId, checkpoint::snap};
use std::{io, path::Path};
use text::format_path_error;

/// The flags that concern a member's files.
#[derive(Clone, Copy)]
pub struct Flags<'a> {
    pub data_dir: &'a Path,
    pub wal_dir: Option<&'a Path>,
    pub archive_restore: Option<&'a ArchiveRestore>,
    pub force: ForceMode,
    /// The advertised peer URLs, used in the commands that error messages suggest.
    pub peer_urls: &'a [String],
}

impl Flags<'_> {
    /// Fills in the placeholders that the driver's errors have for paths and URLs.
    pub fn format_fault(&self, fault: &crate::Fault) -> String {
        let text = fault.0.replace("<data-dir>", &self.data_dir.display().to_string());
        text.replace("<peer-urls>", &self.peer_urls.join(","))
    }
}

/// A data directory on which a member can start.
pub struct PreparedDataDir<D> {
    pub disk: D,
    /// The member and cluster IDs stored in the WAL; `None` if there is no WAL yet.
    pub owner: Option<(MemberId, ClusterId)>,
    /// The locked backend file, if it exists. Drop it just before the member starts, which locks it again.
    pub backend: Option<Box<dyn OpenFile>>,
}

/// Prepares the data directory for recovery: restores, imports and links the WAL as needed. `lock` waits for the
/// directory's lock.
pub async fn prepare<D: Disk>(
    fs: Files<'_>,
    host: &dyn Host,
    flags: Flags<'_>,
    lock: impl Future<Output = Result<D, String>>,
) -> Result<PreparedDataDir<D>, String> {
    let guard = FailStop::new(fs);
    guard.confirm(prepare_files(guard.files(), host, flags, lock).await)
}

async fn prepare_files<D: Disk>(
    fs: Files<'_>,
    host: &dyn Host,
    flags: Flags<'_>,
    lock: impl Future<Output = Result<D, String>>,
) -> Result<PreparedDataDir<D>, String> {
    let Flags { data_dir, wal_dir, .. } = flags;
    // Check first: even an attempt to lock the data directory modifies the directories that it links to.
    let is_copy = wal_dir::check(fs, data_dir, wal_dir)?;
    fs.create_dir_all(data_dir).map_err(|reason| format!("cannot access data directory: {reason}"))?;
    let disk = lock.await?;
    if let Some(archive) = flags.archive_restore {
        self_restore::restore_if_empty(fs, host, archive, data_dir, wal_dir).await?;
    }
    import::in_place(fs, host, data_dir, wal_dir, is_copy).await?;
    let backend = lock_backend(fs, data_dir)?;
    let owner = crate::owner(&disk).await.map_err(|fault| flags.format_fault(&fault))?;
    Ok(PreparedDataDir { disk, owner, backend })
}

/// A starting member's identity, and whether it forces a new cluster.
pub struct ResolvedIdentity {
    /// The member and cluster IDs; `None` when bootstrapping a new cluster.
    pub identity: Option<(MemberId, ClusterId)>,
    pub forcing: ForceNewCluster,
}

/// Determines the member's identity, from its WAL or from its peers. Pass `joining` for a member without a WAL, unless
/// it is known to bootstrap a new cluster.
pub async fn resolve_identity(
    fs: Files<'_>,
    host: &dyn Host,
    flags: Flags<'_>,
    owner: Option<(MemberId, ClusterId)>,
    joining: Option<&JoinConfig>,
) -> Result<ResolvedIdentity, String> {
    let identity = match (owner, joining) {
        (None, Some(joining)) => joining.fetch_identity(host, flags.data_dir).await?,
        _ => owner,
    };
    Ok(ResolvedIdentity {
        identity,
        forcing: ForceNewCluster::new(fs, flags.data_dir, flags.force, owner.is_some())?,
    })
}

/// Opens etcd's backend file and locks it as etcd does, so that the two servers exclude each other. Returns `None` if it is
/// missing.
fn lock_backend(fs: Files, data_dir: &Path) -> Result<Option<Box<dyn OpenFile>>, String> {
    let path = data_dir.join(snap::SNAP_DIR).join(snap::BACKEND_FILE);
    let file = match fs.open(&path, OpenMode::Append) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(|error| format_path_error("open", &path, &error))?,
    };
    match file.try_lock() {
        Ok(()) => {}
        // Not simulated: another process that holds the lock.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            return Err(format!("{} is in use by another process", path.display()));
        }
        // Not fatal: the WAL segments use another kind of lock, which keeps a second server out.
        Err(error) => {
            let line = Line::new("the file system cannot lock this file").with_text("path", path.display());
            fs.log(Level::Warn, line.with_text("error", error));
        }
    }
    Ok(Some(file))
}
