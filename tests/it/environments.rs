//! Settings as packages and images ship them: each starts a member that tells systemd when it is ready.
use crate::{
    service::wait_for,
    support::{Member, TempDir, alone},
};
use std::os::unix::net::UnixDatagram;

/// A member without flags, and the text with its ports and its folder.
fn placed(folder: &TempDir, text: &str) -> (Member, String) {
    let mut member = alone(folder);
    let peer = member.setting("listen-peer-urls").replace("http://", "");
    let data = folder.path().display().to_string();
    let text = text
        .replace("localhost:2379", &member.client)
        .replace("localhost:2380", &peer)
        .replace("/var/lib/etcd", &data);
    member.args.clear();
    (member, text)
}

fn starts(folder: &TempDir, mut member: Member, text: &str) {
    let path = folder.path().join("notify.sock");
    let systemd = UnixDatagram::bind(&path).unwrap();
    let mut variables = vec![("NOTIFY_SOCKET", path.to_str().unwrap())];
    // As systemd reads the file.
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    variables.extend(
        lines.filter_map(|line| line.split_once('=')).map(|(name, value)| (name, value.trim_matches('"'))),
    );
    member.start_with(&variables);
    wait_for(&systemd, "READY=1");
    assert!(member.etcdctl(&["put", "a", "1"]).status.success());
    member.terminate();
}

#[test]
fn the_environment_file_of_packages_starts_a_member() {
    let shipped = include_str!("../data/environments/etcd.conf");
    // As shipped, and with every setting turned on.
    for text in [shipped.to_string(), shipped.replace("\n#ETCD_", "\nETCD_")] {
        let folder = TempDir::new("packaged");
        // The ports of the other tests are taken.
        let text = text.replace("\n#ETCD_LISTEN_PEER", "\nETCD_LISTEN_PEER");
        let text = text.replace("\n#ETCD_INITIAL_ADVERTISE", "\nETCD_INITIAL_ADVERTISE");
        let text = text.replace("\n#ETCD_INITIAL_CLUSTER=", "\nETCD_INITIAL_CLUSTER=");
        let (member, text) = placed(&folder, &text);
        starts(&folder, member, &text);
    }
}

#[test]
fn the_environment_of_a_container_starts_a_member() {
    let folder = TempDir::new("container");
    let (member, text) = placed(&folder, include_str!("../data/environments/container.env"));
    starts(&folder, member, &text);
}

#[test]
fn the_sample_file_of_etcd_starts_a_member() {
    let folder = TempDir::new("sample");
    let (member, text) = placed(&folder, include_str!("../data/environments/etcd.conf.yml"));
    let data = folder.path().join("data").display().to_string();
    let peers = text.lines().find_map(|line| line.strip_prefix("initial-advertise-peer-urls: ")).unwrap();
    let text = text.replace("data-dir:\n", &format!("data-dir: {data}\n"));
    let text = text.replace("initial-cluster:\n", &format!("initial-cluster: default={peers}\n"));
    let path = folder.path().join("etcd.conf.yml");
    std::fs::write(&path, text).unwrap();
    starts(&folder, member, &format!("ETCD_CONFIG_FILE={}", path.display()));
}
