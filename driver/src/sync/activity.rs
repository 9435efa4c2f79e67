//! Lets a periodic task sleep while there is no work to watch.
use super::mailbox::Mailbox;
use crate::Runtime;
use detcd_core::Span;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

// Not in `Limits`: a simulated run outlasts it.
/// The effects of work, such as a commit to the backend, are watched for this many intervals.
const QUIET_INTERVALS_MAX: u32 = 30;

pub struct Activity {
    has_work: AtomicBool,
    wakeups: Mailbox<()>,
}

impl Default for Activity {
    fn default() -> Activity {
        Activity { has_work: AtomicBool::new(false), wakeups: Mailbox::bounded(1) }
    }
}

impl Activity {
    /// Costs one atomic load, except once in each interval.
    pub fn note(&self) {
        if !self.has_work.load(Relaxed) && !self.has_work.swap(true, Relaxed) {
            // If the mailbox is full, a wake-up is already pending.
            self.wakeups.push(()).ok();
        }
    }

    /// Sleeps for `interval`. After enough `quiet_intervals`, sleeps until there is work, or for `idle_interval`.
    pub async fn pause(
        &self,
        rt: &impl Runtime,
        quiet_intervals: &mut u32,
        interval: Span,
        idle_interval: Span,
    ) {
        self.wakeups.pop_if(|()| true);
        *quiet_intervals =
            if self.has_work.swap(false, Relaxed) { 0 } else { quiet_intervals.saturating_add(1) };
        if *quiet_intervals < QUIET_INTERVALS_MAX {
            rt.sleep_until(rt.now() + interval).await;
        } else {
            self.wakeups.recv_until(rt, Some(rt.now() + idle_interval), &mut Vec::new(), 1).await;
        }
    }
}
