//! Raft without a replica around it. Every input has an exact postcondition.
mod election;
mod flow;
mod follower;
mod leader;
mod subject;

use super::{Scenario, same};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "raft-steps",
    rule: "after each input, Raft has sent, written, committed, evicted and logged exactly what its rules require",
    share: 4,
    expected: &[],
    play: |context| {
        (0..2).try_for_each(|_| follower::check(&mut context.rng, context.bugs))?;
        leader::check(&mut context.rng, context.bugs)
    },
}];

type Checked<T = ()> = Result<T, String>;
