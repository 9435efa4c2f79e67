//! Damage to fsynced log entries is found at boot, whichever bit it hits. Checkers rely on that, so the format must
//! provide it.
use detcd_core::wal::{Reader, SegmentName, Writer};
use detcd_proto::{etcdserverpb::Metadata, raftpb};
use detcd_simtests::{
    plan::{Plan, faults::Fault},
    run::{self, Options, Verdict},
};
use detcd_testkit::wal::entry_data;

fn segment() -> Vec<u8> {
    let mut writer = Writer::create(&Metadata { node_id: 1, cluster_id: 2 }, u64::MAX);
    for index in 1..=6 {
        let data = Some(vec![b'v'; 5 * index as usize].into());
        let entry = raftpb::Entry { index, term: 1, data, ..raftpb::Entry::default() };
        writer.save(&[entry], Some(&raftpb::HardState { term: 1, vote: 1, commit: index }));
    }
    writer.take_write().unwrap().1.to_vec()
}

fn read(bytes: &[u8]) -> Result<usize, String> {
    let mut reader = Reader::new(detcd_core::SeededBugs::NONE);
    reader.read_segment(SegmentName::default(), bytes, true).map_err(|damage| damage.to_string())?;
    Ok(reader.finish().map_err(|damage| damage.to_string())?.entries.len())
}

#[test]
fn every_bit_of_every_entry_is_protected() {
    let whole = segment();
    assert_eq!(read(&whole), Ok(6));
    let (entries, end) = entry_data(&whole);
    assert_eq!(entries.len(), 6);
    assert!(entries.iter().all(|data| data.end <= end), "a state is last");
    let mut flipped = 0;
    for at in entries.into_iter().flatten() {
        for bit in 0..8 {
            let mut rotten = whole.clone();
            rotten[at] ^= 1 << bit;
            let found = read(&rotten).expect_err("a bit is wrong");
            assert!(found.starts_with("wal: crc mismatch"), "byte {at}, bit {bit}: {found}");
            flipped += 1;
        }
    }
    assert!(flipped > 1000);
}

/// Plans with damaged disks, for clusters of this size.
fn damaged_plans(members: usize) -> impl Iterator<Item = Plan> {
    (0..)
        .map(|seed| run::plan(seed, Options::default()))
        .filter(move |plan| plan.settings.members == members && !plan.permanent.damaged.is_empty())
}

#[test]
fn a_cluster_survives_a_minority_with_damaged_logs() {
    for plan in damaged_plans(3).take(3).chain(damaged_plans(5).take(3)) {
        let seed = plan.seed;
        let outcome = run::run_plan(plan, Options::default());
        assert_eq!(outcome.verdict, Verdict::Clean, "seed {seed:#x}");
    }
}

#[test]
fn a_plan_with_unplanned_damage_is_rejected() {
    let mut plan = damaged_plans(3).next().unwrap();
    assert_eq!(plan.check(), Ok(()));
    let faults: Vec<Fault> = std::mem::take(&mut plan.faults);
    plan.permanent.leaving = (0..3).filter(|slot| !plan.permanent.damaged.contains(slot)).take(1).collect();
    assert!(plan.check().is_err_and(|text| text.contains("2 of 3 members")));
    plan.permanent.leaving.clear();
    plan.permanent.damaged.clear();
    assert_eq!(plan.check(), Ok(()));
    plan.faults = faults;
    assert!(plan.check().is_err_and(|text| text.contains("allows no damage")));
}
