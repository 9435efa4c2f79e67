//! Checks of packages with the tools of those who install them, for `cargo xtask soak`.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::release::Release;
use super::{Options, run};
use crate::Failure;
use crate::soak::{is_installed, script};

/// Installs the Debian package over Debian's own etcd.
pub fn debian(root: &Path) -> Result<(), Failure> {
    if !std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
        return crate::skip("only root can make a Debian system");
    }
    if !is_installed("debootstrap", "--version") {
        return crate::skip("debootstrap is not installed; to install it: apt-get install debootstrap");
    }
    // Static programs of this target need no further tools.
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let Release { version, arch, .. } = Release::current(root, &target)?;
    let out = PathBuf::from("target/package");
    let package = out.join(format!("detcd_{version}_{arch}.deb"));
    run(
        root,
        &Options { target: Some(target), out, binaries: None, pgo: false, no_pgo: true, profile: None },
    )?;
    script(root, "debian-package.sh", [&package], None)
}

/// Renders the Helm chart.
pub fn chart(root: &Path) -> Result<(), Failure> {
    if !is_installed("helm", "version") {
        return crate::skip(
            "helm is not installed; to install it: go install helm.sh/helm/v3/cmd/helm@latest",
        );
    }
    script(root, "chart.sh", None::<&str>, None)
}
