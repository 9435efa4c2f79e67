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

fn main() -> ExitCode {
    detcd_simtests::run::ALLOCATOR_RESET.get_or_init(|| || ALLOCATOR.reset());
    detcd_simtests::cli::main()
}
