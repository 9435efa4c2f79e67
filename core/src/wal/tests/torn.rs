//! Recovery always accepts a torn write, and never truncates damage that is distinguishable from one. Covers WALs
//! written by detcd (with write stamps), by etcd (without), and by both.
use super::*;
use crate::{
    Rng,
    wal::frame::{BLOCK_BYTES, SECTOR_BYTES},
};
use core::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterKind {
    Stamped,
    /// Writes like etcd: no stamps, and no fsync after a write that only raises the commit index.
    Unstamped,
    Mixed,
}

struct Wal {
    bytes: Vec<u8>,
    /// The byte ranges between consecutive fsyncs, each with the last entry index before the range.
    fsync_batches: Vec<(Range<usize>, u64)>,
    last_index: u64,
}

/// Generates a random WAL. Every entry's payload repeats the byte `fill`.
fn generate_wal(rng: &mut Rng, writer_kind: WriterKind, fsync_batches: u64, size_max: u64, fill: u8) -> Wal {
    let mut wal = Wal { bytes: Vec::new(), fsync_batches: Vec::new(), last_index: 0 };
    let mut is_etcd = writer_kind == WriterKind::Unstamped;
    let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    writer = if is_etcd { writer.without_stamps() } else { writer };
    wal.bytes.extend(writer.take_write().unwrap().1);
    for _ in 0..fsync_batches {
        if writer_kind == WriterKind::Mixed && rng.below(4) == 0 {
            is_etcd = !is_etcd;
            writer = Writer::resume(&read(&wal.bytes).unwrap(), LARGE_SEGMENT_BYTES);
            writer = if is_etcd { writer.without_stamps() } else { writer };
        }
        let (start, before) = (wal.bytes.len(), wal.last_index);
        for _ in 0..if is_etcd { rng.below(3) } else { 0 } {
            writer.save(&[], Some(&hard_state(2, before)));
        }
        wal.last_index += 1 + rng.below(3);
        for index in before + 1..=wal.last_index {
            let data = vec![fill; rng.below(size_max) as usize];
            writer.save(&[raftpb::Entry { data: Some(data.into()), ..entry(index, 2, 0) }], None);
        }
        writer.save(&[], Some(&hard_state(2, before)));
        wal.bytes.extend(writer.take_write().unwrap().1);
        wal.fsync_batches.push((start..wal.bytes.len(), before));
    }
    wal
}

fn read(bytes: &[u8]) -> Result<ReplayedWal, Damage> {
    let mut reader = Reader::new(SeededBugs::NONE);
    reader.read_segment(SegmentName::default(), bytes, true)?;
    reader.finish()
}

const WRITER_KINDS: [WriterKind; 3] = [WriterKind::Stamped, WriterKind::Unstamped, WriterKind::Mixed];

#[test]
fn any_sectors_of_the_last_write_can_be_missing() {
    for (seed, writer_kind) in (0..240).zip(WRITER_KINDS.into_iter().cycle()) {
        let rng = &mut Rng::from_seed(seed);
        let (fsync_batches, fill) = (1 + rng.below(12), [7, 0][rng.below(2) as usize]);
        let wal = generate_wal(rng, writer_kind, fsync_batches, 1100, fill);
        let (batch, synced) = wal.fsync_batches.last().unwrap().clone();
        let sectors: Vec<usize> =
            (batch.start / SECTOR_BYTES * SECTOR_BYTES..batch.end).step_by(SECTOR_BYTES).collect();
        for missing in 0..1 << sectors.len() {
            let mut bytes = wal.bytes.clone();
            // Test both endings: preallocated zeros follow the write, or the file ends inside it.
            let len = batch.start + rng.below(2 * batch.len() as u64) as usize;
            bytes.resize(batch.end + SECTOR_BYTES, 0);
            for (_, at) in sectors.iter().enumerate().filter(|(bit, _)| missing >> bit & 1 == 1) {
                bytes[batch.start.max(*at)..at + SECTOR_BYTES].fill(0);
            }
            for bytes in [&bytes[..], &bytes[..len.min(bytes.len())]] {
                let replayed =
                    read(bytes).unwrap_or_else(|reason| panic!("seed {seed}, sectors {missing:b}: {reason}"));
                assert!(
                    replayed.last_index() >= synced && replayed.tail.valid_bytes >= batch.start as u64,
                    "seed {seed}"
                );
            }
        }
    }
}

