//! This process, its memory and its children.
use crate::{ProcessStats, Signal, ThreadStats, posix::resource_usage};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    ffi::c_int,
    fs,
    io::{self, PipeReader, PipeWriter},
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    process::Command,
    ptr,
    sync::LazyLock,
    time::{Duration, UNIX_EPOCH},
};

/// Stands in for an unlimited number of open files, and bounds the descriptors that a watchdog closes.
const OPEN_FILES_MAX: u64 = 1 << 16;

/// The time of the first call, which a server makes during its start.
pub fn start_time_seconds() -> f64 {
    static FIRST_CALL: LazyLock<Duration> = LazyLock::new(|| UNIX_EPOCH.elapsed().unwrap_or_default());
    FIRST_CALL.as_secs_f64()
}

/// Reports no memory and no network traffic.
pub fn process_stats() -> ProcessStats {
    let usage = resource_usage(libc::RUSAGE_SELF);
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    ProcessStats {
        cpu_seconds: Some(seconds(usage.ru_utime) + seconds(usage.ru_stime)),
        open_files: fs::read_dir("/dev/fd").ok().map(Iterator::count),
        ..ProcessStats::default()
    }
}

/// POSIX cannot list threads.
pub fn thread_stats() -> Vec<ThreadStats> {
    Vec::new()
}

pub fn thread_stats_of(_process: u32) -> Vec<ThreadStats> {
    Vec::new()
}

/// Counts the faults of all threads.
pub fn major_faults() -> u64 {
    resource_usage(libc::RUSAGE_SELF).ru_majflt as u64
}

/// Looks up the C library's `clock_gettime`: madsim replaces the program's, and panics at a CPU clock.
pub fn thread_cpu_time() -> Duration {
    type ClockGettime = unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> c_int;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the symbol is null or has this signature, and the function only writes to `time`.
    unsafe {
        let symbol = libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr());
        if let Some(read) = std::mem::transmute::<*mut libc::c_void, Option<ClockGettime>>(symbol) {
            read(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time);
        }
    }
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Does nothing: outside Linux, `nice` would lower all threads.
pub fn lower_thread_priority() {}

/// Unknown, so `--memory-limit-bytes` relies on the member's own accounting.
pub fn memory_used() -> Option<u64> {
    None
}

/// There are no cgroups.
pub fn memory_limit() -> Option<u64> {
    None
}

pub fn may_exceed_mlock_limit() -> bool {
    false
}

/// Without `MCL_ONFAULT`, the lock would fill all reserved memory.
pub fn lock_memory() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "locking memory needs Linux"))
}

pub fn disable_huge_pages() {}

/// The profiler unwinds stacks in a signal handler, which is tested only on Linux.
pub fn set_profiling_timer(interval: Duration, _on_tick: fn(usize)) -> io::Result<()> {
    match interval.is_zero() {
        true => Ok(()),
        false => Err(io::Error::new(io::ErrorKind::Unsupported, "CPU profiles need Linux")),
    }
}

/// Halves the request until the kernel accepts it: macOS starts at 256 files and reports no hard limit, but can refuse
/// more than `kern.maxfilesperproc`.
pub fn raise_open_files_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let mut raised = limit.maximum.unwrap_or(OPEN_FILES_MAX).saturating_sub(1);
    let mut result = Ok(());
    while limit.current.is_some_and(|current| current < raised) {
        result = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), ..limit });
        if result.is_ok() {
            break;
        }
        raised /= 2;
    }
    Ok(result?)
}

/// Forks a watchdog beside the child, which waits for EOF on a pipe whose only writer is this process.
pub fn signal_on_parent_death(command: &mut Command, signal: Signal) {
    static PIPE: LazyLock<io::Result<(PipeReader, PipeWriter)>> = LazyLock::new(io::pipe);
    let reader = PIPE.as_ref().map(|(reader, _)| reader.as_raw_fd()).map_err(io::Error::kind);
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(OPEN_FILES_MAX) as c_int;
    // SAFETY: between fork and exec the closure makes only async-signal-safe calls.
    unsafe {
        command.pre_exec(move || {
            let (reader, child) = (reader?, libc::getpid());
            // The second fork orphans the watchdog, so that the child's program never waits for it.
            match libc::fork() {
                -1 => return Err(io::Error::last_os_error()),
                0 if libc::fork() == 0 => watch(reader, descriptors, child, signal),
                0 => libc::_exit(0),
                intermediate => libc::waitpid(intermediate, ptr::null_mut(), 0),
            };
            Ok(())
        })
    };
}

/// Signals `child` at EOF of `reader`, or exits soon after `child`, before its process ID can be reused.
///
/// # Safety
/// Closes all other descriptors, so it may only run in a forked process.
unsafe fn watch(reader: c_int, descriptors: c_int, child: libc::pid_t, signal: Signal) -> ! {
    const POLL_MS: c_int = 100;
    // SAFETY: the calls are async-signal-safe, and `poll` gets one valid entry.
    unsafe {
        libc::setsid();
        for descriptor in (0..descriptors).filter(|descriptor| *descriptor != reader) {
            libc::close(descriptor);
        }
        let mut pipe = libc::pollfd { fd: reader, events: libc::POLLIN, revents: 0 };
        while libc::kill(child, 0) == 0 {
            if libc::poll(&raw mut pipe, 1, POLL_MS) > 0 {
                libc::kill(child, signal.as_raw());
                break;
            }
        }
        libc::_exit(0)
    }
}
