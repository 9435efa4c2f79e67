//! An invariant that fails at a given event, so that a test can follow a verdict to the exit code and through a replay.
use detcd_runtime_sim::{Observer, World, WorldEvent};

pub struct Canary {
    /// The transcript length at which the canary fails.
    pub at: u64,
}

impl Observer for Canary {
    fn happened(&mut self, _: &WorldEvent<'_>, world: &mut World) {
        if world.events() >= self.at && world.violations().is_empty() {
            world.report_violation("canary", format!("asked to say no at event {}", self.at));
        }
    }
}
