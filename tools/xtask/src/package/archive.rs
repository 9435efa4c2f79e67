//! The archive of a release: one folder with the programs beside their documents, as etcd has it.

use std::path::Path;

use super::Artifact;
use super::binaries::Binaries;
use super::release::Release;
use super::tree::{Tree, gzip};
use crate::Failure;

const DOCUMENTS: &[&str] =
    &["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs"];

pub fn archive(root: &Path, release: &Release, binaries: &Binaries) -> Result<Artifact, Failure> {
    let name = folder(release);
    let mut tree = Tree::default();
    binaries.put(&mut tree, &name);
    release.put_notices(&mut tree, &name);
    for document in DOCUMENTS {
        tree.copy(&format!("{name}/{document}"), &root.join(document))?;
    }
    Ok(Artifact { name: format!("{name}.tar.gz"), bytes: gzip(&tree.tar("", release.time)?)? })
}

/// Unpacks into the folder of [`archive`].
pub fn symbols(release: &Release, binaries: &Binaries) -> Result<Artifact, Failure> {
    let name = folder(release);
    let mut tree = Tree::default();
    binaries.put_symbols(&mut tree, &name);
    release.put_notices(&mut tree, &name);
    Ok(Artifact { name: format!("{name}-debug.tar.gz"), bytes: gzip(&tree.tar("", release.time)?)? })
}

fn folder(release: &Release) -> String {
    format!("detcd-v{}-linux-{}", release.version, release.arch)
}
