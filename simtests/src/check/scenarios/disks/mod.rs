//! One member against failing disk calls, damaged files and a scripted peer.

mod bench;
mod damage;
mod data;
mod errors;
mod formats;
mod incarnations;
mod matrix;
mod outages;
mod peer;
mod transfers;

use super::Scenario;
use crate::check::salvage::check_generated;

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "disk-errors",
        rule: "a member reports a failed disk call, halts only for its WAL or its boot, and loses no acknowledged write",
        share: 64,
        expected: matrix::COUNTERS.as_flattened(),
        play: errors::play,
    },
    Scenario {
        name: "damaged-files",
        rule: "on damaged files a member starts with its data, or refuses with advice and keeps the files",
        share: 64,
        expected: &["damaged-files: started", "damaged-files: refused"],
        play: damage::play,
    },
    Scenario {
        name: "snapshot-streams",
        rule: "a member sends and installs only intact snapshots, and resumes a broken stream where it broke",
        share: 100,
        expected: &["snapshot-streams: resumed"],
        play: transfers::play,
    },
    Scenario {
        name: "incarnations",
        rule: "two members exchange Raft messages unless one of them has lost its data",
        share: 200,
        expected: &["incarnations: a peer is ahead"],
        play: incarnations::play,
    },
    Scenario {
        name: "file-formats",
        rule: "a damaged file is rejected, and salvage gives a true account of a damaged WAL",
        share: 20,
        expected: &[],
        play: |context| {
            formats::check(&mut context.rng)?;
            (0..4).try_for_each(|_| check_generated(context.rng.u64(), context.bugs).map(drop))
        },
    },
];
