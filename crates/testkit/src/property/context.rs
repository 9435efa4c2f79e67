//! The input of a property, and its way to report.
use super::{Played, Stage};
use detcd_core::SeededBugs;
use detcd_runtime_sim::{Concern, Keep, Rng, perform_queued, perform_tasks};

pub struct Context {
    pub(super) name: &'static str,
    pub(super) keeps_events: bool,
    pub seed: u64,
    pub rng: Rng,
    pub bugs: SeededBugs,
    pub played: Played,
}

impl Context {
    /// The name of a counter begins with that of its property and a colon.
    pub fn count(&mut self, counter: &'static str) {
        *self.played.counts.entry(counter).or_default() += 1;
    }

    /// Runs a script in a new world with this many machines. The world's first violation wins over the script's result.
    ///
    /// With `has_tasks`, members run their production loops; otherwise the world polls them, which is faster.
    pub fn in_world<T: Send + 'static>(
        &mut self,
        machines: usize,
        has_tasks: bool,
        script: impl AsyncFnOnce(&Stage, &mut Rng) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let keep = if self.keeps_events { Keep::Events } else { Keep::Nothing };
        let (seed, mut rng) =
            (self.seed, std::mem::replace(&mut self.rng, Rng::new(self.seed, Concern::Faults)));
        let run = move || async move {
            let stage = Stage::new(seed, machines, keep);
            let result = script(&stage, &mut rng).await;
            let ended = stage.handle.enter(|world| {
                let result =
                    world.violations().first().map_or(result, |violation| Err(violation.text.clone()));
                (
                    result,
                    world.counts().clone(),
                    world.digest(),
                    world.events(),
                    world.now(),
                    world.take_events(),
                    rng,
                )
            });
            stage.nodes.clear();
            stage.handle.end().await;
            ended
        };
        let (result, counts, digest, events, now, kept, rng) =
            if has_tasks { perform_tasks(seed, run) } else { perform_queued(seed, run) }?;
        for (counter, times) in counts.into_iter().filter(|(counter, _)| counter.starts_with(self.name)) {
            *self.played.counts.entry(counter).or_default() += times;
        }
        (self.rng, self.played.digest) = (rng, self.played.digest.join(seed, digest));
        self.played.events += events;
        self.played.simulated_ns += now;
        self.played.worlds.extend(kept.map(|events| (machines, events)));
        result
    }
}
