//! `snapshot restore`: creates the data directory of a member of a new cluster from a snapshot.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use detcd_core::ClusterId;
use detcd_core::checkpoint::{new_cluster, snap};
use detcd_driver::startup::restored;

use super::{FILES, log};
use crate::cli::Exit;
use crate::data_dir::files;
use crate::urls::{self, bootstrap};

/// Turns a snapshot file into the data directory of a new cluster's member
///
/// Each member of the new cluster needs a directory restored from the same snapshot.
#[derive(Args, Debug)]
#[command(override_usage = "etcdutl snapshot restore <file> [options]")]
pub struct RestoreArgs {
    /// The snapshot file to read
    #[arg(value_name = "FILE")]
    words: Vec<OsString>,
    /// The data directory to create [default: NAME.etcd]
    #[arg(long, value_name = "DIR", default_value = "")]
    data_dir: String,
    /// A separate directory for the WAL [default: in the data directory]
    #[arg(long, value_name = "DIR", default_value = "")]
    wal_dir: String,
    /// Name and peer URL of every member of the new cluster
    #[arg(long, value_name = "NAME=URL,…", default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// Seeds the new cluster's IDs; use the same token for every member
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Where peers will reach this member, as in --initial-cluster
    #[arg(long, value_name = "URL,…", default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
    /// Which member of --initial-cluster the directory is for
    #[arg(long, default_value = "default")]
    name: String,
    /// Accept a missing or wrong SHA-256 trailer; a copied member/snap/db has none
    #[arg(long)]
    skip_hash_check: bool,
    /// Accepted for compatibility, without effect
    #[arg(long, value_name = "BYTES")]
    initial_memory_map_size: Option<i64>,
    /// Number of revisions to skip, with --mark-compacted [default: 1000000000]
    #[arg(long, value_name = "N")]
    bump_revision: Option<i64>,
    /// Compact all revisions before the skipped range
    #[arg(long)]
    mark_compacted: bool,
    /// Continue with the snapshot's revisions. Clients that saw later revisions of the old cluster, such as Kubernetes API
    /// servers, must then be restarted
    #[arg(long)]
    keep_revisions: bool,
}

impl RestoreArgs {
    pub fn run(self) -> Result<(), Exit> {
        let [file] = self.words.as_slice() else {
            return Err(Exit::bad_args("snapshot restore requires exactly one argument"));
        };
        let skip = self.skip()?;
        self.restore(Path::new(file), skip).map_err(Exit::error)
    }

    /// The number of revisions to skip.
    fn skip(&self) -> Result<Option<i64>, Exit> {
        match self.bump_revision {
            Some(bump) if bump < 0 => {
                Err(Exit::error(format!("invalid argument \"{bump}\" for \"--bump-revision\" flag")))
            }
            Some(bump) if bump > 0 && !self.mark_compacted => {
                Err(Exit::bad_args("--mark-compacted required if --revision-bump > 0"))
            }
            Some(bump) if bump > 0 && self.keep_revisions => {
                Err(Exit::bad_args("--keep-revisions and --bump-revision cannot be set at the same time"))
            }
            Some(0) => Ok(None),
            Some(bump) => Ok(Some(bump)),
            None if self.keep_revisions => Ok(None),
            None => Ok(Some(restored::REVISION_BUMP)),
        }
    }

    fn restore(&self, file: &Path, skip: Option<i64>) -> Result<(), String> {
        let ours = urls::parse(&self.initial_advertise_peer_urls)?;
        let members =
            bootstrap::members(&self.name, &self.initial_cluster, &self.initial_cluster_token, &ours)?;
        let me = members.iter().find(|member| member.name == self.name).map(|member| member.id);
        let me = me.ok_or("this member is not in --initial-cluster")?;
        let folder = or(&self.data_dir, || PathBuf::from(format!("{}.etcd", self.name)));
        let wals = or(&self.wal_dir, || folder.join("member/wal"));
        restored::check_target_dirs(FILES, &folder, &wals)?;
        let snaps = folder.join(snap::SNAP_DIR);
        let fields =
            serde_json::json!({ "path": file, "wal-dir": wals, "data-dir": folder, "snap-dir": snaps });
        log("info", "restoring snapshot", &fields);
        files::check_content(file)?;
        if !self.skip_hash_check {
            files::FILES.check_digest(file)?;
        }
        let loaded = FILES.load(file)?;
        let cluster = ClusterId::from_members(members.iter().map(|member| member.id)).to_string();
        for member in &members {
            let added = serde_json::json!({
                "cluster-id": cluster,
                "local-member-id": "0",
                "added-peer-id": member.id.to_string(),
                "added-peer-peer-urls": member.peer_urls,
                "added-peer-is-learner": false
            });
            log("info", "added member", &added);
        }
        let bootstrap = new_cluster(loaded, members, me, skip).ok_or_else(|| {
            format!("cannot skip {} revisions: the revision would overflow", skip.unwrap_or_default())
        })?;

        restored::write(FILES, bootstrap, &folder, &wals)?;
        log("info", "restored snapshot", &fields);
        Ok(())
    }
}

fn or(given: &str, usual: impl FnOnce() -> PathBuf) -> PathBuf {
    if given.is_empty() { usual() } else { PathBuf::from(given) }
}
