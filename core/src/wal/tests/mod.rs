use super::{
    damage::Why,
    frame::{self, Frame, Kind},
    *,
};
use crate::SeededBugs;
use alloc::{format, string::ToString, vec, vec::Vec};
use bytes::Bytes;
use detcd_proto::{Message as _, etcdserverpb::Metadata, raftpb, walpb};
use proptest::prelude::*;

mod damaged;
mod torn;

const META: Metadata = Metadata { node_id: 7, cluster_id: 9 };
const BIG: u64 = 64_000_000;

fn entry(index: u64, term: u64, size: usize) -> raftpb::Entry {
    let data = (size > 0).then(|| vec![index as u8 | 1; size].into());
    raftpb::Entry { index, term, data, ..Default::default() }
}

fn state(term: u64, commit: u64) -> raftpb::HardState {
    raftpb::HardState { term, vote: 1, commit }
}

/// In-memory segment files, as the driver's WAL writer would leave them on disk.
#[derive(Clone, Default)]
struct Files(Vec<(SegmentName, Vec<u8>)>);

impl Files {
    fn write(&mut self, writer: &mut Writer) {
        let Some((name, bytes)) = writer.take() else { return };
        match self.0.last_mut() {
            Some((open, content)) if *open == name => content.extend_from_slice(&bytes),
            _ => self.0.push((name, bytes.to_vec())),
        }
    }

    fn read(&self) -> Result<Replayed, Damage> {
        let mut reader = Reader::new(SeededBugs::NONE);
        for (at, (name, content)) in self.0.iter().enumerate() {
            reader.segment(*name, content, at + 1 == self.0.len())?;
        }
        reader.finish()
    }
}

/// Twenty entries of 40 bytes, one write each, in one segment.
fn twenty() -> Files {
    let mut files = Files::default();
    let mut writer = Writer::create(&META, BIG);
    for index in 1..=20 {
        writer.save(&[entry(index, 1, 40)], Some(&state(1, index - 1)));
        files.write(&mut writer);
    }
    files
}

#[test]
fn the_head_of_a_segment_names_the_owner() {
    let bytes = &twenty().0[0].1;
    assert_eq!(owner(bytes), Some(META));
    assert_eq!(owner(&bytes[..100]), Some(META));
    assert_eq!(owner(&bytes[..20]), None);
    assert_eq!(owner(&[0; 4096]), None);
}

#[test]
fn names_are_etcds() {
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
        assert_eq!(frame::usual_entry(&bytes), Some(entry));
        assert_eq!(frame::usual_entry(&bytes.slice(..bytes.len() - 1)), None, "it is cut off");
    }
    let vote = raftpb::HardState { term: 3, vote: u64::MAX, commit: 0 };
    let mut state = vote.encode_to_vec();
    assert_eq!(frame::usual_state(&state), Some(vote));
    state.extend_from_slice(&[0x20, 1]);
    assert_eq!(frame::usual_state(&state), None, "something follows");
    for unusual in [&[0x10, 1, 0x08, 0, 0x18, 1][..], &[0x08, 0, 0x10, 1, 0x18, 1, 0x28, 1], &[0x08, 0]] {
        assert_eq!(frame::usual_entry(&Bytes::from_static(unusual)), None);
    }
}

#[test]
fn logs_of_real_members_are_read_and_written_again_byte_for_byte() {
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
        reader.segment(SegmentName::default(), content, true).unwrap();
        let log = reader.finish().unwrap();
        assert_eq!((log.metadata.node_id, log.metadata.cluster_id), (number(1), number(2)), "{version}");
        // The expected index was queried before the member wrote its last entries, which include users and roles.
        assert!(log.entries.last().unwrap().index >= number(3), "{version}");
        assert_eq!(log.hard_state.term, number(4), "{version}");
        assert!(log.hard_state.commit <= log.entries.last().unwrap().index, "{version}");
        assert!(!log.tail.torn);

        let mut again = Vec::new();
        let mut at = 0;
        while let Frame::Record { record, next, .. } = frame::decode(content, at) {
            let kind = Kind::of(record.r#type).unwrap();
            frame::encode(kind, record.crc, record.data.as_deref(), 0, &mut again);
            at = next;
        }
        assert!(again == content[..at], "{version}: our frames differ from etcd's");
        assert_eq!(at as u64, log.tail.good_bytes);
    }
}

