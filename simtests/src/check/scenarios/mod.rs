//! Scenarios: seeded checks with a world or an input of their own, for states that a short storm does not reach.
//!
//! A scenario follows the clean run of some seeds and adds no event to it, so a new scenario changes no token.

/// Fails the scenario with this message unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+));
        }
    }};
}

mod api;
mod archives;
mod budgets;
mod consensus;
mod context;
mod disks;
mod operations;
mod recordings;
mod replicas;
mod stage;
mod startup;
mod stores;
mod streams;

pub use context::Context;
pub use stage::Stage;

use super::verdict::Verdict;
use detcd_core::SeededBugs;
use detcd_runtime_sim::{Concern, Digest, Rng, panic_text};
use std::{
    collections::BTreeMap,
    fmt::{Debug, Display},
    panic::{AssertUnwindSafe, catch_unwind},
};

#[derive(Debug)]
pub struct Scenario {
    /// The name in failures and for `--scenario`.
    pub name: &'static str,
    /// The promise that it checks, for `explain`.
    pub rule: &'static str,
    /// One of this many seeds has the scenario.
    pub share: u64,
    /// Counters that the first thousand seeds must reach.
    pub expected: &'static [&'static str],
    pub play: fn(&mut Context) -> Result<(), String>,
}

impl Scenario {
    /// Whether a default run of the seed has this scenario, and the scenario's PRNG.
    fn draw(&self, seed: u64) -> (bool, Rng) {
        let mut rng = Rng::named(seed, Concern::Faults, self.name);
        (rng.below(self.share) == 0, rng)
    }

    pub fn is_in(&self, seed: u64) -> bool {
        self.draw(seed).0
    }
}

pub fn all() -> impl Iterator<Item = &'static Scenario> {
    [
        api::SCENARIOS,
        archives::SCENARIOS,
        budgets::SCENARIOS,
        disks::SCENARIOS,
        operations::SCENARIOS,
        recordings::SCENARIOS,
        startup::SCENARIOS,
        consensus::SCENARIOS,
        replicas::SCENARIOS,
        stores::SCENARIOS,
        streams::SCENARIOS,
    ]
    .into_iter()
    .flatten()
}

/// The result of the scenarios of one seed.
#[derive(Debug, Default)]
pub struct Played {
    pub verdict: Verdict,
    pub counts: BTreeMap<&'static str, u64>,
    pub digest: Digest,
    /// The transcript of the last scenario, if it was traced.
    pub transcript: Option<String>,
}

/// Plays the scenarios that the seed has until one fails, or `only` that scenario.
pub fn play(seed: u64, only: Option<&Scenario>, bugs: SeededBugs, traces: bool) -> Played {
    let mut played = Played::default();
    for scenario in all() {
        let (is_drawn, rng) = scenario.draw(seed);
        if !only.map_or(is_drawn, |only| only.name == scenario.name) {
            continue;
        }
        played.transcript = traces.then(String::new);
        let mut context = Context { name: scenario.name, seed, rng, bugs, played };
        let result = catch_unwind(AssertUnwindSafe(|| (scenario.play)(&mut context)));
        played = context.played;
        if let Err(text) =
            result.unwrap_or_else(|panic| Err(format!("a panic: {}", panic_text(panic.as_ref()))))
        {
            return Played { verdict: Verdict::Fail { checker: scenario.name.into(), text }, ..played };
        }
    }
    played
}

fn same<T: PartialEq + Debug>(subject: impl Display, found: T, expected: T) -> Result<(), String> {
    let show = |value: &T| format!("{value:?}");
    ensure!(found == expected, "{subject}: found {:.600}, expected {:.600}", show(&found), show(&expected));
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_distinct() {
        let names = std::collections::BTreeSet::from_iter(super::all().map(|scenario| scenario.name));
        assert_eq!(names.len(), super::all().count());
    }
}
