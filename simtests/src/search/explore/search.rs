//! Chooses the next run: a new seed, or a branch of an earlier run at a situation that few runs reached.
use super::{
    features::combinations,
    scout::{Scout, Sighting},
};
use crate::{
    plan::{
        Plan,
        branch::{Branch, Branches},
        profile::Profile,
    },
    run::{self, Choices, Options, Outcome},
};
use detcd_runtime_sim::{Concern, Rng};
use std::collections::BTreeMap;

/// One run of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub seed: u64,
    pub branches: Branches,
}

impl Attempt {
    pub fn plan(&self, options: Options) -> Plan {
        run::plan(self.seed, options).branched(self.branches)
    }

    /// Runs the attempt and notes the situations that it reaches.
    pub fn run(&self, options: Options) -> (Outcome, Vec<Sighting>) {
        let plan = self.plan(options);
        let scout = Scout::new(plan.settings.slots(), 2 * plan.settings.election.as_nanos());
        let ran = run::run_plan_seen_by(Some(scout.clone()), plan, options, Choices::Draw);
        (ran.outcome, scout.sightings())
    }
}

/// A run that is worth branching.
struct Parent {
    attempt: Attempt,
    /// The rarest situations of the run.
    sightings: Vec<Sighting>,
    /// The length of its transcript, which stands for its cost: the search must not depend on a clock.
    events: u64,
    /// The number of its branches.
    branched: u64,
}

/// A strategy for choosing the next run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Strategy {
    /// The next seed, as without a search. Some failures need time without faults.
    Seed,
    /// A new seed with more faults.
    New { aims: bool },
    /// A branch of an earlier run.
    Branch { aims: bool },
}

impl Strategy {
    fn of(attempt: &Attempt) -> Strategy {
        match attempt.branches.last() {
            None => Strategy::Seed,
            Some(&Branch { at_us: 0, aims, .. }) => Strategy::New { aims },
            Some(&Branch { aims, .. }) => Strategy::Branch { aims },
        }
    }
}

/// Each strategy with its fixed share of the runs, in thousandths.
const STRATEGIES: [(Strategy, u64); 5] = [
    (Strategy::Seed, 250),
    (Strategy::New { aims: false }, 150),
    (Strategy::New { aims: true }, 300),
    (Strategy::Branch { aims: false }, 50),
    (Strategy::Branch { aims: true }, 100),
];
/// The share of the runs, in thousandths, that is divided among the strategies by their yield.
const SHIFTED_PERMILLE: u64 = 150;
/// The yield of a strategy is a moving sum over about this many runs.
const MEMORY: u64 = 32;

/// The findings and the cost of the last runs of a strategy.
#[derive(Clone, Copy, Default)]
struct Yield {
    /// The number of situations that no run had reached before, times 1,000.
    situations: u64,
    events: u64,
}

impl Yield {
    fn add(&mut self, situations: u64, events: u64) {
        self.situations = self.situations - self.situations / MEMORY + situations * 1_000;
        self.events = self.events - self.events / MEMORY + events;
    }

    fn per_event(self) -> u64 {
        self.situations * 1_000 / (self.events + 1)
    }
}

/// The number of buckets in which combinations of features are counted.
const BUCKETS: usize = 1 << 17;

fn bucket(combination: u64) -> usize {
    combination as usize % BUCKETS
}

/// The number of new seeds that are compared; the one with the rarest plan runs.
const CANDIDATES: u64 = 20;
/// The number of seeds that are compared for a branch.
const BRANCH_CANDIDATES: u64 = 5;
/// Maximum number of runs that are kept for branching.
const PARENTS_MAX: usize = 200;
/// Maximum number of situations kept for a run.
const SIGHTINGS_MAX: usize = 16;
/// The weight of a situation that one run reached.
const WEIGHT: u64 = 1 << 20;

/// A guided search. Its choices depend only on the results that it learns, and on their order.
pub struct Search {
    rng: Rng,
    next_seed: u64,
    /// The distance between two new seeds.
    stride: u64,
    /// The number of runs that reached each situation.
    runs: BTreeMap<u64, u64>,
    /// The number of plans that had each combination of features. Each choice looks up ten thousand combinations, so
    /// they are counted in buckets, which a few share.
    plans: Vec<u32>,
    parents: Vec<Parent>,
    /// The yield of each strategy, in the order of [`STRATEGIES`].
    yields: [Yield; STRATEGIES.len()],
    attempts: u64,
    options: Options,
}

impl Search {
    pub fn new(first_seed: u64, stride: u64, options: Options) -> Search {
        Search {
            rng: Rng::split(first_seed, Concern::Plan, 7),
            next_seed: first_seed,
            stride,
            runs: BTreeMap::new(),
            plans: vec![0; BUCKETS],
            parents: Vec::new(),
            yields: [Yield::default(); STRATEGIES.len()],
            attempts: 0,
            options,
        }
    }

    /// Chooses the next run.
    pub fn choose(&mut self) -> Attempt {
        let attempt = self.next();
        for combination in combinations(&attempt.plan(self.options)) {
            self.plans[bucket(combination)] += 1;
        }
        attempt
    }

