//! `salvage`: saves the readable part of a damaged data directory as a snapshot. Not in etcdutl.
//!
//! Starts with the newest intact checkpoint and replays every readable entry of the log from there, also those behind damage.
//! Damage before the checkpoint loses nothing.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use detcd_core::checkpoint::{Image, Loaded, Lost, Salvaged, salvage, snap};
use detcd_core::wal::{SegmentName, Stretch, Stretches};
use rustix::fs::{FlockOperation, flock};

use super::{log, log_folder};
use crate::cli::{Exit, write_out};
use crate::data_dir::files;
use crate::go::describe;

const AFTER_HELP: &str = "\
For a cluster without any healthy member. If one is healthy, remove this member and add it again instead.

Example:
  etcdutl salvage --data-dir default.etcd saved.db
  etcdutl snapshot restore saved.db --data-dir new.etcd";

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
    /// Stop before the first change that is lost, in a state that once existed
    #[arg(long)]
    until_lost: bool,
    #[arg(value_name = "FILE")]
    words: Vec<OsString>,
}

impl SalvageArgs {
    pub fn run(self) -> Result<(), Exit> {
        let [file] = self.words.as_slice() else {
            return Err(Exit::bad_args("salvage requires exactly one argument"));
        };
        self.salvage(Path::new(file)).map_err(Exit::error).and_then(|text| write_out(text.as_bytes()))
    }

    fn salvage(&self, file: &Path) -> Result<String, String> {
        let folder = &self.data_dir;
        let lock = files::open(folder)?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| format!("{} is in use: stop the member first", folder.display()))?;
        let loaded = self.newest_image(&folder.join(snap::FOLDER))?;
        let stretches = stretches(&log_folder(folder))?;
        let Salvaged { view, log_position, lost, mended, end } =
            salvage(loaded, &stretches, self.until_lost)?
                .ok_or("neither a checkpoint nor an entry of the log is readable")?;
        let (index, revision, keys) = (log_position.index, view.keyspace.revision(), view.keyspace.len());
        files::write_snapshot(file, Image::new(view, &log_position))?;
        let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
        files::sync_folder(parent.unwrap_or(Path::new(".")))?;
        let mut text = format!(
            "Saved as {}: {keys} keys at revision {revision}, up to log index {index}\n",
            file.display()
        );
        for damage in mended {
            text += &format!("Corrected one flipped bit: {damage}\n");
        }
        for lost in &lost {
            text += &match (lost.start(), lost.end()) {
                (first, last) if first == last => format!("Lost: the change of log index {first}\n"),
                (first, last) => format!("Lost: the changes of log indices {first} to {last}\n"),
            };
        }
        if !lost.is_empty() {
            // Each entry makes one revision at most.
            let bump: u64 = lost.iter().map(|lost| lost.end() - lost.start() + 1).sum();
            text += &format!(
                "Later changes were made without them; --until-lost leaves those out. Revisions can be lower than before by up to \
                 {bump}: restore with --bump-revision {bump} --mark-compacted\n"
            );
        }
        text += &match end {
            Some(Lost::Damage(damage)) => format!("Later changes are lost: {damage}\n"),
            Some(Lost::Log) => "Later changes are lost: the log is not readable\n".to_string(),
            None => "The log was read to its end\n".to_string(),
        };
        Ok(text)
    }

    fn newest_image(&self, folder: &Path) -> Result<Option<Loaded>, String> {
        let names = files::names_if_any(folder)?;
        let images = names.iter().filter_map(|name| {
            // A member renamed this damaged checkpoint; --skip-hash-check may still use it.
            let aside = name.strip_suffix(snap::BROKEN);
            let suffix = if aside.is_some() { snap::BROKEN } else { "" };
            Some((snap::parse_image_name(aside.unwrap_or(name))?, suffix))
        });
        let mut images: Vec<(u64, &str)> = images.collect();
        images.sort_unstable_by_key(|(index, suffix)| (Reverse(*index), *suffix));
        for (index, suffix) in images {
            let path = &folder.join(snap::image_name(index) + suffix);
            let sums = files::check_sums(path, &folder.join(snap::sums_name(index) + suffix));
            let why = match (sums, self.skip_hash_check) {
                (Err(why), false) => why,
                (sums, _) => match files::load(path) {
                    Ok(loaded) => {
                        if let Err(why) = sums {
                            log_problem("warn", "using a damaged checkpoint", path, &why);
                        }
                        return Ok(Some(loaded));
                    }
                    Err(why) => why,
                },
            };
            log_problem("warn", "cannot read a checkpoint", path, &why);
        }
        let backend = folder.join(snap::BACKEND);
        if !files::has_backend(folder) {
            return Ok(None);
        }
        files::load(&backend).map(Some).or_else(|why| {
            log_problem(
                "warn",
                "cannot read the backend file; data that only it contained is lost",
                &backend,
                &why,
            );
            Ok(None)
        })
    }
}

fn log_problem(level: &str, what: &str, path: &Path, why: &str) {
    log(level, what, &serde_json::json!({ "path": path, "error": why }));
}

/// The readable parts of the log.
fn stretches(folder: &Path) -> Result<Vec<Stretch>, String> {
    let mut segments: Vec<SegmentName> =
        files::names_if_any(folder)?.iter().filter_map(|name| SegmentName::parse(name)).collect();
    segments.sort();
    let mut stretches = Stretches::default();
    for segment in &segments {
        let path = folder.join(segment.file_name());
        let bytes = fs::read(&path).map_err(|error| describe("read", &path, &error))?;
        stretches.segment(*segment, &bytes, segments.last() == Some(segment));
    }
    Ok(stretches.finish())
}
