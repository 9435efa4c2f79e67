//! Detects where `diagnose` runs, and maps members to pods.

use std::path::Path;

use serde::Deserialize;

use super::facts::Member;
use crate::cli::shell_quote;

const ORDINAL: &str = "{ordinal}";
pub const KUBEADM_PKI: &str = "/etc/kubernetes/pki/etcd";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Platform {
    #[default]
    Host,
    /// A pod of the Helm chart, with automatic membership.
    Chart(Chart),
    /// kubeadm's static pod. Members have the names of their nodes.
    Kubeadm,
    /// Any other pod.
    Pod,
}

/// The chart's `pods.json`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Chart {
    #[serde(rename = "peerURL")]
    peer_url: String,
    pub replicas: usize,
    /// The number of the last restore.
    #[serde(default)]
    pub generation: u64,
}

impl Platform {
    /// `root` is the root directory. `has_service_variable`: whether `KUBERNETES_SERVICE_HOST` is set.
    pub fn detect(root: &Path, has_service_variable: bool, members: &[Member]) -> Platform {
        if let Ok(json) = std::fs::read(root.join("etc/etcd/config/pods.json")) {
            // --endpoints may name another cluster, in which deleting a claim would replace nothing.
            let chart = serde_json::from_slice::<Chart>(&json).ok();
            return chart.filter(|chart| chart.manages(members)).map_or(Platform::Pod, Platform::Chart);
        }
        // A static pod that starts before the API server lacks the variable.
        if !has_service_variable && !root.join("dev/termination-log").exists() {
            Platform::Host
        } else if root.join(KUBEADM_PKI.trim_start_matches('/')).exists() {
            Platform::Kubeadm
        } else {
            Platform::Pod
        }
    }

    /// The member's pod, or placeholders.
    pub fn pod(&self, member: &Member) -> Pod {
        Pod::of(member).unwrap_or_else(|| {
            let template = if let Platform::Chart(chart) = self { Pod::at(&chart.peer_url) } else { None };
            Pod { name: "POD".into(), namespace: template.map_or("NAMESPACE".into(), |pod| pod.namespace) }
        })
    }
}

impl Chart {
    fn manages(&self, members: &[Member]) -> bool {
        members.iter().all(|member| member.peer_urls.is_empty() || self.ordinal(member).is_some())
    }

    pub fn ordinal(&self, member: &Member) -> Option<u32> {
        let (prefix, suffix) = self.peer_url.split_once(ORDINAL)?;
        member.peer_urls.iter().find_map(|url| url.strip_prefix(prefix)?.strip_suffix(suffix)?.parse().ok())
    }
}

/// Both fields are quoted for a shell.
pub struct Pod {
    pub name: String,
    pub namespace: String,
}

impl Pod {
    pub fn of(member: &Member) -> Option<Pod> {
        member.peer_urls.iter().chain([&member.endpoint]).find_map(|url| Pod::at(url))
    }

    /// Parses the DNS name of a StatefulSet's pod: `POD.SERVICE.NAMESPACE.svc`.
    fn at(url: &str) -> Option<Pod> {
        let labels: Vec<&str> = url.rsplit("://").next()?.split(['.', ':']).collect();
        let [name, _, namespace, "svc", ..] = labels[..] else { return None };
        Some(Pod { name: shell_quote(name), namespace: shell_quote(namespace) })
    }
}
