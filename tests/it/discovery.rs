//! Members that find each other through a discovery service.
use crate::support::{TempDir, cluster, started};

#[test]
fn members_find_each_other_in_the_registry_of_etcd() {
    let (folder, other_folder) = (TempDir::new("registry"), TempDir::new("discovered"));
    let mut service = started(&folder, &[]);
    let mut members = cluster(&other_folder, 3);
    let entries: Vec<String> = members
        .iter()
        .map(|member| format!("{}={}", member.setting("name"), member.setting("initial-advertise-peer-urls")))
        .collect();
    for member in &mut members {
        member.set("initial-cluster", "");
        member.flag("--discovery-token=t");
        member.flag(&format!("--discovery-endpoints=http://{}", service.client));
    }

    members[0].start();
    assert_eq!(members[0].wait_ended().code(), Some(1));
    let log = members[0].log_text();
    assert!(log.contains("failed to join discovery cluster (discovery: size key not found)"), "{log}");

    let size = service.etcdctl(&["put", "/_etcd/registry/t/_config/size", "2"]);
    assert!(size.status.success());
    members[..2].iter_mut().for_each(|member| member.start());
    members[..2].iter_mut().for_each(|member| member.wait_healthy());
    let listed = service.etcdctl(&["get", "--prefix", "/_etcd/registry/t/members/", "--print-value-only"]);
    let mut listed: Vec<String> =
        String::from_utf8(listed.stdout).unwrap().lines().map(str::to_string).collect();
    listed.sort();
    assert_eq!(listed, entries[..2]);

    members[2].start();
    assert_eq!(members[2].wait_ended().code(), Some(1));
    assert!(members[2].log_text().contains("failed to join discovery cluster (discovery: cluster is full)"));

    // The data count at later starts.
    members[0].terminate();
    service.kill();
    members[0].start_healthy();
    assert!(members[0].log_text().contains("discovery token is ignored since cluster already initialized"));
}
