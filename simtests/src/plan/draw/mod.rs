//! Draws the plan of a seed, by the steps of its version.
//!
//! A released step never changes, since tokens depend on it. Draw something new only in a new version, and from a
//! dedicated generator ([`Rng::named`]), and raise `Profile::versions`. `tests/it/tokens.rs` pins every version.
mod archive;
mod areas;
mod branch;
mod burst;
mod epilogue;
mod faults;
mod features;
mod flips;
mod heavy;
mod in_flight;
mod intruder;
mod kinds;
mod leaks;
mod learners;
mod limits;
mod links;
mod memory;
mod permanent;
mod profiles;
mod schedules;
mod size;
mod swarm;
mod triggered;
mod two_steps;
mod unsafe_changes;

use self::Profiles::{Every, Except, Only};
use super::{Plan, feature::SINCE_VERSION, profile::Profile};
use detcd_runtime_sim::{Concern, Rng};

pub use features::with_features;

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
    /// The scale of a plan's initial members, without the machines that may join.
    fn of(plan: &Plan) -> Scale {
        let election_ns = plan.settings.election.as_nanos();
        Scale { members: plan.settings.members, storm_ns: plan.storm_ns, election_ns }
    }
}

/// One step of drawing a plan.
struct Step {
    /// The version that introduced it. Tokens of earlier versions skip it.
    since: u32,
    profiles: Profiles,
    draw: fn(&mut Plan, Profile),
}

enum Profiles {
    Every,
    Only(&'static [Profile]),
    Except(&'static [Profile]),
}

const fn step(since: u32, profiles: Profiles, draw: fn(&mut Plan, Profile)) -> Step {
    Step { since, profiles, draw }
}

impl Step {
    fn applies(&self, profile: Profile, version: u32) -> bool {
        self.since <= version
            && match self.profiles {
                Every => true,
                Only(profiles) => profiles.contains(&profile),
                Except(profiles) => !profiles.contains(&profile),
            }
    }
}

/// The profiles that keep the defaults for the pace of compactions and checkpoints, and for the first election.
const BASIC: &[Profile] = &[
    Profile::Swarm,
    Profile::Quick,
    Profile::Disk,
    Profile::Watch,
    Profile::Lease,
    Profile::Auth,
    Profile::Members,
];

const STEPS: &[Step] = &[
    step(9, Every, |plan, _| size::shorten(plan)),
    step(13, Every, |plan, _| size::shorten_further(plan)),
    step(7, Every, |plan, _| swarm::complete(plan)),
    step(7, Every, |plan, profile| {
        profiles::adapt(plan, profile, &mut Rng::split(plan.seed, Concern::Plan, 1))
    }),
    step(7, Only(BASIC), |plan, _| limits::draw_basic(plan)),
    step(7, Except(BASIC), |plan, _| limits::draw_with_pacing(plan)),
    step(7, Every, |plan, _| vary_requests(plan)),
    step(7, Every, |plan, _| add_model(plan)),
    step(7, Except(&[Profile::Quick]), |plan, _| two_steps::add(plan)),
    step(7, Every, |plan, _| plan.burst = burst::draw(plan)),
    step(7, Except(BASIC), |plan, _| advance_first_election(plan)),
    step(7, Every, |plan, _| add_raft_spec(plan)),
    step(9, Every, |plan, _| in_flight::add_to_some(plan)),
    step(9, Every, |plan, _| size::make_room_for_users(plan)),
    step(9, Every, |plan, _| size::thin_load(plan)),
    step(9, Every, |plan, _| unsafe_changes::add(plan)),
    step(9, Every, |plan, _| intruder::add(plan)),
    step(9, Every, |plan, _| flips::add(plan)),
    step(9, Every, |plan, _| leaks::add(plan)),
    step(9, Every, |plan, _| archive::add_to_some(plan)),
    step(9, Every, |plan, _| learners::let_some_read(plan)),
    step(9, Every, |plan, _| memory::add_to_some(plan)),
    step(9, Only(&[Profile::Archive]), |plan, _| archive::add_if_missing(plan)),
    step(10, Every, |plan, _| limits::draw_by_name(plan, limits::OF_VERSION_10)),
    step(10, Every, |plan, _| heavy::add_cost_to_some(plan)),
    step(10, Every, heavy::add_to_some),
    step(11, Every, |plan, _| epilogue::add_to_some(plan)),
    step(12, Every, |plan, _| links::tighten_some(plan)),
    step(13, Every, |plan, _| limits::draw_by_name(plan, limits::OF_VERSION_13)),
    step(13, Every, |plan, _| burst::drop_some(plan)),
    step(13, Every, |plan, _| size::thin_checkpoints(plan)),
    step(14, Every, |plan, _| limits::draw_by_name(plan, limits::OF_VERSION_14)),
    step(14, Every, |plan, _| plan.accounts_calls = true),
    step(15, Every, |plan, _| limits::draw_by_name(plan, limits::OF_VERSION_15)),
    step(17, Every, |plan, _| {
        plan.settings.fast_failover = Rng::named(plan.seed, Concern::Plan, "failover").permille(800)
    }),
];

/// The plan of a seed in this version of a profile.
pub fn plan(seed: u64, profile: Profile, version: u32) -> Plan {
    let has_features = version >= SINCE_VERSION;
    let mut plan = if has_features { with_features(seed, &[]) } else { swarm::draw(seed, profile) };
    let is_replaced = |step: &Step| has_features && step.since <= SINCE_VERSION;
    for step in STEPS.iter().filter(|step| step.applies(profile, version) && !is_replaced(step)) {
        (step.draw)(&mut plan, profile);
    }
    plan
}

fn vary_requests(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 19);
    plan.mix.draw_api(rng);
    for watcher in &mut plan.watchers {
        watcher.vary(rng, plan.keys);
    }
}

/// Plans with users get the model in `intruder`.
fn add_model(plan: &mut Plan) {
    plan.has_model = plan.users == 0 && Rng::split(plan.seed, Concern::Plan, 41).permille(MODEL_PERMILLE);
}

fn advance_first_election(plan: &mut Plan) {
    plan.settings.advance_first_election = Rng::split(plan.seed, Concern::Plan, 191).coin();
}

fn add_raft_spec(plan: &mut Plan) {
    plan.checks_raft_spec = Rng::split(plan.seed, Concern::Plan, 190).permille(RAFT_SPEC_PERMILLE);
}

impl Profile {
    /// The plan of a seed in the newest version.
    pub fn plan(self, seed: u64) -> Plan {
        plan(seed, self, self.version())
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
