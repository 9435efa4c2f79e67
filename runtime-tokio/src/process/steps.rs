//! The latency breakdown of a call: the driver records when each step ends, on the task that serves the call.
use detcd_driver::Step;
use std::{
    cell::Cell,
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, Instant},
};

/// The names of the steps, in the order of [`Step`].
const NAMES: [&str; 6] = ["received", "queued", "confirmed", "replicated", "applied", "read"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Steps {
    /// When each step ended. `None` for steps that the call did not have.
    ended: [Option<Instant>; NAMES.len()],
    /// The number of keyspace records that the call's reads have visited.
    pub visited: usize,
}

thread_local! {
    /// The steps of the call that this thread is serving.
    static CURRENT: Cell<Steps> = const { Cell::new(Steps { ended: [None; NAMES.len()], visited: 0 }) };
}

/// A finished step of a call, with its times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedStep {
    pub name: &'static str,
    pub begun: Instant,
    pub ended: Instant,
}

impl TimedStep {
    pub fn took(&self) -> Duration {
        self.ended.saturating_duration_since(self.begun)
    }
}

impl Steps {
    /// The finished steps of a call that began at `started_at`. Each step starts where the previous step ended.
    pub fn timed(&self, begun: Instant) -> impl Iterator<Item = TimedStep> {
        let mut last = begun;
        NAMES.iter().zip(self.ended).filter_map(move |(name, ended)| {
            let ended = ended?.max(last);
            Some(TimedStep { name, begun: std::mem::replace(&mut last, ended), ended })
        })
    }
}

/// Records the end times of steps of the current call.
pub fn note(ended: impl Iterator<Item = (Step, Instant)>) {
    let mut steps = CURRENT.get();
    for (step, at) in ended {
        if let Some(slot) = steps.ended.get_mut(step as usize) {
            *slot = Some(at);
        }
    }
    CURRENT.set(steps);
}

/// Adds to the current call's count of visited keyspace records.
pub fn note_visited(records: usize) {
    CURRENT.set(Steps { visited: CURRENT.get().visited.saturating_add(records), ..CURRENT.get() });
}

/// Runs `work` with `steps` installed as this thread's current steps.
fn within<T>(steps: &mut Steps, work: impl FnOnce() -> T) -> T {
    let outer = CURRENT.replace(*steps);
    let done = work();
    *steps = CURRENT.replace(outer);
    done
}

/// A future that runs a call, and passes the call's steps to `on_end` when dropped. An unfinished call is dropped
/// first, so that steps recorded by its destructors still count.
pub struct Followed<'a, F, E: FnMut(Steps)> {
    call: Pin<&'a mut Option<F>>,
    steps: Steps,
    ended: E,
}

impl<'a, F: Future, E: FnMut(Steps)> Followed<'a, F, E> {
    pub fn new(call: Pin<&'a mut Option<F>>, ended: E) -> Followed<'a, F, E> {
        Followed { call, steps: Steps::default(), ended }
    }
}

impl<F: Future, E: FnMut(Steps) + Unpin> Future for Followed<'_, F, E> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Followed { call, steps, .. } = &mut *self;
        within(steps, || call.as_mut().as_pin_mut().expect("only the drop takes it").poll(context))
    }
}

impl<F, E: FnMut(Steps)> Drop for Followed<'_, F, E> {
    fn drop(&mut self) {
        within(&mut self.steps, || self.call.set(None));
        (self.ended)(self.steps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::poll_fn, pin::pin, task::Waker};

    async fn follow<T>(call: impl Future<Output = T>) -> (T, Steps) {
        let mut steps = Steps::default();
        let output = Followed::new(pin!(Some(call)), |ended| steps = ended).await;
        (output, steps)
    }

    #[test]
    fn what_a_call_notes_while_it_is_dropped_counts() {
        struct Read;
        impl Drop for Read {
            fn drop(&mut self) {
                note_visited(7);
            }
        }
        let (read, mut visited) = (Read, 0);
        drop(Followed::new(pin!(Some(async move { drop(read) })), |steps| visited = steps.visited));
        assert_eq!((visited, CURRENT.get()), (7, Steps::default()));
    }

    #[test]
    fn each_call_has_its_own_steps() {
        let begun = Instant::now();
        let after = |millis| begun + Duration::from_millis(millis);
        let call = |first: u64| async move {
            note([(Step::Queue, after(first))].into_iter());
            let mut is_second = false;
            poll_fn(
                |_| if std::mem::replace(&mut is_second, true) { Poll::Ready(()) } else { Poll::Pending },
            )
            .await;
            note([(Step::Read, after(first + 5))].into_iter());
        };
        let mut calls = [Box::pin(follow(call(1))), Box::pin(follow(call(2)))];
        let mut context = Context::from_waker(Waker::noop());
        assert!(calls.iter_mut().all(|call| call.as_mut().poll(&mut context).is_pending()));
        for (call, first) in calls.iter_mut().zip([1, 2]) {
            let Poll::Ready(((), steps)) = call.as_mut().poll(&mut context) else { panic!("it is ready") };
            let timed: Vec<_> = steps.timed(begun).map(|step| (step.name, step.took().as_millis())).collect();
            assert_eq!(timed, [("queued", first), ("read", 5)]);
        }
        assert_eq!(CURRENT.get(), Steps::default());
    }
}
