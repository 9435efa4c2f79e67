//! A member stays within its memory limit, and stops the cluster's writes only for a limit that concerns them.
use crate::world::cluster::Cluster;

use detcd_runtime_sim::Slot;

pub fn check(cluster: &Cluster, slot: Slot) {
    let Some((node, _)) = cluster.node(slot) else { return };
    let report = |rule, text: String| {
        cluster.handle().enter(|world| world.report_violation(rule, format!("m{} {text}", slot + 1)))
    };
    let (config, view) = (node.config(), &node.latest().view);
    let is_voter = !view.members.iter().any(|member| member.id == config.me.id && member.is_learner);
    let has_limit =
        config.quota_backend_bytes > 0 || config.memory.is_some() || config.disk.is_some() && is_voter;
    if !has_limit && cluster.has_raised_nospace(slot) {
        report(
            "refusal",
            "has raised NOSPACE without a quota, a memory limit or a voter's small disk".into(),
        );
    }
    let used = node.meters().memory_accounted.get() + node.unread_budget().used_bytes();
    let Some(limit) = config.memory.map(|budget| budget.limit).filter(|limit| used > *limit) else { return };
    // The manual asks for equal limits: while a member lags, larger peers commit what it cannot hold.
    let cannot_spill = cluster.handle().enter(|world| {
        let disk = world.disk(slot);
        disk.knobs.full || disk.knobs.full_folder.is_some() || disk.space.foreign > 0
    });
    if !cluster.has_larger_peer(slot) && !cannot_spill {
        return report("memory-limit", format!("takes {used} bytes of memory, and its limit is {limit}"));
    }
    cluster.double_memory(slot);
    cluster.handle().enter(|world| {
        world.count("process: OOM-killed");
        world.crash(slot);
        world.start(slot);
    });
}
