//! Salvage against the oracle, on generated WALs. `WAL_DAMAGES=10000` sets the number of cases, `WAL_DAMAGES=7..8` their
//! seeds.
use super::check_generated;
use detcd_core::{SeededBugs, wal::SalvageAnalysis};

#[test]
fn the_account_of_a_damaged_wal_is_true() {
    let cases = std::env::var("WAL_DAMAGES").unwrap_or("1000".to_owned());
    let (first, end) = cases.split_once("..").unwrap_or(("0", &cases));
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    let (accounts, wrong): (Vec<_>, Vec<_>) =
        seeds.map(|seed| check_generated(seed, SeededBugs::NONE)).partition(Result::is_ok);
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
        assert!((0..1000).any(|seed| check_generated(seed, SeededBugs::only(bug)).is_err()), "{bug:?}");
    }
}

#[test]
fn a_misdirected_frame_header_hides_no_later_write() {
    assert!(check_generated(9_446_078_751_070_375_240, SeededBugs::NONE).unwrap().has_loss());
}
