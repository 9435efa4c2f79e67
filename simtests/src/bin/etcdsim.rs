//! The simulator's binary. Its commands are in `detcd_simtests::cli`.
use detcd_platform::free_lists::FreeLists;
#[cfg(feature = "mimalloc")]
use mimalloc::MiMalloc as Allocator;
#[cfg(not(feature = "mimalloc"))]
use std::alloc::System as Allocator;
use std::process::ExitCode;

#[global_allocator]
#[allow(unsafe_code, reason = "allocators have no safe interface")]
// SAFETY: the global allocator is the only instance.
static ALLOCATOR: FreeLists<Allocator> = unsafe { FreeLists::new(Allocator) };

/// The next run needs the memory that a run frees. Returning it to the kernel costs 4 % of the CPU time in page faults.
#[cfg(feature = "mimalloc")]
#[allow(unsafe_code, reason = "mimalloc's options have no safe interface")]
fn keep_freed_memory() {
    use std::ffi::{c_int, c_long};
    /// `mi_option_purge_delay`, in milliseconds.
    const PURGE_DELAY: c_int = 15;
    unsafe extern "C" {
        fn mi_option_set(option: c_int, value: c_long);
    }
    // SAFETY: the option exists, and no other thread runs yet.
    unsafe { mi_option_set(PURGE_DELAY, 60_000) };
}

fn main() -> ExitCode {
    #[cfg(feature = "mimalloc")]
    keep_freed_memory();
    detcd_simtests::run::ALLOCATOR_RESET.get_or_init(|| || ALLOCATOR.reset());
    detcd_simtests::cli::main()
}
