//! Lists a directory tree in name order, without entering or stat-ing anything outside the bounds.
use super::failed;
use crate::worker::Progress;
use detcd_archive::{Listing, Object, StoreError};
use std::{
    collections::BinaryHeap,
    fs,
    io::{self, ErrorKind},
    path::Path,
};

/// Spare names per scan, so that empty directories and deleted files rarely cause a second scan.
const SPARE_NAMES: usize = 1024;

/// Whether the name is `TOP`, `TOP/CLUSTER` or `TOP/CLUSTER/CHAIN`. Skipping such a directory would hide backups.
fn is_archive_directory(name: &str) -> bool {
    let is_hex = |text: &str| u64::from_str_radix(text, 16).is_ok();
    let is_chain = |(time, tag): (&str, &str)| is_hex(time) && is_hex(tag) && tag.len() >= 8;
    match name.split('/').collect::<Vec<_>>()[..] {
        [_] => true,
        [_, cluster] => is_hex(cluster),
        [_, cluster, chain] => is_hex(cluster) && chain.split_once('-').is_some_and(is_chain),
        _ => false,
    }
}

pub struct Walk<'a> {
    pub root: &'a Path,
    pub listing: &'a Listing,
    pub progress: &'a Progress,
}

impl Walk<'_> {
    /// Whether names that start with `prefix` can lie within the bounds.
    fn overlaps(&self, prefix: &str) -> bool {
        // The archive's names sort before `~`, so the bound `DIRECTORY/~` skips a directory without reading it.
        let is_before_end =
            |after: &str| after.strip_prefix(prefix).map_or(after < prefix, |rest| rest != "~");
        self.listing.after.as_deref().is_none_or(is_before_end)
            && self.listing.before.as_deref().is_none_or(|before| prefix < before)
    }

    /// The lowest `count` names after `cursor`, sorted. Directories end with `/`, which sorts them like their contents.
    fn scan(&self, directory: &str, cursor: &str, count: usize) -> io::Result<Vec<String>> {
        let mut lowest = BinaryHeap::new();
        for (position, entry) in fs::read_dir(self.root.join(directory))?.enumerate() {
            if position % 256 == 0 {
                self.progress.advance(0)?;
            }
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let mut name = [directory, "/", &name].concat();
            // Archive directories have a bounded depth, so following their symlinks cannot loop.
            let is_directory =
                |kind: fs::FileType| kind.is_dir() || kind.is_symlink() && is_archive_directory(&name);
            let is_wanted = if entry.file_type().is_ok_and(is_directory) {
                name.push('/');
                self.overlaps(&name)
            } else {
                self.listing.contains(&name)
            };
            if is_wanted && name.as_str() > cursor {
                if lowest.len() < count {
                    lowest.push(name);
                } else if let Some(mut highest) = lowest.peek_mut().filter(|highest| name < **highest) {
                    *highest = name;
                }
            }
        }
        Ok(lowest.into_sorted_vec())
    }

    pub fn collect(&self, directory: &str, found: &mut Vec<Object>) -> Result<(), StoreError> {
        let is_foreign = directory != self.listing.folder && !is_archive_directory(directory);
        // Retention may remove an entry at any time.
        let is_harmless = |error: &io::Error| {
            is_foreign || matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        };
        let limit = self.listing.limit.unwrap_or(usize::MAX);
        let (count, mut cursor) = (limit.saturating_add(SPARE_NAMES), String::new());
        while found.len() < limit {
            let names = match self.scan(directory, &cursor, count) {
                Err(error) if is_harmless(&error) => break,
                names => names.map_err(failed(&self.root.join(directory)))?,
            };
            let next_cursor = names.get(count - 1).cloned();
            for name in names {
                if found.len() == limit {
                    break;
                }
                if let Some(subdirectory) = name.strip_suffix('/') {
                    self.collect(subdirectory, found)?;
                    continue;
                }
                let path = self.root.join(&name);
                if found.len().is_multiple_of(32) {
                    self.progress.advance(0).map_err(failed(&path))?;
                }
                match fs::metadata(&path) {
                    Ok(metadata) if metadata.is_file() => found.push(Object { name, bytes: metadata.len() }),
                    Err(error) if !is_harmless(&error) && !path.is_symlink() => {
                        return Err(failed(&path)(error));
                    }
                    _ => {}
                }
            }
            let Some(next_cursor) = next_cursor else { break };
            cursor = next_cursor;
        }
        Ok(())
    }
}
