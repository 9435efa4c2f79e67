//! `salvage`: saves the readable part of a damaged data directory as a snapshot. Not in etcdutl.
//!
//! Starts with the newest intact checkpoint, applies the entries of the WAL from there, also those after damage, and reports
//! what became of every index.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use detcd_core::checkpoint::{Image, LoadedState, SalvageOptions, SalvagedState, salvage, snap};
use detcd_core::wal::{SalvageAnalysis, SegmentName, SupersededEntries, UnusedReason, UnusedRun, WalEnd};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::{FILES, log, log_folder};
use crate::cli::{Exit, write_out};
use crate::data_dir::files;
use crate::go::format_path_error;

const AFTER_HELP: &str = "\
For a cluster without any healthy member. Otherwise, remove this member and add it again instead.

Exit code: 0 if nothing is lost; 7 if the snapshot was written and changes are or may be lost; 1 if none was written.

Example:
  etcdutl salvage --data-dir default.etcd saved.db
  etcdutl snapshot restore saved.db --data-dir new.etcd";

/// The exit code after a loss. etcd's tools use 1 to 6 and 128.
const LOSS: u8 = 7;

/// Saves the readable part of a damaged data directory as a snapshot
///
/// Does not modify the directory.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, override_usage = "etcdutl salvage --data-dir <DIR> <file>")]
pub struct SalvageArgs {
    /// The data directory of a stopped member
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Use a checkpoint with a wrong checksum if it can be decoded; some values may be corrupt
    #[arg(long)]
    skip_hash_check: bool,
    /// Stop before the first lost change, in a state that once existed
    #[arg(long)]
    until_lost: bool,
    /// Also apply records that cannot be proven to be this member's; they may be another cluster's
    #[arg(long)]
    apply_unverified: bool,
    /// The snapshot file to write
    #[arg(value_name = "FILE")]
    words: Vec<OsString>,
}

impl SalvageArgs {
    pub fn run(self) -> Result<(), Exit> {
        let [file] = self.words.as_slice() else {
            return Err(Exit::bad_args("salvage requires exactly one argument"));
        };
        let (text, has_loss) = self.salvage(Path::new(file)).map_err(Exit::error)?;
        write_out(text.as_bytes())?;
        if has_loss { Err(Exit::silent(LOSS)) } else { Ok(()) }
    }

    /// Returns the report, and whether something is or may be lost.
    fn salvage(&self, file: &Path) -> Result<(String, bool), String> {
        let folder = &self.data_dir;
        let lock = files::open(folder)?;
        // Other errors mean that the file system has no locks.
        if flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Err(format!("{} is in use: stop the member first", folder.display()));
        }
        let snaps = folder.join(snap::SNAP_DIR);
        let names = FILES.list_sorted_or_empty(&snaps)?;
        let named = names.iter().map(|name| name.strip_suffix(snap::BROKEN_SUFFIX).unwrap_or(name));
        let named =
            named.filter_map(|name| snap::parse_image_name(name).or(snap::parse_name(name).map(|it| it.1)));
        let options = SalvageOptions {
            stop_at_first_loss: self.until_lost,
            apply_unverified: self.apply_unverified,
            snapshot_file_index: named.max().unwrap_or(0),
            ..SalvageOptions::default()
        };
        let image = self.newest_image(&snaps, &names);
        let is_suspect = image.as_ref().is_some_and(|image| image.is_suspect);
        let SalvagedState { view, log_position, report: account, applied_count } =
            salvage(image.map(|image| image.loaded), &segments(&log_folder(folder))?, options)?
                .ok_or("neither a checkpoint nor an entry of the log is readable")?;
        let (index, revision, keys) = (log_position.index, view.keyspace.revision(), view.keyspace.len());
        files::write_snapshot(file, Image::new(view, &log_position))?;
        let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
        FILES.fsync_dir(parent.unwrap_or(Path::new(".")))?;
        let mut text = format!(
            "Saved as {}: {keys} keys at revision {revision}, up to log index {index}\n",
            file.display()
        );
        if is_suspect {
            text += "The checkpoint has a wrong checksum: some values may be corrupt\n";
        }
        text.extend(report(&account, applied_count).into_iter().map(|line| line + "\n"));
        Ok((text, is_suspect || account.has_loss() || !account.unverified_indices.is_empty()))
    }

    /// The usable checkpoint with the highest index. `db` is one of them.
    fn newest_image(&self, folder: &Path, names: &[String]) -> Option<Checkpoint> {
        let mut images: Vec<(u64, PathBuf, Option<PathBuf>)> = Vec::new();
        for name in names {
            // A member renamed this damaged checkpoint; --skip-hash-check may still use it.
            let aside = name.strip_suffix(snap::BROKEN_SUFFIX);
            let suffix = if aside.is_some() { snap::BROKEN_SUFFIX } else { "" };
            if let Some(index) = snap::parse_image_name(aside.unwrap_or(name)) {
                images.push((
                    index,
                    folder.join(name),
                    Some(folder.join(snap::checksums_name(index) + suffix)),
                ));
            }
        }
        for suffix in ["", snap::BROKEN_SUFFIX] {
            let [path, sums] = [snap::BACKEND_FILE, snap::BACKEND_CHECKSUMS_FILE]
                .map(|name| folder.join(format!("{name}{suffix}")));
            if !path.metadata().is_ok_and(|metadata| metadata.len() > 0) {
                continue;
            }
            // It is tried last if its index is unreadable, or if a member has rejected it: it can be of another history.
            let index =
                FILES.read_log_position(&path).ok().filter(|_| suffix.is_empty()).map_or(0, |it| it.index);
            images.push((index, path, sums.exists().then_some(sums)));
        }
        images.sort_by_key(|(index, path, sums)| (Reverse(*index), sums.is_none(), path.clone()));
        images.into_iter().find_map(|(_, path, sums)| {
            // A commit leaves the checksums beside the file as they are.
            let sums = sums.filter(|_| !FILES.read_log_position(&path).is_ok_and(|it| it.is_modified));
            let checked =
                sums.map_or_else(|| FILES.verify_pages(&path), |sums| FILES.verify_checksums(&path, &sums));
            let loaded = if self.skip_hash_check { Ok(()) } else { checked.clone() }
                .and_then(|()| FILES.load_unverified(&path));
            let loaded =
                loaded.map_err(|why| log_problem("warn", "cannot read a checkpoint", &path, &why)).ok()?;
            if let Err(why) = &checked {
                log_problem("warn", "using a damaged checkpoint", &path, why);
            } else if path.extension().is_some_and(|it| it == "broken") {
                log_problem("warn", "using a rejected checkpoint", &path, "no other is usable");
            }
            Some(Checkpoint { loaded, is_suspect: checked.is_err() })
        })
    }
}

