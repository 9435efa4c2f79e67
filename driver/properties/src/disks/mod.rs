//! One member against failing disk calls, damaged files and a scripted peer.

mod bench;
mod bulk;
mod damage;
mod data;
mod errors;
mod formats;
mod history;
mod incarnations;
mod matrix;
mod outages;
mod peer;
mod power_cuts;
mod recovery;
mod replay;
mod stamps;
mod transfer_limits;
mod transfers;

use detcd_testkit::{property::Property, salvage::check_generated};

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "disk-errors",
        rule: "a member reports a failed disk call, halts only for its WAL or its boot, and loses no acknowledged write",
        share: 64,
        expected: matrix::COUNTERS.as_flattened(),
        play: errors::play,
    },
    Property {
        name: "damaged-files",
        rule: "on damaged files a member starts with its data, or refuses with advice and keeps the files",
        share: 64,
        expected: &["damaged-files: started", "damaged-files: refused"],
        play: damage::play,
    },
    Property {
        name: "boot-files",
        rule: "a member starts from its newest usable state, and discards no file that may hold unique data",
        share: 40,
        expected: &["boot-files: refused", "boot-files: only the leader has the state"],
        play: recovery::play,
    },
    Property {
        name: "boot-replay",
        rule: "a replay rebuilds the state within the memory budget, and keeps the entries that peers can use",
        share: 20,
        expected: &[],
        play: replay::play,
    },
    Property {
        name: "large-files",
        rule: "large files are written in bounded bursts, and verified completely",
        share: 40,
        expected: &[],
        play: bulk::play,
    },
    Property {
        name: "snapshot-streams",
        rule: "a member sends and installs only intact snapshots, and resumes a broken stream where it broke",
        share: 100,
        expected: &["snapshot-streams: resumed"],
        play: transfers::play,
    },
    Property {
        name: "snapshot-limits",
        rule: "a snapshot transfer keeps to its size limit and timeouts, yields to a full disk, and reports its end once",
        share: 20,
        expected: &[],
        play: transfer_limits::play,
    },
    Property {
        name: "incarnations",
        rule: "two members exchange Raft messages unless one of them has lost its data",
        share: 25,
        expected: &["incarnations: a peer is ahead"],
        play: incarnations::play,
    },
    Property {
        name: "file-formats",
        rule: "a damaged file is rejected, and salvage gives a true account of a damaged WAL",
        share: 20,
        expected: &[],
        play: |context| {
            formats::check(&mut context.rng)?;
            (0..4).try_for_each(|_| check_generated(context.rng.u64(), context.bugs).map(drop))
        },
    },
    Property {
        name: "power-cuts",
        rule: "a power loss in a migration, a commit or a shrinking leaves a sound backend",
        share: 40,
        expected: &[],
        play: power_cuts::play,
    },
];
