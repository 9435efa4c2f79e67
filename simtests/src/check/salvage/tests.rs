//! Salvage against the oracle, on generated WALs. `WAL_DAMAGES=10000` sets the number of cases, `WAL_DAMAGES=7..8` their
//! seeds.
use super::{damage::damage, history::generate, oracle::Written};
use bytes::Bytes;
use detcd_core::{
    KeyRange, Rng, SeededBugs,
    checkpoint::{SalvageOptions, salvage},
    wal::{CheckpointPosition, SalvageAnalysis, SalvageBase, salvage_analysis},
};
use detcd_proto::{Message as _, etcdserverpb::InternalRaftRequest};
use std::collections::BTreeMap;

/// Removes stamps and padding, as if etcd had written the WAL.
fn unstamp(written: &mut Written) {
    for frame in &written.frames {
        let bytes = &mut written.segments[frame.segment].1;
        bytes[frame.bytes.start + 7] &= 0x87;
        bytes[frame.bytes.end..frame.bytes.end.next_multiple_of(8)].fill(0);
    }
}

fn case(seed: u64, bugs: SeededBugs) -> Result<SalvageAnalysis, String> {
    let rng = &mut Rng::from_seed(seed);
    let members: Vec<u64> = (0..1 + 2 * rng.below(3).min(1)).map(|_| rng.u64()).collect();
    let segment_bytes = if rng.below(2) == 0 { u64::MAX } else { 3000 + rng.below(12_000) };
    let steps = 10 + rng.below(120);
    let mut written = Written::read(generate(rng, 9, &members, steps, segment_bytes)).expect("a regular WAL");
    if rng.below(3) == 0 {
        unstamp(&mut written);
    }
    let marks: Vec<CheckpointPosition> =
        written.marks().map(|mark| CheckpointPosition { index: mark.index, term: mark.term }).collect();
    let start = marks[rng.below(2 * marks.len() as u64).min(marks.len() as u64 - 1) as usize];
    let members = if start.index > 0 { members } else { Vec::new() };
    let base = SalvageBase { start, voters: members.clone(), members, snapshot_name_index: 0 };

    let (damaged, story) = damage(rng, &written, start.index > 0);
    let segments: Vec<_> = damaged.iter().map(|(name, bytes)| (*name, Bytes::from(bytes.clone()))).collect();
    let found = salvage_analysis(&segments, &base, false, bugs);
    let shown = SalvageAnalysis { kept_entries: Vec::new(), ..found.clone() };
    written
        .judge(&damaged, start, &found)
        .map_err(|why| format!("seed {seed}: {story}: {why}; {shown:?}"))?;

    let options = SalvageOptions { bugs, ..SalvageOptions::default() };
    if let Some(saved) = (start.index == 0).then(|| salvage(None, &segments, options).unwrap()).flatten() {
        let requests = found
            .kept_entries
            .iter()
            .filter(|entry| entry.r#type == 0)
            .filter_map(|entry| entry.data.clone());
        let puts = requests.filter_map(|data| InternalRaftRequest::decode(data).unwrap().put);
        let expected: BTreeMap<_, _> = puts.map(|put| (put.key.to_vec(), put.value.to_vec())).collect();
        let all = KeyRange::all();
        let pairs =
            saved.view.keyspace.range(&all, 0).map(|pair| (pair.key().to_vec(), pair.value().to_vec()));
        assert!(pairs.eq(expected), "seed {seed}: the snapshot holds exactly the kept entries");
    }
    Ok(found)
}

#[test]
fn the_account_of_a_damaged_wal_is_true() {
    let cases = std::env::var("WAL_DAMAGES").unwrap_or("1000".to_owned());
    let (first, end) = cases.split_once("..").unwrap_or(("0", &cases));
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    let (accounts, wrong): (Vec<_>, Vec<_>) =
        seeds.map(|seed| case(seed, SeededBugs::NONE)).partition(Result::is_ok);
    let wrong: Vec<String> = wrong.into_iter().filter_map(Result::err).collect();
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong[..wrong.len().min(8)].join("\n\n"));
    let accounts: Vec<SalvageAnalysis> = accounts.into_iter().flatten().collect();
    let count = |has: fn(&SalvageAnalysis) -> bool| accounts.iter().filter(|account| has(account)).count();
    let counts = [
        count(|account| !account.has_loss()),
        count(|account| !account.lost_ranges.is_empty()),
        count(|account| !account.superseded.is_empty()),
        count(|account| !account.unused_runs.is_empty()),
    ];
    println!("of {}: without loss, with lost, superseded and stray entries: {counts:?}", accounts.len());
    assert!(accounts.len() < 100 || counts.iter().all(|count| count * 10 > accounts.len()), "{counts:?}");
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn the_oracle_finds_the_seeded_bugs() {
    for bug in detcd_core::SeededBug::ALL.into_iter().filter(|bug| bug.name().starts_with("salvage_")) {
        assert!((0..1000).any(|seed| case(seed, SeededBugs::only(bug)).is_err()), "{bug:?}");
    }
}
