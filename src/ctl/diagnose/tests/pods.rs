//! The advice in pods.

use detcd_driver::{OLD_DATA_ELSEWHERE, PEER_LOST_DATA};
use detcd_test_cluster::TempDir;

use super::{down, healthy};
use crate::ctl::diagnose::facts::{Alarm, Facts};
use crate::ctl::diagnose::platform::Platform;
use crate::ctl::diagnose::verdict::Report;

const PODS: &str =
    r#"{"peerURL":"http://db-{ordinal}.db-members.prod.svc:2380","replicas":3,"generation":4}"#;

fn chart() -> Platform {
    Platform::Chart(serde_json::from_str(PODS).unwrap())
}

fn pods() -> Facts {
    let mut facts = healthy();
    (facts.command.cluster, facts.command.has_variable) = (true, true);
    for (ordinal, member) in facts.members.iter_mut().enumerate() {
        member.peer_urls = vec![format!("http://db-{ordinal}.db-members.prod.svc:2380")];
    }
    facts
}

type Fault = fn(&mut Facts);

fn advice(platform: Platform, fault: impl FnOnce(&mut Facts)) -> String {
    let mut facts = Facts { platform, ..pods() };
    fault(&mut facts);
    Report::new(facts).findings.iter().map(|finding| finding.line() + "\n").collect()
}

fn lose_quorum(facts: &mut Facts) {
    facts.members.iter_mut().for_each(|member| member.linearizable_read = None);
}

fn lose_majority(facts: &mut Facts) {
    down(facts, 0);
    down(facts, 2);
    lose_quorum(facts);
}

fn report(facts: &mut Facts, error: &str) {
    facts.members[0].status.as_mut().unwrap().errors.push(format!("{error}a2"));
}

fn alarm(facts: &mut Facts, alarm: &str) {
    facts.alarms.insert(Alarm { member: "a2".into(), alarm: alarm.into() });
}

const BROKEN_MEMBER: [Fault; 3] = [
    |facts| report(facts, PEER_LOST_DATA),
    |facts| facts.members[1].other_cluster = Some("c2".into()),
    |facts| {
        facts.hashes.by_member.get_mut("a2").unwrap().hash += 1;
        alarm(facts, "CORRUPT");
    },
];

#[test]
fn each_fault_gets_advice_for_its_kind_of_pod() {
    let cases: [(Fault, &str, &str); 11] = [
        (|facts| down(facts, 1), "try: kubectl -n prod logs --tail 100 db-1", "on m2: crictl logs"),
        (|facts| (0..3).for_each(|at| down(facts, at)), "in another member's pod", "healthcheck-client.key"),
        (lose_majority, "describe pod db-0 db-2", "systemctl start kubelet"),
        (lose_majority, "restore.generation=5,restore.survivor=1", "--force-new-cluster-once"),
        (|facts| report(facts, OLD_DATA_ELSEWHERE), "restore.survivor=1", "on m2: vi /etc/kubernetes/"),
        (|facts| alarm(facts, "NOSPACE"), "; kubectl -n prod exec db-0 -- etcdctl alarm", "key alarm disarm"),
        (|facts| facts.members[1].is_learner = true, "promoted automatically", "key member promote a2"),
        (|facts| facts.members.truncate(2), "`replicas` is 3", ""),
        (
            |facts| facts.members[1].status.as_mut().unwrap().db_bytes = 1 << 30,
            "db-1 -- etcdctl defrag",
            "on m2",
        ),
        (|facts| facts.members[1].metrics.as_mut().unwrap().is_disk_full = true, "pvc data-db-1", "df -h"),
        (
            |facts| facts.members[1].metrics.as_mut().unwrap().open_files = Some(1000),
            "node of m2",
            "containerd",
        ),
    ];
    let replacements = BROKEN_MEMBER.map(|fault| (fault, "pvc/data-db-1 pod/db-1", "key member replace a2"));
    for (fault, in_chart, in_kubeadm) in cases.into_iter().chain(replacements) {
        for (platform, expected, unfit) in [
            (chart(), in_chart, ["etcdctl member", "aside"]),
            (Platform::Kubeadm, in_kubeadm, ["kubectl", "helm"]),
            (Platform::Pod, "", ["pvc/", "helm"]),
        ] {
            let text = advice(platform, fault);
            assert!(text.contains(expected), "{expected}: {text}");
            let for_hosts = ["journalctl", "/etc/default", "start etcd", "edit etcd", "ETCDCTL_ENDPOINTS"];
            assert!(!for_hosts.iter().chain(&unfit).any(|words| text.contains(words)), "{text}");
        }
    }
}

#[test]
fn no_claim_is_deleted_without_a_quorum_of_the_other_members() {
    for fault in BROKEN_MEMBER {
        for second in [lose_quorum as Fault, |facts| down(facts, 2)] {
            let text = advice(chart(), |facts| [fault, second].iter().for_each(|fault| fault(facts)));
            assert!(!text.contains("pvc/"), "{text}");
        }
    }
}

#[test]
fn the_platform_is_detected_by_its_files() {
    let root = TempDir::new("platform");
    let write = |name: &str, content: &str| {
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
        Platform::detect(root.path(), false, &pods().members)
    };
    assert_eq!(Platform::detect(root.path(), true, &[]), Platform::Pod);
    assert_eq!(write("etc/kubernetes/pki/etcd/ca.crt", ""), Platform::Host);
    assert_eq!(write("dev/termination-log", ""), Platform::Kubeadm);
    assert_eq!(write("etc/etcd/config/pods.json", PODS), chart());
    assert_eq!(write("etc/etcd/config/pods.json", &PODS.replace("prod", "test")), Platform::Pod);
    assert_eq!(write("etc/etcd/config/pods.json", "{"), Platform::Pod);
}
