//! Finds and reads histories: files, directories of files, runs of Jepsen, and reports of etcd's robustness tests.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
};

use detcd_jepsen_like::{
    formats::{
        self, ReadError, Recorded, jsonl,
        robustness::{self, LeftOut, Report},
    },
    history::{History, Request},
};

use crate::util::at_path;
use crate::wal;

/// The extensions that mark histories in a directory. A file named on the command line may have any extension.
const EXTENSIONS: [&str; 6] = ["edn", "json", "jsonl", "ndjson", "log", "txt"];

/// A history, with the additional evidence found in its directory.
pub struct Loaded {
    pub recorded: Recorded,
    /// All requests in the members' WALs, in order.
    pub log: Option<Vec<Request>>,
    /// A defect of the input, such as a truncated line or unreadable WALs.
    pub remark: Option<String>,
    /// Why writes may be missing from the history.
    pub incomplete: Option<String>,
}

/// The files of a Jepsen run that hold its history, the best first.
const JEPSEN_HISTORIES: [&str; 3] = ["history.edn", "history.txt", "jepsen.log"];

/// Files that distinguish the directory of a Jepsen run from a directory of unrelated histories.
const JEPSEN_FILES: [&str; 4] = ["results.edn", "test.jepsen", "test.fressian", "history.txt"];

/// Jepsen's binary formats. A run without another history is reported as unread.
const JEPSEN_BINARIES: [&str; 2] = ["test.jepsen", "test.fressian"];

/// All histories in `paths`, sorted by name within each directory.
pub fn find(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    for path in paths {
        if path.is_dir() {
            let mut here = Vec::new();
            find_below(path, false, &mut BTreeSet::new(), &mut here).map_err(at_path(path))?;
            if here.is_empty() {
                return Err(format!(
                    "{}: no file has one of the extensions {}",
                    path.display(),
                    EXTENSIONS.join(", ")
                ));
            }
            here.sort_unstable();
            found.append(&mut here);
        } else {
            found.push(path.clone());
        }
    }
    Ok(found)
}

/// `seen` holds the canonical path of each directory, so that a link does not list its histories twice. Within a Jepsen
/// run only nested runs count: other files are node logs and results.
fn find_below(
    folder: &Path,
    is_in_run: bool,
    seen: &mut BTreeSet<PathBuf>,
    found: &mut Vec<PathBuf>,
) -> std::io::Result<()> {
    if !seen.insert(folder.canonicalize()?) {
        return Ok(());
    }
    let mut entries = sorted(folder)?;
    if entries.iter().any(|entry| client_number(entry).is_some()) {
        found.push(folder.into());
        return Ok(());
    }
    let (history, before) = (jepsen_history(folder), found.len());
    let is_in_run = is_in_run || history.is_some();
    found.extend(history);
    // Visit real directories before links to them.
    entries.sort_by_key(|path| path.is_symlink());
    for path in entries {
        if path.is_dir() {
            // `independent` repeats the run's history by key, and a link may lead out of the run.
            if !(is_in_run && (path.ends_with("independent") || path.is_symlink())) {
                find_below(&path, is_in_run, seen, found)?;
            }
        } else if !is_in_run && has_history_extension(&path) {
            found.push(path);
        }
    }
    if found.len() == before {
        found.extend(JEPSEN_BINARIES.iter().map(|name| folder.join(name)).find(|path| path.is_file()));
    }
    Ok(())
}

/// A compressed history without a decompressed copy counts, so that it is reported as unread.
fn has_history_extension(path: &Path) -> bool {
    let has = |wanted: &str| path.extension().is_some_and(|end| end.eq_ignore_ascii_case(wanted));
    let stem = path.with_extension("");
    EXTENSIONS.into_iter().any(has) || has("gz") && !stem.exists() && has_history_extension(&stem)
}

