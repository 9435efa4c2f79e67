//! Software prefetching. A search or scan of a large keyspace mostly waits for cache misses, and the CPU overlaps the
//! misses of independent loads.
//!
//! Each use has a measured gain of at least 3 %, listed under "Prefetching" in docs/operating/performance.md.

/// Forces the load that produced `value`, and so pulls its cache line. Safe, portable Rust has no prefetch instruction.
/// `black_box` is only a hint: a compiler that ignores it costs speed, never correctness.
#[inline(always)]
pub fn prefetch<T: Copy>(value: T) {
    core::hint::black_box(value);
}
