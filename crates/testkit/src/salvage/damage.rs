//! Damages a copy of a WAL as disks and file systems do.
use super::{
    history::{self, Segments},
    oracle::Written,
};
use detcd_core::Rng;
use detcd_runtime_sim::disk::SECTOR;

pub const BLOCK: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Zeroed,
    /// A write never reached the block, which has its earlier content.
    LostWrite,
    /// The block has the content of another block of this WAL.
    Stale,
    /// The same, and the other block was never written.
    Misplaced,
    /// The block has the content of another cluster's WAL.
    Foreign,
    /// The same, and that cluster has the same IDs.
    Twin,
    FlippedBit,
    Truncated,
    SegmentRemoved,
}

/// One to three damages, and their description.
///
/// Without a header, nothing but size tells a WAL from a foreign block, unless a checkpoint names other members than that
/// block does. So in these cases the first block of each segment is spared.
pub fn damage(rng: &mut Rng, written: &Written, has_checkpoint: bool) -> (Segments, String) {
    use Kind::*;
    const KINDS: [Kind; 10] = [
        Zeroed,
        Zeroed,
        LostWrite,
        Stale,
        Stale,
        Misplaced,
        Misplaced,
        FlippedBit,
        Truncated,
        SegmentRemoved,
    ];
    let mut kinds: Vec<Kind> = (0..=rng.below(5) / 2).map(|_| KINDS[below(rng, KINDS.len())]).collect();
    // No checksum covers the first record after a hole, so nothing can notice a flipped bit there.
    if kinds.contains(&FlippedBit) {
        kinds.fill(FlippedBit);
    }
    match rng.below(6) {
        _ if kinds[0] == FlippedBit => {}
        0 => kinds[0] = Foreign,
        1 if written.has_request_within(BLOCK) => kinds[0] = Twin,
        _ => {}
    }
    let spared = if kinds[0] == Twin || (kinds[0] == Foreign && !has_checkpoint) { BLOCK } else { 0 };
    let (sound, mut segments, mut story) = (&written.segments, written.segments.clone(), Vec::new());
    let (overwrites, mut removed) = (written.overwrites(), None);
    for kind in kinds {
        let size = if rng.below(2) == 0 { SECTOR } else { BLOCK };
        // Half of the damages are near the end, where they resemble a torn write.
        let is_at_end = rng.below(2) == 0;
        let target = if is_at_end { sound.len() - 1 } else { below(rng, sound.len()) };
        let blocks = sound[target].1.len().div_ceil(size);
        let block =
            if is_at_end { (blocks + 1).saturating_sub(below(rng, 4)) } else { below(rng, blocks + 1) };
        // A hole over an overwrite hides that the entries before it were replaced.
        let aimed = overwrites.get(below(rng, 2 * overwrites.len()));
        let (target, block) =
            aimed.map_or((target, block), |frame| (frame.segment, frame.bytes.start / size));
        let at = (block * size).max(spared);
        let source = below(rng, sound.len());
        let from = below(rng, sound[source].1.len().div_ceil(size)) * size;
        let content = match kind {
            Zeroed => Vec::new(),
            LostWrite => {
                let cut = written.frame_after(target, at + below(rng, size));
                part(&sound[target].1, at, size.min(cut.saturating_sub(at)))
            }
            Stale | Misplaced => {
                if kind == Misplaced && from >= spared {
                    put(&mut segments[source].1, from, size, &[]);
                }
                part(&sound[source].1, from, size)
            }
            Foreign | Twin => {
                let owner = written.owner;
                let member = if kind == Twin { owner.node_id } else { written.unknown_member() };
                let cluster = owner.cluster_id ^ u64::from(kind == Foreign);
                let other = history::generate(rng, cluster, &[member], 60, u64::MAX).remove(0).1;
                part(&other, below(rng, other.len().div_ceil(size)) * size, size)
            }
            FlippedBit | Truncated | SegmentRemoved => {
                let (bytes, at) = (&mut segments[target].1, at + below(rng, size));
                match kind {
                    FlippedBit if at < bytes.len() => bytes[at] ^= 1 << rng.below(8),
                    Truncated => bytes.truncate(at),
                    SegmentRemoved if target + 1 < sound.len() && spared == 0 => removed = Some(target),
                    _ => continue,
                }
                story.push(format!("{kind:?} at byte {at} of segment {target}"));
                continue;
            }
        };
        put(&mut segments[target].1, at, size, &content);
        story.push(format!("{kind:?} {size} bytes at byte {at} of segment {target}"));
    }
    removed.map(|removed| segments.remove(removed));
    (segments, story.join(", "))
}

pub fn below(rng: &mut Rng, bound: usize) -> usize {
    rng.below(bound.max(1) as u64) as usize
}

pub fn part(bytes: &[u8], from: usize, len: usize) -> Vec<u8> {
    bytes[from.min(bytes.len())..(from + len).min(bytes.len())].to_vec()
}

/// Overwrites `size` bytes with `content` and zeros.
pub fn put(bytes: &mut Vec<u8>, at: usize, size: usize, content: &[u8]) {
    bytes.resize(bytes.len().max(at + size), 0);
    bytes[at..at + size].fill(0);
    bytes[at..at + content.len()].copy_from_slice(content);
}
