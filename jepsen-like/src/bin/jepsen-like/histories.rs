//! Finds and reads histories: files, folders of files, runs of Jepsen, and reports of etcd's robustness tests.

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

/// Extensions of histories in a folder. A file that is named itself is read whatever its extension.
const EXTENSIONS: [&str; 5] = ["edn", "json", "jsonl", "log", "txt"];

/// A history, with what lies beside it in its folder.
pub struct Loaded {
    pub recorded: Recorded,
    /// All requests in the members' write-ahead logs, in order.
    pub log: Option<Vec<Request>>,
    /// Why the members' logs could not be read.
    pub remark: Option<String>,
    /// Why writes may be missing from the history.
    pub incomplete: Option<String>,
}

/// The files of a Jepsen run that hold its history, the best first.
const JEPSEN_HISTORIES: [&str; 3] = ["history.edn", "history.txt", "jepsen.log"];

/// Files that lie beside the history of a Jepsen run, and not in a folder of unrelated histories.
const JEPSEN_FILES: [&str; 4] = ["results.edn", "test.jepsen", "test.fressian", "history.txt"];

/// All histories in `paths`. Those of a folder are sorted by name.
pub fn find(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    for path in paths {
        if path.is_dir() {
            let mut here = Vec::new();
            find_below(path, &mut BTreeSet::new(), &mut here).map_err(at_path(path))?;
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

/// `seen` holds the canonical path of each folder, so that a link does not list its histories twice.
fn find_below(folder: &Path, seen: &mut BTreeSet<PathBuf>, found: &mut Vec<PathBuf>) -> std::io::Result<()> {
    if !seen.insert(folder.canonicalize()?) {
        return Ok(());
    }
    let mut entries = sorted(folder)?;
    if entries.iter().any(|entry| client_number(entry).is_some()) {
        found.push(folder.into());
        return Ok(());
    }
    if let Some(history) = jepsen_history(folder) {
        found.push(history);
        return Ok(());
    }
    // Visit real folders before links to them.
    entries.sort_by_key(|path| path.is_symlink());
    for path in entries {
        if path.is_dir() {
            find_below(&path, seen, found)?;
        } else if path.extension().is_some_and(|end| EXTENSIONS.iter().any(|ending| end == *ending)) {
            found.push(path);
        }
    }
    Ok(())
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

fn sorted(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
    entries.sort_unstable();
    Ok(entries)
}

/// The number of a client, if this is its folder in a robustness report.
fn client_number(path: &Path) -> Option<u32> {
    let number = path.file_name()?.to_str()?.strip_prefix("client-")?.parse().ok()?;
    ["operations.json", "watch.json"].iter().any(|file| path.join(file).is_file()).then_some(number)
}

/// Reads a file, or the folder of a robustness report.
pub fn read(path: &Path) -> Result<Loaded, String> {
    if path.is_dir() {
        return report(path);
    }
    let file = File::open(path).map_err(|error| error.to_string())?;
    let mut file = BufReader::new(file);
    let incomplete = jsonl::incomplete(file.fill_buf().map_err(|error| error.to_string())?);
    let recorded = formats::read_from(file).map_err(|error| error.to_string())?;
    Ok(Loaded { recorded, log: None, remark: None, incomplete })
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

/// Whether the folder is an export of a simulated run that had to leave out writes.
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
#[path = "histories_tests.rs"]
mod tests;
