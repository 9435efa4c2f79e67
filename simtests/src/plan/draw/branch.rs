//! Draws the faults that a run gets after a branch.
use super::{Scale, faults, in_flight, permanent};
use crate::plan::{
    Plan,
    branch::{Branch, Branches},
    faults::{Fault, FaultKind, PermanentFailures, TriggeredFault},
};
use detcd_runtime_sim::{Concern, Rng};

/// Attempts to draw a fault, after which the plan stays as it is.
const TRIES: u64 = 8;
/// Thousandths of the branches that get permanent failures, if there are none yet.
const PERMANENT_PERMILLE: u64 = 300;
/// Rounds of faults added by a branch at time 0. Rare failures need several faults, and faults make a run cheaper,
/// because clients get fewer responses. With more rounds, the cluster does too little between faults.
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
            in_flight::add(&mut self, rng, from_ns, branch.at_us == 0);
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

    /// Shifts the faults after `from_ns` earlier, so that the first begins at `from_ns`.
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
        let mut plan = self.clone();
        for _ in 0..TRIES {
            let mut faults = Vec::new();
            let permanent = permanent::draw(rng, Scale::of(self), self.settings.pre_vote, &mut faults);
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

    /// Adds faults after `from_ns`, drawn as for a storm of the remaining length.
    fn add_faults(&mut self, rng: &mut Rng, from_ns: u64) {
        let scale =
            Scale { members: self.settings.slots(), storm_ns: self.storm_ns - from_ns, ..Scale::of(self) };
        let (mut faults, mut triggered_faults) = (Vec::new(), Vec::new());
        for _ in 0..TRIES {
            (faults, triggered_faults) = faults::draw(rng, scale);
            if !faults.is_empty() || !triggered_faults.is_empty() {
                break;
            }
        }
        // New leadership transfers or frozen clocks would turn off checks of leases.
        let (transfers, stops_clocks) = (self.has_leadership_transfers(), self.stops_clocks());
        faults.retain(|fault| match fault.kind {
            FaultKind::LeadershipTransfer { .. } => transfers,
            FaultKind::Freeze { .. } => stops_clocks,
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
