//! Raft and the WAL without a replica around them. Every input has an exact postcondition.
mod election;
mod flow;
mod follower;
mod leader;
mod replay;
mod subject;
mod tails;

use detcd_testkit::{
    property::Property,
    salvage::{check_holes, check_single_faults},
};

pub const PROPERTIES: &[Property] = &[
    crate::quorums::PROPERTY,
    Property {
        name: "raft-steps",
        rule: "after each input, Raft has sent, written, committed, evicted and logged exactly what its rules require",
        share: 4,
        expected: &[],
        play: |context| {
            (0..2).try_for_each(|_| follower::check(&mut context.rng, context.bugs))?;
            leader::check(&mut context.rng, context.bugs)
        },
    },
    Property {
        name: "wal-replay",
        rule: "a WAL replays as what was saved, and after a single fault salvage loses only what it must",
        share: 8,
        expected: &[],
        play: |context| {
            replay::check(&mut context.rng, context.bugs)?;
            (0..3).try_for_each(|_| tails::check(&mut context.rng, context.bugs))?;
            check_single_faults(&mut detcd_core::Rng::from_seed(context.rng.u64()), context.bugs)
        },
    },
    Property {
        name: "wal-holes",
        rule: "salvage reports each hole of a WAL, and keeps exactly the entries that the readable records prove",
        share: 6,
        expected: &[],
        play: |context| check_holes(&mut detcd_core::Rng::from_seed(context.rng.u64()), context.bugs),
    },
];
