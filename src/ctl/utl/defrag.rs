//! `defrag`: defragments the backend file of a stopped member.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use detcd_core::checkpoint::snap;
use detcd_driver::startup::wal_dir;

use super::lock::lock;
use super::{FILES, log};
use crate::cli::Exit;
use crate::data_dir::files;
use crate::go::format_path_error;

/// Rewrites a stopped member's backend file without its unused space
#[derive(Args, Debug)]
pub struct DefragArgs {
    /// The data directory of a stopped member
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

impl DefragArgs {
    pub fn run(self, timeout: Duration) -> Result<(), Exit> {
        let folder = self.data_dir.ok_or_else(|| Exit::error("required flag(s) \"data-dir\" not set"))?;
        let snaps = folder.join(snap::SNAP_DIR);
        let path = snaps.join(snap::BACKEND_FILE);
        let fields = serde_json::json!({ "path": path });
        let failed =
            |why| Exit::error(format!("Failed to defragment etcd data[{}] ({why})", folder.display()));
        let has_backend = FILES.has_backend(&snaps);
        if !has_backend && !is_of_detcd(&folder) {
            return Err(failed(format_path_error("stat", &path, &std::io::ErrorKind::NotFound.into())));
        }
        log("info", "defragmenting", &fields);
        wal_dir::check_snap_dir(FILES, &folder).map_err(failed)?;
        if has_backend {
            let _lock = lock(&path, timeout)?;
            if !FILES.is_shutdown_copy(&path) {
                defragment(&snaps, &path).map_err(failed)?;
            }
        }
        log("info", "finished defragmenting directory", &fields);
        Ok(())
    }
}

fn is_of_detcd(folder: &Path) -> bool {
    let is_image = |name: OsString| name.to_str().and_then(snap::parse_image_name).is_some();
    let has_image = std::fs::read_dir(folder.join(snap::SNAP_DIR))
        .is_ok_and(|names| names.flatten().any(|name| is_image(name.file_name())));
    let wals = folder.join("member/wal");
    // The disk that a link leads to may not be mounted.
    has_image || wals.is_dir() || wals.is_symlink()
}

fn defragment(snaps: &Path, path: &Path) -> Result<(), String> {
    let found = FILES.inspect(path).flatten()?;
    if found.has_unknown_data {
        return Err(files::unknown_data(path));
    }
    let version = found.loaded.storage_version.clone();
    files::write_backend(path, found.loaded, version.as_deref())?;
    FILES.fsync_dir(snaps)
}
