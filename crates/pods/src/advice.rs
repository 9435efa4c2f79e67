//! Messages for the states that only the operator can resolve. The simulation follows them.
use crate::{Pods, Spec, State, Status};

const KUBECTL_SCALE: &str = "after kubectl scale, set the chart's value replicas too";

pub(crate) const WITHOUT_AUTH: &str = "auth.secret is set, but authentication is off: if the job of the component auth has ended, delete it and upgrade again";

pub(crate) fn used(generation: u64, last_order: u64) -> String {
    format!(
        "the order of generation {generation} is used up: it was carried out before, or the cluster has worked since. To replace the present state, set restore.generation={}; otherwise set it to 0",
        last_order.saturating_add(1)
    )
}

pub(crate) fn foreign(ordinal: u8, spec: &Spec, pods: &Pods) -> String {
    let remedy = match pods.values().any(|pod| pod.running().is_some()) {
        true => format!("delete the claim and the pod of ordinal {ordinal}"),
        false => without_leader(spec, pods),
    };
    format!("this volume is a copy from another pod, whose cluster it must not reach: {remedy}")
}

/// `Some` if a pod below `count` has not responded.
pub(crate) fn first_silent(count: u8, pods: &Pods) -> Option<String> {
    (0..count).find(|ordinal| !pods.contains_key(ordinal)).map(silent)
}

pub(crate) fn silent(ordinal: u8) -> String {
    format!(
        "pod {ordinal} does not respond: repair it, or delete its claim and the pod if its volume is lost ({KUBECTL_SCALE})"
    )
}

pub(crate) fn surplus(replicas: u8) -> String {
    format!(
        "this pod is beyond replicas={replicas}; a new value takes up to two minutes to arrive ({KUBECTL_SCALE})"
    )
}

pub(crate) fn two_clusters(other: u8) -> String {
    format!(
        "pod {other} has another cluster, and only the younger cluster is ready: delete the claims and pods of the cluster that you do not want"
    )
}

/// The steps that lose no data come first.
pub(crate) fn without_leader(spec: &Spec, pods: &Pods) -> String {
    // The hook refuses any smaller size.
    let extent = pods.values().map(Status::extent).max().unwrap_or(0);
    if extent > spec.replicas {
        return format!(
            "the cluster has no leader, and has members beyond the {} pods: set replicas={extent}",
            spec.replicas
        );
    }
    if let Some(silent) = first_silent(spec.replicas, pods) {
        return format!("the cluster has no leader, and {silent}");
    }
    if let Some((ordinal, pod)) =
        pods.iter().find(|(_, pod)| matches!(pod.state, State::Seed | State::Starting | State::Stopped(_)))
    {
        return match &pod.waits_for {
            Some(reason) if pod.state == State::Seed => {
                format!("pod {ordinal} has a restored state, and waits: {reason}")
            }
            _ => format!("pod {ordinal} is starting"),
        };
    }
    let last_order = pods.values().map(Status::last_order).max().unwrap_or(0);
    if let Some(source) =
        spec.source_pod().filter(|source| spec.generation > last_order && *source < spec.replicas)
    {
        return format!("the cluster has no leader, and pod {source} has an order to restore: see its log");
    }
    let ranked = pods.iter().filter_map(|(ordinal, pod)| Some((pod.generation, pod.position()?, *ordinal)));
    let Some((_, best, survivor)) =
        ranked.clone().max_by_key(|(generation, position, _)| (*generation, position.revision))
    else {
        return "no pod has data: restore a backup, or delete all claims to start empty".to_owned();
    };
    // The revisions of two clusters say nothing about which data is newer.
    if let Some((.., other)) = ranked.clone().find(|(_, position, _)| position.cluster != best.cluster) {
        return format!("the cluster of pod {survivor} has no leader, and {}", two_clusters(other));
    }
    format!(
        "the cluster has no leader. If a majority of the volumes is lost or copied, set restore.generation={} and \
         restore.survivor={survivor} to continue from revision {}, or restore a backup",
        spec.generation.max(last_order).saturating_add(1),
        best.revision
    )
}
