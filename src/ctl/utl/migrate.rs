//! `migrate`: changes the storage version of a stopped member, which decides what versions of etcd open its files.
//!
//! etcd changes one row in its backend file; this writes the file anew, as `defrag` does. The images of earlier
//! releases stay as they are: the result goes into the backend file.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use detcd_core::checkpoint::{Inspection, LoadedState, snap};
use detcd_core::version::Version;
use detcd_core::wal::{BOOTSTRAP_TERM, ReplayedWal};
use detcd_driver::startup::wal_dir;
use detcd_proto::Message as _;
use detcd_proto::etcdserverpb::InternalRaftRequest;
use serde_json::json;

use super::lock::lock;
use super::{FILES, log, log_folder};
use crate::cli::Exit;
use crate::data_dir::files;
use crate::go::{self, format_path_error};

const AFTER_HELP: &str = "\
etcd also refuses a directory whose cluster version is above its own. `etcdctl downgrade enable <version>` lowers both \
while the cluster runs, and is the usual way to roll back.

Example:
  etcdutl migrate --data-dir default.etcd --target-version 3.6";

/// Sets a stopped member's storage version, so that another release can open its data
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct MigrateArgs {
    /// The data directory of a stopped member
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The version of etcd to migrate to, at least 3.5
    #[arg(long, value_name = "X.Y")]
    target_version: Option<String>,
    /// Set the version even if the migration is not possible (not recommended)
    #[arg(long)]
    force: bool,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

const fn v3(minor: u32) -> Version {
    Version { major: 3, minor, patch: 0 }
}

/// The first version with a row for its storage version.
const FIRST_STORED: Version = v3(6);
const NEWEST: Version = v3(7);

impl MigrateArgs {
    pub fn run(self, timeout: Duration) -> Result<(), Exit> {
        let (Some(folder), Some(target)) = (&self.data_dir, &self.target_version) else {
            let missing = [
                ("\"data-dir\"", self.data_dir.is_none()),
                ("\"target-version\"", self.target_version.is_none()),
            ];
            let names: Vec<&str> =
                missing.iter().filter(|(_, is_missing)| *is_missing).map(|(name, _)| *name).collect();
            return Err(Exit::error(format!("required flag(s) {} not set", names.join(", "))));
        };
        let target = parse_target(target).map_err(Exit::bad_args)?;
        let backend = folder.join(snap::SNAP_DIR).join(snap::BACKEND_FILE);
        fs::metadata(&backend).map_err(|error| Exit::error(format_path_error("stat", &backend, &error)))?;
        wal_dir::check_snap_dir(FILES, folder).map_err(Exit::error)?;
        // detcd locks the directory, etcd the file.
        let _locks = (lock(folder, timeout)?, lock(&backend, timeout)?);
        self.migrate(folder, &backend, target).map_err(Exit::error)
    }

    fn migrate(&self, folder: &Path, backend: &Path, target: Version) -> Result<(), String> {
        let snaps = folder.join(snap::SNAP_DIR);
        let found = newest_state(&snaps, backend)?;
        let current = current_version(&found.loaded)?;
        if current == target {
            log("info", "storage version up-to-date", &json!({ "storage-version": short(target) }));
            return Ok(());
        }
        if found.has_unknown_data {
            return Err(files::unknown_data(backend));
        }
        let steps = steps(current, target).and_then(|steps| {
            if target < current {
                check_log(&FILES.replay_wal(&log_folder(folder), 0)?, target)?;
            }
            Ok(steps)
        });
        let steps = match steps {
            Err(why) if self.force => {
                log("info", "normal migrate failed, trying with force", &json!({ "error": why }));
                None
            }
            steps => Some(steps?),
        };
        let stored = (target >= FIRST_STORED).then(|| target.to_string());
        files::write_backend(backend, found.loaded, stored.as_deref())?;
        FILES.fsync_dir(&snaps)?;
        match steps {
            Some(steps) => {
                for step in steps {
                    let fields = json!({ "new-storage-version": step.to_string() });
                    log("info", "updated storage version", &fields);
                }
            }
            None if target < FIRST_STORED => log("warn", "forcefully cleared storage version", &json!({})),
            None => {
                let fields = json!({ "storage-version": short(target) });
                log("warn", "forcefully set storage version", &fields);
            }
        }
        Ok(())
    }
}

/// Parses `X.Y`. Errors have etcdutl's texts.
fn parse_target(text: &str) -> Result<Version, String> {
    let quoted = go::quote(text.as_bytes());
    let parts: Vec<&str> = text.split('.').collect();
    let [major, minor] = parts.as_slice() else {
        return Err(format!("wrong target version format, expected \"X.Y\", got {quoted}"));
    };
    let number = |part| go::parse_uint(part, 10).map(|number| u32::try_from(number).unwrap_or(u32::MAX));
    let failed = |why: String| {
        format!("failed to parse target version: {}", why.replace("strconv.ParseUint", "strconv.ParseInt"))
    };
    let target =
        Version { major: number(major).map_err(failed)?, minor: number(minor).map_err(failed)?, patch: 0 };
    if target < v3(5) {
        return Err(format!("target version \"{}\" not supported. Minimal \"3.5\"", short(target)));
    }
    Ok(target)
}

fn short(version: Version) -> String {
    format!("{}.{}", version.major, version.minor)
}

/// The state in the backend file, or in a newer checkpoint of detcd.
fn newest_state(snaps: &Path, backend: &Path) -> Result<Inspection, String> {
    let held = if FILES.has_backend(snaps) { FILES.read_log_position(backend)?.index } else { 0 };
    let names = fs::read_dir(snaps).map_err(|error| format_path_error("open", snaps, &error))?;
    let images = names.flatten().filter_map(|name| snap::parse_image_name(name.file_name().to_str()?));
    // Only detcd's checkpoints have checksums.
    let own = images.filter(|index| *index > held && snaps.join(snap::checksums_name(*index)).exists()).max();
    match own {
        Some(index) => {
            let path = snaps.join(snap::image_name(index));
            FILES.verify_checksums(&path, &snaps.join(snap::checksums_name(index)))?;
            FILES.inspect(&path).flatten()
        }
        None if FILES.has_backend(snaps) => {
            files::check_content(backend).and_then(|()| FILES.inspect(backend).flatten())
        }
        None => unwritten_state(&snaps.with_file_name("wal")),
    }
}

/// The state before the log's first entry, for a member that has not written a checkpoint yet. Every server that starts on it
/// reads the whole log. Its storage version is that of the cluster.
fn unwritten_state(wals: &Path) -> Result<Inspection, String> {
    let log = FILES.replay_wal(wals, 0)?;
    if log.entries.first().is_none_or(|first| first.index != 1) {
        return Err("there is no checkpoint, and the log lacks its first entries".to_owned());
    }
    let committed = log.entries.iter().filter(|entry| entry.index <= log.hard_state.commit);
    let versions = committed.filter_map(|entry| {
        let request = InternalRaftRequest::decode(entry.data.clone()?).ok()?;
        Version::parse(&request.cluster_version_set?.ver)
    });
    let version = versions.last().unwrap_or(NEWEST);
    let mut loaded = LoadedState::empty(&log.metadata);
    // Without a term, the file counts as older than etcd 3.5.
    loaded.log_position.term = BOOTSTRAP_TERM;
    loaded.storage_version = (version >= FIRST_STORED).then(|| Version { patch: 0, ..version }.to_string());
    Ok(Inspection { hash: 0, revision: 0, size: 0, has_unknown_data: false, loaded })
}

fn current_version(loaded: &LoadedState) -> Result<Version, String> {
    match &loaded.storage_version {
        Some(text) => Version::parse(text).ok_or_else(|| format!("{text:?} is not a storage version")),
        None if loaded.log_position.term > 0 => Ok(v3(5)),
        None => {
            let hint = "the files are older than etcd 3.5: start etcd 3.5 on the directory first, or detcd's `etcd`, which \
                        imports it";
            log("error", hint, &json!({}));
            Err("missing term information".to_owned())
        }
    }
}

/// The versions on the way to `target`, one minor version at a time.
fn steps(current: Version, target: Version) -> Result<Vec<Version>, String> {
    let refuse = |why: &str| Err(format!("cannot create migration plan: {why}"));
    if current.major != target.major {
        return refuse("changing major storage version is not supported");
    }
    let mut steps = Vec::new();
    let mut at = current;
    while at != target {
        let is_upgrade = at < target;
        let next = v3(if is_upgrade { at.minor + 1 } else { at.minor.saturating_sub(1) });
        let newer = at.max(next);
        if !(FIRST_STORED..=NEWEST).contains(&newer) {
            return refuse(&format!("version \"{newer}\" is not supported"));
        }
        steps.push(next);
        at = next;
    }
    Ok(steps)
}

/// Fails if the log has an entry that `target` cannot read. So far, etcd has such entries only for its own tests.
fn check_log(replayed: &ReplayedWal, target: Version) -> Result<(), String> {
    let from = replayed.snapshots.last().map_or(0, |mark| mark.index);
    let needed = replayed.entries.iter().filter(|entry| entry.index > from).filter_map(|entry| {
        let request = InternalRaftRequest::decode(entry.data.clone()?).ok()?;
        Version::parse(&request.downgrade_version_test?.ver)
    });
    match needed.max() {
        Some(needed) if target < needed => Err(format!(
            "cannot downgrade storage, WAL contains newer entries, as the target version ({target}) is lower than the \
             version ({needed}) detected from WAL logs"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_parsed_as_by_etcdutl() {
        assert_eq!(parse_target("3.6"), Ok(v3(6)));
        assert_eq!(parse_target("4.0").map(short), Ok("4.0".to_owned()));
        let refused = |text: &str, want: &str| assert_eq!(parse_target(text).unwrap_err(), want);
        refused("3", "wrong target version format, expected \"X.Y\", got \"3\"");
        refused("3.6.0", "wrong target version format, expected \"X.Y\", got \"3.6.0\"");
        refused("3.x", "failed to parse target version: strconv.ParseInt: parsing \"x\": invalid syntax");
        refused("3.4", "target version \"3.4\" not supported. Minimal \"3.5\"");
    }

    #[test]
    fn a_migration_goes_through_each_minor_version() {
        assert_eq!(steps(v3(5), v3(7)), Ok(vec![v3(6), v3(7)]));
        assert_eq!(steps(v3(7), v3(5)), Ok(vec![v3(6), v3(5)]));
        let refused = |from, to, why: &str| {
            assert_eq!(steps(from, to), Err(format!("cannot create migration plan: {why}")));
        };
        refused(v3(7), v3(8), "version \"3.8.0\" is not supported");
        refused(v3(9), v3(7), "version \"3.9.0\" is not supported");
        let next = Version { major: 4, ..v3(0) };
        refused(v3(7), next, "changing major storage version is not supported");
    }
}
