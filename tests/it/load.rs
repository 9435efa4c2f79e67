//! The load generator of `cargo xtask bench`, whose requests a server must answer.

use crate::support::{TempDir, started};
use detcd_loadgen::{Amount, BATCH_KEYS, Heavy, Kind, Load, RANGE_KEYS, Request, Stall, run};
use std::time::Duration;

#[test]
fn the_load_generator_gets_right_responses_of_every_kind() {
    let folder = TempDir::new("load");
    let member = started(&folder, &[]);
    let load = |kind, amount| Load {
        address: member.client.clone(),
        kind,
        connections: 2,
        clients: 20,
        keys: RANGE_KEYS,
        value_bytes: 100,
        pause: Duration::ZERO,
        amount,
        processes: vec![member.id()],
        disturbed_by: None,
        member_dir: None,
        rate: None,
    };
    for (name, request) in Request::ALL {
        let keys = match request {
            Request::Range => 1,
            Request::Batch => RANGE_KEYS / BATCH_KEYS,
            _ => RANGE_KEYS,
        };
        let report = run(&load(Kind::Requests(request), Amount::Keys(0, keys)));
        let report = report.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!((report.count, report.latencies.len()), (u64::from(keys), keys as usize), "{name}");
    }
    let watch = Kind::Watch { per_stream: 3 };
    // It fails unless all events arrive.
    run(&load(watch, Amount::For(Duration::from_millis(50)))).unwrap();

    let large = Load { value_bytes: 200 << 10, ..load(Kind::Requests(Request::Put), Amount::Keys(0, 30)) };
    assert_eq!(run(&large).unwrap().count, 30);
    let missing = load(Kind::Requests(Request::Get), Amount::Keys(RANGE_KEYS, RANGE_KEYS + 1));
    assert!(run(&missing).unwrap_err().contains("Get failed"));
}

/// The deletion exceeds one turn of a watch hub, and its client waits for every event.
#[test]
fn every_heavy_client_is_served() {
    for (name, heavy) in Heavy::ALL {
        let folder = TempDir::new(name);
        let member = started(&folder, &[]);
        let keys = if heavy == Heavy::Delete { 5000 } else { 300 };
        let (time, rest) = (Duration::from_millis(100), Duration::ZERO);
        let stall = Stall { address: member.client.clone(), heavy, keys, value_bytes: 100, time, rest };
        assert_eq!(stall.run().and_then(|(_, worked)| worked), Ok(()), "{name}");
    }
}
