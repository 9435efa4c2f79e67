//! The heap profiler: samples one allocation about every 512 KiB, with its stack. Each sample is weighted by the
//! inverse of the probability that an allocation of its size is sampled.
use super::{Samples, Stack, probe::walk};
use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
};

/// Mean distance between two samples in bytes, as in Go.
pub const INTERVAL: i64 = 512 * 1024;
/// Maximum number of return addresses of a stack.
const DEPTH: usize = 128;
/// Maximum number of distinct stacks. Further stacks share one set of counts.
const STACKS_MAX: usize = 1 << 14;
/// Maximum number of live samples. Further samples count as allocated, but not as in use.
const LIVE_MAX: usize = 1 << 15;

static IS_ON: AtomicBool = AtomicBool::new(false);

/// Counts of live samples by address hash, so that nearly all deallocations need no lock. The array takes no memory
/// until the profiler starts and touches its pages.
static SAMPLED: [AtomicU16; 1 << 20] = [const { AtomicU16::new(0) }; 1 << 20];

static TABLE: Mutex<Table> =
    Mutex::new(Table { stacks: BTreeMap::new(), sums: Vec::new(), live: BTreeMap::new() });

thread_local! {
    /// Bytes that this thread may allocate before its next sample.
    static LEFT: Cell<i64> = const { Cell::new(0) };
    /// The state of this thread's random generator; zero before its first allocation.
    static RANDOM: Cell<u64> = const { Cell::new(0) };
    /// Set while this thread holds the sample table, so that the table's own allocations are not sampled.
    static IS_BUSY: Cell<bool> = const { Cell::new(false) };
}

struct Table {
    /// The index of each stack in `totals`.
    stacks: BTreeMap<Stack, usize>,
    sums: Vec<Sums>,
    /// The sampled allocations that are not yet freed, by address.
    live: BTreeMap<usize, Live>,
}

/// The allocation totals of one stack, each as `[objects, bytes]`.
#[derive(Clone, Copy, Default)]
struct Sums {
    allocated: [i64; 2],
    live: [i64; 2],
}

struct Live {
    /// The index of the allocation's stack in `totals`.
    stack: usize,
    size: usize,
}

/// The lock guard of the sample table. The thread that holds it takes no samples.
struct LockedTable(MutexGuard<'static, Table>);

impl Drop for LockedTable {
    fn drop(&mut self) {
        IS_BUSY.set(false);
    }
}

/// Locks the sample table; `None` if this thread already holds the lock.
fn open() -> Option<LockedTable> {
    (!IS_BUSY.replace(true)).then(|| LockedTable(TABLE.lock().unwrap_or_else(PoisonError::into_inner)))
}

/// Starts heap sampling. Requires [`SamplingAllocator`](super::SamplingAllocator) as the global allocator.
pub fn start() {
    IS_ON.store(true, Ordering::Relaxed);
}

pub fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

/// Whether this thread is taking a sample.
pub fn is_busy() -> bool {
    IS_BUSY.get()
}

#[inline]
pub fn allocated(address: usize, size: usize) {
    if is_on() {
        count(address, size);
    }
}

#[inline]
pub fn freed(address: usize) {
    if is_on() && slot(address).load(Ordering::Relaxed) > 0 {
        forget(address);
    }
}

fn slot(address: usize) -> &'static AtomicU16 {
    // Alignment makes the lowest address bits constant, so the hash skips them.
    let hash = (address >> 4).wrapping_mul(0x9e37_79b9) >> 12;
    SAMPLED.get(hash % SAMPLED.len()).expect("a remainder is below the length")
}

fn count(address: usize, size: usize) {
    let left = LEFT.get().saturating_sub_unsigned(size as u64);
    LEFT.set(left);
    if left < 0 && address != 0 {
        sample(address, size);
    }
}

#[cold]
fn sample(address: usize, size: usize) {
    let Some(mut table) = open() else { return };
    let is_first = RANDOM.get() == 0;
    if is_first {
        RANDOM.set(address as u64 | 1);
    }
    LEFT.set(distance());
    if !is_first {
        table.0.add(address, size);
    }
}

/// Draws the number of bytes until the next sample. It is random so that samples do not follow an allocation pattern.
fn distance() -> i64 {
    // A xorshift generator.
    let mut random = RANDOM.get();
    random ^= random << 13;
    random ^= random >> 7;
    random ^= random << 17;
    RANDOM.set(random);
    let share = (random >> 11) as f64 / (1_u64 << 53) as f64;
    (-(1.0 - share).ln() * INTERVAL as f64) as i64
}

/// The estimated `[objects, bytes]` that one sampled allocation of `size` bytes represents.
fn weight(size: usize) -> [i64; 2] {
    let chance = 1.0 - (-(size as f64) / INTERVAL as f64).exp();
    [(1.0 / chance).round() as i64, (size as f64 / chance).round() as i64]
}

#[cold]
fn forget(address: usize) {
    let Some(mut table) = open() else { return };
    if let Some(Live { stack, size }) = table.0.live.remove(&address) {
        slot(address).fetch_sub(1, Ordering::Relaxed);
        if let Some(sums) = table.0.sums.get_mut(stack) {
            subtract(&mut sums.live, weight(size));
        }
    }
}

fn add(sums: &mut [i64], more: [i64; 2]) {
    sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

fn subtract(sums: &mut [i64], less: [i64; 2]) {
    add(sums, less.map(|less| -less));
}

impl Table {
    fn add(&mut self, address: usize, size: usize) {
        // `weight` is undefined for a zero-sized allocation.
        let size = size.max(1);
        let mut stack = Vec::with_capacity(DEPTH);
        walk(|address| {
            stack.push(address);
            stack.len() < DEPTH
        });
        stack.shrink_to_fit();
        let next = self.sums.len();
        if next >= STACKS_MAX && !self.stacks.contains_key(&stack) {
            stack.clear();
        }
        let stack = *self.stacks.entry(stack).or_insert(next);
        if stack == next {
            self.sums.push(Sums::default());
        }
        let is_live = self.live.len() < LIVE_MAX;
        if let Some(sums) = self.sums.get_mut(stack) {
            add(&mut sums.allocated, weight(size));
            if is_live {
                add(&mut sums.live, weight(size));
            }
        }
        if is_live {
            self.live.insert(address, Live { stack, size });
            slot(address).fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// For each stack: objects and bytes allocated since the start, and objects and bytes in use.
pub fn samples() -> Samples {
    let Some(table) = open() else { return Samples::new() };
    let counts =
        |at: &usize| table.0.sums.get(*at).map_or_else(Vec::new, |sums| [sums.allocated, sums.live].concat());
    table.0.stacks.iter().map(|(stack, at)| (stack.clone(), counts(at))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_stands_for_the_bytes_between_two() {
        let [objects, bytes] = weight(1024);
        assert!((511..=513).contains(&objects) && (bytes - INTERVAL).abs() < 1024, "{objects} {bytes}");
        assert_eq!(weight(1 << 30), [1, 1 << 30]);
    }
}
