//! Draws the plan of a seed. A change here changes the meaning of seeds: raise `Profile::version`.
mod archive;
mod areas;
mod branch;
mod burst;
mod faults;
mod flips;
mod in_flight;
mod intruder;
mod kinds;
mod leaks;
mod learners;
mod limits;
mod memory;
mod permanent;
mod profiles;
mod schedules;
mod size;
mod swarm;
mod triggered;
mod two_steps;
mod unsafe_changes;

use super::{Plan, profile::Profile};
use detcd_core::SeededBugs;
use detcd_runtime_sim::{Concern, Rng};

/// Thousandths of the seeds whose members are compared with the reference model.
const MODEL_PERMILLE: u64 = 250;
/// Thousandths of the seeds whose steps of Raft are compared with its specification.
const RAFT_SPEC_PERMILLE: u64 = 200;

/// The size of a cluster and the durations that its faults are drawn for.
#[derive(Clone, Copy)]
struct Scale {
    members: usize,
    storm_ns: u64,
    election_ns: u64,
}

impl Scale {
    /// The scale of a plan's first members, without the machines that may join.
    fn of(plan: &Plan) -> Scale {
        let election_ns = plan.settings.election.as_nanos();
        Scale { members: plan.settings.members, storm_ns: plan.storm_ns, election_ns }
    }
}

impl Profile {
    /// The plan of a seed.
    pub fn plan(self, seed: u64, bugs: SeededBugs) -> Plan {
        if self == Profile::Archive {
            let mut plan = Profile::All.plan(seed, bugs);
            if plan.archive.is_none() {
                archive::add(&mut plan);
            }
            return plan;
        }
        let mut plan = swarm::draw(seed, self, bugs);
        profiles::adapt(&mut plan, self, &mut Rng::split(seed, Concern::Plan, 1));
        let keeps_meaning = self.keeps_meaning();
        limits::draw(&mut plan, keeps_meaning, &mut Rng::split(seed, Concern::Plan, 30));
        let rng = &mut Rng::split(seed, Concern::Plan, 19);
        plan.mix.draw_api(rng);
        for watcher in &mut plan.watchers {
            watcher.vary(rng, plan.keys);
        }
        // Only the default profile gives the model to plans with users, in `intruder`: the others keep their plans.
        plan.has_model = plan.users == 0 && Rng::split(seed, Concern::Plan, 41).permille(MODEL_PERMILLE);
        if self != Profile::Quick {
            two_steps::add(&mut plan);
        }
        plan.burst = burst::draw(&mut plan);
        if !keeps_meaning {
            plan.settings.advance_first_election = Rng::split(seed, Concern::Plan, 191).coin();
        }
        plan.checks_raft_spec = Rng::split(seed, Concern::Plan, 190).permille(RAFT_SPEC_PERMILLE);
        if self.has_all_faults() {
            areas::complete(&mut plan);
        }
        plan
    }
}

impl Plan {
    /// Replaces triggered faults by as many at random times, to measure what triggers are worth.
    pub fn without_aim(mut self) -> Plan {
        let rng = &mut Rng::split(self.seed, Concern::Faults, 3);
        let aimed = std::mem::take(&mut self.triggered_faults);
        self.faults.extend(triggered::at_random_times(rng, &aimed, self.settings.slots(), self.storm_ns));
        self.faults.sort_by_key(|fault| fault.at_ns);
        self
    }
}
