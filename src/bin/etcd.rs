//! The server.
use detcd_runtime_tokio::process::{log, profile::SamplingAllocator};
use std::process::ExitCode;

#[cfg(not(feature = "mimalloc"))]
#[global_allocator]
static ALLOCATOR: SamplingAllocator<std::alloc::System> = SamplingAllocator(std::alloc::System);

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: SamplingAllocator<memory::Lists> = SamplingAllocator(memory::LISTS);

fn main() -> ExitCode {
    #[cfg(feature = "mimalloc")]
    memory::return_unused();
    let args: Vec<String> = std::env::args().skip(1).collect();
    let code = detcd::server::main(&args);
    log::flush();
    code
}

#[cfg(feature = "mimalloc")]
#[allow(unsafe_code, reason = "allocators have no safe interface")]
mod memory {
    use detcd_platform::free_lists::FreeLists;
    use detcd_runtime_tokio::process::{memory, threads};
    use mimalloc::MiMalloc;
    use std::{
        alloc::{GlobalAlloc, Layout},
        ffi::{c_int, c_long, c_void},
        sync::atomic::{AtomicBool, Ordering::Relaxed},
        thread,
        time::Duration,
    };

    pub type Lists = FreeLists<Allocator>;
    // SAFETY: the global allocator is the only instance.
    pub const LISTS: Lists = unsafe { FreeLists::new(Allocator) };

    const INTERVAL: Duration = Duration::from_secs(10);
    /// The alignment of all that `mi_malloc` returns.
    const ALIGNMENT: usize = 8;

    /// `mi_option_purge_delay`, in milliseconds.
    const PURGE_DELAY: c_int = 15;
    /// Below this limit, huge pages and free lists would take much of it.
    const FRUGAL_BYTES: u64 = 1 << 30;
    /// The heap grows no faster, so a member far below its limit seldom needs to wake.
    const GROWTH_BYTES_PER_MS: u64 = 2 << 20;
    static IS_FRUGAL: AtomicBool = AtomicBool::new(false);

    unsafe extern "C" {
        fn mi_malloc(size: usize) -> *mut c_void;
        fn mi_zalloc(size: usize) -> *mut c_void;
        fn mi_realloc(memory: *mut c_void, size: usize) -> *mut c_void;
        /// Gives memory back to the system that is unused by this thread, or by all. Without `force`, only what was
        /// not needed for a while.
        fn mi_collect(force: bool);
        fn mi_option_get(option: c_int) -> c_long;
        fn mi_option_set(option: c_int, value: c_long);
    }

    /// mimalloc without the functions for aligned memory where the usual alignment is enough. They make room for any
    /// alignment: a record of 320 bytes took 384.
    pub struct Allocator;

    // SAFETY: the functions of mimalloc keep the rules of this trait, and each piece of memory may be freed and resized
    // by any of them. So it is below.
    unsafe impl GlobalAlloc for Allocator {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            if layout.align() <= ALIGNMENT {
                // SAFETY: see above.
                unsafe { mi_malloc(layout.size()) }.cast()
            } else {
                // SAFETY: see above.
                unsafe { MiMalloc.alloc(layout) }
            }
        }

        unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
            if layout.align() <= ALIGNMENT {
                // SAFETY: see above.
                unsafe { mi_zalloc(layout.size()) }.cast()
            } else {
                // SAFETY: see above.
                unsafe { MiMalloc.alloc_zeroed(layout) }
            }
        }

        unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
            // SAFETY: see above.
            unsafe { MiMalloc.dealloc(memory, layout) }
        }

        unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
            if layout.align() <= ALIGNMENT {
                // SAFETY: see above.
                unsafe { mi_realloc(memory.cast(), size) }.cast()
            } else {
                // SAFETY: see above.
                unsafe { MiMalloc.realloc(memory, layout, size) }
            }
        }
    }

    /// Huge pages, and free memory that waits for its purge, count for a limit.
    fn stay_within(limit: u64) {
        if limit < FRUGAL_BYTES {
            IS_FRUGAL.store(true, Relaxed);
            detcd_platform::disable_huge_pages();
        }
        // SAFETY: it reads a number.
        let usual = unsafe { mi_option_get(PURGE_DELAY) };
        let collect = move || loop {
            let headroom = (limit / 2).saturating_sub(detcd_platform::memory_used().unwrap_or(0));
            // SAFETY: the option is a number that the allocator reads whenever it frees a page, and any thread may collect.
            unsafe {
                // Without a delay, mimalloc does not look for purges that are pending.
                mi_option_set(PURGE_DELAY, usual);
                if headroom == 0 {
                    mi_collect(true);
                    mi_option_set(PURGE_DELAY, 0);
                }
            }
            thread::sleep(Duration::from_millis((headroom / GROWTH_BYTES_PER_MS).clamp(25, 1_000)));
        };
        thread::Builder::new().name("memory-purge".to_string()).spawn(collect).ok();
    }

    /// The allocator gives memory back only while it is in use: an idle member would keep all that a load, a start or a
    /// checkpoint needed.
    pub fn return_unused() {
        memory::set_limit_hook(stay_within);
        threads::set_memory_trim_hook(|| {
            if !IS_FRUGAL.load(Relaxed) {
                super::ALLOCATOR.0.reset();
            }
            // SAFETY: it may be called at any time from any thread.
            unsafe { mi_collect(false) }
        });
        let collect = || loop {
            thread::sleep(INTERVAL);
            // SAFETY: see above.
            unsafe { mi_collect(true) };
        };
        // Without the thread, the member only needs more memory.
        thread::Builder::new().name("memory".to_string()).spawn(collect).ok();
    }
}
