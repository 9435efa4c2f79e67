//! A sampling CPU profiler: every 10 ms of CPU time, a signal handler records the running thread's stack.
use super::{Samples, allocator, heap};
use std::{
    sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// CPU time between two samples, as in Go.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of frames in a sampled stack.
const STACK_DEPTH_MAX: usize = 128;
/// The number of samples buffered per `COLLECT_INTERVAL`; enough for 50 busy cores.
const SLOT_COUNT: usize = 512;
const COLLECT_INTERVAL: Duration = Duration::from_millis(100);

static IS_RUNNING: AtomicBool = AtomicBool::new(false);
static NEXT_SLOT: AtomicUsize = AtomicUsize::new(0);
static SAMPLE_SLOTS: [SampleSlot; SLOT_COUNT] = [const { SampleSlot::new() }; SLOT_COUNT];

/// A lock-free buffer that passes one stack from the signal handler to the collecting task.
struct SampleSlot {
    state: AtomicU8,
    /// The stack's return addresses, zero-terminated unless the array is full.
    frames: [AtomicUsize; STACK_DEPTH_MAX],
}

const SLOT_FREE: u8 = 0;
const SLOT_FILLING: u8 = 1;
const SLOT_FULL: u8 = 2;

impl SampleSlot {
    const fn new() -> SampleSlot {
        SampleSlot {
            state: AtomicU8::new(SLOT_FREE),
            frames: [const { AtomicUsize::new(0) }; STACK_DEPTH_MAX],
        }
    }

    fn take(&self) -> Option<Vec<usize>> {
        if self.state.load(Ordering::Acquire) != SLOT_FULL {
            return None;
        }
        let frames = self.frames.iter().map(|frame| frame.load(Ordering::Relaxed));
        let stack = frames.take_while(|frame| *frame != 0).collect();
        self.state.store(SLOT_FREE, Ordering::Release);
        Some(stack)
    }
}

/// Records the stack of a thread that was interrupted at this instruction. Runs in a signal handler.
fn record_sample(instruction: usize) {
    let slot = SAMPLE_SLOTS
        .get(NEXT_SLOT.fetch_add(1, Ordering::Relaxed) % SLOT_COUNT)
        .expect("a remainder is below the length");
    if slot.state.compare_exchange(SLOT_FREE, SLOT_FILLING, Ordering::Acquire, Ordering::Relaxed).is_err() {
        return;
    }
    let mut frames = slot.frames.iter();
    let mut push_frame =
        |address| frames.next().map(|frame| frame.store(address, Ordering::Relaxed)).is_some();
    // A return address points just after its call instruction. Add one so that the interrupted instruction is
    // symbolized in the same way.
    push_frame(instruction + 1);
    let mut is_handler_frame = true;
    // Stack unwinding is not reentrant in older C libraries, and the heap profiler may be unwinding.
    if !heap::is_sampling() {
        allocator::walk_stack(|address| {
            if is_handler_frame {
                is_handler_frame = address != instruction;
                return true;
            }
            push_frame(address)
        });
    }
    push_frame(0);
    slot.state.store(SLOT_FULL, Ordering::Release);
}

/// Stops the timer on drop: when the profile is complete or its client has disconnected.
struct TimerGuard;

impl Drop for TimerGuard {
    fn drop(&mut self) {
        if let Err(error) = detcd_platform::set_profiling_timer(Duration::ZERO, record_sample) {
            tracing::warn!(%error, "cannot stop the CPU profile");
        }
        IS_RUNNING.store(false, Ordering::Release);
    }
}

/// Profiles the CPU for `duration`. Returns each stack's sample count and CPU time in nanoseconds.
pub async fn samples(duration: Duration) -> Result<Samples, String> {
    let deadline = Instant::now().checked_add(duration).ok_or("the time is too long")?;
    if IS_RUNNING.swap(true, Ordering::Acquire) {
        return Err("cpu profiling already in use".to_string());
    }
    let timer = TimerGuard;
    let mut samples = Samples::new();
    // Discard the samples that arrived after the end of the last profile.
    SAMPLE_SLOTS.iter().for_each(|slot| drop(slot.take()));
    detcd_platform::set_profiling_timer(SAMPLE_INTERVAL, record_sample).map_err(|error| error.to_string())?;
    loop {
        let now = Instant::now();
        sleep_until(deadline.min(now + COLLECT_INTERVAL)).await;
        for stack in SAMPLE_SLOTS.iter().filter_map(SampleSlot::take) {
            let counts = samples.entry(stack).or_insert_with(|| vec![0, 0]);
            let increment = [1, i64::try_from(SAMPLE_INTERVAL.as_nanos()).unwrap_or_default()];
            counts.iter_mut().zip(increment).for_each(|(count, increment)| *count += increment);
        }
        if now >= deadline {
            drop(timer);
            return Ok(samples);
        }
    }
}
