//! Deletes a namespace and then all keys, and brings them back with `etcdctl undo` while the controllers run.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::control_plane::{ControlPlane, eventually, expect_equal, expect_same_objects, string};
use crate::Failure;

/// The resources that are encrypted at rest, in one run each.
pub const ENCRYPTED: [&str; 3] = ["none", "secrets", "*.*"];
const PODS: &str = "/api/v1/namespaces/shop/pods";
const DBS: &str = "/apis/example.com/v1/namespaces/shop/dbs";
const VOLUMES: &str = "/api/v1/persistentvolumes";
/// The name of the other namespace begins with the name of the deleted namespace.
const ELSEWHERE: &str = "/api/v1/namespaces/shop-2/secrets";
/// Time for a wrong reaction of the controllers.
const REACTION_TIME: Duration = Duration::from_secs(60);
/// The garbage collector discovers new resources every 30 seconds.
const DISCOVERY_TIME: Duration = Duration::from_secs(35);

pub fn check(
    directory: &Path,
    etcdctl: &Path,
    endpoints: &str,
    archive: &str,
    encrypted: &str,
) -> Result<(), Failure> {
    let provider =
        json!({ "aescbc": { "keys": [{ "name": "soak", "secret": BASE64_STANDARD.encode([7; 32]) }] } });
    let encryption = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": [{ "resources": [encrypted], "providers": [provider] }],
    });
    std::fs::write(directory.join("encryption.json"), encryption.to_string())?;
    let prefix = format!("/encrypted-{}", encrypted.replace("*.*", "all"));
    let flags = format!("--etcd-prefix={prefix} --encryption-provider-config=encryption.json");
    let plane = &mut ControlPlane::start(directory, endpoints, &flags)?;
    populate(plane, directory, encrypted == "*.*")?;
    let connection =
        format!("--endpoints={endpoints} --cacert=ca.pem --cert=client.pem --key=client-key.pem");
    let etcdctl = |args: &str| plane.command(etcdctl, &format!("{connection} {args}"));
    let undo = |selection: &str, before| {
        plane.run(etcdctl(&format!("undo --yes --kubernetes-prefix={prefix} {selection}")).arg(archive))?;
        std::thread::sleep(REACTION_TIME);
        expect_same_objects(&format!("after undo {selection}"), &objects(plane)?, before)
    };

    let before = objects(plane)?;
    plane.kubectl("delete namespace shop --wait")?;
    for command in
        ["create secret generic created", "label secret changed later=true", "delete secret deleted"]
    {
        plane.kubectl(&format!("-n shop-2 {command}"))?;
    }
    let elsewhere = plane.list(ELSEWHERE)?;
    undo("--namespace=shop", &before)?;
    expect_same_objects("in another namespace", &plane.list(ELSEWHERE)?, &elsewhere)?;

    // Deleting their namespace would release the volumes by itself.
    for name in ["a", "b", "c"] {
        let spec = json!({
            "accessModes": ["ReadWriteOnce"], "storageClassName": "disk", "capacity": { "storage": "1Gi" },
            "persistentVolumeReclaimPolicy": "Delete", "csi": { "driver": "disk.example.com", "volumeHandle": name },
        });
        create(plane, VOLUMES, &json!({ "metadata": { "name": name }, "spec": spec }))?;
    }
    let await_claims =
        || plane.kubectl("-n shop wait pvc --all --for=jsonpath={.status.phase}=Bound --timeout=60s");
    await_claims()?;
    let before = objects(plane)?;
    plane.run(&mut etcdctl(&format!("del --prefix {prefix}/")))?;
    let since = string(&plane.get(VOLUMES)?["metadata"]["resourceVersion"]);
    undo(&format!("--prefix={prefix}/"), &before)?;
    await_claims()?;
    let events =
        plane.request("GET", &format!("{VOLUMES}?watch=1&timeoutSeconds=2&resourceVersion={since}"), "")?;
    expect_equal(
        "added and released volumes",
        ["ADDED", "Released"].map(|it| events.matches(it).count()),
        [3, 0],
    )?;

    // Controllers that never saw the restored objects would pass the checks above too.
    plane.kubectl("-n shop scale deployment web --replicas=1")?;
    eventually(|| expect_equal("pods", plane.list(PODS)?.len(), 6))?;
    println!(
        "undo, encrypted: {encrypted}: {} objects have their UIDs, and no volume was released",
        before.len()
    );
    plane.check_running()
}

