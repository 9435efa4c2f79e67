//! The container image: an OCI layout in one tar file, which is also an archive of `docker save`. Paths, ports and command
//! are those of etcd's image.

use serde_json::{Value, json};

use super::binaries::Binaries;
use super::release::Release;
use super::tree::{Tree, gzip};
use super::{Artifact, sha256};
use crate::Failure;

/// Users by name, as in distroless images.
const PASSWD: &str = "\
root:x:0:0:root:/root:/sbin/nologin
nobody:x:65534:65534:nobody:/nonexistent:/sbin/nologin
nonroot:x:65532:65532:nonroot:/nonexistent:/sbin/nologin
";
const GROUP: &str = "root:x:0:\nnobody:x:65534:\nnonroot:x:65532:\n";

/// The etcd version that the server reports. A test compares it with the core's, on which xtask does not depend.
pub const ETCD_VERSION: &str = "3.7.1";

struct Name {
    /// Distinguishes the file names of the archives.
    archive: &'static str,
    repository: &'static str,
    tag: String,
}

fn names(version: &str) -> [Name; 2] {
    [
        Name { archive: "image", repository: "docker.io/library/detcd", tag: format!("v{version}") },
        // kubeadm appends `/etcd` to its `imageRepository`. With `localhost`, a node that lacks the image cannot pull a
        // stranger's image from a public registry.
        Name { archive: "kubernetes", repository: "localhost/detcd/etcd", tag: kubernetes_tag(version) },
    ]
}

/// kubeadm and etcd-operator parse the tag as etcd's semantic version, the operator only without a leading `v`. The
/// suffix sorts after the `-0` of Kubernetes' etcd images, and by detcd's version: `kubeadm upgrade` skips a lower tag.
pub fn kubernetes_tag(version: &str) -> String {
    format!("{ETCD_VERSION}-detcd.{version}")
}

/// The same image, in one archive per name: `skopeo copy oci-archive:FILE` refuses an index with two entries.
pub fn archives(release: &Release, binaries: &Binaries) -> Result<Vec<Artifact>, Failure> {
    let mut blobs = Blobs(Tree::default());
    let layer = files(release, binaries).tar("", release.time)?;
    let diff = format!("sha256:{}", sha256(&layer));
    let layer = blobs.add("application/vnd.oci.image.layer.v1.tar+gzip", gzip(&layer)?);
    let config = blobs.add_json("application/vnd.oci.image.config.v1+json", &config(release, &diff));
    let manifest = json!({
        "config": config,
        "layers": [layer],
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "schemaVersion": 2,
    });
    let mut manifest = blobs.add_json("application/vnd.oci.image.manifest.v1+json", &manifest);
    let Blobs(mut tree) = blobs;
    tree.file("oci-layout", 0o644, json!({"imageLayoutVersion": "1.0.0"}).to_string());
    let mut archives = Vec::new();
    for Name { archive, repository, tag } in names(&release.version) {
        let reference = format!("{repository}:{tag}");
        manifest["annotations"] = json!({
            "io.containerd.image.name": reference,
            "org.opencontainers.image.ref.name": tag,
        });
        let index = json!({
            "manifests": [manifest],
            "mediaType": "application/vnd.oci.image.index.v1+json",
            "schemaVersion": 2,
        });
        // Docker's own index.
        let docker = json!([{
            "Config": path_of(&config),
            "Layers": [path_of(&layer)],
            "RepoTags": [reference.trim_start_matches("docker.io/library/")],
        }]);
        tree.file("index.json", 0o644, index.to_string());
        tree.file("manifest.json", 0o644, docker.to_string());
        let name = format!("detcd-v{}-{archive}-{}.tar", release.version, release.arch);
        archives.push(Artifact { name, bytes: tree.tar("", release.time)? });
    }
    Ok(archives)
}

/// The files of the image. There is no shell.
fn files(release: &Release, binaries: &Binaries) -> Tree {
    let mut tree = Tree::default();
    binaries.put(&mut tree, "usr/local/bin");
    release.put_notices(&mut tree, "usr/share/doc/detcd");
    for folder in ["etcd-data", "var/etcd", "var/lib/etcd"] {
        tree.folder(folder, 0o755);
    }
    tree.folder("tmp", 0o1777);
    tree.file("etc/passwd", 0o644, PASSWD);
    tree.file("etc/group", 0o644, GROUP);
    tree.file("etc/nsswitch.conf", 0o644, "hosts: files dns\n");
    // Container engines replace it; programs in the unpacked folder need it.
    tree.file("etc/hosts", 0o644, "127.0.0.1 localhost\n::1 localhost\n");
    tree
}

fn config(release: &Release, diff: &str) -> Value {
    let created = release.rfc3339();
    json!({
        "architecture": release.arch,
        "config": {
            "Cmd": ["/usr/local/bin/etcd"],
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
            "Labels": {
                "org.opencontainers.image.licenses": "Apache-2.0",
                "org.opencontainers.image.title": "detcd",
                "org.opencontainers.image.version": release.version,
            },
            "WorkingDir": "/var/lib/etcd/",
        },
        "created": created,
        "history": [{"created": created, "created_by": "cargo xtask package"}],
        "os": "linux",
        "rootfs": {"diff_ids": [diff], "type": "layers"},
    })
}

/// The contents of an image, by their digest.
struct Blobs(Tree);

impl Blobs {
    /// Returns the descriptor.
    fn add(&mut self, media_type: &str, bytes: Vec<u8>) -> Value {
        let digest = format!("sha256:{}", sha256(&bytes));
        let descriptor = json!({"digest": digest, "mediaType": media_type, "size": bytes.len()});
        self.0.file(&path_of(&descriptor), 0o644, bytes);
        descriptor
    }

    fn add_json(&mut self, media_type: &str, value: &Value) -> Value {
        self.add(media_type, value.to_string().into_bytes())
    }
}

fn path_of(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}
