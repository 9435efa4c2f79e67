//! Counts CPU work, so that the simulator can charge time for it and check its bounds.
//!
//! The trees count each search, edit and iterator step, and a record counts its value's bytes on access. Code that
//! loops over data it has already collected (sorting, encoding, fan-out) calls [`records`] or [`bytes`] itself.
//!
//! Without the `meter` feature, which only the simulator enables, these calls compile to nothing. A member never reads
//! the count, so it cannot influence a decision.

/// An amount of CPU work, in records visited and bytes processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    pub records: u64,
    pub bytes: u64,
}

/// Counts `n` visited records, or steps of similar cost.
#[inline(always)]
pub fn records(n: usize) {
    count(Work { records: n as u64, bytes: 0 });
}

/// Counts `n` bytes that are read, copied or compared.
#[inline(always)]
pub fn bytes(n: usize) {
    count(Work { records: 0, bytes: n as u64 });
}

/// Runs a closure without counting its work. For checkers, and for code that only tests or recordings run.
#[inline(always)]
pub fn unmetered<T>(run: impl FnOnce() -> T) -> T {
    #[cfg(feature = "meter")]
    let count = replace(Work::default());
    let result = run();
    #[cfg(feature = "meter")]
    replace(count);
    result
}

#[cfg(not(feature = "meter"))]
#[inline(always)]
fn count(_work: Work) {}

#[cfg(feature = "meter")]
use counter::count;
#[cfg(feature = "meter")]
pub use counter::replace;

#[cfg(feature = "meter")]
mod counter {
    extern crate std;
    use super::Work;
    use core::cell::Cell;

    std::thread_local! {
        static WORK_DONE: Cell<Work> = const { Cell::new(Work { records: 0, bytes: 0 }) };
    }

    #[inline]
    pub fn count(work: Work) {
        let Work { records, bytes } = WORK_DONE.get();
        WORK_DONE
            .set(Work { records: records.wrapping_add(work.records), bytes: bytes.wrapping_add(work.bytes) });
    }

    /// Sets this thread's work counter, and returns its previous value.
    #[inline]
    pub fn replace(count: Work) -> Work {
        WORK_DONE.replace(count)
    }
}
