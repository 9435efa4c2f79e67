//! A sampling CPU profiler: every 10 ms of CPU time, a signal handler records the running thread's stack.
use super::{Samples, heap, probe};
use std::{
    sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// CPU time between two samples, as in Go.
pub const INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of frames in a sampled stack.
const DEPTH: usize = 128;
/// The number of samples buffered per `COLLECT_INTERVAL`; enough for 50 busy cores.
const SLOTS: usize = 512;
const COLLECT_INTERVAL: Duration = Duration::from_millis(100);

static IS_RUNNING: AtomicBool = AtomicBool::new(false);
static NEXT: AtomicUsize = AtomicUsize::new(0);
static SLOT: [Slot; SLOTS] = [const { Slot::new() }; SLOTS];

/// A lock-free buffer that passes one stack from the signal handler to the collecting task.
struct Slot {
    state: AtomicU8,
    /// The stack's return addresses, zero-terminated unless the array is full.
    frames: [AtomicUsize; DEPTH],
}

const FREE: u8 = 0;
const FILLING: u8 = 1;
const FULL: u8 = 2;

impl Slot {
    const fn new() -> Slot {
        Slot { state: AtomicU8::new(FREE), frames: [const { AtomicUsize::new(0) }; DEPTH] }
    }

    fn take(&self) -> Option<Vec<usize>> {
        if self.state.load(Ordering::Acquire) != FULL {
            return None;
        }
        let frames = self.frames.iter().map(|frame| frame.load(Ordering::Relaxed));
        let stack = frames.take_while(|frame| *frame != 0).collect();
        self.state.store(FREE, Ordering::Release);
        Some(stack)
    }
}

/// Records the stack of a thread that was interrupted at this instruction. Runs in a signal handler.
fn tick(instruction: usize) {
    let slot =
        SLOT.get(NEXT.fetch_add(1, Ordering::Relaxed) % SLOTS).expect("a remainder is below the length");
    if slot.state.compare_exchange(FREE, FILLING, Ordering::Acquire, Ordering::Relaxed).is_err() {
        return;
    }
    let mut frames = slot.frames.iter();
    let mut put = |address| frames.next().map(|frame| frame.store(address, Ordering::Relaxed)).is_some();
    // A return address points just after its call instruction. Add one so that the interrupted instruction is
    // symbolized in the same way.
    put(instruction + 1);
    let mut is_handler = true;
    // Stack unwinding is not reentrant in older C libraries, and the heap profiler may be unwinding.
    if !heap::is_busy() {
        probe::walk(|address| {
            if is_handler {
                is_handler = address != instruction;
                return true;
            }
            put(address)
        });
    }
    put(0);
    slot.state.store(FULL, Ordering::Release);
}

/// Stops the timer on drop: when the profile is complete or its client has disconnected.
struct TimerGuard;

impl Drop for TimerGuard {
    fn drop(&mut self) {
        if let Err(error) = detcd_platform::set_profiling_timer(Duration::ZERO, tick) {
            tracing::warn!(%error, "cannot stop the CPU profile");
        }
        IS_RUNNING.store(false, Ordering::Release);
    }
}

/// Profiles the CPU for `duration`. Returns each stack's sample count and CPU time in nanoseconds.
pub async fn samples(time: Duration) -> Result<Samples, String> {
    let end = Instant::now().checked_add(time).ok_or("the time is too long")?;
    if IS_RUNNING.swap(true, Ordering::Acquire) {
        return Err("cpu profiling already in use".to_string());
    }
    let timer = TimerGuard;
    let mut samples = Samples::new();
    // Discard the samples that arrived after the end of the last profile.
    SLOT.iter().for_each(|slot| drop(slot.take()));
    detcd_platform::set_profiling_timer(INTERVAL, tick).map_err(|error| error.to_string())?;
    loop {
        let now = Instant::now();
        sleep_until(end.min(now + COLLECT_INTERVAL)).await;
        for stack in SLOT.iter().filter_map(Slot::take) {
            let counts = samples.entry(stack).or_insert_with(|| vec![0, 0]);
            let more = [1, i64::try_from(INTERVAL.as_nanos()).unwrap_or_default()];
            counts.iter_mut().zip(more).for_each(|(count, more)| *count += more);
        }
        if now >= end {
            drop(timer);
            return Ok(samples);
        }
    }
}
