//! Recovery always accepts a torn write, and never truncates damage that is distinguishable from one. Covers WALs
//! written by detcd (with write stamps), by etcd (without), and by both.
use super::*;
use crate::{
    Rng,
    wal::frame::{BLOCK, SECTOR},
};
use core::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writers {
    Stamped,
    /// Writes like etcd: no stamps, and no fsync after a write that only raises the commit index.
    Unstamped,
    Mixed,
}

struct Wal {
    bytes: Vec<u8>,
    /// The byte ranges between consecutive fsyncs, each with the last entry index before the range.
    windows: Vec<(Range<usize>, u64)>,
    last_index: u64,
}

/// Generates a random WAL. Every entry's payload repeats the byte `fill`.
fn generate(rng: &mut Rng, writers: Writers, windows: u64, size_max: u64, fill: u8) -> Wal {
    let mut wal = Wal { bytes: Vec::new(), windows: Vec::new(), last_index: 0 };
    let mut is_etcd = writers == Writers::Unstamped;
    let mut writer = Writer::create(&META, BIG);
    writer = if is_etcd { writer.without_stamps() } else { writer };
    wal.bytes.extend(writer.take().unwrap().1);
    for _ in 0..windows {
        if writers == Writers::Mixed && rng.below(4) == 0 {
            is_etcd = !is_etcd;
            writer = Writer::resume(&read(&wal.bytes).unwrap(), BIG);
            writer = if is_etcd { writer.without_stamps() } else { writer };
        }
        let (start, before) = (wal.bytes.len(), wal.last_index);
        for _ in 0..if is_etcd { rng.below(3) } else { 0 } {
            writer.save(&[], Some(&state(2, before)));
        }
        wal.last_index += 1 + rng.below(3);
        for index in before + 1..=wal.last_index {
            let data = vec![fill; rng.below(size_max) as usize];
            writer.save(&[raftpb::Entry { data: Some(data.into()), ..entry(index, 2, 0) }], None);
        }
        writer.save(&[], Some(&state(2, before)));
        wal.bytes.extend(writer.take().unwrap().1);
        wal.windows.push((start..wal.bytes.len(), before));
    }
    wal
}

fn read(bytes: &[u8]) -> Result<Replayed, Damage> {
    let mut reader = Reader::new(SeededBugs::NONE);
    reader.segment(SegmentName::default(), bytes, true)?;
    reader.finish()
}

const ALL: [Writers; 3] = [Writers::Stamped, Writers::Unstamped, Writers::Mixed];

#[test]
fn any_sectors_of_the_last_write_can_be_missing() {
    for (seed, writers) in (0..240).zip(ALL.into_iter().cycle()) {
        let rng = &mut Rng::from_seed(seed);
        let (windows, fill) = (1 + rng.below(12), [7, 0][rng.below(2) as usize]);
        let wal = generate(rng, writers, windows, 1100, fill);
        let (window, synced) = wal.windows.last().unwrap().clone();
        let sectors: Vec<usize> = (window.start / SECTOR * SECTOR..window.end).step_by(SECTOR).collect();
        for missing in 0..1 << sectors.len() {
            let mut bytes = wal.bytes.clone();
            // Test both endings: preallocated zeros follow the write, or the file ends inside it.
            let len = window.start + rng.below(2 * window.len() as u64) as usize;
            bytes.resize(window.end + SECTOR, 0);
            for (_, at) in sectors.iter().enumerate().filter(|(bit, _)| missing >> bit & 1 == 1) {
                bytes[window.start.max(*at)..at + SECTOR].fill(0);
            }
            for bytes in [&bytes[..], &bytes[..len.min(bytes.len())]] {
                let log = read(bytes).unwrap_or_else(|why| panic!("seed {seed}, sectors {missing:b}: {why}"));
                assert!(
                    log.last_index() >= synced && log.tail.good_bytes >= window.start as u64,
                    "seed {seed}"
                );
            }
        }
    }
}

