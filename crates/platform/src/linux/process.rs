//! This process, its threads and its children.
use crate::{ProcessStats, Signal, ThreadStats, posix::resource_usage};
use procfs::{ProcResult, boot_time_secs, page_size, process::Process, ticks_per_second};
use rustix::process::{
    Resource, Rlimit, getpid, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
};
use rustix::time::{ClockId, clock_gettime};
use std::{fs, io, os::unix::process::CommandExt as _, process::Command, time::Duration};

/// The Unix time at which this process started; 0 if unknown.
pub fn start_time_seconds() -> f64 {
    let read = || {
        let ticks = Process::myself().ok()?.stat().ok()?.starttime;
        Some(boot_time_secs().ok()? as f64 + ticks as f64 / ticks_per_second() as f64)
    };
    read().unwrap_or_default()
}

pub fn process_stats() -> ProcessStats {
    let Ok(me) = Process::myself() else { return ProcessStats::default() };
    let stat = me.stat().ok();
    ProcessStats {
        cpu_seconds: stat.as_ref().map(|stat| (stat.utime + stat.stime) as f64 / ticks_per_second() as f64),
        virtual_bytes: stat.as_ref().map(|stat| stat.vsize),
        resident_bytes: stat.map(|stat| stat.rss * page_size()),
        open_files: me.fd_count().ok(),
        network_bytes: fs::read_to_string("/proc/self/net/netstat").ok().and_then(|text| ip_octets(&text)),
    }
}

pub fn thread_stats() -> Vec<ThreadStats> {
    threads(Process::myself())
}

/// Empty if the process is gone or hidden.
pub fn thread_stats_of(process: u32) -> Vec<ThreadStats> {
    threads(Process::new(process.cast_signed()))
}

fn threads(process: ProcResult<Process>) -> Vec<ThreadStats> {
    let tasks = process.and_then(|process| process.tasks());
    let stats = tasks.into_iter().flatten().filter_map(|task| task.ok()?.stat().ok());
    stats
        .map(|stat| {
            let cpu_ms = (stat.utime + stat.stime) * 1000 / ticks_per_second();
            ThreadStats { id: stat.pid, state: stat.state, name: stat.comm, cpu_ms }
        })
        .collect()
}

/// The number of page faults in which the calling thread has waited for the disk.
pub fn major_faults() -> u64 {
    resource_usage(libc::RUSAGE_THREAD).ru_majflt as u64
}

/// The CPU time of the calling thread. Bypasses libc's `clock_gettime`, which madsim replaces.
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Lowers the calling thread's priority. The thread still gets a tenth of a busy core.
pub fn lower_thread_priority() {
    // A systemd unit with `SystemCallFilter=~@resources` kills the process for this call.
    let Ok(status) = fs::read_to_string("/proc/self/status") else { return };
    let is_filtered = status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "2"]));
    if !(is_filtered && std::env::var_os("INVOCATION_ID").is_some()) {
        // If it fails, requests are only a little slower.
        rustix::process::nice(10).ok();
    }
}

/// Raises the soft limit of open files to one less than the hard limit, as Go does.
pub fn raise_open_files_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let raised = limit.maximum.map(|maximum| maximum.saturating_sub(1));
    if limit.current < raised {
        setrlimit(Resource::Nofile, Rlimit { current: raised, ..limit })?;
    }
    Ok(())
}

/// Sends `signal` to the child when this process dies, even by SIGKILL. The spawning thread must outlive the child: the
/// kernel sends the signal when that thread exits.
pub fn signal_on_parent_death(command: &mut Command, signal: Signal) {
    let parent = getpid();
    let request = move || {
        set_parent_process_death_signal(Some(signal))?;
        if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
    };
    // SAFETY: between fork and exec the closure makes two system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(request) };
}

/// Parses the counts of received and sent IP bytes. The file has a line of names and a line of values for each protocol.
fn ip_octets(text: &str) -> Option<(u64, u64)> {
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (names, values) = (lines.next()?, lines.next()?);
    let value = |wanted: &str| {
        let at = names.split(' ').position(|name| name == wanted)?;
        values.split(' ').nth(at)?.parse().ok()
    };
    Some((value("InOctets")?, value("OutOctets")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octets_are_found_by_name() {
        let text = "TcpExt: A B\nTcpExt: 1 2\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 0 7 9\n";
        assert_eq!(ip_octets(text), Some((7, 9)));
        assert_eq!(ip_octets("IpExt: InOctets\nIpExt: 7\n"), None);
        assert_eq!(ip_octets(""), None);
    }
}