#[test]
fn a_log_continues_after_its_last_record() {
    let mut files = twenty();
    let log = files.read().unwrap();
    assert_eq!((log.metadata, log.entries.len()), (META, 20));
    assert_eq!(log.hard_state, state(1, 19));
    let mut writer = Writer::resume(&log, BIG);
    writer.save(&[entry(21, 2, 0)], Some(&state(2, 20)));
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!(log.entries.last(), Some(&entry(21, 2, 0)));
    assert_eq!(log.hard_state, state(2, 20));
}

#[test]
fn a_later_entry_replaces_the_conflicting_tail() {
    let mut files = twenty();
    let mut writer = Writer::resume(&files.read().unwrap(), BIG);
    writer.save(&[entry(15, 3, 8)], None);
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!(log.entries.len(), 15);
    assert_eq!(log.entries[14], entry(15, 3, 8));
}

#[test]
fn a_gap_is_damage() {
    let mut files = twenty();
    let mut writer = Writer::resume(&files.read().unwrap(), BIG);
    writer.save(&[entry(22, 3, 8)], None);
    files.write(&mut writer);
    assert_eq!(files.read().unwrap_err().why, Why::Gap { have: 20, found: 22 });
}

#[test]
fn segments_are_consecutive_and_share_one_checksum_chain() {
    let mut files = Files::default();
    let mut writer = Writer::create(&META, 300);
    for index in 1..=20 {
        writer.save(&[entry(index, 1, 40)], Some(&state(1, index - 1)));
        files.write(&mut writer);
        let log = files.read().unwrap();
        assert_eq!(log.entries.len() as u64, index);
        if index % 3 == 0 {
            writer = Writer::resume(&log, 300);
        }
    }
    assert!(files.0.len() > 4);
    for (seq, (name, _)) in files.0.iter().enumerate() {
        assert_eq!(name.seq, seq as u64);
    }
    let (first_index, third) = (files.0[2].0.first_index, files.0.remove(2));
    assert!(first_index > 1);
    assert_eq!(files.read().unwrap_err().why, Why::SegmentMissing { expected_seq: 2 });
    files.0.insert(2, third);
    // A changed byte breaks the CRC chain.
    let second = &mut files.0[1].1;
    let data = second.windows(8).position(|eight| eight.iter().all(|byte| *byte == eight[0] && *byte != 0));
    second[data.unwrap()] ^= 1;
    assert_eq!(files.read().unwrap_err().why, Why::Crc);
}

#[test]
fn a_log_cut_anywhere_keeps_every_whole_record() {
    let files = twenty();
    let content = &files.0[0].1;
    let mut ends = Vec::new();
    let mut at = 0;
    while let Frame::Record { next, .. } = frame::decode(content, at) {
        ends.push(next);
        at = next;
    }
    for cut in ends[2]..content.len() {
        let mut reader = Reader::new(SeededBugs::NONE);
        reader.segment(SegmentName::default(), &content[..cut], true).unwrap();
        let log = reader.finish().unwrap();
        let whole = *ends.iter().filter(|end| **end <= cut).max().unwrap();
        assert_eq!(log.tail.good_bytes, whole as u64, "cut at {cut}");
        assert_eq!(log.tail.torn, whole != cut, "cut at {cut}");
        // A partial record in any segment but the last is damage, not a torn tail.
        if whole != cut {
            assert!(
                Reader::new(SeededBugs::NONE)
                    .segment(SegmentName::default(), &content[..cut], false)
                    .is_err()
            );
        }
    }
}

