//! Installs and upgrades the Helm chart. No pod runs, so hooks are only validated.

use std::path::Path;

use super::control_plane::{ControlPlane, eventually, expect_equal, string};
use crate::Failure;

/// The values of the installation and of each upgrade. The Prometheus operator's objects would need its CRDs.
const REVISIONS: [&str; 4] = [
    "replicas=3",
    "replicas=5",
    "replicas=3,image=example.invalid/etcd:next",
    "tls.secret=tls,archive.url=s3://backups/soak,archive.secret=cloud,archive.keySecret=key,\
     snapshots.schedule=@yearly,serviceAccount.create=true,monitoring.dashboard=true",
];

pub fn check(plane: &ControlPlane, chart: &Path) -> Result<(), Failure> {
    let helm = |args: &str| plane.command("helm", &format!("--namespace=chart {args}"));
    plane.kubectl("create namespace chart")?;
    for (index, values) in REVISIONS.iter().enumerate() {
        plane.run(helm(&format!("upgrade --install --no-hooks --set={values} soak")).arg(chart))?;
        let (output, is_upgrade) = (format!("rendered-{index}"), index > 0);
        plane.run(
            helm(&format!("template --is-upgrade={is_upgrade} --output-dir={output} --set={values} soak"))
                .arg(chart),
        )?;
        plane.kubectl(&format!("-n chart apply --dry-run=server --validate=strict -R -f {output}"))?;
        wait_for_pods(plane)?;
    }
    plane.run(&mut helm("rollback --no-hooks soak 1"))?;
    wait_for_pods(plane)?;
    plane.run(&mut helm("uninstall --no-hooks soak"))?;
    println!("chart: installed, upgraded {} times, rolled back and uninstalled", REVISIONS.len() - 1);
    Ok(())
}

/// The API server validates parts of a pod template, such as volume mounts, only when a pod is created from it.
fn wait_for_pods(plane: &ControlPlane) -> Result<(), Failure> {
    eventually(|| {
        let sets = plane.list("/apis/apps/v1/namespaces/chart/statefulsets")?;
        let set = sets.values().next().ok_or_else(|| Failure::new("the chart has no StatefulSet"))?;
        expect_equal(
            "the observed generation",
            &set["status"]["observedGeneration"],
            &set["metadata"]["generation"],
        )?;
        if set["status"]["updatedReplicas"].as_u64() > Some(0) {
            return Ok(());
        }
        // A rolling update would wait for pending pods forever.
        let outdated = format!("controller-revision-hash!={}", string(&set["status"]["updateRevision"]));
        plane.request("DELETE", &format!("/api/v1/namespaces/chart/pods?labelSelector={outdated}"), "")?;
        Err(format!("the StatefulSet has no pod of its template: {}", set["status"]).into())
    })
}
