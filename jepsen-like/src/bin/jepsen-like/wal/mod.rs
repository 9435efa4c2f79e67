//! The requests that took effect, in order, from the WALs in the members' data directories.
//! docs/reference/formats/wal.md describes the format.

mod requests;
mod segment;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use detcd_jepsen_like::history::Request;
use detcd_proto::raftpb::{Entry, EntryType};

use crate::util::at_path;

/// All requests in the WALs of these data directories. Fails if the first entries are missing, or if the WALs do not
/// show which requests took effect.
pub fn requests(data: &[PathBuf]) -> Result<Vec<Request>, String> {
    let mut logs = Vec::new();
    for folder in data {
        logs.push(entries(&folder.join("member").join("wal"))?);
    }
    let mut requests = Vec::new();
    for entry in merged(&logs)? {
        if entry.r#type == EntryType::EntryNormal as i32 {
            let data = entry.data.as_deref().unwrap_or_default();
            requests.extend(requests::decode(data).map_err(|why| format!("entry {}: {why}", entry.index))?);
        }
    }
    Ok(requests)
}

/// One member's entries by index. A later record at an index replaces all entries from there on.
fn entries(wal: &Path) -> Result<BTreeMap<u64, Entry>, String> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(wal)
        .map_err(at_path(wal))?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()
        .map_err(at_path(wal))?;
    files.retain(|file| file.extension().is_some_and(|end| end == "wal"));
    files.sort_unstable();
    let mut entries = BTreeMap::new();
    for file in files {
        let bytes = std::fs::read(&file).map_err(at_path(&file))?;
        let damaged = |offset| format!("{} is damaged at byte {offset}", file.display());
        for entry in segment::entries(&bytes).map_err(damaged)? {
            entries.split_off(&entry.index);
            entries.insert(entry.index, entry);
        }
    }
    Ok(entries)
}

/// Merges the members' logs. Where they differ at the end, the entry that most members have wins, then the higher term.
fn merged(logs: &[BTreeMap<u64, Entry>]) -> Result<Vec<&Entry>, String> {
    let last = logs.iter().filter_map(|log| log.keys().next_back()).max().copied().unwrap_or(0);
    let at = |index: u64| {
        let there: Vec<&Entry> = logs.iter().filter_map(|log| log.get(&index)).collect();
        let votes = |entry: &Entry| there.iter().filter(|other| ***other == *entry).count();
        there.iter().copied().max_by_key(|entry| (votes(entry), entry.term))
    };
    (1..=last).map(|index| at(index).ok_or_else(|| format!("no member has entry {index}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(terms: &[(u64, u64)]) -> BTreeMap<u64, Entry> {
        terms.iter().map(|&(index, term)| (index, Entry { index, term, ..Entry::default() })).collect()
    }

    #[test]
    fn the_majority_wins_then_the_higher_term() {
        let logs = [log(&[(1, 1), (2, 1), (3, 1)]), log(&[(1, 1), (2, 2), (3, 2)]), log(&[(2, 2)])];
        let merged: Vec<u64> = merged(&logs).unwrap().iter().map(|entry| entry.term).collect();
        assert_eq!(merged, [1, 2, 2]);
    }

    #[test]
    fn a_log_without_its_first_entry_is_an_error() {
        assert_eq!(merged(&[log(&[(2, 1)])]).unwrap_err(), "no member has entry 1");
        assert!(merged(&[]).unwrap().is_empty());
    }
}
