//! Where the time of a call goes: the driver notes the end of each step on the task that serves the call.
use detcd_driver::Step;
use std::{
    cell::Cell,
    future::{Future, poll_fn},
    pin::pin,
    time::{Duration, Instant},
};

/// The names of the steps, in the order of [`Step`].
const NAMES: [&str; 6] = ["received", "queued", "confirmed", "replicated", "applied", "read"];

/// When each step ended. `None` for steps that the call did not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Steps([Option<Instant>; NAMES.len()]);

thread_local! {
    /// The steps of the call that this thread is serving.
    static CURRENT: Cell<Steps> = const { Cell::new(Steps([None; NAMES.len()])) };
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
    /// The finished steps of a call that began at this time. Each ends where the next one begins.
    pub fn timed(&self, begun: Instant) -> impl Iterator<Item = TimedStep> {
        let mut last = begun;
        NAMES.iter().zip(self.0).filter_map(move |(name, ended)| {
            let ended = ended?.max(last);
            Some(TimedStep { name, begun: std::mem::replace(&mut last, ended), ended })
        })
    }
}

/// Notes steps of the current call.
pub fn note(ended: impl Iterator<Item = (Step, Instant)>) {
    let mut steps = CURRENT.get();
    for (step, at) in ended {
        if let Some(slot) = steps.0.get_mut(step as usize) {
            *slot = Some(at);
        }
    }
    CURRENT.set(steps);
}

/// Runs a call and returns its steps too.
pub async fn follow<T>(call: impl Future<Output = T>) -> (T, Steps) {
    let (mut call, mut steps) = (pin!(call), Steps::default());
    poll_fn(|context| {
        let outer = CURRENT.replace(steps);
        let polled = call.as_mut().poll(context);
        steps = CURRENT.replace(outer);
        polled.map(|result| (result, steps))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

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
