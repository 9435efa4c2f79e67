//! The unsafe part of profiles: the global allocator and the walk up a stack.
#![expect(unsafe_code, reason = "allocators and stack walks have no safe interface")]
use super::heap;
use std::alloc::{GlobalAlloc, Layout};

/// A global allocator that heap profiles are taken from. While they are off, it costs one load for each operation.
pub struct Sampled<A>(pub A);

// SAFETY: every operation is `A`'s own. The samples contain addresses, and never use them.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Sampled<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the rules of this function, which are `A`'s. The same holds for the functions below.
        let memory = unsafe { self.0.alloc(layout) };
        heap::allocated(memory.addr(), layout.size());
        memory
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see `alloc`.
        let memory = unsafe { self.0.alloc_zeroed(layout) };
        heap::allocated(memory.addr(), layout.size());
        memory
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // The sample is removed first: another thread can get the address as soon as it is free.
        heap::freed(memory.addr());
        // SAFETY: see `alloc`.
        unsafe { self.0.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        heap::freed(memory.addr());
        // SAFETY: see `alloc`.
        let memory = unsafe { self.0.realloc(memory, layout, size) };
        heap::allocated(memory.addr(), size);
        memory
    }
}

/// Calls `frame` with the return addresses of this thread's stack, innermost first, until it returns false.
pub fn walk(mut frame: impl FnMut(usize) -> bool) {
    // SAFETY: the lock of the safe function is for Windows. It would block a signal handler.
    unsafe {
        backtrace::trace_unsynchronized(|found| {
            let address = found.ip().addr();
            // Zero ends some stacks.
            address != 0 && frame(address)
        });
    }
}
