//! Forcing a new one-member cluster from the data of the last member.
//!
//! `--force-new-cluster` does so at every start, as in etcd. `--force-new-cluster-once` does so at the first start that has
//! it, because a flag stays in a unit file longer than anyone remembers: members that have joined since must not be
//! removed by a restart. A file in the data directory says that it has acted, until a start without either flag.
use crate::config::Settings;
use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{sync::OnceCell, time::sleep};

/// The file that notes a forced cluster, relative to the data directory. etcd ignores it.
const MARK: &str = "member/forced-new-cluster";
/// Pause before another attempt to write the file.
const RETRY: Duration = Duration::from_secs(1);

pub struct Forcing {
    mark: PathBuf,
    /// Whether this start forces a new cluster.
    pub is_due: bool,
    /// Whether the file has to be written before clients are served, who could add members.
    is_unmarked: bool,
    marked: OnceCell<()>,
}

impl Forcing {
    /// Decides whether this start forces a new cluster. `has_data`: whether the data directory has a member.
    pub fn new(settings: &Settings, has_data: bool) -> Result<Forcing, String> {
        let mark = settings.data_dir.join(MARK);
        let (always, once) = (settings.force_new_cluster, settings.force_new_cluster_once);
        let has_acted = mark.exists();
        let located = |error: io::Error| format!("{}: {error}", mark.display());
        if !always && !once {
            if has_acted {
                fs::remove_file(&mark).map_err(located)?;
            }
        } else if !has_data {
            // A later start must not take the cluster that this member joins for a lost one.
            write(&mark).map_err(located)?;
        } else if has_acted && always {
            tracing::warn!(
                "--force-new-cluster is still set and removes all other members again, also those that have joined since the \
                 last start; --force-new-cluster-once would not"
            );
        } else if has_acted {
            tracing::warn!(
                "--force-new-cluster-once has acted before and does nothing now: members that have joined since stay. Remove it \
                 from the settings; to force a new cluster again, remove {} first",
                mark.display()
            );
        }
        let is_due = has_data && (always || once && !has_acted);
        let is_unmarked = is_due && !has_acted;
        Ok(Forcing { mark, is_due, is_unmarked, marked: OnceCell::new() })
    }

    /// Writes the mark. Call it when the new cluster is on the disk, and before clients are served.
    pub async fn acted(&self) {
        let marking = async || {
            while let Err(error) = write(&self.mark) {
                let path = self.mark.display();
                tracing::error!(%error, "clients have to wait until {path} says that a new cluster was forced");
                sleep(RETRY).await;
            }
        };
        if self.is_unmarked {
            self.marked.get_or_init(marking).await;
        }
    }
}

fn write(mark: &Path) -> io::Result<()> {
    let folder = mark.parent().unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    File::create(mark)?.sync_all()?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{FLAGS, Values};

    #[tokio::test]
    async fn a_flag_that_stays_acts_once() {
        let folder = std::env::temp_dir().join(format!("detcd-forcing-{}", std::process::id()));
        let start = |flags: &[&str], has_data| {
            let mut args = vec![format!("--data-dir={}", folder.display())];
            args.extend(flags.iter().map(ToString::to_string));
            let settings = Settings::from_values(&Values::parse(FLAGS, &args).unwrap()).unwrap();
            Forcing::new(&settings, has_data).unwrap()
        };
        let once = ["--force-new-cluster-once"];
        let always = ["--force-new-cluster"];
        let first = start(&once, true);
        assert!(
            first.is_due && start(&once, true).is_due,
            "the first start did not get as far as the new cluster"
        );
        first.acted().await;
        assert!(!start(&once, true).is_due);
        assert!(start(&always, true).is_due && !start(&once, true).is_due);
        assert!(!start(&[], true).is_due && start(&once, true).is_due, "the flag was away, and is new");
        assert!(
            !start(&once, false).is_due && !start(&once, true).is_due,
            "this member has joined a cluster"
        );
        start(&[], true);
        start(&always, true).acted().await;
        assert!(!start(&once, true).is_due);
        fs::remove_dir_all(&folder).unwrap();
    }
}
