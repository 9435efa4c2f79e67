//! The command for each remedy, on a host and in the kinds of pods.
//!
//! The image has no shell, so commands for pods run outside of them. Commands for kubeadm use `crictl` on the node,
//! because `kubectl` fails when this cluster does.

use super::facts::{Facts, Member};
use super::finding::{Finding, Severity};
use super::platform::{Chart, KUBEADM_PKI, Platform, Pod};
use crate::cli::shell_quote;

const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";

#[derive(Clone, Copy)]
pub enum Remedy<'a> {
    ReadLog,
    /// Brings back a lost majority.
    Start,
    /// Makes this member's data the cluster's.
    ForceNewCluster,
    /// Replaces a member; the command is for clusters without automatic membership.
    Replace(&'a str),
    FreeDisk,
    RaiseFileLimit,
    InspectCertificate(&'a str),
    /// A command that examines the member's machine.
    OnMachine(&'a str),
}

impl Remedy<'_> {
    /// Only [`Remedy::Start`] takes several members.
    pub fn finding(
        self,
        platform: &Platform,
        severity: Severity,
        text: &str,
        members: &[&Member],
    ) -> Finding {
        let names = members.iter().map(|member| member.label()).collect::<Vec<_>>().join(" and ");
        let (note, command) = match (platform, members.first()) {
            (_, None) => (String::new(), String::new()),
            (Platform::Host, _) => (String::new(), self.on_host()),
            (Platform::Kubeadm, _) => self.in_static_pod(),
            (Platform::Chart(_) | Platform::Pod, Some(first)) => self.in_pod(platform, first, members),
        };
        let place = match (platform, self) {
            (_, Remedy::Replace(_)) => String::new(),
            (Platform::Host | Platform::Kubeadm, _) => names,
            (_, Remedy::OnMachine(_) | Remedy::RaiseFileLimit) => format!("the node of {names}"),
            _ => String::new(),
        };
        let text = if note.is_empty() { text.to_owned() } else { format!("{text}. {note}") };
        Finding { severity, text, place, command }
    }

    /// Assumes the systemd unit of Debian's package or of docs/examples.
    fn on_host(self) -> String {
        match self {
            Remedy::ReadLog => "journalctl -u etcd -n 100".into(),
            Remedy::Start => "systemctl start etcd".into(),
            Remedy::ForceNewCluster => {
                "echo ETCD_FORCE_NEW_CLUSTER_ONCE=true >>/etc/default/etcd; systemctl restart etcd".into()
            }
            Remedy::FreeDisk => "df -h".into(),
            Remedy::RaiseFileLimit => "systemctl edit etcd".into(),
            Remedy::InspectCertificate(file) => {
                format!("openssl x509 -noout -dates -in {}", shell_quote(file))
            }
            Remedy::Replace(command) | Remedy::OnMachine(command) => command.into(),
        }
    }

    /// Returns a note for the finding's text, and the command.
    fn in_static_pod(self) -> (String, String) {
        let (note, command) = match self {
            Remedy::ReadLog => {
                ("", "crictl logs --tail 100 $(crictl ps -a -q --latest --name '^etcd$')".into())
            }
            Remedy::Start => {
                ("", format!("ls {MANIFEST}; systemctl start kubelet; crictl ps -a --name '^etcd$'"))
            }
            Remedy::ForceNewCluster => {
                ("Add --force-new-cluster-once to its command", format!("vi {MANIFEST}"))
            }
            Remedy::Replace(command) if !command.is_empty() => {
                let note = format!(
                    "Its static pod stops while {MANIFEST} is moved away, and takes its flags from there"
                );
                return (note, command.into());
            }
            Remedy::RaiseFileLimit => return raise_runtime_limit(),
            Remedy::InspectCertificate(_) => {
                ("`kubeadm certs renew` renews all but a CA", "kubeadm certs check-expiration".into())
            }
            _ => ("", self.on_host()),
        };
        (note.into(), command)
    }

    /// Returns a note for the finding's text, and the command.
    fn in_pod(self, platform: &Platform, member: &Member, members: &[&Member]) -> (String, String) {
        let Pod { name, namespace } = platform.pod(member);
        let pods = members.iter().map(|member| platform.pod(member).name).collect::<Vec<_>>().join(" ");
        let describe = format!("describe pod {pods}");
        let (note, arguments) = match (self, platform) {
            (Remedy::ReadLog, _) => ("", format!("logs --tail 100 {name}")),
            (Remedy::Start, Platform::Chart(_)) => (
                "Delete no claim now; if a majority's volumes are lost, use the chart's `restore` values",
                describe,
            ),
            (Remedy::Start, _) => ("", describe),
            (Remedy::ForceNewCluster, Platform::Chart(chart)) => return restore(chart, member, &namespace),
            (Remedy::ForceNewCluster, _) => {
                return ("Restart only its pod with --force-new-cluster-once".into(), String::new());
            }
            (Remedy::Replace(command), Platform::Chart(_)) if !command.is_empty() => (
                "With a new claim and pod, it is replaced automatically",
                format!("delete --wait=false pvc/data-{name} pod/{name}"),
            ),
            (Remedy::FreeDisk, Platform::Chart(_)) => ("Enlarge its claim", format!("edit pvc data-{name}")),
            (Remedy::FreeDisk, _) => ("Enlarge its volume", describe),
            (Remedy::InspectCertificate(_), _) => ("Renew it in the Secret that the pod mounts", describe),
            (Remedy::RaiseFileLimit, _) => return raise_runtime_limit(),
            (Remedy::Replace(_) | Remedy::OnMachine(_), _) => return (String::new(), self.on_host()),
        };
        (note.into(), format!("kubectl -n {namespace} {arguments}"))
    }
}

fn raise_runtime_limit() -> (String, String) {
    ("Pods inherit LimitNOFILE of the container runtime".into(), "systemctl edit containerd".into())
}

fn restore(chart: &Chart, survivor: &Member, namespace: &str) -> (String, String) {
    let note =
        if chart.generation > 0 { "Clear restore.snapshot and restore.archive, if they are set" } else { "" };
    let ordinal = chart.ordinal(survivor).map_or("ORDINAL".into(), |ordinal| ordinal.to_string());
    let values =
        format!("restore.generation={},restore.survivor={ordinal}", chart.generation.saturating_add(1));
    (note.into(), format!("helm -n {namespace} upgrade RELEASE CHART --reuse-values --set {values}"))
}

/// Rewrites a finding's `etcdctl` commands so that they run as printed.
pub fn adapt_etcdctl(facts: &Facts, finding: &mut Finding) {
    let Some(arguments) = finding.command.strip_prefix("etcdctl ") else { return };
    let target = arguments.strip_prefix("--endpoints ").and_then(|rest| rest.split_once(' '));
    // A command for one endpoint runs in that member's pod, where the default endpoint is right.
    let member = facts.members.iter().find(|member| match target {
        Some((endpoint, _)) => shell_quote(&member.endpoint) == endpoint,
        None => member.has_quorum() && !arguments.contains(&format!("replace {} ", member.id)),
    });
    let member = member.or_else(|| facts.voters().find(|member| member.own_status().is_some()));
    let etcdctl = match (&facts.platform, member.and_then(Pod::of)) {
        (Platform::Chart(_) | Platform::Pod, Some(Pod { name, namespace })) => {
            format!("kubectl -n {namespace} exec {name} -- etcdctl")
        }
        (Platform::Kubeadm, _) => {
            finding.place = member.map_or("the node", Member::label).to_owned();
            format!(
                "crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert {KUBEADM_PKI}/ca.crt --cert \
                 {KUBEADM_PKI}/healthcheck-client.crt --key {KUBEADM_PKI}/healthcheck-client.key"
            )
        }
        _ => {
            if let Some((endpoint, rest)) = target.filter(|_| facts.command.has_variable) {
                finding.command = format!("ETCDCTL_ENDPOINTS={endpoint} etcdctl {rest}");
            }
            return;
        }
    };
    let arguments = target.map_or(arguments, |(_, rest)| rest);
    finding.command = format!("{etcdctl} {}", arguments.replace("; etcdctl", &format!("; {etcdctl}")));
}
