//! The Helm chart, with the dashboard and the alert rules that it links to.

use std::path::Path;

use super::Artifact;
use super::release::Release;
use super::tree::{Tree, gzip};
use crate::Failure;

pub fn chart(root: &Path, release: &Release) -> Result<Artifact, Failure> {
    let mut tree = Tree::default();
    tree.copy("etcd", &root.join("packaging/helm/etcd"))?;
    // The chart holds no third-party code; its image has the notices.
    tree.copy("etcd/LICENSE", &root.join("LICENSE"))?;
    let name = format!("detcd-v{}-chart.tgz", release.version);
    Ok(Artifact { name, bytes: gzip(&tree.tar("", release.time)?)? })
}
