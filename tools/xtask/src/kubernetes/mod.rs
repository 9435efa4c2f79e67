//! The soak step that runs a real Kubernetes control plane on three members with TLS.

mod chart;
mod control_plane;
mod kills;
mod undo;

use std::path::Path;

use crate::Failure;
use crate::bench::Stop;
use crate::bench::cluster::Cluster;
use crate::cargo::target_dir;
use crate::clients::certificates::Certificates;
use crate::soak::is_installed;
use control_plane::ControlPlane;

/// Programs, with their packages in conda-forge.
const TOOLS: [(&str, &str); 5] = [
    ("kube-apiserver", "kubernetes-server"),
    ("kube-controller-manager", "kubernetes-server"),
    ("kubectl", "kubernetes-client"),
    ("helm", "kubernetes-helm"),
    ("openssl", "openssl"),
];

pub fn missing_tool() -> Option<String> {
    let (tool, package) = TOOLS.iter().find(|(tool, _)| !is_installed(tool, "--help"))?;
    Some(format!("{tool} is not in PATH (conda-forge: {package})"))
}

pub fn run(root: &Path, binaries: &Path) -> Result<(), Failure> {
    let directory = target_dir(root).join("kubernetes");
    if directory.exists() {
        std::fs::remove_dir_all(&directory)?;
    }
    check(root, binaries, &directory)
        .map_err(|Failure(error)| format!("{error}\nlogs and data: {}", directory.display()))?;
    Ok(std::fs::remove_dir_all(directory)?)
}

fn check(root: &Path, binaries: &Path, directory: &Path) -> Result<(), Failure> {
    // Ctrl-C reaches the whole process group. A signal handler would outlive this step.
    let stop = Stop::default();
    let certificates = Certificates::issue(directory.to_owned())?;
    std::fs::create_dir(directory.join("archive"))?;
    let archive = format!("file://{}/archive", directory.display());
    // The low snapshot count makes killed members recover from checkpoints too.
    let flags = [&format!("--archive={archive}"), "--snapshot-count=200", "--log-level=info"];
    let mut cluster =
        Cluster::start_with_tls(&binaries.join("etcd"), directory, &certificates, &flags, &stop)?;
    let mut plane = ControlPlane::start(directory, &cluster.endpoints(), "")?;
    kills::check(&plane, &mut cluster)?;
    chart::check(&plane, &root.join("packaging/helm/etcd"))?;
    plane.check_running()?;
    drop(plane);
    for encrypted in undo::ENCRYPTED {
        undo::check(directory, &binaries.join("etcdctl"), &cluster.endpoints(), &archive, encrypted)?;
    }
    Ok(cluster.check_running()?)
}
