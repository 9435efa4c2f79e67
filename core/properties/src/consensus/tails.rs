//! The remains of a write after a missing sector pass for torn, unless they bear one of the signs of a later write that
//! docs/reference/formats/wal.md lists.
use detcd_core::{
    SeededBugs, crc32c,
    wal::{Reader, Writer},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::Metadata,
    raftpb::{Entry, HardState},
    walpb::Record,
};
use detcd_runtime_sim::{Rng, disk::SECTOR};
use detcd_testkit::property::{Checked, same};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sign {
    Stamp,
    AfterLastFrame,
    AfterState,
    WriteStart,
    SkippedIndex,
    BrokenChain,
    Garbage,
}

pub fn check(rng: &mut Rng, bugs: SeededBugs) -> Checked {
    use Sign::*;
    let mut writer = Writer::create(&Metadata { node_id: 1, cluster_id: 1 }, u64::MAX);
    let entry = |index| Entry { index, term: 2, data: Some("v".into()), ..Entry::default() };
    writer.save(&[entry(1)], None);
    let (name, intact) = writer.take_write().ok_or("saved records are not written")?;
    let signs = [Stamp, AfterLastFrame, AfterState, WriteStart, SkippedIndex, BrokenChain, Garbage];
    let sign = rng.permille(800).then(|| *rng.pick(&signs));
    let is_stamped =
        matches!(sign, Some(AfterLastFrame | WriteStart)) || sign != Some(SkippedIndex) && rng.coin();

    let state = (3, HardState { term: 2, vote: 1, commit: 1 }.encode_to_vec());
    let entry = |index| (2, entry(index).encode_to_vec());
    // etcd does not fsync a hard state that only raises the commit index.
    let mut records = vec![state.clone(); if is_stamped { 0 } else { 1 + rng.index(2) }];
    let first = 2 + u64::from(sign == Some(SkippedIndex));
    records.extend((first..first + rng.between(1, 3)).map(entry).chain([state.clone()]));
    if sign == Some(AfterState) {
        records.drain(..if is_stamped { rng.index(records.len()) } else { 0 });
        records.push(if rng.coin() { state } else { entry(first) });
    }
    let (mut bytes, mut crc, count) = (intact.to_vec(), 0, records.len());
    bytes.resize(SECTOR, 0);
    let marked = 1 + rng.index(count - 1);
    for (at, (r#type, data)) in records.into_iter().enumerate() {
        let (has, offset) = (|it| sign == Some(it) && at == marked, bytes.len());
        crc = crc32c::chain(crc ^ u32::from(has(BrokenChain)), &data);
        let record = Record { r#type, crc, data: Some(data.into()) }.encode_to_vec();
        let padding = record.len().wrapping_neg() % 8;
        if has(WriteStart) && padding == 0 {
            return Ok(());
        }
        let sequence = (2 * u64::from(is_stamped) + if has(Stamp) { rng.between(1, 7) } else { 0 }) % 8;
        let is_last = is_stamped && at + 1 == if sign == Some(AfterLastFrame) { marked } else { count };
        let flags = u64::from(padding > 0) << 7 | sequence << 4 | u64::from(is_last) << 3 | padding as u64;
        let start =
            if has(WriteStart) { *rng.pick(&[0, intact.len() - 8, intact.len() + 8]) } else { intact.len() };
        let distance = if is_stamped { 1 + (offset - start) as u64 / 8 } else { 0 };
        bytes.extend((flags << 56 | record.len() as u64).to_le_bytes());
        bytes.extend(record.iter().chain(&distance.to_le_bytes()[..padding]));
        if has(Garbage) {
            bytes[offset + 8 * rng.index(2)..][..8].fill(*rng.pick(&[0, 0xff]));
        }
    }
    let is_torn = Reader::new(bugs).read_segment(name, &bytes, true).is_ok();
    same(
        format_args!("a tail with {sign:?} (stamped: {is_stamped}) passes for torn"),
        is_torn,
        sign.is_none(),
    )
}
