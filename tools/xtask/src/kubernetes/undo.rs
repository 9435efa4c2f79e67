//! Deletes a namespace, and brings it back with `etcdctl undo` while the controllers run.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::control_plane::{ControlPlane, eventually, expect_equal, expect_same_objects};
use crate::Failure;

const REPLICAS: usize = 50;
const PODS: &str = "/api/v1/namespaces/shop/pods";
const COLLECTIONS: [&str; 6] = [
    "/api/v1/namespaces",
    "/apis/apps/v1/namespaces/shop/deployments",
    "/apis/apps/v1/namespaces/shop/replicasets",
    PODS,
    "/api/v1/namespaces/shop/services",
    "/api/v1/namespaces/shop/secrets",
];
/// The name of the other namespace begins with the name of the deleted namespace.
const ELSEWHERE: &str = "/api/v1/namespaces/shop-2/secrets";
/// Time for a wrong reaction of the controllers. The namespace controller waits 5 seconds before it deletes.
const REACTION_TIME: Duration = Duration::from_secs(15);

pub fn check(plane: &ControlPlane, etcdctl: &Path, endpoints: &str, archive: &str) -> Result<(), Failure> {
    for command in [
        "create namespace shop",
        &format!("-n shop create deployment web --image=example.invalid/web --replicas={REPLICAS}"),
        "-n shop expose deployment web --port=80",
        "-n shop create secret generic web --from-literal=key=value",
        "create namespace shop-2",
        "-n shop-2 create secret generic changed",
        "-n shop-2 create secret generic deleted",
    ] {
        plane.kubectl(command)?;
    }
    let expect_pods = |count| expect_equal("pods", plane.list(PODS)?.len(), count);
    eventually(|| expect_pods(REPLICAS))?;
    let before = objects(plane)?;

    plane.kubectl("delete namespace shop --wait")?;
    expect_pods(0)?;
    for command in
        ["create secret generic created", "label secret changed later=true", "delete secret deleted"]
    {
        plane.kubectl(&format!("-n shop-2 {command}"))?;
    }
    let elsewhere = plane.list(ELSEWHERE)?;

    let args = format!("--endpoints={endpoints} --cacert=ca.pem --cert=client.pem --key=client-key.pem undo");
    let undo = |flag| plane.run(plane.command(etcdctl, &args).args([archive, "--namespace=shop", flag]));
    // The command refuses until the deletion is archived.
    eventually(|| undo("--dry-run"))?;
    undo("--yes")?;
    std::thread::sleep(REACTION_TIME);
    expect_pods(REPLICAS)?;
    expect_same_objects("after the undo", &objects(plane)?, &before)?;
    expect_same_objects("in another namespace", &plane.list(ELSEWHERE)?, &elsewhere)?;

    // Controllers that never saw the restored objects would pass the checks above too.
    plane.kubectl("-n shop scale deployment web --replicas=1")?;
    eventually(|| expect_pods(1))?;
    println!(
        "undo: {REPLICAS} pods and their owners, Service and Secret have their UIDs; later writes are kept"
    );
    Ok(())
}

/// The fields that an undo must keep, by the path of their object.
fn objects(plane: &ControlPlane) -> Result<BTreeMap<String, Value>, Failure> {
    let mut objects = BTreeMap::new();
    for path in COLLECTIONS {
        for (name, object) in plane.list(path)? {
            let metadata =
                ["uid", "ownerReferences", "deletionTimestamp"].map(|field| &object["metadata"][field]);
            objects.insert(format!("{path}/{name}"), json!([metadata, object["spec"], object["data"]]));
        }
    }
    Ok(objects)
}
