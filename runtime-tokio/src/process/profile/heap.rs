//! The heap profiler: samples one allocation about every 512 KiB, with its stack. Each sample is weighted by the
//! inverse of the probability that an allocation of its size is sampled.
use super::{Samples, Stack, allocator::walk_stack};
use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
};

/// Mean distance between two samples in bytes, as in Go.
pub const SAMPLE_INTERVAL_BYTES: i64 = 512 * 1024;
/// Maximum number of return addresses of a stack.
const STACK_DEPTH_MAX: usize = 128;
/// Maximum number of distinct stacks. Further stacks share one set of counts.
const STACKS_MAX: usize = 1 << 14;
/// Maximum number of live samples. Further samples count as allocated, but not as in use.
const LIVE_SAMPLES_MAX: usize = 1 << 15;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Counts of live samples by address hash, so that nearly all deallocations need no lock. The array takes no memory
/// until the profiler starts and touches its pages.
static LIVE_SAMPLE_FILTER: [AtomicU16; 1 << 20] = [const { AtomicU16::new(0) }; 1 << 20];

static SAMPLE_TABLE: Mutex<SampleTable> =
    Mutex::new(SampleTable { stacks: BTreeMap::new(), totals: Vec::new(), live: BTreeMap::new() });

thread_local! {
    /// Bytes that this thread may allocate before its next sample.
    static BYTES_UNTIL_SAMPLE: Cell<i64> = const { Cell::new(0) };
    /// The state of this thread's random generator; zero before its first allocation.
    static RNG_STATE: Cell<u64> = const { Cell::new(0) };
    /// Set while this thread holds the sample table, so that the table's own allocations are not sampled.
    static IS_SAMPLING: Cell<bool> = const { Cell::new(false) };
}

struct SampleTable {
    /// The index of each stack in `totals`.
    stacks: BTreeMap<Stack, usize>,
    totals: Vec<StackTotals>,
    /// The sampled allocations that are not yet freed, by address.
    live: BTreeMap<usize, LiveSample>,
}

/// The allocation totals of one stack, each as `[objects, bytes]`.
#[derive(Clone, Copy, Default)]
struct StackTotals {
    allocated: [i64; 2],
    live: [i64; 2],
}

struct LiveSample {
    /// The index of the allocation's stack in `totals`.
    stack: usize,
    size: usize,
}

/// The lock guard of the sample table. The thread that holds it takes no samples.
struct LockedTable(MutexGuard<'static, SampleTable>);

impl Drop for LockedTable {
    fn drop(&mut self) {
        IS_SAMPLING.set(false);
    }
}

/// Locks the sample table; `None` if this thread already holds the lock.
fn lock_table() -> Option<LockedTable> {
    (!IS_SAMPLING.replace(true))
        .then(|| LockedTable(SAMPLE_TABLE.lock().unwrap_or_else(PoisonError::into_inner)))
}

/// Starts heap sampling. Requires [`SamplingAllocator`](super::SamplingAllocator) as the global allocator.
pub fn start() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

pub fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// Whether this thread is taking a sample.
pub fn is_sampling() -> bool {
    IS_SAMPLING.get()
}

#[inline]
pub fn allocated(address: usize, size: usize) {
    if is_enabled() {
        count_allocation(address, size);
    }
}

#[inline]
pub fn freed(address: usize) {
    if is_enabled() && filter_slot(address).load(Ordering::Relaxed) > 0 {
        remove_live_sample(address);
    }
}

fn filter_slot(address: usize) -> &'static AtomicU16 {
    // Alignment makes the lowest address bits constant, so the hash skips them.
    let hash = (address >> 4).wrapping_mul(0x9e37_79b9) >> 12;
    LIVE_SAMPLE_FILTER.get(hash % LIVE_SAMPLE_FILTER.len()).expect("a remainder is below the length")
}

