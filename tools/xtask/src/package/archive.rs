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
    tree.edit_markdown(|path, text| without_source_links(root, &path[name.len() + 1..], text));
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

/// The archive has no source code, so a link into it becomes its label and the path.
fn without_source_links(root: &Path, page: &str, text: &str) -> String {
    let unlink = |piece: &str| {
        let (before, target) = piece.strip_suffix(')')?.rsplit_once("](")?;
        Some((before.to_owned(), source_path(root, page, target)?))
    };
    let mut edited = String::new();
    for piece in text.split_inclusive(')') {
        let Some((before, path)) = unlink(piece) else {
            edited.push_str(piece);
            continue;
        };
        edited.push_str(&before);
        if let Some(bracket) = edited.rfind('[') {
            edited.remove(bracket);
        }
        if !before.trim_end_matches('`').ends_with(&path) {
            edited.push_str(&format!(" (`{path}` in the source)"));
        }
    }
    edited
}

/// The path of a link's target from the root, if the source has it and the archive does not.
fn source_path(root: &Path, page: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('#').next()?.split('/') {
        match part {
            "." | "" => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            name => parts.push(name),
        }
    }
    let path = parts.join("/");
    (!DOCUMENTS.contains(parts.first()?) && root.join(&path).exists()).then_some(path)
}