    fn next(&mut self) -> Attempt {
        self.attempts += 1;
        let aims = match self.strategy() {
            Strategy::Seed => {
                let seed = self.next_seed;
                self.next_seed = seed.wrapping_add(self.stride);
                return Attempt { seed, branches: Branches::NONE };
            }
            Strategy::New { aims } => aims,
            Strategy::Branch { aims } => match self.branch(aims) {
                Some(attempt) => return attempt,
                None => aims,
            },
        };
        // New runs that aim can get more members and a longer storm than this profile allows.
        let aims = aims && self.options.profile != Profile::Quick;
        // All candidates get the same kind of faults, so that plans with many features do not choose it.
        let start = Branch { at_us: 0, seed: self.attempts, aims };
        let branches = Branches::NONE.with(start).expect("a run can have one branch");
        let new = |i: u64| {
            let seed = self.next_seed.wrapping_add(i.wrapping_mul(self.stride));
            Attempt { seed, branches }
        };
        let best = (0..CANDIDATES).map(new).max_by_key(|attempt| self.novelty(attempt));
        self.next_seed = new(CANDIDATES).seed;
        best.expect("there are candidates")
    }

    fn strategy(&mut self) -> Strategy {
        let yields = self.yields.map(Yield::per_event);
        let total = yields.iter().sum::<u64>().max(1);
        let shifted = yields.iter().map(|of_one| SHIFTED_PERMILLE * of_one / total);
        let weights: Vec<u64> =
            STRATEGIES.iter().zip(shifted).map(|((_, always), shifted)| always + shifted).collect();
        STRATEGIES[self.rng.weighted(&weights)].0
    }

    /// A branch of an earlier run at one of its rarest situations: behind it, or, if the new faults aim, up to an
    /// election timeout before it.
    fn branch(&mut self, aims: bool) -> Option<Attempt> {
        let weights: Vec<u64> = self.parents.iter().map(|parent| self.weight(parent)).collect();
        if weights.iter().all(|&weight| weight == 0) {
            return None;
        }
        let parent = self.rng.weighted(&weights);
        self.parents[parent].branched += 1;
        let Parent { attempt, sightings, .. } = &self.parents[parent];
        let weights: Vec<u64> = sightings.iter().map(|sighting| self.rarity(sighting)).collect();
        let seen_us = sightings[self.rng.weighted(&weights)].at_ns / 1_000;
        let at_us = if aims {
            let election_us = attempt.plan(self.options).settings.election.as_nanos() / 1_000;
            let early_us = if self.rng.coin() { 0 } else { self.rng.below(election_us) };
            seen_us.saturating_sub(early_us).max(1)
        } else {
            seen_us + 1
        };
        let earlier = attempt.branches.iter().copied().filter(|branch| branch.at_us < at_us);
        let earlier: Branches = earlier.collect::<Vec<Branch>>().try_into().ok()?;
        let new = |i| {
            let seed = self.attempts * BRANCH_CANDIDATES + i;
            Some(Attempt { seed: attempt.seed, branches: earlier.with(Branch { at_us, seed, aims })? })
        };
        (0..BRANCH_CANDIDATES).filter_map(new).max_by_key(|attempt| self.novelty(attempt))
    }

    /// How rare the combinations of a plan's features are, for its cost: a run with five members takes nearly twice as
    /// long as one with three.
    fn novelty(&self, attempt: &Attempt) -> u64 {
        let runs = |combination| u64::from(self.plans[bucket(combination)]);
        let plan = attempt.plan(self.options);
        let rarity = combinations(&plan).into_iter().map(|combination| WEIGHT / (runs(combination) + 1));
        rarity.sum::<u64>() / plan.settings.members.max(3) as u64
    }

    fn rarity(&self, sighting: &Sighting) -> u64 {
        WEIGHT / self.runs.get(&sighting.situation).copied().unwrap_or(1)
    }

    /// Runs with rare situations are branched more often, long ones and those that have many branches less.
    fn weight(&self, parent: &Parent) -> u64 {
        let rarity: u64 = parent.sightings.iter().map(|sighting| self.rarity(sighting)).sum();
        rarity / (parent.branched + 1) / (parent.events / 1_000 + 1)
    }

    /// Learns the situations that a run has reached.
    pub fn learn(&mut self, attempt: Attempt, events: u64, mut sightings: Vec<Sighting>) {
        for sighting in &sightings {
            *self.runs.entry(sighting.situation).or_default() += 1;
        }
        let new = sightings.iter().filter(|sighting| self.runs[&sighting.situation] == 1).count();
        let strategy = Strategy::of(&attempt);
        if let Some(number) = STRATEGIES.iter().position(|&(known, _)| known == strategy) {
            self.yields[number].add(new as u64, events);
        }
        sightings.sort_by_key(|sighting| self.runs[&sighting.situation]);
        sightings.truncate(SIGHTINGS_MAX);
        if sightings.is_empty() {
            return;
        }
        self.parents.push(Parent { attempt, sightings, events, branched: 0 });
        if self.parents.len() > PARENTS_MAX {
            let least = (0..self.parents.len()).min_by_key(|&i| self.weight(&self.parents[i]));
            self.parents.remove(least.unwrap_or_default());
        }
    }
}
