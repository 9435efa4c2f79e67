use super::*;
use alloc::{string::String, vec::Vec};

const MB: u64 = 1_000_000;

#[test]
fn the_manual_has_the_advised_sizes() {
    let mib =
        |cell: &str| cell.chars().filter(char::is_ascii_digit).collect::<String>().parse::<u64>().unwrap();
    let lines = include_str!("../../../docs/operating/memory.md").lines();
    let rows = lines.skip_while(|line| !line.starts_with("|---")).skip(1).take_while(|line| !line.is_empty());
    let rows: Vec<Vec<u64>> = rows.map(|row| row.trim_matches('|').split('|').map(mib).collect()).collect();
    assert_eq!(rows.len(), 4);
    for row in rows {
        let (quota, (stored, needed)) = (row[0] << 20, MemoryBudget::USUAL_KEY);
        assert_eq!(row[1] << 20, MemoryBudget::advised(quota));
        assert_eq!(row[2], DiskBudget::default().advised(quota).div_ceil(1 << 20));
        assert!(quota / (stored - 256 + 64) * needed < MemoryBudget::of_limit(row[1] << 20).state);
    }
}

#[test]
fn the_limit_that_a_refusal_names_has_room() {
    for need in (20..4_000).map(|mb| mb * MB + 7) {
        let budget = MemoryBudget::of_limit(MemoryBudget::limit_for(need));
        assert_eq!(Fill::of(need, budget.state), Fill::Roomy, "{need}");
    }
}

fn plan(capacity: u64, data: u64, usage: DiskUsage) -> DiskPlan {
    let free = capacity - usage.newest - usage.older - usage.wal - usage.unlinked;
    let demand = DiskDemand { data, spilled: usage.unlinked, may_checkpoint: true, ..DiskDemand::default() };
    DiskBudget::default().plan(&DiskUsage { free, capacity, ..usage }, &demand, false)
}

#[test]
fn a_disk_that_an_earlier_version_filled_gives_up_the_older_checkpoint() {
    let full = DiskUsage { newest: 110 * MB, older: 110 * MB, wal: 115 * MB, ..DiskUsage::default() };
    let first = plan(335 * MB, 3 * MB, full);
    assert!(first.drops_older && !first.wants_checkpoint && first.allowance == 0);
    let second = plan(335 * MB, 3 * MB, DiskUsage { older: 0, ..full });
    assert!(second.wants_checkpoint && second.fill == Fill::Roomy);
}

#[test]
fn stale_spill_files_make_a_checkpoint_due() {
    let with =
        |unlinked| plan(100_000 * MB, 5 * MB, DiskUsage { newest: 5 * MB, unlinked, ..DiskUsage::default() });
    assert!(!with(20 * MB).wants_checkpoint);
    assert!(with(40 * MB).wants_checkpoint);
}

#[test]
fn a_quiet_member_keeps_both_checkpoints() {
    let usage = DiskUsage { newest: 1_000 * MB, older: 1_000 * MB, wal: 400 * MB, ..DiskUsage::default() };
    let quiet = plan(8_000 * MB, 1_000 * MB, usage);
    assert!(!quiet.drops_older && !quiet.wants_checkpoint && !quiet.is_urgent);
}
