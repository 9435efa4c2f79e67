//! Bit flips, lost sectors and torn writes: no fsynced record is lost silently.
use super::*;

/// The number of zero bytes after the last record, as in a preallocated file.
const TRAILING_ZERO_BYTES: usize = 600;

/// A WAL whose writes differ in entry count and in the sector boundaries that they cross. One value contains all-zero
/// sectors.
fn wal_with_varied_writes(has_stamps: bool) -> SegmentFiles {
    let (mut files, mut writer) = (SegmentFiles::default(), Writer::create(&METADATA, LARGE_SEGMENT_BYTES));
    if !has_stamps {
        writer = writer.without_stamps();
    }
    let sizes: [&[usize]; 5] = [&[20], &[7, 0, 130], &[0], &[1, 2], &[9]];
    let mut index = 1;
    for sizes in sizes {
        let entries: Vec<_> = sizes.iter().zip(index..).map(|(size, index)| entry(index, 2, *size)).collect();
        writer.save(&entries, Some(&hard_state(2, index - 1)));
        files.write(&mut writer);
        index += entries.len() as u64;
    }
    let zeros = [vec![7; 20], vec![0; 1023], vec![7; 20]].concat();
    writer.save(&[raftpb::Entry { data: Some(zeros.into()), ..entry(index, 2, 0) }], None);
    files.write(&mut writer);
    writer.mark_checkpoint(&walpb::Snapshot { index: 3, term: 2, ..Default::default() });
    files.write(&mut writer);
    files
}

/// A WAL with several segments of two entries each.
fn wal_with_small_segments() -> SegmentFiles {
    let (mut files, mut writer) = (SegmentFiles::default(), Writer::create(&METADATA, 150));
    for index in 1..=7 {
        writer.save(&[entry(index, 1, 12)], Some(&hard_state(1, index - 1)));
        files.write(&mut writer);
    }
    assert!(files.0.len() > 2);
    files
}

fn salvage(files: &SegmentFiles) -> SalvageAnalysis {
    let segments: Vec<_> = files.0.iter().map(|(name, bytes)| (*name, Bytes::from(bytes.clone()))).collect();
    salvage_analysis(&segments, &SalvageBase::default(), true, SeededBugs::NONE)
}

/// After any bit flip, either replay loses nothing, or it reports damage and salvage recovers every entry.
#[test]
fn any_bit_flip_is_harmless_or_corrected() {
    for mut files in [wal_with_varied_writes(true), wal_with_varied_writes(false), wal_with_small_segments()]
    {
        let intact_wal = files.read().unwrap();
        files.0.last_mut().unwrap().1.resize(intact_wal.tail.valid_bytes as usize + TRAILING_ZERO_BYTES, 0);
        let (mut harmless, mut detected) = (0, 0);
        for segment in 0..files.0.len() {
            for bit in 0..files.0[segment].1.len() * 8 {
                // In long stretches of zeros (inside a value or after the last record), test only a sample of the bits.
                let around = bit.saturating_sub(800) / 8..(bit / 8 + 100).min(files.0[segment].1.len());
                if bit % 97 != 0 && files.0[segment].1[around].iter().all(|byte| *byte == 0) {
                    continue;
                }
                files.0[segment].1[bit / 8] ^= 1 << (bit % 8);
                let at = format!("segment {segment}, byte {}, bit {}", bit / 8, bit % 8);
                match files.read() {
                    Ok(wal) => {
                        assert_eq!(
                            (&wal.entries, wal.hard_state),
                            (&intact_wal.entries, intact_wal.hard_state),
                            "{at}"
                        );
                        assert_eq!(wal.snapshots, intact_wal.snapshots, "{at}");
                        harmless += 1;
                    }
                    Err(_) => {
                        let salvage = salvage(&files);
                        assert!(salvage.kept_entries == intact_wal.entries, "{at}: {salvage:?}");
                        detected += 1;
                    }
                }
                files.0[segment].1[bit / 8] ^= 1 << (bit % 8);
            }
        }
        // Flips in padding, in stamps and in some of the trailing zeros are harmless in an otherwise intact WAL.
        assert!(detected > 3 * harmless / 4, "{detected} found, {harmless} harmless");
    }
}

