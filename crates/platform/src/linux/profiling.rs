//! The SIGPROF timer of the CPU profiler.
use std::{
    ffi::{c_int, c_void},
    io,
    mem::MaybeUninit,
    ptr,
    sync::OnceLock,
    time::Duration,
};

static TICK: OnceLock<fn(usize)> = OnceLock::new();

/// Calls `tick` with the interrupted instruction after each `interval` of CPU time, which must be less than a second.
/// Zero stops the timer. `tick` runs in a signal handler, and must be the same function in every call.
pub fn set_profiling_timer(interval: Duration, tick: fn(usize)) -> io::Result<()> {
    TICK.get_or_init(|| tick);
    let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void) = on_tick;
    // SAFETY: zeros are a valid `sigaction`: an empty mask and no flags.
    let mut action: libc::sigaction = unsafe { MaybeUninit::zeroed().assume_init() };
    action.sa_sigaction = handler as libc::sighandler_t;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
    let interval = libc::timeval { tv_sec: 0, tv_usec: interval.subsec_micros().into() };
    let timer = libc::itimerval { it_interval: interval, it_value: interval };
    // The handler stays: a late signal without a handler would kill the process.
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
    TICK.get().inspect(|tick| tick(instruction));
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