fn count_allocation(address: usize, size: usize) {
    let left = BYTES_UNTIL_SAMPLE.get().saturating_sub_unsigned(size as u64);
    BYTES_UNTIL_SAMPLE.set(left);
    if left < 0 && address != 0 {
        sample(address, size);
    }
}

#[cold]
fn sample(address: usize, size: usize) {
    let Some(mut table) = lock_table() else { return };
    let is_first = RNG_STATE.get() == 0;
    if is_first {
        RNG_STATE.set(address as u64 | 1);
    }
    BYTES_UNTIL_SAMPLE.set(draw_sample_distance());
    if !is_first {
        table.0.add(address, size);
    }
}

/// Draws the number of bytes until the next sample. It is random so that samples do not follow an allocation pattern.
fn draw_sample_distance() -> i64 {
    // A xorshift generator.
    let mut random = RNG_STATE.get();
    random ^= random << 13;
    random ^= random >> 7;
    random ^= random << 17;
    RNG_STATE.set(random);
    let uniform = (random >> 11) as f64 / (1_u64 << 53) as f64;
    (-(1.0 - uniform).ln() * SAMPLE_INTERVAL_BYTES as f64) as i64
}

/// The estimated `[objects, bytes]` that one sampled allocation of `size` bytes represents.
fn weight(size: usize) -> [i64; 2] {
    let chance = 1.0 - (-(size as f64) / SAMPLE_INTERVAL_BYTES as f64).exp();
    [(1.0 / chance).round() as i64, (size as f64 / chance).round() as i64]
}

#[cold]
fn remove_live_sample(address: usize) {
    let Some(mut table) = lock_table() else { return };
    if let Some(LiveSample { stack, size }) = table.0.live.remove(&address) {
        filter_slot(address).fetch_sub(1, Ordering::Relaxed);
        if let Some(totals) = table.0.totals.get_mut(stack) {
            subtract(&mut totals.live, weight(size));
        }
    }
}

fn add(totals: &mut [i64], more: [i64; 2]) {
    totals.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

fn subtract(totals: &mut [i64], less: [i64; 2]) {
    add(totals, less.map(|less| -less));
}

impl SampleTable {
    fn add(&mut self, address: usize, size: usize) {
        // `weight` is undefined for a zero-sized allocation.
        let size = size.max(1);
        let mut stack = Vec::with_capacity(STACK_DEPTH_MAX);
        walk_stack(|address| {
            stack.push(address);
            stack.len() < STACK_DEPTH_MAX
        });
        stack.shrink_to_fit();
        let next = self.totals.len();
        if next >= STACKS_MAX && !self.stacks.contains_key(&stack) {
            stack.clear();
        }
        let stack = *self.stacks.entry(stack).or_insert(next);
        if stack == next {
            self.totals.push(StackTotals::default());
        }
        let is_live = self.live.len() < LIVE_SAMPLES_MAX;
        if let Some(totals) = self.totals.get_mut(stack) {
            add(&mut totals.allocated, weight(size));
            if is_live {
                add(&mut totals.live, weight(size));
            }
        }
        if is_live {
            self.live.insert(address, LiveSample { stack, size });
            filter_slot(address).fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// For each stack: objects and bytes allocated since the start, and objects and bytes in use.
pub fn samples() -> Samples {
    let Some(table) = lock_table() else { return Samples::new() };
    let counts = |at: &usize| {
        table.0.totals.get(*at).map_or_else(Vec::new, |totals| [totals.allocated, totals.live].concat())
    };
    table.0.stacks.iter().map(|(stack, at)| (stack.clone(), counts(at))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_weighted_by_the_sampling_interval() {
        let [objects, bytes] = weight(1024);
        assert!(
            (511..=513).contains(&objects) && (bytes - SAMPLE_INTERVAL_BYTES).abs() < 1024,
            "{objects} {bytes}"
        );
        assert_eq!(weight(1 << 30), [1, 1 << 30]);
    }
}
