//! Forces a new single-member cluster from the data of the last surviving member.
//!
//! `--force-new-cluster` does so at every start, as in etcd. `--force-new-cluster-once` does so only at the first start
//! with the flag: flags get forgotten in unit files, and a restart must not remove members that have joined since. A
//! marker file in the data directory records that the flag took effect, until a start without either flag.
use super::{Access, Files, Host, files::parent_of};
use crate::Level;
use detcd_core::{Line, SeededBug, Span};
use std::path::{Path, PathBuf};

/// The marker file of a forced cluster, relative to the data directory. etcd ignores it.
pub(super) const MARK: &str = "member/forced-new-cluster";
/// Delay between attempts to write the marker file.
const RETRY: Span = Span::secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    Never,
    /// `--force-new-cluster-once`
    Once,
    /// `--force-new-cluster`
    Always,
}

pub struct Forcing {
    mark: PathBuf,
    /// Whether this start forces a new cluster.
    pub is_due: bool,
    /// Whether the marker file must still be written. That must precede serving clients, which could add members.
    is_unmarked: bool,
}

impl Forcing {
    /// Decides whether this start forces a new cluster. `has_data`: whether the data directory has a member.
    pub fn new(fs: Files, data_dir: &Path, force: Force, has_data: bool) -> Result<Forcing, String> {
        let mark = data_dir.join(MARK);
        let has_acted = fs.exists(&mark);
        match force {
            Force::Never if has_acted => fs.remove_file(&mark)?,
            Force::Never => {}
            // Write the marker now, so that a later start does not remove the members of the cluster that this member
            // joins.
            _ if !has_data => write(fs, &mark)?,
            Force::Always if has_acted => {
                let line = Line::new(
                    "--force-new-cluster is still set and removes all other members again, also those that have joined since \
                     the last start; --force-new-cluster-once would not",
                );
                fs.log(Level::Warn, line);
            }
            Force::Once if has_acted => {
                let line = Line::formatted(format_args!(
                    "--force-new-cluster-once has acted before and does nothing now: members that have joined since stay. \
                     Remove it from the settings; to force a new cluster again, remove {} first",
                    mark.display()
                ));
                fs.log(Level::Warn, line);
            }
            Force::Always | Force::Once => {}
        }
        let is_due = has_data && (force == Force::Always || force == Force::Once && !has_acted);
        Ok(Forcing { mark, is_due, is_unmarked: is_due && !has_acted })
    }

    /// Writes the marker file, retrying until it succeeds. Call this once the new cluster is durable, and before
    /// serving clients.
    pub async fn acted(&self, fs: Files<'_>, host: &dyn Host) {
        if !self.is_unmarked {
            return;
        }
        while let Err(error) = write(fs, &self.mark) {
            let path = self.mark.display();
            let line = Line::formatted(format_args!(
                "clients have to wait until {path} says that a new cluster was forced"
            ));
            fs.log(Level::Error, line.text("error", error));
            host.sleep(RETRY).await;
        }
    }
}

fn write(fs: Files, mark: &Path) -> Result<(), String> {
    if fs.bugs.has(SeededBug::ForcedMarkNotSynced) && fs.open(mark, Access::Create).is_ok() {
        return Ok(());
    }
    fs.make_folder(parent_of(mark))?;
    fs.mark(mark)
}