/// Damage is indistinguishable from a torn write if the first damaged frame has an all-zero sector and no intact frame
/// proves a later write. With stamps, one frame of the last write is proof; without stamps, it takes two intact writes.
#[test]
fn a_bad_block_is_truncated_only_where_the_file_cannot_tell() {
    let (mut refused, mut truncated) = (0, 0);
    for (seed, writers) in (0..30).zip(ALL.into_iter().cycle()) {
        let rng = &mut Rng::from_seed(seed);
        let size_max = [40, 300, 1500][rng.below(3) as usize];
        let wal = generate(rng, writers, 12_000 / (size_max + 100), size_max, 7);
        let foreign = generate(rng, writers, 12_000 / (size_max + 100), size_max, 9).bytes;
        for size in [SECTOR, BLOCK] {
            let block = |bytes: &[u8], rng: &mut Rng| {
                let mut block = bytes[rng.below(bytes.len() as u64) as usize / size * size..].to_vec();
                block.resize(size, 0);
                block
            };
            for at in (0..wal.bytes.len() + size).step_by(size) {
                let lost_write = wal.windows.iter().map(|(window, _)| window.start).find(|start| *start > at);
                let mut stale =
                    wal.bytes.iter().take(lost_write.unwrap_or(0)).skip(at).copied().collect::<Vec<_>>();
                stale.resize(size, 0);
                for content in [vec![0; size], stale, block(&wal.bytes, rng), block(&foreign, rng)] {
                    let mut bytes = wal.bytes.clone();
                    bytes.resize(wal.bytes.len().next_multiple_of(size) + 2 * size, 0);
                    bytes[at..at + size].copy_from_slice(&content);
                    let Ok(log) = read(&bytes) else {
                        refused += 1;
                        continue;
                    };
                    let end = log.tail.good_bytes as usize;
                    if end >= wal.bytes.len() || bytes[..end] != wal.bytes[..end] {
                        // Either nothing is lost, or the first block was replaced by another valid WAL of this member.
                        assert!(at == 0 || log.last_index() == wal.last_index, "seed {seed}, byte {at}");
                        continue;
                    }
                    truncated += 1;
                    let next = frame::Header::read(&wal.bytes, end).unwrap().next();
                    let is_zero =
                        |at: usize| bytes[at..(at + 1).next_multiple_of(SECTOR)].iter().all(|it| *it == 0);
                    assert!((end.next_multiple_of(SECTOR)..next).step_by(SECTOR).chain([end]).any(is_zero));
                    let intact = wal.windows.iter().filter(|(window, _)| window.start >= at + size).count();
                    let intact_max = usize::from(writers != Writers::Stamped);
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
fn seven_lost_writes_are_no_torn_write() {
    let mut told = 0;
    for size in 500..508 {
        let (mut files, mut writer) = (Files::default(), Writer::create(&META, BIG));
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
        told += usize::from(has_padding);
    }
    assert_eq!(told, 7);
}

#[test]
fn a_torn_value_may_hold_frames() {
    for shift in 0..8 {
        let mut files = twenty();
        let data = [vec![7; shift], files.0[0].1.clone(), vec![7; 9000]].concat();
        let mut writer = Writer::resume(&files.read().unwrap(), BIG);
        writer.save(&[raftpb::Entry { data: Some(data.into()), ..entry(21, 1, 0) }], None);
        files.write(&mut writer);
        files.0[0].1[2 * BLOCK..].fill(0);
        assert_eq!(files.read().unwrap().last_index(), 20);
    }
}

/// Recordings of every format version store this checksum, so it must not change.
#[test]
fn padding_is_left_out_of_the_checksum_of_a_write() {
    let mut writer = Writer::create(&META, BIG);
    writer.save(&(1..=9).map(|index| entry(index, 1, index as usize)).collect::<Vec<_>>(), None);
    let write = writer.take().unwrap().1;
    let (mut plain, mut at) = (write.to_vec(), 0);
    while let Some(header) = frame::Header::read(&write, at) {
        assert_eq!(header.write_start(&write), (header.data.end < header.next()).then_some(0));
        plain[header.data.end..header.next()].fill(0);
        at = header.next();
    }
    assert!(plain != write);
    assert_eq!(checksum_without_padding(&write), frame::chain(0, &plain));
}
