//! The profilers' unsafe code: the global allocator and stack unwinding.
#![expect(unsafe_code, reason = "allocators and stack walks have no safe interface")]
use super::heap;
use std::alloc::{GlobalAlloc, Layout};

/// A global allocator wrapper that feeds the heap profiler. While profiling is off, it costs one atomic load per
/// operation.
pub struct SamplingAllocator<A>(pub A);

// SAFETY: every operation delegates to `A`. The profiler stores addresses but never dereferences them.
unsafe impl<A: GlobalAlloc> GlobalAlloc for SamplingAllocator<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`, which is all that `A` requires.
        let memory = unsafe { self.0.alloc(layout) };
        heap::allocated(memory.addr(), layout.size());
        memory
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc_zeroed`.
        let memory = unsafe { self.0.alloc_zeroed(layout) };
        heap::allocated(memory.addr(), layout.size());
        memory
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // The sample is removed first: another thread can get the address as soon as it is free.
        heap::freed(memory.addr());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { self.0.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        heap::freed(memory.addr());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`.
        let memory = unsafe { self.0.realloc(memory, layout, size) };
        heap::allocated(memory.addr(), size);
        memory
    }
}

/// Calls `frame` with the return addresses of this thread's stack, innermost first, until it returns false.
pub fn walk_stack(mut frame: impl FnMut(usize) -> bool) {
    // SAFETY: only Windows needs the lock that `backtrace::trace` takes. That lock would block a signal handler.
    unsafe {
        backtrace::trace_unsynchronized(|found| {
            let address = found.ip().addr();
            // Some stacks end with a null return address.
            address != 0 && frame(address)
        });
    }
}
