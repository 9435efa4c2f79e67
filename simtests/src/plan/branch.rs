//! Branches: a run repeats another run up to a point in time, and then makes different random choices.
use super::profile::Profile;
use detcd_runtime_sim::{Event, World, choices};
use serde::{Deserialize, Serialize};
use std::{fmt, ops::Deref, str::FromStr};

/// From this time of the run on, random choices follow another seed, and other faults may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    pub at_us: u64,
    pub seed: u64,
    /// Whether the added faults are triggered by work in flight, instead of beginning at random times. In a branch
    /// after time 0, the plan's later triggered faults are dropped, and its later timed faults may begin earlier.
    #[serde(default)]
    pub aims: bool,
}

impl Branch {
    const NONE: Branch = Branch { at_us: 0, seed: 0, aims: false };

    pub const fn at_ns(self) -> u64 {
        self.at_us.saturating_mul(1_000)
    }

    /// Makes the run take its random choices from the branch's seed.
    pub fn begin(self, world: &mut World) {
        let line = format!("branch {:x}", self.seed);
        world.record(&Event::Harness { line: &line });
        choices::branch(self.seed);
    }
}

/// The branches of a run, in time order. A run without any follows its seed alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Branch>", into = "Vec<Branch>")]
pub struct Branches {
    all: [Branch; Branches::MAX],
    len: usize,
}

impl Branches {
    /// Maximum number of branches in a run, to keep tokens short.
    pub const MAX: usize = 8;
    pub const NONE: Branches = Branches { all: [Branch::NONE; Branches::MAX], len: 0 };

    /// The branch that `run --explore` gives a seed: it begins immediately, with more faults. A quarter of the seeds
    /// get none, since faults hide some bugs.
    pub fn exploring(seed: u64, profile: Profile) -> Branches {
        // Triggered faults can need more members and a longer storm than a quick run has.
        let aims = seed % 4 > 1 && profile != Profile::Quick;
        let branches = Branches::NONE.with(Branch { at_us: 0, seed, aims });
        branches.filter(|_| !seed.is_multiple_of(4)).unwrap_or_default()
    }

    /// Appends a branch. None if the list is full, or if the branch would be out of time order.
    #[must_use]
    pub fn with(mut self, branch: Branch) -> Option<Branches> {
        if self.last().is_some_and(|last| last.at_us >= branch.at_us) {
            return None;
        }
        *self.all.get_mut(self.len)? = branch;
        self.len += 1;
        Some(self)
    }
}

impl Default for Branches {
    fn default() -> Branches {
        Branches::NONE
    }
}

impl Deref for Branches {
    type Target = [Branch];

    fn deref(&self) -> &[Branch] {
        &self.all[..self.len]
    }
}

impl From<Branches> for Vec<Branch> {
    fn from(branches: Branches) -> Vec<Branch> {
        branches.to_vec()
    }
}

impl TryFrom<Vec<Branch>> for Branches {
    type Error = String;

    fn try_from(all: Vec<Branch>) -> Result<Branches, String> {
        let add = |branches: Branches, branch| branches.with(branch);
        let branches = all.into_iter().try_fold(Branches::NONE, add);
        branches.ok_or_else(|| format!("a run has at most {} branches, in the order of time", Branches::MAX))
    }
}

/// The end of a token: `@812345.5f` for a branch after 812,345 microseconds with seed 0x5f, and `@812345+5f` if it
/// aims.
impl fmt::Display for Branches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|&Branch { at_us, seed, aims }| {
            let mark = if aims { AIMS } else { '.' };
            write!(f, "@{at_us}{mark}{seed:x}")
        })
    }
}

impl FromStr for Branches {
    type Err = String;

    /// Parses branches without the first `@`.
    fn from_str(text: &str) -> Result<Branches, String> {
        let branch = |text: &str| {
            let (at_us, seed) = text.split_once(['.', AIMS])?;
            let aims = text[at_us.len()..].starts_with(AIMS);
            Some(Branch { at_us: at_us.parse().ok()?, seed: u64::from_str_radix(seed, 16).ok()?, aims })
        };
        let all: Option<Vec<Branch>> = text.split('@').map(branch).collect();
        all.ok_or_else(|| format!("{text} is no branch: one looks like 812345.5f (microseconds and seed)"))?
            .try_into()
    }
}

/// The mark in a token before the seed of a branch that aims.
const AIMS: char = '+';