#[test]
fn a_sector_of_zeros_is_a_tear_and_a_flipped_bit_is_damage() {
    let mut files = Files::default();
    let mut writer = Writer::create(&META, BIG);
    writer.save(&[entry(1, 1, 40)], None);
    files.write(&mut writer);
    let good = files.0[0].1.len();
    writer.save(&[entry(2, 1, 3000)], None);
    files.write(&mut writer);

    files.0[0].1[1024..1536].fill(0);
    let log = files.read().unwrap();
    assert_eq!((log.entries.len(), log.tail.good_bytes, log.tail.torn), (1, good as u64, true));

    files.0[0].1[1024..1536].fill(5);
    let damage = files.read().unwrap_err();
    assert_eq!((damage.offset, &damage.why), (good as u64, &Why::Crc));
    assert_eq!(
        format!("{damage}"),
        format!("wal: crc mismatch (segment 0000000000000000-0000000000000000.wal, byte {good})")
    );
}

/// If a record's trailing zeros start a sector, the next record proves that the sector was written.
#[test]
fn a_flipped_bit_is_damage_where_a_records_end_begins_a_sector() {
    let mut crossed = 0;
    for ones in 300..500 {
        let mut files = Files::default();
        let mut writer = Writer::create(&META, BIG);
        let data = [vec![7; ones], vec![0; 24]].concat();
        writer.save(&[raftpb::Entry { data: Some(data.into()), ..entry(1, 1, 0) }], None);
        files.write(&mut writer);
        let end = files.0[0].1.len();
        writer.save(&[entry(2, 1, 40)], None);
        files.write(&mut writer);
        crossed += u32::from((1..24).contains(&(end % 512)));
        let flipped = files.0[0].1.iter().rposition(|byte| *byte == 7).unwrap();
        files.0[0].1[flipped] ^= 1;
        assert_eq!(files.read().unwrap_err().why, Why::Crc, "{ones} ones");
    }
    assert!(crossed > 10);
}

#[test]
fn a_log_has_one_owner() {
    let mut files = twenty();
    let mut reader = Reader::new(SeededBugs::NONE);
    let (name, content) = files.0.remove(0);
    reader.segment(name, &content, false).unwrap();
    let mut other = Files::default();
    other.write(&mut Writer::create(&Metadata { node_id: 8, cluster_id: 9 }, BIG));
    let next = SegmentName { seq: 1, first_index: 21 };
    // The other WAL's CRC chain starts at zero, which a reader in the middle of a chain rejects.
    assert_eq!(reader.segment(next, &other.0[0].1, true).unwrap_err().why, Why::Crc);
    assert_eq!(Reader::new(SeededBugs::NONE).finish().unwrap_err().why, Why::MetadataMissing);
}

proptest! {
    /// Arbitrary bytes cause no panic, and no allocation based on a bogus length.
    #[test]
    fn any_bytes_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
        let mut reader = Reader::new(SeededBugs::NONE);
        if reader.segment(SegmentName::default(), &bytes, true).is_ok() {
            prop_assert!(reader.finish().is_err() || !bytes.is_empty());
        }
    }
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn a_damaged_record_is_accepted() {
    let (name, mut content) = twenty().0.remove(0);
    // Each entry's payload repeats one byte, so this offset is inside the tenth entry.
    let at = content.windows(30).position(|run| run == [11; 30]).unwrap() + 8;
    content[at] ^= 4;
    let read = |bugs| {
        let mut reader = Reader::new(bugs);
        reader.segment(name, &content, true)?;
        reader.finish()
    };
    assert_eq!(read(SeededBugs::NONE).unwrap_err().why, Why::Crc);
    let log = read(SeededBugs::only(crate::SeededBug::CrcNotChained)).unwrap();
    assert_eq!(log.entries.len(), 20);
    assert_ne!(log.entries, twenty().read().unwrap().entries);
}

/// A WAL with forty entries, a few per segment. Checkpoint marks for indexes 9 and 24 follow entries 15 and 30.
fn marked() -> Files {
    let mut files = Files::default();
    let mut writer = Writer::create(&META, 300);
    for index in 1..=40 {
        writer.save(&[entry(index, 1 + index / 20, 24)], Some(&state(1 + index / 20, index - 1)));
        if let 15 | 30 = index {
            writer.mark(&mark(index - 6));
        }
        files.write(&mut writer);
    }
    files
}

