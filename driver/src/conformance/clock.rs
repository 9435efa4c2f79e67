//! The contract of a runtime's clocks.
//!
//! - `now` is monotonic, also across tasks.
//! - `sleep_until` never wakes early, and wakes soon after its deadline. It returns immediately for a past deadline,
//!   and never for `Moment(u64::MAX)`.
//! - `wall_nanos` is the current Unix time.
//! - `entropy` returns a different number each time.
use crate::Runtime;
use detcd_core::{Moment, Span};
use std::{
    collections::BTreeSet,
    future::{Future as _, poll_fn},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
};

/// How late a timer may fire on a loaded machine.
const TIMER_DELAY_MAX: Span = Span::secs(5);

pub async fn clock<R: Runtime>(rt: &R) {
    clock_is_monotonic(rt).await;
    sleep_never_wakes_early(rt).await;
    past_deadlines_return_immediately(rt).await;
    maximum_deadline_never_fires(rt).await;
    let wall = rt.wall_nanos();
    assert!((1_577_836_800_000_000_000..4_102_444_800_000_000_000).contains(&wall), "a wall clock at {wall}");
    let seeds: BTreeSet<u64> = (0..100).map(|_| rt.entropy()).collect();
    assert_eq!(seeds.len(), 100, "a seed was given twice");
}

async fn clock_is_monotonic<R: Runtime>(rt: &R) {
    let latest = Arc::new(AtomicU64::new(rt.now().0));
    let finished_tasks = Arc::new(AtomicU64::new(0));
    for number in 0..6 {
        let (clock, latest, finished_tasks) = (rt.clone(), latest.clone(), finished_tasks.clone());
        let task = async move {
            for _ in 0..200 {
                // Load `latest` first, so that its value predates the call of `now`.
                let before = latest.load(Ordering::SeqCst);
                let now = clock.now().0;
                assert!(before <= now, "the clock went back from {before} to {now}");
                latest.fetch_max(now, Ordering::SeqCst);
                if now % 7 == 0 {
                    clock.sleep_until(clock.now() + Span::millis(1)).await;
                }
            }
            finished_tasks.fetch_add(1, Ordering::SeqCst);
        };
        if number % 2 == 0 {
            rt.spawn("conformance", task);
        } else {
            rt.spawn_pinned("conformance", task);
        }
    }
    super::wait_until(rt, "six tasks read the clock and find that it does not go back", || {
        finished_tasks.load(Ordering::SeqCst) == 6
    })
    .await;
}

async fn sleep_never_wakes_early<R: Runtime>(rt: &R) {
    for nanos in [1, 999, 1_000_000, 1_000_001, 7_777_777, 50_000_000] {
        let at = Moment(rt.now().0 + nanos);
        rt.sleep_until(at).await;
        let now = rt.now();
        assert!(now >= at, "woke {} ns too early", at.0 - now.0);
        assert!(now < at + TIMER_DELAY_MAX, "woke {} ns late", now.0 - at.0);
    }
}

async fn past_deadlines_return_immediately<R: Runtime>(rt: &R) {
    let started_at = rt.now();
    for at in [Moment(0), Moment(started_at.0.saturating_sub(1)), started_at] {
        for _ in 0..50 {
            rt.sleep_until(at).await;
        }
    }
    // If each of the 150 sleeps had armed even the shortest timer, they would exceed this limit.
    assert!(rt.now() < started_at + Span::millis(150), "waited for what has passed");
}

async fn maximum_deadline_never_fires<R: Runtime>(rt: &R) {
    let mut sleep = pin!(rt.sleep_until(Moment(u64::MAX)));
    let at = rt.now() + Span::millis(20);
    let mut soon = pin!(rt.sleep_until(at));
    poll_fn(|cx| {
        assert!(sleep.as_mut().poll(cx).is_pending(), "the end of time has come");
        match soon.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => Poll::Pending,
        }
    })
    .await;
}
