//! Threads that run seeds until none is left or the process is interrupted.
use crate::{
    report::{SavedRun, Summary, difference},
    run::{self, Choices, Options, Outcome, RecordedRun, Verdict},
};
use detcd_runtime_sim::{choices::Divergence, transcript::StableHasher};
use signal_hook::{
    consts::{SIGINT, SIGTERM},
    flag,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

/// A run for the pool: a seed, or a saved run.
#[derive(Clone)]
pub struct Task {
    pub seed: u64,
    pub options: Options,
    pub run: Option<Box<SavedRun>>,
}

impl Task {
    fn run_plan(&self) -> RecordedRun {
        let ran = detcd_runtime_sim::catch_panic(|| {
            let (plan, choices) = match &self.run {
                None => (run::plan(self.seed, self.options), Choices::Draw),
                Some(run) => (run.plan.clone(), Choices::Replay(run.choices.clone())),
            };
            run::run_plan_with(plan, self.options, choices)
        });
        ran.unwrap_or_else(|why| {
            let outcome = Outcome { seed: self.seed, verdict: Verdict::Broken(why), ..Outcome::default() };
            RecordedRun { outcome, choices: None, diverged: None }
        })
    }
}

pub struct TaskResult {
    /// The task's sequence number, in start order.
    pub number: u64,
    pub options: Options,
    pub outcome: Outcome,
    pub diverged: Option<Divergence>,
    /// A second run, if this seed is verified.
    pub again: Option<Outcome>,
}

pub struct Pool {
    jobs: usize,
    pub keep_going: bool,
    /// No task begins after this time.
    pub time_limit: Option<Duration>,
    /// The share of the seeds that are run twice, in millionths.
    pub verify: u32,
    began: Instant,
    interrupted: Arc<AtomicBool>,
}

impl Pool {
    /// The first SIGINT or SIGTERM stops the pool after the running seeds; a second signal exits the process.
    pub fn new(jobs: usize) -> Result<Pool, String> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            // The shutdown is registered first, so that it sees the flag only at the second signal.
            flag::register_conditional_shutdown(
                signal,
                i32::from(super::exit::INTERRUPTED),
                interrupted.clone(),
            )
            .and_then(|_| flag::register(signal, interrupted.clone()))
            .map_err(|error| format!("no handler for signal {signal}: {error}"))?;
        }
        let (jobs, began) = (jobs.clamp(1, 1024), Instant::now());
        Ok(Pool { jobs, keep_going: false, time_limit: None, verify: 0, began, interrupted })
    }

    /// Adds to a summary how long the pool ran, and how it ended.
    pub fn finish(&self, summary: &mut Summary) {
        let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        summary.cpu_ns = cpu.tv_sec as u64 * 1_000_000_000 + cpu.tv_nsec as u64;
        summary.wall_ns = self.began.elapsed().as_nanos() as u64;
        summary.jobs = self.jobs as u64;
        summary.interrupted = self.is_interrupted();
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// Runs tasks, and calls `each` with every result, in completion order.
    pub fn run(
        &self,
        task: impl Fn(u64) -> Option<Task> + Sync,
        mut each: impl FnMut(TaskResult) -> Result<(), String>,
    ) -> Result<(), String> {
        let (next, stop) = (AtomicU64::new(0), AtomicBool::new(false));
        let work = |done: mpsc::Sender<TaskResult>| {
            while !stop.load(Ordering::Relaxed) && !self.is_interrupted() {
                if self.time_limit.is_some_and(|limit| self.began.elapsed() >= limit) {
                    return;
                }
                let number = next.fetch_add(1, Ordering::Relaxed);
                let Some(task) = task(number) else { return };
                let RecordedRun { outcome, diverged, .. } = task.run_plan();
                // Recorded, because `explain` and the page must show the run that failed.
                let (options, is_verified) = (task.options, is_chosen(task.seed, self.verify));
                let recorded = Task { options: Options { record: true, ..options }, ..task };
                let again = is_verified.then(|| Outcome { recording: None, ..recorded.run_plan().outcome });
                let bad = matches!(outcome.verdict, Verdict::Fail { .. } | Verdict::Broken(_))
                    || again.as_ref().is_some_and(|again| difference(&outcome, again).is_some());
                if bad && !self.keep_going {
                    stop.store(true, Ordering::Relaxed);
                }
                if done.send(TaskResult { number, options, outcome, diverged, again }).is_err() {
                    return;
                }
            }
        };
        std::thread::scope(|scope| {
            let (done, ended) = mpsc::channel();
            for _ in 0..self.jobs {
                let done = done.clone();
                scope.spawn(|| work(done));
            }
            drop(done);
            let mut result = Ok(());
            for done in ended {
                if result.is_ok() {
                    result = each(done);
                    // After an error, the remaining results are dropped.
                    stop.fetch_or(result.is_err(), Ordering::Relaxed);
                }
            }
            result
        })
    }
}

/// Whether a seed is in a sample of `millionths` of all seeds. Every process picks the same sample.
fn is_chosen(seed: u64, millionths: u32) -> bool {
    StableHasher::of(&seed.to_le_bytes()) % 1_000_000 < u64::from(millionths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_verified_seeds_is_about_right() {
        let chosen = |millionths| (0..10_000).filter(|&seed| is_chosen(seed, millionths)).count();
        assert_eq!((chosen(0), chosen(1_000_000)), (0, 10_000));
        assert!((350..650).contains(&chosen(50_000)), "{}", chosen(50_000));
    }
}