fn mark(index: u64) -> walpb::Snapshot {
    walpb::Snapshot { index, term: 1 + index / 20, ..Default::default() }
}

fn start(index: u64, term: u64) -> Start {
    Start { index, term }
}

#[test]
fn a_member_can_start_at_the_marks_of_checkpoints() {
    let log = marked().read().unwrap();
    let starts: Vec<_> = log.starts().collect();
    assert_eq!(starts, [start(0, 0), start(9, 1), start(24, 2)]);
    for start in starts {
        assert_eq!(log.check(start), Ok(()));
    }
    let why = |place| log.check(place).unwrap_err().why;
    assert_eq!(why(start(10, 1)), Why::SnapshotMissing);
    assert_eq!(why(start(9, 2)), Why::SnapshotMismatch);
    assert!(log.check(start(10, 1)).unwrap_err().to_string().starts_with("wal: snapshot not found ("));
    assert!(log.check(start(9, 2)).unwrap_err().to_string().starts_with("wal: snapshot mismatch ("));
}

#[test]
fn a_mark_above_the_commit_index_is_no_start() {
    let mut files = twenty();
    let mut writer = Writer::resume(&files.read().unwrap(), BIG);
    writer.mark(&mark(20));
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!((log.hard_state.commit, log.starts().count()), (19, 1));
}

#[test]
fn a_log_begins_at_its_first_segment_that_is_left() {
    let whole = marked();
    let names: Vec<SegmentName> = whole.0.iter().map(|(name, _)| *name).collect();
    assert!(names.len() > 4, "{names:?}");
    for index in 1..=40 {
        let obsolete = obsolete_segments(&names, index).len();
        let log = Files(whole.0[obsolete..].to_vec()).read().unwrap();
        assert!(log.entries[0].index <= index, "the entry itself is kept");
        assert_eq!(log.last_index(), 40);
        if let 9 | 24 = index {
            assert!(obsolete > 0);
            assert_eq!(log.check(start(index, 1 + index / 20)), Ok(()));
            assert_eq!(log.starts().next(), Some(start(index, 1 + index / 20)));
        }
    }
    let log = Files(whole.0[obsolete_segments(&names, 24).len()..].to_vec()).read().unwrap();
    let first = log.entries[0].index;
    assert!(first > 10);
    assert_eq!(log.check(start(9, 1)).unwrap_err().why, Why::SnapshotMissing);
    assert_eq!(log.check(start(0, 0)).unwrap_err().why, Why::SnapshotMissing);
    assert_eq!(obsolete_segments(&[], 5), []);
}

