use super::{
    damage::DamageReason,
    frame::{self, Frame, RecordType},
    *,
};
use crate::SeededBugs;
use alloc::{format, string::ToString, vec, vec::Vec};
use bytes::Bytes;
use detcd_proto::{Message as _, etcdserverpb::Metadata, raftpb, walpb};
use proptest::prelude::*;

mod damaged;
mod torn;

const METADATA: Metadata = Metadata { node_id: 7, cluster_id: 9 };
const LARGE_SEGMENT_BYTES: u64 = 64_000_000;

fn entry(index: u64, term: u64, size: usize) -> raftpb::Entry {
    let data = (size > 0).then(|| vec![index as u8 | 1; size].into());
    raftpb::Entry { index, term, data, ..Default::default() }
}

fn hard_state(term: u64, commit: u64) -> raftpb::HardState {
    raftpb::HardState { term, vote: 1, commit }
}

/// In-memory segment files, as the driver's WAL writer would leave them on disk.
#[derive(Clone, Default)]
struct SegmentFiles(Vec<(SegmentName, Vec<u8>)>);

impl SegmentFiles {
    fn write(&mut self, writer: &mut Writer) {
        let Some((name, bytes)) = writer.take_write() else { return };
        match self.0.last_mut() {
            Some((open, content)) if *open == name => content.extend_from_slice(&bytes),
            _ => self.0.push((name, bytes.to_vec())),
        }
    }

    fn read(&self) -> Result<ReplayedWal, Damage> {
        let mut reader = Reader::new(SeededBugs::NONE);
        for (at, (name, content)) in self.0.iter().enumerate() {
            reader.read_segment(*name, content, at + 1 == self.0.len())?;
        }
        reader.finish()
    }
}

/// Twenty entries of 40 bytes, one write each, in one segment.
fn wal_with_twenty_entries() -> SegmentFiles {
    let mut files = SegmentFiles::default();
    let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    for index in 1..=20 {
        writer.save(&[entry(index, 1, 40)], Some(&hard_state(1, index - 1)));
        files.write(&mut writer);
    }
    files
}

#[test]
fn a_segment_header_names_the_owner() {
    let bytes = &wal_with_twenty_entries().0[0].1;
    assert_eq!(read_owner(bytes), Some(METADATA));
    assert_eq!(read_owner(&bytes[..100]), Some(METADATA));
    assert_eq!(read_owner(&bytes[..20]), None);
    assert_eq!(read_owner(&[0; 4096]), None);
}

#[test]
fn segment_names_match_etcd() {
    let name = SegmentName { seq: 0x1f, first_index: 0xabc };
    assert_eq!(format!("{name}"), "000000000000001f-0000000000000abc.wal");
    assert_eq!(SegmentName::parse(&name.file_name()), Some(name));
    for bad in ["1f-abc.wal", "0.tmp", "000000000000001F-0000000000000abc.wal", "x.wal", ""] {
        assert_eq!(SegmentName::parse(bad), None, "{bad}");
    }
}

#[test]
fn the_checksum_is_crc32c_and_can_be_continued() {
    assert_eq!(frame::chain(0, b"123456789"), 0xe306_9283);
    assert_eq!(frame::chain(frame::chain(0, b"1234"), b"56789"), 0xe306_9283);
}

#[test]
fn records_in_any_form_are_decoded_as_prost_decodes_them() {
    let bodies: [&[u8]; 8] = [
        &[0x08, 2, 0x10, 0xff, 0xff, 0xff, 0xff, 0x0f, 0x1a, 2, 7, 8],
        &[0x08, 4, 0x10, 5],
        &[0x08, 2, 0x10, 5, 0x1a, 0],
        &[0x10, 5, 0x08, 2, 0x1a, 1, 7],
        &[0x08, 2, 0x10, 5, 0x1a, 1, 7, 0x1a, 1, 8],
        &[0x08, 2, 0x10, 5, 0x1a, 1, 7, 0x20, 1],
        &[0x08, 0x82, 0x00, 0x10, 5, 0x1a, 1, 7],
        &[0x08, 2, 0x10, 5, 0x1a, 9, 7],
    ];
    for body in bodies {
        let padding = body.len().wrapping_neg() % 8;
        let mut segment = (body.len() as u64).to_le_bytes().to_vec();
        segment[7] = if padding == 0 { 0 } else { 0x80 | padding as u8 };
        segment.extend_from_slice(body);
        segment.resize(segment.len() + padding, 0);
        let expected = walpb::Record::decode(body).ok();
        let shared = frame::decode_shared(&segment.clone().into(), 0);
        for frame in [frame::decode(&segment, 0), shared] {
            let record = if let Frame::Record { record, .. } = frame { Some(record) } else { None };
            assert_eq!(record, expected, "{body:x?}");
        }
    }
}