struct Checkpoint {
    loaded: LoadedState,
    /// Its checksums are wrong.
    is_suspect: bool,
}

/// The lines that tell what became of each index. `applied`: the number of kept entries in the snapshot.
fn report(account: &SalvageAnalysis, applied: usize) -> Vec<String> {
    let SalvageAnalysis { checkpoint_index, kept_entries, lost_ranges, .. } = account;
    let mut lines = Vec::new();
    lines.extend(
        (*checkpoint_index > 0).then(|| format!("In the checkpoint: {}", indices(&(1..=*checkpoint_index)))),
    );
    let (applied, left_out) = kept_entries.split_at(applied);
    for (label, entries) in [("Kept", applied), ("Left out by --until-lost", left_out)] {
        for run in entries.chunk_by(|one, next| one.index + 1 == next.index) {
            let range = run.first().zip(run.last()).map(|(first, last)| first.index..=last.index);
            lines.extend(range.map(|range| format!("{label}: {}", indices(&range))));
        }
    }
    for entry in applied.iter().filter(|entry| account.unverified_indices.contains(&entry.index)) {
        lines.push(format!(
            "Unverified: log index {} follows damage, so its checksum cannot be checked",
            entry.index
        ));
    }
    for SupersededEntries { indices: range, term } in &account.superseded {
        lines.push(format!("Superseded by a later leader: {} of term {term}", indices(range)));
    }
    lines.extend(
        account.corrected_bit_flips.iter().map(|damage| format!("Corrected one flipped bit: {damage}")),
    );
    lines.extend(account.damages.iter().map(|damage| format!("Damaged: {damage}")));
    for UnusedRun { kind, segment, offset, indices: range } in &account.unused_runs {
        let (label, what, advice) = match kind {
            UnusedReason::Stale => ("Ignored", "stale records", ""),
            UnusedReason::Foreign => ("Ignored", "records of another member or cluster", ""),
            UnusedReason::Torn => ("Ignored", "records of a torn write", ""),
            UnusedReason::Unverified => (
                "Possibly lost",
                "records that may be another cluster's",
                "; --apply-unverified applies them",
            ),
        };
        let range = range.as_ref().map_or(String::new(), |range| format!(", with {}", indices(range)));
        lines.push(format!("{label}: {what}{range} (segment {segment}, byte {offset}){advice}"));
    }
    for lost_ranges in lost_ranges {
        let plural = if lost_ranges.start() == lost_ranges.end() { "" } else { "s" };
        lines.push(format!("Lost: the change{plural} of {}", indices(lost_ranges)));
    }
    if let Some(first) = lost_ranges.first() {
        if applied.last().is_some_and(|last| last.index > *first.start()) {
            lines.push("Later changes were made without them; --until-lost leaves those out".to_string());
        }
        // Each entry makes one revision at most.
        let bump =
            lost_ranges.iter().map(|lost_ranges| lost_ranges.end() - lost_ranges.start() + 1).sum::<u64>()
                + left_out.len() as u64;
        lines.push(format!(
            "Revisions can be lower than before by up to {bump}: restore with --bump-revision {bump} --mark-compacted"
        ));
    }
    lines.push(match (&account.end, account.damages.first()) {
        (WalEnd::Damaged(damage), _) => format!("Later changes are lost: {damage}"),
        (WalEnd::NoWal, _) => "Later changes are lost: the log is not readable".to_string(),
        (WalEnd::Intact, Some(damage)) if !left_out.is_empty() => format!("Later changes are lost: {damage}"),
        (WalEnd::Intact, _) => "The log was read to its end".to_string(),
    });
    lines
}

fn indices(range: &RangeInclusive<u64>) -> String {
    match (range.start(), range.end()) {
        (first, last) if first == last => format!("log index {first}"),
        (first, last) => format!("log indices {first} to {last}"),
    }
}

fn log_problem(level: &str, what: &str, path: &Path, why: &str) {
    log(level, what, &serde_json::json!({ "path": path, "error": why }));
}

fn segments(folder: &Path) -> Result<Vec<(SegmentName, Bytes)>, String> {
    let read = |name: SegmentName| {
        let path = folder.join(name.file_name());
        Ok((name, fs::read(&path).map_err(|error| format_path_error("read", &path, &error))?.into()))
    };
    FILES.segments(folder)?.into_iter().map(read).collect()
}
