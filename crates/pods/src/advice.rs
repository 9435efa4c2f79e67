//! Messages for the states that only the operator can resolve. The simulation follows them.
use crate::{Pods, Spec, State, Status};

const KUBECTL_SCALE: &str = "after kubectl scale, set the chart's value replicas too";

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
    format!("pod {other} has another cluster: delete the claims and pods of the cluster that you do not want")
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
        pods.iter().find(|(_, pod)| matches!(pod.state, State::Seed | State::Starting))
    {
        return match &pod.waits_for {
            Some(reason) if pod.state == State::Seed => {
                format!("pod {ordinal} has a restored state, and waits: {reason}")
            }
            _ => format!("pod {ordinal} is starting"),
        };
    }
    // A learner knows no members until it has received data.
    let with_data = pods.iter().filter(|(_, pod)| !pod.members().is_empty());
    let ranked = with_data.filter_map(|(ordinal, pod)| Some((pod.generation, pod.running()?, *ordinal)));
    let Some((generation, best, survivor)) =
        ranked.clone().max_by_key(|(generation, running, _)| (*generation, running.revision))
    else {
        return "no pod has data: restore a backup, or delete all claims to start empty".to_owned();
    };
    // The revisions of two clusters say nothing about which data is newer.
    if let Some((.., other)) = ranked.clone().find(|(_, running, _)| running.cluster != best.cluster) {
        return format!("the cluster of pod {survivor} has no leader, and {}", two_clusters(other));
    }
    format!(
        "the cluster has no leader. If a majority of the volumes is lost, set restore.generation={} and \
         restore.survivor={survivor} to continue from revision {}, or restore a backup",
        spec.generation.max(generation).saturating_add(1),
        best.revision
    )
}