/// Zeroes the sectors from offset `from` on that `lost` selects, as if they had never been written.
fn lose_sectors(bytes: &mut [u8], from: usize, lost: impl Fn(usize) -> bool) {
    for (sector, at) in (from / 512 * 512..bytes.len()).step_by(512).enumerate() {
        if lost(sector) {
            let end = (at + 512).min(bytes.len());
            bytes[at.max(from)..end].fill(0);
        }
    }
}

/// A missing sector that held a single set bit must not be mistaken for a bit flip.
#[test]
fn a_missing_sector_is_not_mistaken_for_a_bit_flip() {
    let mut truncations = 0;
    for nonzero_bytes in 300..500 {
        let (mut files, mut writer) =
            (SegmentFiles::default(), Writer::create(&METADATA, LARGE_SEGMENT_BYTES).without_stamps());
        writer.save(&[entry(1, 1, 8)], None);
        files.write(&mut writer);
        let data = [vec![7; nonzero_bytes], vec![0; 30], vec![16]].concat();
        writer.save(&[raftpb::Entry { data: Some(data.into()), ..entry(2, 1, 0) }], None);
        files.write(&mut writer);
        let bytes = &mut files.0[0].1;
        let bits: u32 = bytes.iter().skip(512).map(|byte| byte.count_ones()).sum();
        if bits == 1 {
            bytes[512..].fill(0);
            let wal = files.read().unwrap();
            assert_eq!((wal.entries.len(), wal.tail.is_torn), (1, true));
            truncations += 1;
        }
    }
    assert!(truncations > 10, "{truncations}");
}

proptest! {
    /// A power loss can drop any sectors of the last write. Recovery must keep all earlier writes.
    #[test]
    fn a_torn_write_is_truncated(
        writes in proptest::collection::vec(proptest::collection::vec(0usize..1500, 1..6), 1..12),
        lost in any::<u32>(),
        zeros in 0usize..2000,
        has_earlier_tear in any::<bool>(),
    ) {
        let (mut files, mut writer) = (SegmentFiles::default(), Writer::create(&METADATA, LARGE_SEGMENT_BYTES));
        let (mut index, mut synced) = (1, 0);
        for (number, sizes) in writes.iter().enumerate() {
            synced = files.0.last().map_or(0, |(_, bytes)| bytes.len());
            let entries: Vec<_> = sizes.iter().zip(index..).map(|(size, index)| entry(index, 1, *size)).collect();
            writer.save(&entries, Some(&hard_state(1, index - 1)));
            files.write(&mut writer);
            if has_earlier_tear && number == writes.len() / 2 && number + 1 < writes.len() {
                // Simulate an earlier power loss and a restart.
                lose_sectors(&mut files.0[0].1, synced, |sector| lost >> (sector % 31) & 2 != 0);
                let wal = files.read().unwrap();
                files.0[0].1.truncate(wal.tail.valid_bytes as usize);
                writer = Writer::resume(&wal, LARGE_SEGMENT_BYTES);
                index = wal.last_index() + 1;
                continue;
            }
            index += entries.len() as u64;
        }
        let before = SegmentFiles(vec![(files.0[0].0, files.0[0].1[..synced].to_vec())]);
        let acknowledged = if synced == 0 { Vec::new() } else { before.read().unwrap().entries };
        let end = files.0[0].1.len();
        files.0[0].1.resize(end + zeros, 0);
        // The first write cannot be torn: it is complete before the file gets its final name.
        if synced > 0 {
            lose_sectors(&mut files.0[0].1, synced, |sector| lost >> (sector % 32) & 1 != 0);
            let wal = files.read().unwrap();
            prop_assert!(wal.entries.len() >= acknowledged.len());
            prop_assert_eq!(&wal.entries[..acknowledged.len()], &acknowledged[..]);
        }
    }

    /// A zeroed page is damage, not a torn tail, if a later write proves that the page was fsynced.
    #[test]
    fn a_lost_page_in_the_middle_is_damage(pages in 3usize..8, lost in any::<usize>(), size in 0usize..400) {
        let (mut files, mut writer) = (SegmentFiles::default(), Writer::create(&METADATA, LARGE_SEGMENT_BYTES));
        for index in 1.. {
            writer.save(&[entry(index, 1, size + index as usize % 50)], Some(&hard_state(1, index - 1)));
            files.write(&mut writer);
            if files.0[0].1.len() > pages * 4096 {
                break;
            }
        }
        let intact_wal = files.read().unwrap();
        let lost = lost % (pages - 1) * 4096;
        files.0[0].1[lost..lost + 4096].fill(0);
        prop_assert!(files.read().is_err());
        let salvage = salvage(&files).kept_entries.len();
        // Salvage loses only the records that overlap the zeroed page.
        prop_assert!(salvage + 4096 / (size + 50) + 4 > intact_wal.entries.len(), "{} of {}", salvage, intact_wal.entries.len());
    }
}

