//! Seeded property tests of single components. `cargo test` runs them with their crates, and `etcdsim --scenario` for any seed.
mod context;
mod stage;

pub use context::Context;
pub use stage::Stage;

use detcd_core::SeededBugs;
use detcd_runtime_sim::{Concern, Digest, Recorded, Rng, panic_text};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Debug, Display},
    panic::{AssertUnwindSafe, catch_unwind},
};

/// A test runs a property's share of these seeds.
const TESTED_SEEDS: u64 = 1_000;

/// Returns this message as an error unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+));
        }
    }};
}

/// Lists the modules that have `PROPERTIES`. Defines `ALL`, and the macro `tests!`, which makes a test of each module.
#[macro_export]
macro_rules! property_groups {
    ($library:ident: $($group:ident),*) => {
        pub const ALL: &[&[$crate::property::Property]] = &[$($group::PROPERTIES),*];

        #[macro_export]
        macro_rules! tests {
            () => {$(
                #[test]
                fn $group() {
                    $library::$group::PROPERTIES.iter().for_each(|property| property.test());
                }
            )*};
        }
    };
}

pub type Checked<T = ()> = Result<T, String>;

#[derive(Debug)]
pub struct Property {
    /// The name in failures and for `--scenario`.
    pub name: &'static str,
    /// The promise that it checks.
    pub rule: &'static str,
    /// One of this many seeds is tested.
    pub share: u64,
    /// Counters that the tested seeds must reach.
    pub expected: &'static [&'static str],
    pub play: fn(&mut Context) -> Checked,
}

/// The record of a property for one seed.
#[derive(Debug, Default)]
pub struct Played {
    pub counts: BTreeMap<&'static str, u64>,
    pub digest: Digest,
    pub events: u64,
    pub simulated_ns: u64,
    /// The number of machines and the events of each world, if they were asked for.
    pub worlds: Vec<(usize, Vec<Recorded>)>,
}

impl Property {
    fn draw(&self, seed: u64) -> (bool, Rng) {
        let mut rng = Rng::named(seed, Concern::Faults, self.name);
        (rng.below(self.share) == 0, rng)
    }

    /// Whether the seed belongs to this property's share.
    pub fn is_in(&self, seed: u64) -> bool {
        self.draw(seed).0
    }

    pub fn check(&self, seed: u64, bugs: SeededBugs, keeps_events: bool) -> (Checked, Played) {
        let mut context = Context {
            name: self.name,
            seed,
            rng: self.draw(seed).1,
            bugs,
            keeps_events,
            played: Played::default(),
        };
        let result = catch_unwind(AssertUnwindSafe(|| (self.play)(&mut context)));
        (
            result.unwrap_or_else(|panic| Err(format!("a panic: {}", panic_text(panic.as_ref())))),
            context.played,
        )
    }

    pub fn test(&self) {
        let (name, mut missing) = (self.name, BTreeSet::from_iter(self.expected));
        let seeds = Vec::from_iter((0..TESTED_SEEDS).filter(|seed| self.is_in(*seed)));
        assert!(!seeds.is_empty(), "{name} has no seed");
        for seed in seeds {
            let (result, played) = self.check(seed, SeededBugs::NONE, false);
            if let Err(why) = result {
                panic!(
                    "{why}\nrule: {}\nreplay: cargo etcdsim replay {seed} --scenario {name} --trace",
                    self.rule
                );
            }
            missing.retain(|counter| !played.counts.contains_key(*counter));
        }
        assert!(missing.is_empty(), "{name} never reached {missing:?}");
    }
}

pub fn same<T: PartialEq + Debug>(subject: impl Display, found: T, expected: T) -> Result<(), String> {
    let show = |value: &T| format!("{value:?}");
    ensure!(found == expected, "{subject}: found {:.600}, expected {:.600}", show(&found), show(&expected));
    Ok(())
}
