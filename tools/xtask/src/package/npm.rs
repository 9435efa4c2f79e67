//! The npm package: the programs, for `npx` and the scripts of a package.json.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::Artifact;
use super::binaries::Binaries;
use super::release::Release;
use super::tree::{Tree, gzip};
use super::wheel::SUMMARY;
use crate::Failure;

pub fn package(root: &Path, release: &Release, binaries: &Binaries) -> Result<Artifact, Failure> {
    let programs: Map<String, Value> =
        binaries.all().map(|(name, _)| (name.to_owned(), format!("bin/{name}").into())).collect();
    let manifest = json!({
        "name": "detcd",
        "version": release.version,
        "description": SUMMARY,
        "license": env!("CARGO_PKG_LICENSE"),
        "os": ["linux"],
        "cpu": [if release.arch == "amd64" { "x64" } else { release.arch }],
        "bin": programs,
    });
    let mut tree = Tree::default();
    binaries.put(&mut tree, "package/bin");
    tree.file("package/package.json", 0o644, format!("{manifest:#}\n"));
    tree.copy("package/README.md", &root.join("docs/testing/applications.md"))?;
    tree.copy("package/LICENSE", &root.join("LICENSE"))?;
    release.put_notices(&mut tree, "package");
    let name = format!("detcd-{}-npm-{}.tgz", release.version, release.arch);
    Ok(Artifact { name, bytes: gzip(&tree.tar("", release.time)?)? })
}