/// The CRC of the first record after a hole cannot be verified, so salvage keeps that record only if its sector shows
/// no damage.
#[test]
fn salvage_drops_a_corrupt_entry_after_a_hole_in_its_sector() {
    let mut files = wal_with_varied_writes(true);
    let (intact_wal, written) = (files.read().unwrap(), files.0[0].1.clone());
    for hole in (64..400).step_by(8) {
        for changed in hole + 8..hole + 108 {
            files.0[0].1.clone_from(&written);
            files.0[0].1[hole..hole + 8].fill(0);
            files.0[0].1[changed] ^= 4;
            let kept = salvage(&files).kept_entries;
            assert!(
                kept.iter().all(|entry| intact_wal.entries.contains(entry)),
                "{hole}, {changed}: {kept:?}"
            );
        }
    }
}

#[test]
fn a_misplaced_segment_header_does_not_prove_the_end() {
    let mut files = wal_with_varied_writes(true);
    let block = files.0[0].1.clone();
    files.0[0].1 = [vec![0xff; 4096], block].concat();
    assert_ne!(salvage(&files).end, crate::wal::WalEnd::Intact);
}

/// A member that starts on a truncated segment must be able to read its own appends at the next start.
#[test]
fn a_last_segment_cut_anywhere_is_refused_or_can_be_continued() {
    let whole = wal_with_small_segments();
    let (len, mut continued) = (whole.0.last().unwrap().1.len(), 0);
    for cut in 0..len {
        let mut files = whole.clone();
        files.0.last_mut().unwrap().1.truncate(cut);
        let Ok(wal) = files.read() else { continue };
        files.0.last_mut().unwrap().1.truncate(wal.tail.valid_bytes as usize);
        let (mut writer, next) =
            (Writer::resume(&wal, LARGE_SEGMENT_BYTES), entry(wal.last_index() + 1, 1, 12));
        writer.save(core::slice::from_ref(&next), None);
        files.write(&mut writer);
        assert_eq!(files.read().unwrap().entries.last(), Some(&next), "cut at {cut}");
        continued += 1;
    }
    assert!((1..len).contains(&continued), "{continued} of {len}");
}

#[test]
fn a_corrupt_entry_after_a_hole_is_kept_only_as_unverified() {
    let (intact, mut reported) = (wal_with_twenty_entries(), 0);
    assert!(salvage(&intact).unverified_indices.is_empty());
    for flipped in 1024..1200 {
        for hole_end in (1024..flipped).step_by(8) {
            let mut files = intact.clone();
            files.0[0].1[512..hole_end].fill(0);
            files.0[0].1[flipped] ^= 0x40;
            let found = salvage(&files);
            for kept in found.kept_entries.iter().filter(|kept| **kept != entry(kept.index, 1, 40)) {
                assert_eq!(Vec::from_iter(&found.unverified_indices), [&kept.index], "byte {flipped}");
                reported += 1;
            }
        }
    }
    assert!(reported > 0);
}

#[test]
fn replaced_entries_in_an_old_block_at_the_end_are_not_kept() {
    let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    let mut write = |first: u64, term, commit: Option<u64>| {
        let entries = [0, 1, 2].map(|offset| entry(first + offset, term, 40));
        writer.save(&entries, commit.map(|commit| hard_state(term, commit)).as_ref());
        writer.take_write().unwrap()
    };
    let (start, replaced, _lost) = (write(1, 1, Some(3)), write(4, 1, None), write(4, 2, Some(3)));
    let (committing, _lost, last) = (write(7, 2, Some(9)), write(10, 2, None), write(13, 2, None));
    let (name, mut bytes) = (start.0, Vec::new());
    for (_, write) in [start, committing, last, replaced] {
        bytes.extend_from_slice(&write);
        bytes.resize(bytes.len().next_multiple_of(4096), 0);
    }
    let base = SalvageBase { members: vec![1, 2, 7], voters: vec![1, 2, 7], ..Default::default() };
    let found = salvage_analysis(&[(name, bytes.into())], &base, true, SeededBugs::NONE);
    assert_eq!(found.lost_ranges.first(), Some(&(4..=6)));
}
