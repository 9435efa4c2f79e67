//! Calls that are the same on every Unix.
use std::{
    ffi::{CString, c_int},
    mem::MaybeUninit,
    ptr,
};

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The index of a network interface, which is the scope ID of an IPv6 zone.
pub fn interface_index(name: &str) -> Option<u32> {
    let name = CString::new(name).ok()?;
    // SAFETY: the call only reads the string, which outlives it.
    Some(unsafe { libc::if_nametoindex(name.as_ptr()) }).filter(|index| *index != 0)
}

/// Whether this process ignores SIGHUP, as it does under `nohup`.
pub fn ignores_sighup() -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action the call only writes to `action`, for which zeros are valid too.
    unsafe {
        libc::sigaction(libc::SIGHUP, ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Runs `action` with SIGTTOU blocked in this thread, so that a background process can take its terminal back.
pub fn with_sigttou_blocked<T>(action: impl FnOnce() -> T) -> T {
    let [mut blocked, mut before] = [MaybeUninit::<libc::sigset_t>::zeroed(); 2];
    // SAFETY: the calls only access the two sets, for which zeros are valid too.
    unsafe {
        libc::sigemptyset(blocked.as_mut_ptr());
        libc::sigaddset(blocked.as_mut_ptr(), libc::SIGTTOU);
        libc::pthread_sigmask(libc::SIG_BLOCK, blocked.as_ptr(), before.as_mut_ptr());
    }
    let result = action();
    // SAFETY: the call only reads the set that was filled above.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut()) };
    result
}

pub fn resource_usage(who: c_int) -> libc::rusage {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call only writes to `usage`, for which zeros are valid too.
    unsafe {
        libc::getrusage(who, usage.as_mut_ptr());
        usage.assume_init()
    }
}
