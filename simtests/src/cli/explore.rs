//! `etcdsim run --explore`: the threads of a pool share one search.
use super::pool::Task;
use crate::{
    report::SavedRun,
    run::{Options, Outcome},
    search::explore::{Attempt, Search},
};
use detcd_runtime_sim::RecordedChoices;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub struct SharedSearch {
    search: Mutex<Search>,
    options: Options,
}

impl SharedSearch {
    /// New seeds are `first`, `first + stride` and so on.
    pub fn new(first: u64, stride: u64, options: Options) -> SharedSearch {
        SharedSearch { search: Mutex::new(Search::new(first, stride, options)), options }
    }

    fn search(&self) -> MutexGuard<'_, Search> {
        self.search.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn choose(&self) -> Task {
        let attempt = self.search().choose();
        let (plan, choices) = (attempt.plan(self.options), RecordedChoices::default());
        Task { seed: attempt.seed, options: self.options, run: Some(Box::new(SavedRun { plan, choices })) }
    }

    /// Runs a task and lets the search learn from it.
    pub fn run(&self, task: &Task) -> Outcome {
        let branches = task.run.as_ref().map(|run| run.plan.branches).unwrap_or_default();
        let attempt = Attempt { seed: task.seed, branches };
        let (outcome, sightings) = attempt.run(self.options);
        self.search().learn(attempt, outcome.events, sightings);
        outcome
    }
}
