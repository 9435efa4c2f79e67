//! Metrics of the operating system about this process. Unavailable values are left out.
use super::family::Families;
use procfs::{
    boot_time_secs, page_size,
    process::{LimitValue, Process},
    ticks_per_second,
};
use std::{fs, io};

/// Unix time of this process's start; 0 if unknown.
pub fn started() -> f64 {
    let read = || {
        let ticks = Process::myself().ok()?.stat().ok()?.starttime;
        Some(boot_time_secs().ok()? as f64 + ticks as f64 / ticks_per_second() as f64)
    };
    read().unwrap_or_default()
}

pub fn add(families: &mut Families, started: f64) {
    families.gauge(
        "process_start_time_seconds",
        "Start time of the process since unix epoch in seconds.",
        started,
    );
    families.counter(
        "etcd_log_lines_dropped_total",
        "Log lines that were dropped because an output was too slow.",
        crate::process::log::dropped_lines(),
    );
    let Ok(me) = Process::myself() else { return };
    if let Ok(stat) = me.stat() {
        let seconds = (stat.utime + stat.stime) as f64 / ticks_per_second() as f64;
        families.fraction_counter(
            "process_cpu_seconds_total",
            "Total user and system CPU time spent in seconds.",
            seconds,
        );
        families.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", stat.vsize as f64);
        let resident = (stat.rss * page_size()) as f64;
        families.gauge("process_resident_memory_bytes", "Resident memory size in bytes.", resident);
    }
    if let Ok(open) = me.fd_count() {
        families.gauge("process_open_fds", "Number of open file descriptors.", open as f64);
        families.gauge("os_fd_used", "Number of open file descriptors.", open as f64);
    }
    if let Some(files) = open_files_max() {
        families.gauge("process_max_fds", "Maximum number of open file descriptors.", files as f64);
        families.gauge("os_fd_limit", "Maximum number of open file descriptors.", files as f64);
    }
    if let Ok(limits) = me.limits() {
        let help = "Maximum amount of virtual memory available in bytes.";
        let space = number(limits.max_address_space.soft_limit);
        families.gauge("process_virtual_memory_max_bytes", help, space as f64);
    }
    if let Ok((received, sent)) = network_bytes() {
        families.counter("process_network_receive_bytes_total", "Bytes received by this host.", received);
        families.counter("process_network_transmit_bytes_total", "Bytes sent by this host.", sent);
    }
}

pub fn open_files_max() -> Option<u64> {
    let limits = Process::myself().and_then(|me| me.limits()).ok()?;
    Some(number(limits.max_open_files.soft_limit))
}

fn number(limit: LimitValue) -> u64 {
    match limit {
        LimitValue::Unlimited => u64::MAX,
        LimitValue::Value(value) => value,
    }
}

/// Bytes received and sent over IP in this process's network namespace.
fn network_bytes() -> io::Result<(u64, u64)> {
    let text = fs::read_to_string("/proc/self/net/netstat")?;
    ip_octets(&text).ok_or_else(|| io::Error::other("no octet counters in netstat"))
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
