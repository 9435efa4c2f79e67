//! The decisions of the chart's jobs. An error is a reason to wait.
use crate::{Pods, State, Status};

/// The largest cluster that etcd recommends.
const USUAL_SIZE_MAX: u8 = 7;

/// The number of pods to poll while the members are unknown. The only pods with data may be beyond `replicas`.
pub fn pods_to_search(replicas: u8) -> u8 {
    replicas.saturating_add(2).max(USUAL_SIZE_MAX)
}

/// `Ok` once the StatefulSet can get this size without leaving members behind.
pub fn resize(replicas: u8, pods: &Pods) -> Result<(), String> {
    // A deposed leader may not know the newest members.
    let leader = pods.values().filter(|pod| pod.leading().is_some()).max_by_key(|pod| pod.extent());
    let extent = leader.map_or_else(|| pods.values().map(Status::extent).max().unwrap_or(0), Status::extent);
    let is_starting = |(_, pod): (_, &Status)| matches!(pod.state, State::Seed | State::Starting);
    if replicas > 0 && leader.is_none() && pods.range(replicas..).any(is_starting) {
        return Err("a surplus pod has data, and is still starting".to_owned());
    }
    // Without pods, the members keep their volumes for a later start.
    if replicas == 0 || extent == replicas {
        return Ok(());
    }
    // New pods would never get ready, and would block the rolling update.
    if let Some((old, _)) = pods.iter().find(|(_, pod)| matches!(pod.state, State::Unmanaged { .. })) {
        return Err(format!("pod {old} does not manage members yet: upgrade with replicas={extent} first"));
    }
    match leader {
        _ if extent < replicas => Ok(()),
        Some(leader) => {
            Err(leader.waits_for.clone().unwrap_or_else(|| "the leader is removing members".to_owned()))
        }
        None => Err(format!(
            "the cluster has no leader to remove members: repair it with replicas={extent} first"
        )),
    }
}

/// Whether the restore of this generation is still due.
pub fn restore(replicas: u8, generation: u64, pods: &Pods) -> Result<bool, String> {
    if pods.values().any(|pod| pod.generation >= generation) {
        return Ok(false);
    }
    for ordinal in 0..replicas {
        let pod = pods
            .get(&ordinal)
            .ok_or_else(|| format!("pod {ordinal} does not respond, and a restore needs all pods"))?;
        if pod.wanted_generation != generation {
            return Err(format!("pod {ordinal} has not read restore.generation={generation} yet"));
        }
    }
    Ok(true)
}
