use super::*;
use alloc::{string::String, vec::Vec};

const MB: u64 = 1_000_000;

#[test]
fn the_manual_lists_the_recommended_sizes() {
    let mib =
        |cell: &str| cell.chars().filter(char::is_ascii_digit).collect::<String>().parse::<u64>().unwrap();
    let lines = include_str!("../../../docs/operating/memory.md").lines();
    let rows = lines.skip_while(|line| !line.starts_with("|---")).skip(1).take_while(|line| !line.is_empty());
    let rows: Vec<Vec<u64>> = rows.map(|row| row.trim_matches('|').split('|').map(mib).collect()).collect();
    assert_eq!(rows.len(), 4);
    for row in rows {
        let (quota, (stored, needed)) = (row[0] << 20, MemoryBudget::TYPICAL_KEY_BYTES);
        assert_eq!(row[1] << 20, MemoryBudget::recommended_limit(quota));
        assert_eq!(row[2], DiskBudget::default().recommended_capacity(quota).div_ceil(1 << 20));
        assert!(quota / (stored - 256 + 64) * needed < MemoryBudget::from_limit(row[1] << 20).state);
    }
}

#[test]
fn the_suggested_memory_limit_fits_the_state() {
    for need in (20..4_000).map(|mb| mb * MB + 7) {
        let budget = MemoryBudget::from_limit(MemoryBudget::required_limit(need));
        assert_eq!(FillLevel::from_usage(need, budget.state), FillLevel::HasRoom, "{need}");
    }
}

fn plan(free: u64, data: u64, wal_older: u64) -> DiskPlan {
    let usage = DiskUsage {
        free,
        capacity: free + data + wal_older,
        backend: data,
        wal: wal_older,
        wal_older,
        ..DiskUsage::default()
    };
    DiskBudget::default().plan(
        &usage,
        &DiskDemand { data, ..DiskDemand::default() },
        &BackendLoad::default(),
        false,
    )
}

#[test]
fn a_nearly_full_disk_takes_writes_whatever_the_size_of_the_data() {
    for data in [100 * MB, 30_000 * MB] {
        let plan = plan(30 * MB, data, 0);
        assert!(plan.fill < FillLevel::Full && plan.growth_allowance > 20 * MB, "{plan:?}");
    }
}

#[test]
fn the_wal_for_a_peer_may_take_half_of_the_room_and_three_times_the_data() {
    let spares = |free_gb: u64, wal_gb: u64| {
        plan(free_gb * 1000 * MB, 2000 * MB, wal_gb * 1000 * MB).spares_wal_for_peers
    };
    assert!(spares(2, 1) && !spares(2, 2) && spares(100, 6) && !spares(100, 7));
}
