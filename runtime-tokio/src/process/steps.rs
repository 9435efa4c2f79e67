//! The latency breakdown of a call: the driver records when each step ends, on the task that serves the call.
use detcd_driver::RequestStep;
use std::{
    cell::Cell,
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, Instant},
};

/// The names of the steps, in the order of [`Step`].
const STEP_NAMES: [&str; 6] = ["received", "queued", "confirmed", "replicated", "applied", "read"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallSteps {
    /// When each step ended. `None` for steps that the call did not have.
    end_times: [Option<Instant>; STEP_NAMES.len()],
    /// The number of keyspace records that the call's reads have visited.
    pub visited_records: usize,
}

thread_local! {
    /// The steps of the call that this thread is serving.
    static CURRENT_STEPS: Cell<CallSteps> = const { Cell::new(CallSteps { end_times: [None; STEP_NAMES.len()], visited_records: 0 }) };
}

/// A finished step of a call, with its times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedStep {
    pub name: &'static str,
    pub started_at: Instant,
    pub ended_at: Instant,
}

impl TimedStep {
    pub fn duration(&self) -> Duration {
        self.ended_at.saturating_duration_since(self.started_at)
    }
}

impl CallSteps {
    /// The finished steps of a call that began at `started_at`. Each step starts where the previous step ended.
    pub fn timed_steps(&self, started_at: Instant) -> impl Iterator<Item = TimedStep> {
        let mut last = started_at;
        STEP_NAMES.iter().zip(self.end_times).filter_map(move |(name, ended_at)| {
            let ended_at = ended_at?.max(last);
            Some(TimedStep { name, started_at: std::mem::replace(&mut last, ended_at), ended_at })
        })
    }
}

/// Records the end times of steps of the current call.
pub fn record_step_ends(ended: impl Iterator<Item = (RequestStep, Instant)>) {
    let mut steps = CURRENT_STEPS.get();
    for (step, at) in ended {
        if let Some(slot) = steps.end_times.get_mut(step as usize) {
            *slot = Some(at);
        }
    }
    CURRENT_STEPS.set(steps);
}

/// Adds to the current call's count of visited keyspace records.
pub fn note_visited(records: usize) {
    CURRENT_STEPS.set(CallSteps {
        visited_records: CURRENT_STEPS.get().visited_records.saturating_add(records),
        ..CURRENT_STEPS.get()
    });
}

/// Runs `work` with `steps` installed as this thread's current steps.
fn with_steps<T>(steps: &mut CallSteps, work: impl FnOnce() -> T) -> T {
    let outer = CURRENT_STEPS.replace(*steps);
    let done = work();
    *steps = CURRENT_STEPS.replace(outer);
    done
}

/// A future that runs a call, and passes the call's steps to `on_end` when dropped. An unfinished call is dropped
/// first, so that steps recorded by its destructors still count.
pub struct TimedCall<'a, F, E: FnMut(CallSteps)> {
    call: Pin<&'a mut Option<F>>,
    steps: CallSteps,
    on_end: E,
}

impl<'a, F: Future, E: FnMut(CallSteps)> TimedCall<'a, F, E> {
    pub fn new(call: Pin<&'a mut Option<F>>, on_end: E) -> TimedCall<'a, F, E> {
        TimedCall { call, steps: CallSteps::default(), on_end }
    }
}

impl<F: Future, E: FnMut(CallSteps) + Unpin> Future for TimedCall<'_, F, E> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let TimedCall { call, steps, .. } = &mut *self;
        with_steps(steps, || call.as_mut().as_pin_mut().expect("only the drop takes it").poll(context))
    }
}

impl<F, E: FnMut(CallSteps)> Drop for TimedCall<'_, F, E> {
    fn drop(&mut self) {
        with_steps(&mut self.steps, || self.call.set(None));
        (self.on_end)(self.steps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::poll_fn, pin::pin, task::Waker};

    async fn run_timed<T>(call: impl Future<Output = T>) -> (T, CallSteps) {
        let mut steps = CallSteps::default();
        let output = TimedCall::new(pin!(Some(call)), |ended| steps = ended).await;
        (output, steps)
    }

    #[test]
    fn visits_recorded_during_drop_are_counted() {
        struct Read;
        impl Drop for Read {
            fn drop(&mut self) {
                note_visited(7);
            }
        }
        let (read, mut visited_records) = (Read, 0);
        drop(TimedCall::new(pin!(Some(async move { drop(read) })), |steps| {
            visited_records = steps.visited_records
        }));
        assert_eq!((visited_records, CURRENT_STEPS.get()), (7, CallSteps::default()));
    }

    #[test]
    fn each_call_has_its_own_steps() {
        let started_at = Instant::now();
        let after = |millis| started_at + Duration::from_millis(millis);
        let call = |first: u64| async move {
            record_step_ends([(RequestStep::Queue, after(first))].into_iter());
            let mut is_second = false;
            poll_fn(
                |_| if std::mem::replace(&mut is_second, true) { Poll::Ready(()) } else { Poll::Pending },
            )
            .await;
            record_step_ends([(RequestStep::Read, after(first + 5))].into_iter());
        };
        let mut calls = [Box::pin(run_timed(call(1))), Box::pin(run_timed(call(2)))];
        let mut context = Context::from_waker(Waker::noop());
        assert!(calls.iter_mut().all(|call| call.as_mut().poll(&mut context).is_pending()));
        for (call, first) in calls.iter_mut().zip([1, 2]) {
            let Poll::Ready(((), steps)) = call.as_mut().poll(&mut context) else { panic!("it is ready") };
            let timed_steps: Vec<_> =
                steps.timed_steps(started_at).map(|step| (step.name, step.duration().as_millis())).collect();
            assert_eq!(timed_steps, [("queued", first), ("read", 5)]);
        }
        assert_eq!(CURRENT_STEPS.get(), CallSteps::default());
    }
}
