//! A member stays within its memory limit, and stops the cluster's writes only for a limit that concerns them.
use crate::world::cluster::Cluster;
use detcd_core::Config;
use detcd_runtime_sim::{Nodes, Slot, World, observer};
use std::collections::BTreeMap;

/// A member reserves room for the worst case, but less than this multiple of its actual usage.
const HEADROOM_MAX: u64 = 8;
/// A member may act on a sample of its disk for this long.
const SAMPLE_AGE_MAX_NS: u64 = 500_000_000;

/// Judges the warnings that precede NOSPACE.
pub struct FullBudgets {
    nodes: Nodes,
    /// When each member last gave up an incoming snapshot, and its free bytes before it removed that file.
    failed_snapshots: BTreeMap<Slot, (u64, Option<u64>)>,
}

impl FullBudgets {
    pub fn new(nodes: Nodes) -> FullBudgets {
        FullBudgets { nodes, failed_snapshots: BTreeMap::new() }
    }

    fn noted(&self, member: Slot, line: &str, world: &mut World) {
        let Some(node) = self.nodes.running(world, member) else { return };
        let disk = world.disk(member);
        let usage = if line.contains("memory limit") {
            node.config().memory.map(|budget| (node.meters().memory_accounted.get(), budget.limit))
        } else {
            let (size, data) = (
                disk.space.size.filter(|_| !disk.space.was_crowded),
                node.latest().view.keyspace.bytes_total(),
            );
            let recent =
                self.failed_snapshots.get(&member).filter(|(at, _)| world.now() - at < SAMPLE_AGE_MAX_NS);
            let free = recent.map_or(disk.free_bytes(), |(_, free)| disk.free_bytes().min(*free));
            size.zip(free).map(|(size, free)| (size - free + data, size))
        };
        if let Some((used, limit)) = usage.filter(|(used, limit)| used * HEADROOM_MAX < *limit) {
            world.report_violation(
                "refusal",
                format!("m{} uses {used} of {limit} bytes, and logs: {line}", member + 1),
            );
        }
    }
}

observer! {
    impl Observer for FullBudgets (&mut self, world) {
        Noted { member, line } => {
            if line.contains("; compact, delete keys, or") {
                self.noted(member, line, world);
            } else if line.contains("failed to save incoming") {
                self.failed_snapshots.insert(member, (world.now(), world.disk(member).free_bytes()));
            }
        }
    }
}

pub fn check(cluster: &Cluster, slot: Slot) {
    let Some((node, _)) = cluster.node(slot) else { return };
    let report = |rule, text: String| {
        cluster.handle().enter(|world| world.report_violation(rule, format!("m{} {text}", slot + 1)))
    };
    let (config, view) = (node.config(), &node.latest().view);
    let is_limited = |config: &Config| config.memory.is_some() || config.disk.is_some();
    let has_cause =
        || config.quota_backend_bytes > 0 || (0..cluster.len()).any(|slot| is_limited(&cluster.config(slot)));
    if cluster.has_raised_nospace(slot) && !has_cause() {
        report("refusal", "has raised NOSPACE without a quota, a memory limit or a small disk".into());
    }
    if node.is_outgrown() && !is_limited(config) {
        report("refusal", "lags for lack of room, and has no limit".into());
    }
    let used = node.meters().memory_accounted.get() + node.unread_budget().used_bytes();
    let Some(limit) = config.memory.map(|budget| budget.limit).filter(|limit| used > *limit) else { return };
    let cannot_spill = cluster.handle().enter(|world| {
        let disk = world.disk(slot);
        disk.knobs.full || disk.knobs.full_folder.is_some() || disk.space.foreign > 0
    });
    let heap = view.heap_usage();
    // A member that the quorum needs keeps replicating from peers with more memory, even if its forecast exceeds its
    // limit.
    let is_overrun = cluster.has_larger_peer(slot) && node.meters().memory_needed.get() > limit;
    let imposed = u64::from(is_overrun) * heap.index_bytes + u64::from(cannot_spill) * heap.value_bytes;
    if used > limit + imposed {
        return report("memory-limit", format!("takes {used} bytes of memory, and its limit is {limit}"));
    }
    cluster.double_memory(slot);
    cluster.handle().enter(|world| {
        world.count("process: OOM-killed");
        world.crash(slot);
        world.start(slot);
    });
}