#[test]
fn entries_in_any_form_are_decoded_as_prost_decodes_them() {
    let whole =
        raftpb::Entry { r#type: 1, term: u64::MAX, index: 1 << 40, data: Some(vec![7u8; 300].into()) };
    let small = raftpb::Entry { data: None, ..whole.clone() };
    let empty = raftpb::Entry { data: Some(Bytes::new()), ..Default::default() };
    for entry in [whole, small, empty] {
        let bytes = Bytes::from(entry.encode_to_vec());
        assert_eq!(frame::decode_entry_fast(&bytes), Some(entry));
        assert_eq!(frame::decode_entry_fast(&bytes.slice(..bytes.len() - 1)), None, "it is cut off");
    }
    let vote = raftpb::HardState { term: 3, vote: u64::MAX, commit: 0 };
    let mut hard_state = vote.encode_to_vec();
    assert_eq!(frame::decode_hard_state_fast(&hard_state), Some(vote));
    hard_state.extend_from_slice(&[0x20, 1]);
    assert_eq!(frame::decode_hard_state_fast(&hard_state), None, "something follows");
    for unusual in [&[0x10, 1, 0x08, 0, 0x18, 1][..], &[0x08, 0, 0x10, 1, 0x18, 1, 0x28, 1], &[0x08, 0]] {
        assert_eq!(frame::decode_entry_fast(&Bytes::from_static(unusual)), None);
    }
}

#[test]
fn wals_written_by_etcd_round_trip_byte_for_byte() {
    let expected = include_str!("../../../tests/data/wal/expected.txt");
    let files: [(&str, &[u8]); 4] = [
        ("3.4.23", include_bytes!("../../../tests/data/wal/3.4.23.wal")),
        ("3.5.1", include_bytes!("../../../tests/data/wal/3.5.1.wal")),
        ("3.7.1", include_bytes!("../../../tests/data/wal/3.7.1.wal")),
        ("3.7.1-snapcount20", include_bytes!("../../../tests/data/wal/3.7.1-snapcount20.wal")),
    ];
    for (line, (version, content)) in expected.lines().zip(files) {
        let fields: Vec<&str> = line.split(' ').collect();
        assert_eq!(fields[0], version);
        let number = |at: usize| fields[at].parse::<u64>().unwrap();
        let mut reader = Reader::new(SeededBugs::NONE);
        reader.read_segment(SegmentName::default(), content, true).unwrap();
        let wal = reader.finish().unwrap();
        assert_eq!((wal.metadata.node_id, wal.metadata.cluster_id), (number(1), number(2)), "{version}");
        // The expected index was queried before the member wrote its last entries, which include users and roles.
        assert!(wal.entries.last().unwrap().index >= number(3), "{version}");
        assert_eq!(wal.hard_state.term, number(4), "{version}");
        assert!(wal.hard_state.commit <= wal.entries.last().unwrap().index, "{version}");
        assert!(!wal.tail.is_torn);

        let mut again = Vec::new();
        let mut at = 0;
        while let Frame::Record { record, next, .. } = frame::decode(content, at) {
            let kind = RecordType::from_number(record.r#type).unwrap();
            frame::encode(kind, record.crc, record.data.as_deref(), 0, &mut again);
            at = next;
        }
        assert!(again == content[..at], "{version}: our frames differ from etcd's");
        assert_eq!(at as u64, wal.tail.valid_bytes);
    }
}

#[test]
fn a_resumed_wal_continues_after_its_last_record() {
    let mut files = wal_with_twenty_entries();
    let wal = files.read().unwrap();
    assert_eq!((wal.metadata, wal.entries.len()), (METADATA, 20));
    assert_eq!(wal.hard_state, hard_state(1, 19));
    let mut writer = Writer::resume(&wal, LARGE_SEGMENT_BYTES);
    writer.save(&[entry(21, 2, 0)], Some(&hard_state(2, 20)));
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!(wal.entries.last(), Some(&entry(21, 2, 0)));
    assert_eq!(wal.hard_state, hard_state(2, 20));
}

#[test]
fn a_later_entry_replaces_the_conflicting_tail() {
    let mut files = wal_with_twenty_entries();
    let mut writer = Writer::resume(&files.read().unwrap(), LARGE_SEGMENT_BYTES);
    writer.save(&[entry(15, 3, 8)], None);
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!(wal.entries.len(), 15);
    assert_eq!(wal.entries[14], entry(15, 3, 8));
}

#[test]
fn an_index_gap_is_reported_as_damage() {
    let mut files = wal_with_twenty_entries();
    let mut writer = Writer::resume(&files.read().unwrap(), LARGE_SEGMENT_BYTES);
    writer.save(&[entry(22, 3, 8)], None);
    files.write(&mut writer);
    assert_eq!(files.read().unwrap_err().reason, DamageReason::IndexGap { last_index: 20, found_index: 22 });
}

#[test]
fn segments_are_consecutive_and_share_one_checksum_chain() {
    let mut files = SegmentFiles::default();
    let mut writer = Writer::create(&METADATA, 300);
    for index in 1..=20 {
        writer.save(&[entry(index, 1, 40)], Some(&hard_state(1, index - 1)));
        files.write(&mut writer);
        let wal = files.read().unwrap();
        assert_eq!(wal.entries.len() as u64, index);
        if index % 3 == 0 {
            writer = Writer::resume(&wal, 300);
        }
    }
    assert!(files.0.len() > 4);
    for (seq, (name, _)) in files.0.iter().enumerate() {
        assert_eq!(name.seq, seq as u64);
    }
    let (first_index, third) = (files.0[2].0.first_index, files.0.remove(2));
    assert!(first_index > 1);
    assert_eq!(files.read().unwrap_err().reason, DamageReason::SegmentMissing { expected_seq: 2 });
    files.0.insert(2, third);
    // A changed byte breaks the CRC chain.
    let second = &mut files.0[1].1;
    let data = second.windows(8).position(|eight| eight.iter().all(|byte| *byte == eight[0] && *byte != 0));
    second[data.unwrap()] ^= 1;
    assert_eq!(files.read().unwrap_err().reason, DamageReason::CrcMismatch);
}

#[test]
fn a_wal_truncated_anywhere_keeps_every_complete_record() {
    let files = wal_with_twenty_entries();
    let content = &files.0[0].1;
    let mut ends = Vec::new();
    let mut at = 0;
    while let Frame::Record { next, .. } = frame::decode(content, at) {
        ends.push(next);
        at = next;
    }
    for cut in ends[2]..content.len() {
        let mut reader = Reader::new(SeededBugs::NONE);
        reader.read_segment(SegmentName::default(), &content[..cut], true).unwrap();
        let wal = reader.finish().unwrap();
        let whole = *ends.iter().filter(|end| **end <= cut).max().unwrap();
        assert_eq!(wal.tail.valid_bytes, whole as u64, "cut at {cut}");
        assert_eq!(wal.tail.is_torn, whole != cut, "cut at {cut}");
        // A partial record in any segment but the last is damage, not a torn tail.
        if whole != cut {
            assert!(
                Reader::new(SeededBugs::NONE)
                    .read_segment(SegmentName::default(), &content[..cut], false)
                    .is_err()
            );
        }
    }
}

#[test]
fn a_sector_of_zeros_is_a_tear_and_a_flipped_bit_is_damage() {
    let mut files = SegmentFiles::default();
    let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    writer.save(&[entry(1, 1, 40)], None);
    files.write(&mut writer);
    let valid_len = files.0[0].1.len();
    writer.save(&[entry(2, 1, 3000)], None);
    files.write(&mut writer);

    files.0[0].1[1024..1536].fill(0);
    let wal = files.read().unwrap();
    assert_eq!((wal.entries.len(), wal.tail.valid_bytes, wal.tail.is_torn), (1, valid_len as u64, true));

    files.0[0].1[1024..1536].fill(5);
    let damage = files.read().unwrap_err();
    assert_eq!((damage.offset, &damage.reason), (valid_len as u64, &DamageReason::CrcMismatch));
    assert_eq!(
        format!("{damage}"),
        format!("wal: crc mismatch (segment 0000000000000000-0000000000000000.wal, byte {valid_len})")
    );
}

/// If a record's trailing zeros start a sector, the next record proves that the sector was written.
#[test]
fn trailing_zeros_do_not_disguise_a_bit_flip_as_a_torn_write() {
    let mut crossed = 0;
    for nonzero_bytes in 300..500 {
        let mut files = SegmentFiles::default();
        let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
        let data = [vec![7; nonzero_bytes], vec![0; 24]].concat();
        writer.save(&[raftpb::Entry { data: Some(data.into()), ..entry(1, 1, 0) }], None);
        files.write(&mut writer);
        let end = files.0[0].1.len();
        writer.save(&[entry(2, 1, 40)], None);
        files.write(&mut writer);
        crossed += u32::from((1..24).contains(&(end % 512)));
        let flipped = files.0[0].1.iter().rposition(|byte| *byte == 7).unwrap();
        files.0[0].1[flipped] ^= 1;
        assert_eq!(files.read().unwrap_err().reason, DamageReason::CrcMismatch, "{nonzero_bytes} ones");
    }
    assert!(crossed > 10);
}

#[test]
fn a_segment_of_another_member_is_rejected() {
    let mut files = wal_with_twenty_entries();
    let mut reader = Reader::new(SeededBugs::NONE);
    let (name, content) = files.0.remove(0);
    reader.read_segment(name, &content, false).unwrap();
    let mut other = SegmentFiles::default();
    other.write(&mut Writer::create(&Metadata { node_id: 8, cluster_id: 9 }, LARGE_SEGMENT_BYTES));
    let next = SegmentName { seq: 1, first_index: 21 };
    // The other WAL's CRC chain starts at zero, which a reader in the middle of a chain rejects.
    assert_eq!(reader.read_segment(next, &other.0[0].1, true).unwrap_err().reason, DamageReason::CrcMismatch);
    assert_eq!(Reader::new(SeededBugs::NONE).finish().unwrap_err().reason, DamageReason::MetadataMissing);
}

proptest! {
    /// Arbitrary bytes cause no panic, and no allocation based on a bogus length.
    #[test]
    fn any_bytes_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
        let mut reader = Reader::new(SeededBugs::NONE);
        if reader.read_segment(SegmentName::default(), &bytes, true).is_ok() {
            prop_assert!(reader.finish().is_err() || !bytes.is_empty());
        }
    }
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_accepts_a_damaged_record() {
    let (name, mut content) = wal_with_twenty_entries().0.remove(0);
    // Each entry's payload repeats one byte, so this offset is inside the tenth entry.
    let at = content.windows(30).position(|run| run == [11; 30]).unwrap() + 8;
    content[at] ^= 4;
    let read = |bugs| {
        let mut reader = Reader::new(bugs);
        reader.read_segment(name, &content, true)?;
        reader.finish()
    };
    assert_eq!(read(SeededBugs::NONE).unwrap_err().reason, DamageReason::CrcMismatch);
    let wal = read(SeededBugs::only(crate::SeededBug::CrcNotChained)).unwrap();
    assert_eq!(wal.entries.len(), 20);
    assert_ne!(wal.entries, wal_with_twenty_entries().read().unwrap().entries);
}

/// A WAL with forty entries, a few per segment. Checkpoint marks for indexes 9 and 24 follow entries 15 and 30.
fn wal_with_checkpoint_marks() -> SegmentFiles {
    let mut files = SegmentFiles::default();
    let mut writer = Writer::create(&METADATA, 300);
    for index in 1..=40 {
        writer.save(&[entry(index, 1 + index / 20, 24)], Some(&hard_state(1 + index / 20, index - 1)));
        if let 15 | 30 = index {
            writer.mark_checkpoint(&mark(index - 6));
        }
        files.write(&mut writer);
    }
    files
}

fn mark(index: u64) -> walpb::Snapshot {
    walpb::Snapshot { index, term: 1 + index / 20, ..Default::default() }
}

fn checkpoint_position(index: u64, term: u64) -> CheckpointPosition {
    CheckpointPosition { index, term }
}

#[test]
fn a_member_can_start_at_the_marks_of_checkpoints() {
    let wal = wal_with_checkpoint_marks().read().unwrap();
    let starts: Vec<_> = wal.committed_checkpoints().collect();
    assert_eq!(starts, [checkpoint_position(0, 0), checkpoint_position(9, 1), checkpoint_position(24, 2)]);
    for start in starts {
        assert_eq!(wal.check_continues_from(start), Ok(()));
    }
    let reason = |place| wal.check_continues_from(place).unwrap_err().reason;
    assert_eq!(
        wal.check_continues_from(checkpoint_position(10, 1)),
        Ok(()),
        "the backend is ahead of its marks"
    );
    assert_eq!(reason(checkpoint_position(99, 2)), DamageReason::SnapshotMissing);
    assert_eq!(reason(checkpoint_position(9, 2)), DamageReason::SnapshotMismatch);
    assert!(
        wal.check_continues_from(checkpoint_position(99, 2))
            .unwrap_err()
            .to_string()
            .starts_with("wal: snapshot not found (")
    );
    assert!(
        wal.check_continues_from(checkpoint_position(9, 2))
            .unwrap_err()
            .to_string()
            .starts_with("wal: snapshot mismatch (")
    );
}

#[test]
fn a_checkpoint_mark_above_the_commit_index_is_ignored() {
    let mut files = wal_with_twenty_entries();
    let mut writer = Writer::resume(&files.read().unwrap(), LARGE_SEGMENT_BYTES);
    writer.mark_checkpoint(&mark(20));
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!((wal.hard_state.commit, wal.committed_checkpoints().count()), (19, 1));
}

#[test]
fn replay_starts_at_the_first_remaining_segment() {
    let whole = wal_with_checkpoint_marks();
    let names: Vec<SegmentName> = whole.0.iter().map(|(name, _)| *name).collect();
    assert!(names.len() > 4, "{names:?}");
    for index in 1..=40 {
        let obsolete = obsolete_segments(&names, index).len();
        let wal = SegmentFiles(whole.0[obsolete..].to_vec()).read().unwrap();
        assert!(wal.entries[0].index <= index, "the entry itself is kept");
        assert_eq!(wal.last_index(), 40);
        if let 9 | 24 = index {
            assert!(obsolete > 0);
            assert_eq!(wal.check_continues_from(checkpoint_position(index, 1 + index / 20)), Ok(()));
            assert_eq!(wal.committed_checkpoints().next(), Some(checkpoint_position(index, 1 + index / 20)));
        }
    }
    let wal = SegmentFiles(whole.0[obsolete_segments(&names, 24).len()..].to_vec()).read().unwrap();
    let first = wal.entries[0].index;
    assert!(first > 10);
    assert_eq!(
        wal.check_continues_from(checkpoint_position(9, 1)).unwrap_err().reason,
        DamageReason::SnapshotMissing
    );
    assert_eq!(
        wal.check_continues_from(checkpoint_position(0, 0)).unwrap_err().reason,
        DamageReason::SnapshotMissing
    );
    assert_eq!(obsolete_segments(&[], 5), []);
}

#[test]
fn missing_entries_after_a_checkpoint_are_damage() {
    let whole = wal_with_checkpoint_marks();
    // The checkpoint mark for index 9 was written after entry 15.
    let at = whole.0.iter().rposition(|(name, _)| name.first_index <= 15).unwrap();
    let wal = SegmentFiles(whole.0[at..].to_vec()).read().unwrap();
    let first = wal.entries[0].index;
    assert!(first > 10, "{first}");
    let damage = wal.check_continues_from(checkpoint_position(9, 1)).unwrap_err();
    assert_eq!(damage.reason, DamageReason::IndexGap { last_index: 9, found_index: first });
    assert!(damage.to_string().starts_with("wal: slice bounds out of range"));
}

#[test]
fn segments_before_a_missing_one_are_ignored() {
    let name = |seq| SegmentName { seq, first_index: seq * 10 };
    assert_eq!(contiguous_segments(&[]), []);
    assert_eq!(contiguous_segments(&[name(3), name(4)]), [name(3), name(4)]);
    assert_eq!(contiguous_segments(&[name(0), name(2), name(4), name(5)]), [name(4), name(5)]);
}

/// A member that lags installs its leader's snapshot and continues after it.
#[test]
fn an_index_gap_is_allowed_after_an_installed_snapshot() {
    let mut files = wal_with_twenty_entries();
    let mut writer = Writer::resume(&files.read().unwrap(), LARGE_SEGMENT_BYTES);
    writer.save(&[], Some(&hard_state(3, 100)));
    writer.mark_checkpoint(&walpb::Snapshot { index: 100, term: 3, ..Default::default() });
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!(
        (wal.last_index(), wal.check_continues_from(checkpoint_position(100, 3))),
        (19, Ok(())),
        "20 may not be committed"
    );
    writer.save(&[entry(101, 3, 8), entry(102, 3, 8)], None);
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!((wal.entries.len(), wal.gap), (2, Some(IndexGap { last_index: 19, found_index: 101 })));
    assert_eq!(wal.check_continues_from(checkpoint_position(100, 3)), Ok(()));
    assert_eq!(
        wal.check_continues_from(checkpoint_position(0, 0)).unwrap_err().reason,
        DamageReason::IndexGap { last_index: 19, found_index: 101 }
    );
    let mut again = Writer::resume(&wal, 1);
    again.save(&[entry(103, 3, 8)], None);
    files.write(&mut again);
    again.save(&[entry(104, 3, 8)], None);
    files.write(&mut again);
    assert_eq!(files.0.last().unwrap().0.first_index, 104);
}

/// The disk has lost acknowledged entries, and the leader resends them in two messages. A restart between the two
/// messages truncates the log to the last entry known to be committed.
#[test]
fn a_resent_log_tail_leaves_no_gap() {
    for (segment_bytes, restarts) in [(LARGE_SEGMENT_BYTES, false), (1, false), (LARGE_SEGMENT_BYTES, true)] {
        let mut files = wal_with_twenty_entries();
        let mut writer = Writer::resume(&files.read().unwrap(), segment_bytes);
        writer.save(&[entry(21, 1, 8)], Some(&hard_state(1, 23)));
        files.write(&mut writer);
        let wal = files.read().unwrap();
        assert_eq!((wal.last_index(), wal.hard_state.commit), (19, 23));
        let mut next = 22;
        if restarts {
            writer = Writer::resume(&wal, segment_bytes);
            next = 20;
        }
        for index in next..=23 {
            writer.save(&[entry(index, 1, 8)], None);
            files.write(&mut writer);
        }
        let wal = files.read().unwrap();
        assert_eq!((wal.last_index(), wal.entries.len(), wal.gap), (23, 23, None));
    }
}

#[test]
fn a_conflicting_tail_stays_dropped_when_its_start_is_purged() {
    let (mut files, mut writer) = (SegmentFiles::default(), Writer::create(&METADATA, LARGE_SEGMENT_BYTES));
    writer.save(&[entry(20, 2, 40)], Some(&hard_state(2, 9)));
    writer.mark_installed_snapshot(&walpb::Snapshot { index: 15, term: 3, ..Default::default() });
    writer.save(&[], Some(&hard_state(3, 15)));
    files.write(&mut writer);
    assert_eq!(files.read().unwrap().check_continues_from(CheckpointPosition { index: 15, term: 3 }), Ok(()));
}

/// A snapshot at index 15 replaces a log of twenty entries. Entries 15 to 20 were never committed.
#[test]
fn an_installed_snapshot_drops_conflicting_entries() {
    let (mut files, mut writer) = (SegmentFiles::default(), Writer::create(&METADATA, LARGE_SEGMENT_BYTES));
    for index in 1..=20 {
        writer.save(&[entry(index, 1, 40)], Some(&hard_state(1, index.min(10) - 1)));
    }
    files.write(&mut writer);
    let torn = files.0[0].1.len();
    let restored = walpb::Snapshot { index: 15, term: 3, ..Default::default() };
    writer.mark_installed_snapshot(&restored);
    writer.save(&[], Some(&hard_state(3, 15)));
    files.write(&mut writer);
    let wal = files.read().unwrap();
    let checkpoint_position = CheckpointPosition { index: 15, term: 3 };
    // Only entries up to 9 were known to be committed.
    assert_eq!(
        (wal.last_index(), wal.committed_checkpoints().last(), wal.check_continues_from(checkpoint_position)),
        (9, Some(checkpoint_position), Ok(()))
    );

    let mut more = SegmentFiles(files.0.clone());
    writer.save(&[entry(16, 3, 40)], None);
    more.write(&mut writer);
    let wal = more.read().unwrap();
    assert_eq!((wal.entries[0].index, wal.gap), (16, Some(IndexGap { last_index: 9, found_index: 16 })));
    assert_eq!(
        (
            wal.check_continues_from(checkpoint_position),
            Writer::resume(&wal, LARGE_SEGMENT_BYTES).take_write()
        ),
        (Ok(()), None)
    );

    // The snapshot's mark is on disk, but the hard state that commits it is torn. The old log remains, without the
    // entries known to conflict.
    let mut mark_only_writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    mark_only_writer.mark_installed_snapshot(&restored);
    let mark = mark_only_writer.take_write().unwrap().1.len()
        - Writer::create(&METADATA, LARGE_SEGMENT_BYTES).take_write().unwrap().1.len();
    files.0[0].1.truncate(torn + mark);
    let wal = files.read().unwrap();
    assert_eq!(
        (wal.last_index(), wal.committed_checkpoints().last()),
        (14, Some(CheckpointPosition::default()))
    );
}

/// The entry at the checkpoint's index is in a segment that was removed.
#[test]
fn an_entry_after_a_checkpoint_with_an_older_term_conflicts() {
    for (term, kept) in [(1, 0), (3, 2)] {
        let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
        let mut files = SegmentFiles::default();
        writer.save(&[entry(16, term, 4), entry(17, term, 4)], None);
        writer.mark_checkpoint(&walpb::Snapshot { index: 15, term: 3, ..Default::default() });
        files.write(&mut writer);
        assert_eq!(files.read().unwrap().entries.len(), kept);
    }
}

#[test]
fn a_conflict_starting_in_a_purged_segment_is_not_data_loss() {
    let lost_upto_index = |index, term| {
        let mut files = SegmentFiles::default();
        let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
        writer.mark_installed_snapshot(&mark(5));
        writer.save(&[entry(11, 3, 1), entry(12, 3, 1)], Some(&hard_state(3, 5)));
        writer.save(&[entry(index, term, 1)], Some(&hard_state(4, 5)));
        files.write(&mut writer);
        files.read().unwrap().lost_upto_index
    };
    assert_eq!([lost_upto_index(9, 4), lost_upto_index(9, 2), lost_upto_index(6, 4)], [0; 3]);
    assert_eq!(lost_upto_index(6, 2), 12, "the member may have begun again behind the snapshot");
}

#[test]
fn a_log_that_restarts_at_index_one_reveals_data_loss() {
    let mut files = SegmentFiles::default();
    let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    writer.mark_installed_snapshot(&mark(10));
    writer.save(&[entry(11, 1, 1), entry(12, 1, 1)], Some(&hard_state(1, 10)));
    files.write(&mut writer);
    assert_eq!(files.read().unwrap().lost_upto_index, 0);
    writer.save(&[entry(1, 1, 1), entry(2, 1, 1)], None);
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!((wal.last_index(), wal.lost_upto_index), (2, 12));
    assert_eq!(
        wal.check_continues_from(CheckpointPosition::default()),
        Ok(()),
        "the log has its first entry"
    );
}

/// A member whose checkpoints are all damaged gets a snapshot from the leader. Its old entries stay in the WAL, and its
/// next restart replays the entries after that snapshot.
#[test]
fn segments_needed_for_recovery_are_not_obsolete() {
    let mut files = wal_with_twenty_entries();
    let mut wal = files.read().unwrap();
    wal.discard_entries();
    // Every write fills a segment.
    let mut writer = Writer::resume(&wal, 1);
    for state in [hard_state(2, 19), hard_state(3, 19)] {
        writer.save(&[], Some(&state));
        files.write(&mut writer);
    }
    writer.mark_installed_snapshot(&walpb::Snapshot { index: 15, term: 1, ..Default::default() });
    files.write(&mut writer);
    writer.save(&[], Some(&hard_state(4, 19)));
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!((wal.last_index(), wal.check_continues_from(checkpoint_position(15, 1))), (20, Ok(())));
    let names: Vec<SegmentName> = files.0.iter().map(|(name, _)| *name).collect();
    assert!(names.len() > 3);
    assert_eq!(obsolete_segments(&names, 17), []);
}

/// A leader never sends an entry that the member has, so a repeated entry proves data loss. A different term at the
/// same index is an ordinary conflict.
#[test]
fn a_repeated_entry_reveals_data_loss() {
    let read = |term| {
        let mut files = SegmentFiles::default();
        let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
        writer.save(&(1..=9).map(|index| entry(index, 1, 1)).collect::<Vec<_>>(), Some(&hard_state(1, 5)));
        writer.mark_installed_snapshot(&mark(5));
        writer.save(&[entry(6, term, 1)], Some(&hard_state(term, 5)));
        files.write(&mut writer);
        let wal = files.read().unwrap();
        (wal.last_index(), wal.lost_upto_index)
    };
    assert_eq!(read(1), (6, 9));
    assert_eq!(read(2), (6, 0));
}

#[test]
fn the_wal_persists_learner_limits() {
    let mut files = SegmentFiles::default();
    let mut writer = Writer::create(&METADATA, LARGE_SEGMENT_BYTES);
    let limit = |upto, max| LearnerLimit { upto, max };
    writer.save(&[entry(1, 1, 40), entry(2, 1, 40)], Some(&hard_state(1, 2)));
    files.write(&mut writer);
    writer.set_learner_limit(limit(1, 3));
    writer.set_learner_limit(limit(2, 3));
    assert!(writer.has_unsaved_learner_limit());
    files.write(&mut writer);
    assert!(
        !writer.has_unsaved_learner_limit() && writer.take_write().is_none(),
        "the limit is written once"
    );
    let wal = files.read().unwrap();
    assert_eq!((wal.hard_state, &wal.learner_limits[..]), (hard_state(1, 2), &[limit(2, 3)][..]));

    let mut writer = Writer::resume(&wal, LARGE_SEGMENT_BYTES);
    writer.set_learner_limit(limit(2, 0));
    assert!(!writer.has_unsaved_learner_limit(), "entry 2 was decided before the restart");
    writer.set_learner_limit(limit(3, 0));
    writer.save(&[entry(3, 1, 40)], Some(&hard_state(1, 3)));
    files.write(&mut writer);
    let wal = files.read().unwrap();
    assert_eq!(
        (wal.hard_state, &wal.learner_limits[..]),
        (hard_state(1, 3), &[limit(2, 3), limit(3, 0)][..])
    );
}