/// Damage is indistinguishable from a torn write if the first damaged frame has an all-zero sector and no intact frame
/// proves a later write. With stamps, one frame of the last write is proof; without stamps, it takes two intact writes.
#[test]
fn a_bad_block_is_truncated_only_if_it_looks_like_a_torn_write() {
    let (mut refused, mut truncated) = (0, 0);
    for (seed, writer_kind) in (0..30).zip(WRITER_KINDS.into_iter().cycle()) {
        let rng = &mut Rng::from_seed(seed);
        let size_max = [40, 300, 1500][rng.below(3) as usize];
        let wal = generate_wal(rng, writer_kind, 12_000 / (size_max + 100), size_max, 7);
        let foreign = generate_wal(rng, writer_kind, 12_000 / (size_max + 100), size_max, 9).bytes;
        for size in [SECTOR_BYTES, BLOCK_BYTES] {
            let block = |bytes: &[u8], rng: &mut Rng| {
                let mut block = bytes[rng.below(bytes.len() as u64) as usize / size * size..].to_vec();
                block.resize(size, 0);
                block
            };
            for at in (0..wal.bytes.len() + size).step_by(size) {
                let lost_write =
                    wal.fsync_batches.iter().map(|(batch, _)| batch.start).find(|start| *start > at);
                let mut stale =
                    wal.bytes.iter().take(lost_write.unwrap_or(0)).skip(at).copied().collect::<Vec<_>>();
                stale.resize(size, 0);
                for content in [vec![0; size], stale, block(&wal.bytes, rng), block(&foreign, rng)] {
                    let mut bytes = wal.bytes.clone();
                    bytes.resize(wal.bytes.len().next_multiple_of(size) + 2 * size, 0);
                    bytes[at..at + size].copy_from_slice(&content);
                    let Ok(replayed) = read(&bytes) else {
                        refused += 1;
                        continue;
                    };
                    let end = replayed.tail.valid_bytes as usize;
                    if end >= wal.bytes.len() || bytes[..end] != wal.bytes[..end] {
                        // Either nothing is lost, or the first block was replaced by another valid WAL of this member.
                        assert!(at == 0 || replayed.last_index() == wal.last_index, "seed {seed}, byte {at}");
                        continue;
                    }
                    truncated += 1;
                    let next = frame::FrameHeader::read(&wal.bytes, end).unwrap().next_offset();
                    let is_zero = |at: usize| {
                        bytes[at..(at + 1).next_multiple_of(SECTOR_BYTES)].iter().all(|it| *it == 0)
                    };
                    assert!(
                        (end.next_multiple_of(SECTOR_BYTES)..next)
                            .step_by(SECTOR_BYTES)
                            .chain([end])
                            .any(is_zero)
                    );
                    let intact =
                        wal.fsync_batches.iter().filter(|(batch, _)| batch.start >= at + size).count();
                    let intact_max = usize::from(writer_kind != WriterKind::Stamped);
                    assert!(
                        intact <= intact_max,
                        "seed {seed}: {size} bytes at {at} hide {intact} later writes"
                    );
                }
            }
        }
    }
    assert!(refused > 10 * truncated && truncated > 30, "{refused} refused, {truncated} truncated");
}

/// Stamps wrap around after seven writes, so the frames after the hole have the stamp that a torn write would have.
#[test]
fn stamp_wraparound_does_not_hide_seven_lost_writes() {
    let mut detected = 0;
    for size in 500..508 {
        let (mut files, mut writer) =
            (SegmentFiles::default(), Writer::create(&METADATA, LARGE_SEGMENT_BYTES));
        let mut starts = Vec::new();
        for index in 1..=9 {
            starts.push(files.0.first().map_or(0, |(_, bytes)| bytes.len()));
            writer.save(&[entry(index, 2, size)], None);
            files.write(&mut writer);
        }
        let bytes = &mut files.0[0].1;
        bytes[starts[1]..starts[8]].fill(0);
        let has_padding = bytes[starts[8] + 7] & 7 > 0;
        assert_eq!(read(bytes).is_err(), has_padding, "{size}");
        detected += usize::from(has_padding);
    }
    assert_eq!(detected, 7);
}

#[test]
fn wal_frames_inside_a_torn_value_are_ignored() {
    for shift in 0..8 {
        let mut files = wal_with_twenty_entries();
        let data = [vec![7; shift], files.0[0].1.clone(), vec![7; 9000]].concat();
        let mut writer = Writer::resume(&files.read().unwrap(), LARGE_SEGMENT_BYTES);
        writer.save(&[raftpb::Entry { data: Some(data.into()), ..entry(21, 1, 0) }], None);
        files.write(&mut writer);
        files.0[0].1[2 * BLOCK_BYTES..].fill(0);
        assert_eq!(files.read().unwrap().last_index(), 20);
    }
}

/// Recordings of every format version store this checksum, so it must not change.
#[test]
fn padding_is_left_out_of_the_checksum_of_a_write() {
    let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    writer.save(&(1..=9).map(|index| entry(index, 1, index as usize)).collect::<Vec<_>>(), None);
    let write = writer.take_write().unwrap().1;
    let (mut plain, mut at) = (write.to_vec(), 0);
    while let Some(header) = frame::FrameHeader::read(&write, at) {
        assert_eq!(header.write_start(&write), (header.data.end < header.next_offset()).then_some(0));
        plain[header.data.end..header.next_offset()].fill(0);
        at = header.next_offset();
    }
    assert!(plain != write);
    assert_eq!(checksum_without_padding(&write), frame::chain(0, &plain));
}