#[test]
fn entries_after_a_checkpoint_must_be_there() {
    let whole = marked();
    // The checkpoint mark for index 9 was written after entry 15.
    let at = whole.0.iter().rposition(|(name, _)| name.first_index <= 15).unwrap();
    let log = Files(whole.0[at..].to_vec()).read().unwrap();
    let first = log.entries[0].index;
    assert!(first > 10, "{first}");
    let damage = log.check(start(9, 1)).unwrap_err();
    assert_eq!(damage.why, Why::Gap { have: 9, found: first });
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
fn entries_may_continue_after_a_mark() {
    let mut files = twenty();
    let mut writer = Writer::resume(&files.read().unwrap(), BIG);
    writer.save(&[], Some(&state(3, 100)));
    writer.mark(&walpb::Snapshot { index: 100, term: 3, ..Default::default() });
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!((log.last_index(), log.check(start(100, 3))), (19, Ok(())), "20 may not be committed");
    writer.save(&[entry(101, 3, 8), entry(102, 3, 8)], None);
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!((log.entries.len(), log.gap), (2, Some(Gap { have: 19, found: 101 })));
    assert_eq!(log.check(start(100, 3)), Ok(()));
    assert_eq!(log.check(start(0, 0)).unwrap_err().why, Why::Gap { have: 19, found: 101 });
    let mut again = Writer::resume(&log, 1);
    again.save(&[entry(103, 3, 8)], None);
    files.write(&mut again);
    again.save(&[entry(104, 3, 8)], None);
    files.write(&mut again);
    assert_eq!(files.0.last().unwrap().0.first_index, 104);
}

/// The disk has lost acknowledged entries, and the leader resends them in two messages. A restart between the two
/// messages truncates the log to the last entry known to be committed.
#[test]
fn a_lost_tail_that_was_sent_again_is_no_gap() {
    for (segment_bytes, restarts) in [(BIG, false), (1, false), (BIG, true)] {
        let mut files = twenty();
        let mut writer = Writer::resume(&files.read().unwrap(), segment_bytes);
        writer.save(&[entry(21, 1, 8)], Some(&state(1, 23)));
        files.write(&mut writer);
        let log = files.read().unwrap();
        assert_eq!((log.last_index(), log.hard_state.commit), (19, 23));
        let mut next = 22;
        if restarts {
            writer = Writer::resume(&log, segment_bytes);
            next = 20;
        }
        for index in next..=23 {
            writer.save(&[entry(index, 1, 8)], None);
            files.write(&mut writer);
        }
        let log = files.read().unwrap();
        assert_eq!((log.last_index(), log.entries.len(), log.gap), (23, 23, None));
    }
}

/// A snapshot at index 15 replaces a log of twenty entries. Entries 15 to 20 were never committed.
#[test]
fn an_installed_snapshot_drops_conflicting_entries() {
    let (mut files, mut writer) = (Files::default(), Writer::create(&META, BIG));
    for index in 1..=20 {
        writer.save(&[entry(index, 1, 40)], Some(&state(1, index.min(10) - 1)));
    }
    files.write(&mut writer);
    let torn = files.0[0].1.len();
    let restored = walpb::Snapshot { index: 15, term: 3, ..Default::default() };
    writer.restore(&restored);
    writer.save(&[], Some(&state(3, 15)));
    files.write(&mut writer);
    let log = files.read().unwrap();
    let start = Start { index: 15, term: 3 };
    // Only entries up to 9 were known to be committed.
    assert_eq!((log.last_index(), log.starts().last(), log.check(start)), (9, Some(start), Ok(())));

    let mut more = Files(files.0.clone());
    writer.save(&[entry(16, 3, 40)], None);
    more.write(&mut writer);
    let log = more.read().unwrap();
    assert_eq!((log.entries[0].index, log.gap), (16, Some(Gap { have: 9, found: 16 })));
    assert_eq!((log.check(start), Writer::resume(&log, BIG).take()), (Ok(()), None));

    // The snapshot's mark is on disk, but the hard state that commits it is torn. The old log remains, without the
    // entries known to conflict.
    let mut half = Writer::create(&META, BIG);
    half.restore(&restored);
    let mark = half.take().unwrap().1.len() - Writer::create(&META, BIG).take().unwrap().1.len();
    files.0[0].1.truncate(torn + mark);
    let log = files.read().unwrap();
    assert_eq!((log.last_index(), log.starts().last()), (14, Some(Start::default())));
}

/// The entry at the checkpoint's index is in a segment that was removed.
#[test]
fn an_entry_after_a_checkpoint_with_an_older_term_conflicts() {
    for (term, kept) in [(1, 0), (3, 2)] {
        let mut writer = Writer::create(&META, BIG);
        let mut files = Files::default();
        writer.save(&[entry(16, term, 4), entry(17, term, 4)], None);
        writer.mark(&walpb::Snapshot { index: 15, term: 3, ..Default::default() });
        files.write(&mut writer);
        assert_eq!(files.read().unwrap().entries.len(), kept);
    }
}

#[test]
fn a_tail_that_conflicts_from_a_removed_segment_on_is_no_loss() {
    let forgotten = |index, term| {
        let mut files = Files::default();
        let mut writer = Writer::create(&META, BIG);
        writer.restore(&mark(5));
        writer.save(&[entry(11, 3, 1), entry(12, 3, 1)], Some(&state(3, 5)));
        writer.save(&[entry(index, term, 1)], Some(&state(4, 5)));
        files.write(&mut writer);
        files.read().unwrap().forgotten
    };
    assert_eq!([forgotten(9, 4), forgotten(9, 2), forgotten(6, 4)], [0; 3]);
    assert_eq!(forgotten(6, 2), 12, "the member may have begun again behind the snapshot");
}

#[test]
fn an_entry_below_the_first_one_shows_a_loss() {
    let mut files = Files::default();
    let mut writer = Writer::create(&META, BIG);
    writer.restore(&mark(10));
    writer.save(&[entry(11, 1, 1), entry(12, 1, 1)], Some(&state(1, 10)));
    files.write(&mut writer);
    assert_eq!(files.read().unwrap().forgotten, 0);
    writer.save(&[entry(1, 1, 1), entry(2, 1, 1)], None);
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!((log.last_index(), log.forgotten), (2, 12));
    assert_eq!(log.check(Start::default()), Ok(()), "the log has its first entry");
}

/// A member whose checkpoints are all damaged gets a snapshot from the leader. Its old entries stay in the WAL, and its
/// next restart replays the entries after that snapshot.
#[test]
fn segments_with_entries_that_a_start_needs_are_not_obsolete() {
    let mut files = twenty();
    let mut log = files.read().unwrap();
    log.forget_entries();
    // Every write fills a segment.
    let mut writer = Writer::resume(&log, 1);
    for state in [state(2, 19), state(3, 19)] {
        writer.save(&[], Some(&state));
        files.write(&mut writer);
    }
    writer.restore(&walpb::Snapshot { index: 15, term: 1, ..Default::default() });
    files.write(&mut writer);
    writer.save(&[], Some(&state(4, 19)));
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!((log.last_index(), log.check(start(15, 1))), (20, Ok(())));
    let names: Vec<SegmentName> = files.0.iter().map(|(name, _)| *name).collect();
    assert!(names.len() > 3);
    assert_eq!(obsolete_segments(&names, 17), []);
}

/// A leader never sends an entry that the member has, so a repeated entry proves data loss. A different term at the
/// same index is an ordinary conflict.
#[test]
fn an_entry_written_again_shows_a_loss() {
    let read = |term| {
        let mut files = Files::default();
        let mut writer = Writer::create(&META, BIG);
        writer.save(&(1..=9).map(|index| entry(index, 1, 1)).collect::<Vec<_>>(), Some(&state(1, 5)));
        writer.restore(&mark(5));
        writer.save(&[entry(6, term, 1)], Some(&state(term, 5)));
        files.write(&mut writer);
        let log = files.read().unwrap();
        (log.last_index(), log.forgotten)
    };
    assert_eq!(read(1), (6, 9));
    assert_eq!(read(2), (6, 0));
}

#[test]
fn the_log_keeps_the_limit_under_which_learners_were_added() {
    let mut files = Files::default();
    let mut writer = Writer::create(&META, BIG);
    let limit = |upto, max| LearnerLimit { upto, max };
    writer.save(&[entry(1, 1, 40), entry(2, 1, 40)], Some(&state(1, 2)));
    files.write(&mut writer);
    writer.set_learner_limit(limit(1, 3));
    writer.set_learner_limit(limit(2, 3));
    assert!(writer.has_unsaved_limit());
    files.write(&mut writer);
    assert!(!writer.has_unsaved_limit() && writer.take().is_none(), "the limit is written once");
    let log = files.read().unwrap();
    assert_eq!((log.hard_state, &log.learner_limits[..]), (state(1, 2), &[limit(2, 3)][..]));

    let mut writer = Writer::resume(&log, BIG);
    writer.set_learner_limit(limit(2, 0));
    assert!(!writer.has_unsaved_limit(), "entry 2 was decided before the restart");
    writer.set_learner_limit(limit(3, 0));
    writer.save(&[entry(3, 1, 40)], Some(&state(1, 3)));
    files.write(&mut writer);
    let log = files.read().unwrap();
    assert_eq!((log.hard_state, &log.learner_limits[..]), (state(1, 3), &[limit(2, 3), limit(3, 0)][..]));
}