/// Returns a reference to the new object as an owner.
fn create(plane: &ControlPlane, path: &str, object: &Value) -> Result<Value, Failure> {
    let made: Value =
        serde_json::from_str(&eventually(|| plane.request("POST", path, &object.to_string()))?)?;
    let metadata = &made["metadata"];
    Ok(
        json!({ "apiVersion": made["apiVersion"], "kind": made["kind"], "name": metadata["name"], "uid": metadata["uid"] }),
    )
}

/// `hides_owners` leaves out the two owners that no order can guess, for which the manual says to stop the controllers.
fn populate(plane: &ControlPlane, directory: &Path, hides_owners: bool) -> Result<(), Failure> {
    let version = json!({ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": { "type": "object" } } });
    let spec = json!({ "group": "example.com", "scope": "Namespaced", "names": { "plural": "dbs", "kind": "Db" }, "versions": [version] });
    let definition = json!({ "metadata": { "name": "dbs.example.com" }, "spec": spec });
    create(plane, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition)?;
    let metadata = |name: &str, owner: Option<Value>| json!({ "name": name, "ownerReferences": Vec::from_iter(owner.filter(|_| !hides_owners)) });
    let namespace = create(plane, "/api/v1/namespaces", &json!({ "metadata": metadata("shop", None) }))?;
    create(
        plane,
        "/api/v1/namespaces/shop/configmaps",
        &json!({ "metadata": metadata("owned", Some(namespace)) }),
    )?;
    let db = |name, owner| {
        create(
            plane,
            DBS,
            &json!({ "apiVersion": "example.com/v1", "kind": "Db", "metadata": metadata(name, owner) }),
        )
    };
    let child = db("child", Some(db("parent", None)?))?;
    std::fs::write(
        directory.join("shop.yaml"),
        include_str!("shop.yaml").replace("$DB", &child.to_string()),
    )?;
    for command in [
        "-n shop create -f shop.yaml",
        "create namespace shop-2",
        "-n shop-2 create secret generic changed",
        "-n shop-2 create secret generic deleted",
    ] {
        plane.kubectl(command)?;
    }
    std::thread::sleep(DISCOVERY_TIME);
    eventually(|| expect_equal("pods", plane.list(PODS)?.len(), 55))
}

/// The fields that an undo must keep, by the path of their object. Fails if the namespace lacks a kind.
fn objects(plane: &ControlPlane) -> Result<BTreeMap<String, Value>, Failure> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let groups = items(&plane.get("/apis")?["groups"]).into_iter();
    let mut paths =
        vec!["/api/v1/namespaces?fieldSelector=metadata.name%3Dshop".to_owned(), VOLUMES.to_owned()];
    for api in groups
        .map(|group| format!("/apis/{}", string(&group["preferredVersion"]["groupVersion"])))
        .chain(["/api/v1".to_owned()])
    {
        // New events keep coming.
        let is_stored = |it: &Value| {
            it["namespaced"] == true && items(&it["verbs"]).contains(&"list".into()) && it["name"] != "events"
        };
        let resources = items(&plane.get(&api)?["resources"]).into_iter().filter(is_stored);
        paths
            .extend(resources.map(|resource| format!("{api}/namespaces/shop/{}", string(&resource["name"]))));
    }
    let mut objects = BTreeMap::new();
    for path in paths {
        let listed = plane.list(&path)?;
        if listed.is_empty() && path != VOLUMES {
            return Err(format!("{path} is empty").into());
        }
        for (name, object) in listed {
            let metadata =
                ["uid", "ownerReferences", "deletionTimestamp"].map(|field| &object["metadata"][field]);
            objects.insert(format!("{path}/{name}"), json!([metadata, object["spec"], object["data"]]));
        }
    }
    Ok(objects)
}
