//! Branches: a run that is equal to another one up to a time, and then makes other choices.
use crate::{
    plan::Plan,
    world::nemesis::{self, Fault, FaultKind, FinalFault, PermanentFailures, TriggeredFault},
};
use detcd_runtime_sim::{Concern, Event, Rng, World, choices};
use serde::{Deserialize, Serialize};
use std::{fmt, ops::Deref, str::FromStr};

/// From this time of the run on, random choices follow another seed, and other faults may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    pub at_us: u64,
    pub seed: u64,
    /// The new faults wait for something to be in flight, instead of a random time. Those that the plan had after this
    /// time make room for them, or come earlier.
    #[serde(default)]
    pub aims: bool,
}

impl Branch {
    const NONE: Branch = Branch { at_us: 0, seed: 0, aims: false };

    pub const fn at_ns(self) -> u64 {
        self.at_us.saturating_mul(1_000)
    }

    /// From now on this run makes other choices.
    pub fn begin(self, world: &mut World) {
        let line = format!("branch {:x}", self.seed);
        world.record(&Event::Harness { line: &line });
        choices::branch(self.seed);
    }
}

/// The branches of a run, in the order of their times. A run without any follows its seed alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Branch>", into = "Vec<Branch>")]
pub struct Branches {
    all: [Branch; Branches::MAX],
    len: usize,
}

impl Branches {
    /// Keeps tokens short.
    pub const MAX: usize = 8;
    pub const NONE: Branches = Branches { all: [Branch::NONE; Branches::MAX], len: 0 };

    /// Adds a branch after the others. None if there are too many, or if it is not the last.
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

/// Stands before the seed of a branch that aims.
const AIMS: char = '+';

/// Attempts to draw a fault before a plan stays as it is.
const TRIES: u64 = 8;
/// Thousandths of the branches that get permanent failures, if there are none yet.
const PERMANENT_PERMILLE: u64 = 300;
/// How often faults are added to a plan whose run branches at its beginning. Rare failures need several faults, and
/// faults make a run cheaper, because clients get fewer answers. With more, too little happens between them.
const DRAWS_AT_START: u64 = 2;

impl Plan {
    /// The plan of a run that branches off this one.
    pub fn branched(self, branches: Branches) -> Plan {
        branches.iter().fold(self, |plan, &branch| plan.branch(branch))
    }

    /// Adds faults after the branch. Nothing changes before it: both runs must be equal up to there.
    fn branch(mut self, branch: Branch) -> Plan {
        let Some(branches) = self.branches.with(branch) else { return self };
        self.branches = branches;
        let from_ns = branch.at_ns() + 1;
        if from_ns >= self.storm_ns {
            return self;
        }
        if branch.aims {
            let rng = &mut Rng::split(branch.seed, Concern::Faults, 7);
            if branch.at_us > 0 {
                self.triggered_faults.retain(|triggered| triggered.armed_at_ns < from_ns);
                if rng.coin() {
                    self.advance_faults(from_ns);
                }
            }
            nemesis::add_in_flight(&mut self, rng, from_ns, branch.at_us == 0);
            self.faults.sort_by_key(|fault| fault.at_ns);
            return self;
        }
        let rng = &mut Rng::split(branch.seed, Concern::Faults, 6);
        if rng.permille(PERMANENT_PERMILLE) {
            self.add_permanent_failures(rng, from_ns);
        }
        let draws = if branch.at_us == 0 { DRAWS_AT_START } else { 1 };
        for _ in 0..draws {
            self.add_faults(rng, from_ns);
        }
        self.faults.sort_by_key(|fault| fault.at_ns);
        self
    }

    /// Moves the faults after a time forward, so that the first begins at once.
    fn advance_faults(&mut self, from_ns: u64) {
        let first_ns = self.faults.iter().map(|fault| fault.at_ns).filter(|&at_ns| at_ns >= from_ns).min();
        let early_ns = first_ns.map_or(0, |first_ns| first_ns - from_ns);
        for fault in self.faults.iter_mut().filter(|fault| fault.at_ns >= from_ns) {
            fault.at_ns -= early_ns;
        }
    }

    /// Permanent failures happen at the end, so any branch can have them, unless there are some already. Membership
    /// changes alter which members may be lost.
    fn add_permanent_failures(&mut self, rng: &mut Rng, from_ns: u64) {
        if self.permanent != PermanentFailures::default() || self.settings.spares > 0 {
            return;
        }
        let (members, election_ns) = (self.settings.members, self.settings.election.as_nanos());
        let mut plan = self.clone();
        for _ in 0..TRIES {
            let mut faults = Vec::new();
            let mut permanent =
                nemesis::draw_permanent(rng, members, self.storm_ns, election_ns, &mut faults);
            if permanent.final_fault == FinalFault::Deafens && !self.settings.pre_vote {
                permanent.final_fault = FinalFault::Beheads;
            }
            if permanent != PermanentFailures::default() && faults.iter().all(|fault| fault.at_ns >= from_ns)
            {
                plan.permanent = permanent;
                plan.faults.extend(faults);
                break;
            }
        }
        if plan.check().is_ok() {
            *self = plan;
        }
    }

    /// Adds faults after a time, as a plan of the remaining length would have them.
    fn add_faults(&mut self, rng: &mut Rng, from_ns: u64) {
        let (machines, election_ns) = (self.settings.slots(), self.settings.election.as_nanos());
        let (mut faults, mut triggered_faults) = (Vec::new(), Vec::new());
        for _ in 0..TRIES {
            (faults, triggered_faults) = nemesis::draw(rng, machines, self.storm_ns - from_ns, election_ns);
            if !faults.is_empty() || !triggered_faults.is_empty() {
                break;
            }
        }
        // These would turn off checks of leases.
        let (transfers, stops_clocks) = (self.has_leadership_transfers(), self.stops_clocks());
        faults.retain(|fault| match fault.kind {
            FaultKind::LeadershipTransfer(_) => transfers,
            FaultKind::Freeze(_) => stops_clocks,
            _ => true,
        });
        let later = |fault: Fault| Fault { at_ns: fault.at_ns + from_ns, ..fault };
        self.faults.extend(faults.into_iter().map(later));
        let later = |triggered: TriggeredFault| TriggeredFault {
            armed_at_ns: triggered.armed_at_ns + from_ns,
            ..triggered
        };
        self.triggered_faults.extend(triggered_faults.into_iter().map(later));
    }
}
