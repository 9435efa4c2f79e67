//! Forces a new single-member cluster from the data of the last surviving member.
//!
//! `--force-new-cluster` does so at every start, as in etcd. `--force-new-cluster-once` does so only at the first start
//! with the flag: flags get forgotten in unit files, and a restart must not remove members that have joined since. A
//! marker file in the data directory records that the flag took effect, until a start without either flag.
use super::{FailStop, Files, Host, OpenMode, files::parent_of};
use crate::Level;
use detcd_core::{Line, Span, seeded};
use std::path::{Path, PathBuf};

/// The marker file of a forced cluster, relative to the data directory. etcd ignores it.
pub(super) const MARKER_FILE: &str = "member/forced-new-cluster";
// Not in `Limits`: a simulated run outlasts it.
/// Delay between attempts to write the marker file.
const RETRY_DELAY: Span = Span::secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForceMode {
    Never,
    /// `--force-new-cluster-once`
    Once,
    /// `--force-new-cluster`
    Always,
}

pub struct ForceNewCluster {
    marker: PathBuf,
    /// Whether this start forces a new cluster.
    pub is_due: bool,
    /// Whether the marker file must still be written. That must precede serving clients, which could add members.
    needs_marker: bool,
}

impl ForceNewCluster {
    /// Decides whether this start forces a new cluster. `has_data`: whether the data directory has a member.
    pub fn new(
        fs: Files,
        data_dir: &Path,
        force: ForceMode,
        has_data: bool,
    ) -> Result<ForceNewCluster, String> {
        let marker = data_dir.join(MARKER_FILE);
        let guard = FailStop::new(fs);
        let has_marker = guard.confirm(Ok(guard.files().exists(&marker)))?;
        match force {
            ForceMode::Never if has_marker => fs.remove_file(&marker)?,
            ForceMode::Never => {}
            // Write the marker now, so that a later start does not remove the members of the cluster that this member
            // joins.
            _ if !has_data => write_marker(fs, &marker)?,
            ForceMode::Always if has_marker => {
                let line = Line::new(
                    "--force-new-cluster is still set and removes all other members again, also those that have joined since \
                     the last start; --force-new-cluster-once would not",
                );
                fs.log(Level::Warn, line);
            }
            ForceMode::Once if has_marker => {
                let line = Line::formatted(format_args!(
                    "--force-new-cluster-once has acted before and does nothing now: members that have joined since stay. \
                     Remove it from the settings; to force a new cluster again, remove {} first",
                    marker.display()
                ));
                fs.log(Level::Warn, line);
            }
            ForceMode::Always | ForceMode::Once => {}
        }
        let is_due = has_data && (force == ForceMode::Always || force == ForceMode::Once && !has_marker);
        Ok(ForceNewCluster { marker, is_due, needs_marker: is_due && !has_marker })
    }

    /// Writes the marker file, retrying until it succeeds. Call this once the new cluster is durable, and before
    /// serving clients.
    pub async fn persist_marker(&self, fs: Files<'_>, host: &dyn Host) {
        if !self.needs_marker {
            return;
        }
        while let Err(error) = write_marker(fs, &self.marker) {
            let path = self.marker.display();
            let line = Line::formatted(format_args!(
                "clients have to wait until {path} says that a new cluster was forced"
            ));
            fs.log(Level::Error, line.with_text("error", error));
            host.sleep(RETRY_DELAY).await;
        }
    }
}

fn write_marker(fs: Files, marker: &Path) -> Result<(), String> {
    seeded!(
        (),
        fs.bugs,
        ForcedMarkNotSynced = if fs.open(marker, OpenMode::Create).is_ok() {
            return Ok(());
        }
    );
    fs.create_dir_all(parent_of(marker))?;
    fs.create_marker(marker)
}
