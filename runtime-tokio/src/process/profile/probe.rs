//! The unsafe part of profiles: the global allocator, the CPU timer's signal, and the walk up a stack.
#![expect(unsafe_code, reason = "allocators and signal handlers have no safe interface")]
use super::{cpu, heap};
use std::{
    alloc::{GlobalAlloc, Layout},
    ffi::{c_int, c_void},
    io,
    mem::MaybeUninit,
    ptr,
    time::Duration,
};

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

/// Calls [`cpu::tick`] on a running thread each time the process has used this much CPU time, which must be less than a
/// second. Zero stops that.
pub fn set_timer(interval: Duration) -> io::Result<()> {
    let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void) = on_tick;
    // SAFETY: zeros are a valid `sigaction`: an empty mask and no flags.
    let mut action: libc::sigaction = unsafe { MaybeUninit::zeroed().assume_init() };
    action.sa_sigaction = handler as libc::sighandler_t;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
    let interval = libc::timeval { tv_sec: 0, tv_usec: interval.subsec_micros().into() };
    let timer = libc::itimerval { it_interval: interval, it_value: interval };
    // The handler stays: a late signal without one would end the process.
    // SAFETY: both structures are valid during the calls, and the handler may run at any time.
    let results = unsafe {
        [
            libc::sigaction(libc::SIGPROF, &raw const action, ptr::null_mut()),
            libc::setitimer(libc::ITIMER_PROF, &raw const timer, ptr::null_mut()),
        ]
    };
    if results == [0, 0] { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Runs between any two instructions of any thread, so it must neither allocate nor lock.
extern "C" fn on_tick(_: c_int, _: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: the address belongs to this thread, which continues with the same error number.
    let error = unsafe { libc::__errno_location() };
    // SAFETY: as above; `context` has the registers of the interrupted code.
    let (before, instruction) = unsafe { (*error, instruction(context.cast())) };
    cpu::tick(instruction);
    // SAFETY: as above.
    unsafe { *error = before };
}

/// The interrupted instruction.
unsafe fn instruction(context: *const libc::ucontext_t) -> usize {
    // SAFETY: the caller got the pointer from the kernel.
    let registers = unsafe { &(*context).uc_mcontext };
    #[cfg(target_arch = "x86_64")]
    let instruction = registers.gregs[libc::REG_RIP as usize] as usize;
    #[cfg(target_arch = "aarch64")]
    let instruction = registers.pc as usize;
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let instruction = {
        let _unknown = registers;
        0
    };
    instruction
}
