//! A start on a damaged WAL, compared with etcd's.
use super::history::Segments;
use detcd_core::{
    SeededBugs,
    wal::{Damage, Reader},
};
use detcd_runtime_sim::disk::SECTOR;

/// The offset at which a starting member finds a torn write, if any.
pub fn start(segments: &Segments, bugs: SeededBugs) -> Result<Option<usize>, Damage> {
    let mut reader = Reader::new(bugs);
    for (at, (name, bytes)) in segments.iter().enumerate() {
        reader.read_segment(*name, bytes, at + 1 == segments.len())?;
    }
    reader.finish().map(|wal| wal.tail.is_torn.then_some(wal.tail.valid_bytes as usize))
}

/// A member truncates only what etcd drops too: a frame without a length, beyond the end of the file, or with only zeros
/// in one of its sectors.
pub fn check_truncation(segments: &Segments, bugs: SeededBugs) -> Result<(), String> {
    let (Ok(Some(at)), Some((_, bytes))) = (start(segments, bugs), segments.last()) else { return Ok(()) };
    let word = bytes[at..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word));
    let end = at + 8 + ((word << 8 >> 8) + (word >> 63) * (word >> 56 & 7)) as usize;
    let is_blank = |from: usize| bytes[from..end.min(from + SECTOR)].iter().all(|byte| *byte == 0);
    ensure!(
        word == 0
            || end > bytes.len()
            || ((at + 8).next_multiple_of(SECTOR)..end).step_by(SECTOR).any(is_blank),
        "a start truncates the WAL at byte {at}, where etcd reports corruption"
    );
    Ok(())
}