/// The history of a Jepsen run, if `folder` is one.
fn jepsen_history(folder: &Path) -> Option<PathBuf> {
    let is_there =
        |name: &&str| std::fs::metadata(folder.join(name)).is_ok_and(|file| file.is_file() && file.len() > 0);
    let history = JEPSEN_HISTORIES.iter().find(|name| is_there(name))?;
    // Only Jepsen writes a log of this name.
    let is_run = folder.join("jepsen.log").is_file()
        || JEPSEN_FILES.iter().any(|name| name != history && folder.join(name).is_file());
    is_run.then(|| folder.join(history))
}

/// Whether a result of [`find`] is the output of a test run, and so certainly a history.
pub fn is_run(path: &Path) -> bool {
    path.is_dir() || JEPSEN_HISTORIES.iter().chain(&JEPSEN_BINARIES).any(|name| path.ends_with(name))
}

fn sorted(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
    entries.sort_unstable();
    Ok(entries)
}

/// The number of a client, if this is its directory in a robustness report.
fn client_number(path: &Path) -> Option<u32> {
    let number = path.file_name()?.to_str()?.strip_prefix("client-")?.parse().ok()?;
    ["operations.json", "watch.json"].iter().any(|file| path.join(file).is_file()).then_some(number)
}

/// Reads a file, or the directory of a robustness report.
pub fn read(path: &Path) -> Result<Loaded, String> {
    if path.is_dir() {
        return report(path);
    }
    let file = File::open(path).map_err(|error| error.to_string())?;
    let mut file = BufReader::new(file);
    let incomplete = jsonl::incomplete(file.fill_buf().map_err(|error| error.to_string())?);
    let (recorded, remark) = formats::read_with_remark(file).map_err(|error| {
        if JEPSEN_BINARIES.iter().any(|name| path.ends_with(name)) {
            return "Jepsen's binary formats are not supported; export the run's history.edn".into();
        }
        error.to_string()
    })?;
    Ok(Loaded { recorded, log: None, remark, incomplete })
}

fn report(folder: &Path) -> Result<Loaded, String> {
    let entries = sorted(folder).map_err(|error| error.to_string())?;
    let mut report = Report::default();
    for folder in &entries {
        let Some(client) = client_number(folder) else { continue };
        let mut add = |name: &str, add: &mut dyn FnMut(&mut Report, &str) -> Result<(), ReadError>| {
            let file = folder.join(name);
            if !file.is_file() {
                return Ok(());
            }
            let text = std::fs::read(&file).map_err(at_path(&file))?;
            add(&mut report, &formats::decode(text)).map_err(at_path(&file))
        };
        add("operations.json", &mut |report, text| report.operations(text))?;
        add("watch.json", &mut |report, text| report.watches(client, text))?;
    }
    let is_member = |path: &PathBuf| {
        path.is_dir()
            && path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with("server-"))
    };
    let members: Vec<PathBuf> = entries.into_iter().filter(is_member).collect();
    let (log, remark) = match wal::requests(&members) {
        Ok(log) if !log.is_empty() => (Some(log), None),
        Ok(_) => (None, Some("the report has no log of a member".into())),
        Err(why) => (None, Some(format!("the members' logs cannot be used: {why}"))),
    };
    let history = report.history();
    let incomplete = missing_writes(folder, &history)?;
    Ok(Loaded { recorded: Recorded::Etcd(history), log, remark, incomplete })
}

/// The reason why writes may be missing, if the directory is an incomplete export of a simulated run.
fn missing_writes(folder: &Path, history: &History) -> Result<Option<String>, String> {
    let file = folder.join(LeftOut::FILE);
    if !file.is_file() {
        return Ok(robustness::is_unmarked_export(history).then(|| {
            "an older etcdsim exported it without saying what it left out; export it again".into()
        }));
    }
    let text = std::fs::read(&file).map_err(at_path(&file))?;
    let left_out = LeftOut::parse(&formats::decode(text)).map_err(at_path(&file))?;
    Ok((!left_out.is_harmless()).then(|| left_out.to_string()))
}

#[cfg(test)]
mod tests;
