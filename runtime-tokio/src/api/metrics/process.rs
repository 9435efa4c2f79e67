//! Process metrics from the operating system. Unavailable values are omitted.
use super::family::MetricFamilies;
use rustix::process::{Resource, getrlimit};

pub fn add(families: &mut MetricFamilies, start_time_secs: f64) {
    families.gauge("process_start_time_seconds", "Unix time at which this process started.", start_time_secs);
    families.counter(
        "etcd_log_lines_dropped_total",
        "Log lines that were dropped because an output was too slow.",
        crate::process::log::dropped_lines(),
    );
    let stats = detcd_platform::process_stats();
    if let Some(seconds) = stats.cpu_seconds {
        families.float_counter(
            "process_cpu_seconds_total",
            "CPU seconds used, in user and kernel mode.",
            seconds,
        );
    }
    if let Some(bytes) = stats.virtual_bytes {
        families.gauge("process_virtual_memory_bytes", "Bytes of mapped address space.", bytes as f64);
    }
    if let Some(bytes) = stats.resident_bytes {
        families.gauge("process_resident_memory_bytes", "RSS, in bytes.", bytes as f64);
    }
    if let Some(open) = stats.open_files {
        families.gauge("process_open_fds", "File descriptors in use.", open as f64);
        families.gauge("os_fd_used", "File descriptors in use.", open as f64);
    }
    let files = open_files_max() as f64;
    families.gauge("process_max_fds", "Limit on file descriptors (RLIMIT_NOFILE).", files);
    families.gauge("os_fd_limit", "Limit on file descriptors (RLIMIT_NOFILE).", files);
    let help = "Limit on the address space (RLIMIT_AS), in bytes.";
    families.gauge("process_virtual_memory_max_bytes", help, soft_limit(Resource::As) as f64);
    if let Some((received, sent)) = stats.network_bytes {
        families.counter("process_network_receive_bytes_total", "Bytes received by this host.", received);
        families.counter("process_network_transmit_bytes_total", "Bytes sent by this host.", sent);
    }
}

pub fn open_files_max() -> u64 {
    soft_limit(Resource::Nofile)
}

fn soft_limit(resource: Resource) -> u64 {
    getrlimit(resource).current.unwrap_or(u64::MAX)
}
