//! The decisions of the chart's jobs. An error is a reason to wait.
use crate::{Pods, State, Status};

/// `Ok` once the StatefulSet can get this size without leaving members behind.
pub fn resize(replicas: u8, pods: &Pods) -> Result<(), String> {
    let leader = pods.values().find(|pod| pod.leading().is_some());
    let extent = leader.map_or_else(|| pods.values().map(Status::extent).max().unwrap_or(0), Status::extent);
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
