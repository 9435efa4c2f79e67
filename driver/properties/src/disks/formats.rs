//! The decoders of the data directory's small files and of WAL records, on intact and damaged input.
use super::{damage::Damage, data};
use bytes::Bytes;
use detcd_core::{
    checkpoint::{Checksums, snap},
    crc32c,
    wal::{CheckpointPosition, Reader, SegmentName},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::Metadata,
    raftpb::{Entry, HardState, Snapshot, SnapshotMetadata},
    walpb,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;

pub fn check(rng: &mut Rng) -> Result<(), String> {
    let (index, term) = (rng.between(3, 1 << 40), rng.between(2, 1 << 20));
    let snapshot = |index, term| Snapshot {
        data: None,
        metadata: SnapshotMetadata { index, term, ..Default::default() },
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let checksums = data::checksums(&index.to_le_bytes());
    let segment = SegmentName { seq: term, first_index: index };
    check_codec(
        "checksums",
        &checksums.encode(),
        rng,
        |bytes| Some(Checksums::decode(bytes)?.encode()),
        true,
    )?;
    check_codec(
        "a snap file",
        &snap::encode(&snapshot(index, term)),
        rng,
        |bytes| Some(snap::encode(&snap::decode(bytes).ok()?)),
        true,
    )?;
    check_codec(
        "a segment's name",
        segment.file_name().as_bytes(),
        rng,
        |bytes| Some(SegmentName::parse(&text(bytes))?.file_name().into()),
        false,
    )?;
    let recode = |bytes: &[u8]| {
        snap::parse_name(&text(bytes)).map(|(term, index)| snap::file_name(term, index).into())
    };
    check_codec("a snap file's name", snap::file_name(term, index).as_bytes(), rng, recode, false)?;
    for absurd in [snapshot(!index, term), snapshot(index, !term)] {
        ensure!(
            snap::decode(&snap::encode(&absurd)).is_err(),
            "a log position that can overflow is accepted"
        );
    }
    check_restored(rng)?;
    check_flip_beside_zeros(rng)?;
    check_records(index, term, rng)
}

fn owner(node_id: u64) -> (i64, Vec<u8>) {
    (1, Metadata { node_id, cluster_id: 1 }.encode_to_vec())
}

/// A vote in term 1 identifies a restored WAL, whichever entries the reader keeps.
fn check_restored(rng: &mut Rng) -> Result<(), String> {
    let (commit, vote) = (rng.between(1, 3), rng.below(2));
    let founder = |index| (2, Entry { r#type: 1, term: 1, index, data: Some("m".into()) }.encode_to_vec());
    let bytes =
        segment((1..=commit).map(founder).chain([(3, HardState { term: 1, vote, commit }.encode_to_vec())]));
    let mut reader = Reader::default().keep_entries_from(rng.below(5));
    let wal = reader.read_segment(SegmentName::default(), &bytes, true).and_then(|()| reader.finish());
    same("the WAL is restored", wal.map(|wal| wal.restored_snapshot.is_some()), Ok(vote != 0))
}

/// In a record above 4 KiB, a sector of zeros counts as missing, and rules out a single flipped bit.
fn check_flip_beside_zeros(rng: &mut Rng) -> Result<(), String> {
    let (size, fill) = (*rng.pick(&[1500, 4000, 4200]), rng.below(2) as u8);
    let entry = Entry { r#type: 0, term: 2, index: 1, data: Some(vec![fill; size].into()) };
    let (mut bytes, mut reader) = (segment([(2, entry.encode_to_vec())]).to_vec(), Reader::default());
    bytes[size - rng.index(400)] ^= 1 << rng.below(8);
    let damage = reader.read_segment(SegmentName::default(), &bytes, false).err();
    same(
        "one bit explains the damage",
        damage.map(|it| reader.is_single_bit_flip(&it, &bytes)),
        Some(size < 4096 || fill != 0),
    )
}

/// `recode` decodes and encodes again. Without a checksum, damage may yield the encoding of another value.
fn check_codec(
    what: &str,
    sound: &[u8],
    rng: &mut Rng,
    recode: impl Fn(&[u8]) -> Option<Vec<u8>>,
    has_checksum: bool,
) -> Result<(), String> {
    ensure!(recode(sound).as_deref() == Some(sound), "{what}: no round trip for {sound:02x?}");
    let at = rng.index(sound.len());
    let resized = [[&sound[..at], &sound[at + 1..]].concat(), [&sound[..=at], &sound[at..]].concat()];
    let damages = [Damage::Truncated, Damage::FlippedBit].repeat(8);
    for damaged in damages.into_iter().map(|it| it.apply(sound, &[], rng).unwrap_or_default()).chain(resized)
    {
        let is_right =
            |found: Vec<u8>| if has_checksum { found == sound } else { found.eq_ignore_ascii_case(&damaged) };
        ensure!(recode(&damaged).is_none_or(is_right), "{what}: {damaged:02x?} is accepted");
    }
    Ok(())
}

/// Records with valid checksums and invalid content are refused with etcd's messages.
fn check_records(index: u64, term: u64, rng: &mut Rng) -> Result<(), String> {
    let entry = |index, term| (2, Entry { index, term, ..Default::default() }.encode_to_vec());
    let state = (3, HardState { term, vote: 1, commit: index }.encode_to_vec());
    let mark = |index, term| (5, walpb::Snapshot { index, term, conf_state: None }.encode_to_vec());
    let (kind, mut cut) = rng.pick(&[owner(1), entry(index, term), state.clone(), mark(index, term)]).clone();
    cut.pop();
    let start = CheckpointPosition { index, term };
    let overflow = [&[0x08][..], &[0xff; 9], &[rng.between(2, 127) as u8, 0x10, 1, 0x18, 1]].concat();
    // A snapshot from the leader voids the uncommitted entry before it.
    let installed = index + rng.between(2, 9);
    let mut skipping = vec![mark(index - 1, term), entry(index, term), state.clone(), entry(index + 1, term)];
    let commit = (3, HardState { term, vote: 1, commit: installed }.encode_to_vec());
    skipping.extend([mark(installed, term), commit, entry(installed + 1, term)]);
    let gap = format!("entry {} follows entry {index} ", installed + 1);
    let cases = [
        (skipping, CheckpointPosition { index: index - 1, term }, Some(gap.as_str())),
        (vec![(3, overflow)], start, Some("undecodable record")),
        (vec![mark(index, term), entry(index + 1, term), state.clone()], start, None),
        (vec![(kind, cut)], start, Some("undecodable record")),
        (vec![(rng.between(6, 100) as i64, vec![1])], start, Some("unexpected block type")),
        (vec![owner(2)], start, Some("conflicting metadata")),
        (vec![entry(index, term)], start, None),
        (vec![entry(index + 2, term)], start, Some("snapshot not found")),
        (vec![mark(index, term + 1)], start, Some("snapshot mismatch")),
        (vec![mark(index, term), entry(index, term + 1)], start, Some("snapshot mismatch")),
        (vec![mark(index, term), entry(index + 2, term)], start, Some("out of range")),
        (vec![entry(index, term), entry(index + 2, term)], start, Some("out of range")),
        (vec![mark(0, 0), state], CheckpointPosition::default(), Some("out of range")),
    ];
    for (records, start, expected) in cases {
        let (bytes, mut reader) = (segment(records), Reader::default());
        let read = reader.read_segment_zero_copy(SegmentName::default(), &bytes, false);
        if read.is_ok() {
            let name = SegmentName { seq: term, first_index: index };
            let later = if rng.coin() {
                reader.read_segment(name, &bytes, true)
            } else {
                reader.read_segment_zero_copy(name, &bytes, true)
            };
            ensure!(
                later.is_err_and(|damage| damage.to_string().contains("is missing")),
                "a missing segment is not reported"
            );
        }
        let error = read
            .and_then(|()| reader.finish()?.check_continues_from(start))
            .err()
            .map(|damage| damage.to_string());
        let is_right =
            expected.map_or(error.is_none(), |expected| error.iter().any(|error| error.contains(expected)));
        ensure!(is_right, "a WAL yields the error {error:?}, and not {expected:?}");
    }
    Ok(())
}

/// Frames a header and records, given as type and data, as etcd does.
fn segment(records: impl IntoIterator<Item = (i64, Vec<u8>)>) -> Bytes {
    let (mut bytes, mut crc) = (Vec::new(), 0);
    for (r#type, data) in [(4, Vec::new()), owner(1)].into_iter().chain(records) {
        crc = crc32c::chain(crc, &data);
        let record =
            walpb::Record { r#type, crc, data: (!data.is_empty()).then(|| data.into()) }.encode_to_vec();
        let padding = (record.len().next_multiple_of(8) - record.len()) as u64;
        bytes.extend(
            (record.len() as u64 | if padding > 0 { (0x80 | padding) << 56 } else { 0 }).to_le_bytes(),
        );
        bytes.extend(record);
        bytes.resize(bytes.len().next_multiple_of(8), 0);
    }
    bytes.into()
}
