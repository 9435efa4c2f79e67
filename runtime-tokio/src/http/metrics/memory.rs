//! Metrics of the memory limit, which etcd lacks.
use super::family::Families;
use crate::Tokio;
use detcd_driver::Node;

pub fn add(families: &mut Families, node: &Node<Tokio>) {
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
        "An estimate of the memory that keys and revisions need.",
        node.latest().view.keyspace.index_bytes() as f64,
    );
    families.gauge(
        "etcd_server_memory_index_limit_bytes",
        "The memory for keys and revisions at which this member raises NOSPACE; 0 for none.",
        budget.map_or(0, |budget| budget.index) as f64,
    );
    families.counter(
        "etcd_server_memory_refused_requests_total",
        "Requests that were refused because they did not fit into the memory limit.",
        meters.memory_refusals.get(),
    );
    families.counter(
        "etcd_server_memory_spilled_bytes_total",
        "Bytes that moved from memory to spill files.",
        meters.spilled_bytes.get(),
    );
}
