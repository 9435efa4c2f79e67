//! The server.
use detcd_runtime_tokio::{log, profile::Sampled};
use std::process::ExitCode;

#[cfg(not(feature = "mimalloc"))]
#[global_allocator]
static ALLOCATOR: Sampled<std::alloc::System> = Sampled(std::alloc::System);

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: Sampled<memory::Lists> = Sampled(memory::LISTS);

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
    use detcd_runtime_tokio::{free_lists::FreeLists, threads};
    use mimalloc::MiMalloc;
    use std::{
        alloc::{GlobalAlloc, Layout},
        ffi::c_void,
        thread,
        time::Duration,
    };

    pub type Lists = FreeLists<Allocator>;
    // SAFETY: the global allocator is the only instance.
    pub const LISTS: Lists = unsafe { FreeLists::new(Allocator) };

    const INTERVAL: Duration = Duration::from_secs(10);
    /// The alignment of all that `mi_malloc` returns.
    const ALIGNMENT: usize = 8;

    unsafe extern "C" {
        fn mi_malloc(size: usize) -> *mut c_void;
        fn mi_zalloc(size: usize) -> *mut c_void;
        fn mi_realloc(memory: *mut c_void, size: usize) -> *mut c_void;
        /// Gives memory back to the system that is unused by this thread, or by all. Without `force`, only what was
        /// not needed for a while.
        fn mi_collect(force: bool);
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

    /// The allocator gives memory back only while it is in use: an idle member would keep all that a load, a start or a
    /// checkpoint needed.
    pub fn return_unused() {
        threads::tidy_with(|| {
            super::ALLOCATOR.0.reset();
            // SAFETY: it may be called at any time from any thread.
            unsafe { mi_collect(false) }
        });
        let collect = || {
            thread::sleep(INTERVAL);
            // Huge pages speed up a start. Later the system would join pages into them, and fill the holes in between.
            #[cfg(target_os = "linux")]
            rustix::thread::disable_transparent_huge_pages(true).ok();
            loop {
                // SAFETY: see above.
                unsafe { mi_collect(true) };
                thread::sleep(INTERVAL);
            }
        };
        // Without the thread, the member only needs more memory.
        thread::Builder::new().name("memory".to_string()).spawn(collect).ok();
    }
}
