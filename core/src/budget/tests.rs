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

fn plan(capacity: u64, data: u64, usage: DiskUsage) -> DiskPlan {
    let free =
        capacity - usage.newest_checkpoint - usage.older_checkpoints - usage.wal - usage.unlinked_bytes;
    let demand = DiskDemand {
        data,
        spilled_bytes: usage.unlinked_bytes,
        may_checkpoint: true,
        ..DiskDemand::default()
    };
    DiskBudget::default().plan(&DiskUsage { free, capacity, ..usage }, &demand, false)
}

#[test]
fn an_already_full_disk_drops_the_older_checkpoint() {
    let full = DiskUsage {
        newest_checkpoint: 110 * MB,
        older_checkpoints: 110 * MB,
        wal: 115 * MB,
        ..DiskUsage::default()
    };
    let first = plan(335 * MB, 3 * MB, full);
    assert!(first.drops_older_checkpoints && !first.wants_checkpoint && first.growth_allowance == 0);
    let second = plan(335 * MB, 3 * MB, DiskUsage { older_checkpoints: 0, ..full });
    assert!(second.wants_checkpoint && second.fill == FillLevel::HasRoom);
}

#[test]
fn stale_spill_files_make_a_checkpoint_due() {
    let plan_with_spills = |unlinked_bytes| {
        plan(
            100_000 * MB,
            5 * MB,
            DiskUsage { newest_checkpoint: 5 * MB, unlinked_bytes, ..DiskUsage::default() },
        )
    };
    assert!(!plan_with_spills(20 * MB).wants_checkpoint);
    assert!(plan_with_spills(40 * MB).wants_checkpoint);
}

#[test]
fn a_quiet_member_keeps_both_checkpoints() {
    let usage = DiskUsage {
        newest_checkpoint: 1_000 * MB,
        older_checkpoints: 1_000 * MB,
        wal: 400 * MB,
        ..DiskUsage::default()
    };
    let quiet = plan(8_000 * MB, 1_000 * MB, usage);
    assert!(!quiet.drops_older_checkpoints && !quiet.wants_checkpoint && !quiet.is_urgent);
}

#[test]
fn the_wal_for_a_peer_may_use_the_room_of_the_older_checkpoint() {
    const GB: u64 = 1_000_000_000;
    let spares = |capacity, wal_older| {
        let usage = DiskUsage {
            newest_checkpoint: 2 * GB,
            older_checkpoints: 2 * GB,
            wal: wal_older,
            wal_older,
            ..DiskUsage::default()
        };
        let usage = DiskUsage { capacity, free: capacity - 4 * GB - wal_older, ..usage };
        let demand = DiskDemand { data: 2 * GB, ..DiskDemand::default() };
        DiskBudget::default().plan(&usage, &demand, false).spares_wal_for_peers
    };
    assert!(spares(7 * GB, GB) && !spares(7 * GB, 2 * GB));
    assert!(spares(100 * GB, 6 * GB) && !spares(100 * GB, 7 * GB));
}
