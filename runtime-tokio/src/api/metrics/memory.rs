//! Metrics of the memory limit and the disk budget, which etcd lacks.
use super::family::MetricFamilies;
use crate::Tokio;
use detcd_driver::Node;

pub fn add(families: &mut MetricFamilies, node: &Node<Tokio>) {
    let (budget, meters) = (node.config().memory, node.meters());
    families.gauge(
        "etcd_server_memory_limit_bytes",
        "The memory limit that this member stays within; 0 for none.",
        budget.map_or(0, |budget| budget.limit) as f64,
    );
    families.gauge(
        "etcd_server_memory_used_bytes",
        "The memory that the system cannot take back. Pages of files do not count.",
        node.memory_used().unwrap_or(0) as f64,
    );
    families.gauge(
        "etcd_server_memory_index_bytes",
        "An estimate of the memory that keys, revisions and leases can come to need.",
        meters.memory_needed.get() as f64,
    );
    families.gauge(
        "etcd_server_memory_index_limit_bytes",
        "The memory for keys and revisions at which this member counts as full; 0 for none.",
        budget.map_or(0, |budget| budget.state) as f64,
    );
    families.gauge(
        "etcd_server_outgrown",
        "1 while this member lags, because the cluster's data exceeds its memory limit or its disk.",
        f64::from(node.is_outgrown()),
    );
    for (name, help, bytes) in [
        (
            "etcd_server_memory_unread_bytes",
            "Large responses and watch events that clients have not read.",
            node.unread_budget().used_bytes(),
        ),
        (
            "etcd_disk_budget_used_bytes",
            "The files of this member, with those that have no name.",
            meters.disk_used.get(),
        ),
        (
            "etcd_disk_budget_capacity_bytes",
            "This member's files plus the disk's free space.",
            meters.disk_capacity.get(),
        ),
        (
            "etcd_disk_budget_needed_bytes",
            "The capacity below which the data does not fit.",
            meters.disk_needed.get(),
        ),
    ] {
        families.gauge(name, help, bytes as f64);
    }
    families.counter(
        "etcd_server_memory_cancelled_streams_total",
        "Streams that were cancelled because their clients did not read.",
        meters.streams_cancelled.get(),
    );
    families.counter(
        "etcd_server_memory_refused_requests_total",
        "Requests that were refused because they did not fit into the memory limit.",
        meters.memory_refusals.get(),
    );
    families.counter(
        "etcd_server_memory_spilled_bytes_total",
        "Bytes that moved from memory to the backend.",
        meters.spilled_bytes.get(),
    );
}
