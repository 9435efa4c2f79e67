//! Judges `etcdutl salvage`, on generated WALs and on the disks of simulated members.

mod account;
mod damage;
mod frame;
mod generated;
mod history;
mod holes;
mod oracle;
mod proofs;
mod single_faults;
mod start;
#[cfg(test)]
mod tests;

pub use generated::check_generated;
pub use holes::check_holes;
pub use single_faults::check_single_faults;

use self::{history::Segments, oracle::Written};
use crate::{
    origin::try_load,
    wal::{self, CHECKPOINTS, FOLDER},
};
use bytes::Bytes;
use detcd_core::{
    Rng, SeededBugs,
    checkpoint::{LoadedState, SalvageOptions, salvage, snap},
    wal::{CheckpointPosition, ReplayedWal, SalvageAnalysis},
};
use detcd_proto::{Message as _, raftpb::Entry};
use detcd_runtime_sim::disk::DiskContents;

/// The copies of one run together are about this large, in bytes, and at most `COPIES_MAX`.
const COPIED_BYTES: usize = 256 << 10;
const COPIES_MAX: usize = 4;

/// Each committed entry that salvage keeps is the one that the member wrote, or is reported as unverified. Every other
/// index is reported too.
pub fn check_disk(
    disk: &DiskContents,
    written_at: impl Fn(u64) -> Option<Entry>,
    bugs: SeededBugs,
) -> Result<u64, String> {
    let images = disk.list(CHECKPOINTS).into_iter().filter_map(|name| snap::parse_image_name(&name));
    let loaded = images.max().and_then(|index| load(disk, index));
    let Some(account) = run(loaded, &segments(disk), bugs)? else { return Ok(0) };
    let last = oracle::check_ranges(&account)?;
    if last < account.commit {
        return Err(format!("salvage does not account for the committed index {}", account.commit));
    }
    for entry in account.kept_entries.iter().filter(|entry| entry.index <= account.commit) {
        let is_reported = account.unverified_indices.contains(&entry.index);
        if written_at(entry.index)
            .is_some_and(|written| written != *entry && !(is_reported && differ_by_one_bit(&written, entry)))
        {
            return Err(format!(
                "salvage keeps an entry at the committed index {} that was replaced",
                entry.index
            ));
        }
    }
    Ok(1)
}

fn differ_by_one_bit(written: &Entry, kept: &Entry) -> bool {
    let (written, kept) = (written.encode_to_vec(), kept.encode_to_vec());
    let flips: u32 = written.iter().zip(&kept).map(|(one, other)| (one ^ other).count_ones()).sum();
    written.len() == kept.len() && flips == 1
}

/// Returns the number of copies.
pub fn check_copies(disk: &DiskContents, rng: &mut Rng, bugs: SeededBugs) -> Result<u64, String> {
    let Some(Some(ReplayedWal { tail, .. })) = wal::read(disk.durable(FOLDER)) else { return Ok(0) };
    let mut segments = segments(disk);
    segments.last_mut().expect("the WAL was read").1.truncate(tail.valid_bytes as usize);
    let copies =
        (COPIED_BYTES / segments.iter().map(|(_, bytes)| bytes.len()).sum::<usize>()).clamp(1, COPIES_MAX);
    let Some(written) = Written::read(segments) else { return Ok(0) };
    // The oldest checkpoint leaves the most to the WAL.
    let oldest = written.marks().filter_map(|mark| Some((mark, load(disk, mark.index)?))).next();
    let start = oldest.as_ref().map_or(CheckpointPosition::default(), |(mark, _)| CheckpointPosition {
        index: mark.index,
        term: mark.term,
    });
    let loaded = oldest.map(|(_, loaded)| loaded);
    for _ in 0..copies {
        let loaded = loaded.clone().filter(|_| rng.below(3) > 0);
        let start = if loaded.is_some() { start } else { CheckpointPosition::default() };
        let has_members = loaded.as_ref().is_some_and(|loaded| !loaded.view.members.is_empty());
        let (damaged, story) = damage::damage(rng, &written, has_members);
        let judged = run(loaded, &damaged, bugs).and_then(|account| match account {
            // Once in 2^32 / bits, other damage has the checksum of one flipped bit.
            Some(account) if account.corrected_bit_flips.is_empty() || story.contains("FlippedBit") => {
                written.judge(&damaged, start, &account)
            }
            Some(_) | None => Ok(()),
        });
        judged.map_err(|why| format!("{why} (damage to a copy: {story})"))?;
    }
    Ok(copies as u64)
}

fn run(
    loaded: Option<LoadedState>,
    segments: &Segments,
    bugs: SeededBugs,
) -> Result<Option<SalvageAnalysis>, String> {
    let segments: Vec<_> = segments.iter().map(|(name, bytes)| (*name, Bytes::from(bytes.clone()))).collect();
    let saved = salvage(loaded, &segments, SalvageOptions { bugs, ..SalvageOptions::default() });
    saved.map(|saved| saved.map(|saved| saved.report)).map_err(|why| format!("salvage fails: {why}"))
}

fn segments(disk: &DiskContents) -> Segments {
    wal::segments(disk.durable(FOLDER)).into_iter().map(|(name, bytes)| (name, bytes.to_vec())).collect()
}

/// The checkpoint at this index, unless it is missing or damaged.
fn load(disk: &DiskContents, index: u64) -> Option<LoadedState> {
    let path = format!("{CHECKPOINTS}/{}", snap::image_name(index));
    let (_, image) = disk.durable(CHECKPOINTS).find(|(name, _)| *name == path)?;
    if disk.damaged().any(|name| name == path) {
        return None;
    }
    try_load(image).ok()
}
