//! Run-time switches for mutation testing. Only the scratch copy that `cargo xtask mutants` writes calls them.
//!
//! A mutant counts as *reached* when enabling it would change what happens at its site.
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

const ENABLED: u8 = 1;
const REACHED: u8 = 2;

/// Shared by the process, which therefore runs one seed at a time.
static SWITCHES: [AtomicU8; 1 << 16] = [const { AtomicU8::new(0) }; 1 << 16];

/// Enables these mutants and no others. Returns the disabled mutants that were reached since the last call.
pub fn select(enabled: &[u16]) -> Vec<u16> {
    let reached =
        (0..=u16::MAX).filter(|&id| SWITCHES[usize::from(id)].swap(0, Relaxed) == REACHED).collect();
    enabled.iter().for_each(|&id| SWITCHES[usize::from(id)].store(ENABLED, Relaxed));
    reached
}

/// Whether the mutant is enabled.
#[inline(always)]
pub fn on(id: u16) -> bool {
    let switch = &SWITCHES[usize::from(id)];
    let is_enabled = switch.load(Relaxed) == ENABLED;
    if !is_enabled {
        switch.store(REACHED, Relaxed);
    }
    is_enabled
}

/// Compares two values. The mutant gives the opposite result for equal values.
#[inline(always)]
pub fn bound<A: PartialOrd<B> + ?Sized, B: ?Sized>(
    id: u16,
    compare: fn(&A, &B) -> bool,
    a: &A,
    b: &B,
) -> bool {
    compare(a, b) != (a == b && on(id))
}
