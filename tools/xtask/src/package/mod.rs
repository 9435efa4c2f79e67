//! `cargo xtask package`: release archive, container image, Debian package, Helm chart, wheel and npm package, without
//! root or a daemon. The same commit and profile give the same bytes.

mod archive;
mod binaries;
mod chart;
mod debian;
mod image;
pub mod installed;
mod notices;
mod npm;
mod release;
mod symbols;
#[cfg(test)]
mod tests;
mod tree;
mod wheel;

use std::path::{Path, PathBuf};

use clap::Args;
use sha2::{Digest, Sha256};

use crate::cargo::target_dir;
use crate::{Failure, pgo};
use binaries::Binaries;
use release::Release;
use symbols::Splitter;

pub const HELP: &str = "\
Builds etcd, etcdctl, etcdutl and jepsen-like, linked statically, and writes:

  detcd-vVERSION-linux-ARCH.tar.gz   the binaries and documentation, laid out as etcd's releases
  detcd-vVERSION-image-ARCH.tar      an OCI image, for `docker load`, `podman load` and `skopeo copy oci-archive:…`
  detcd-vVERSION-kubernetes-ARCH.tar the same image, named and tagged for kubeadm and etcd-operator
  detcd_VERSION_ARCH.deb             a Debian package with a systemd service; replaces etcd-server and etcd-client
  detcd-vVERSION-chart.tgz           a Helm chart
  detcd-VERSION-py3-none-TAG.whl     a wheel with the binaries and a pytest plugin, for `pip install`
  detcd-VERSION-npm-ARCH.tgz         the binaries, for `npm install`
  detcd-vVERSION-linux-ARCH-debug.tar.gz, detcd-dbgsym_VERSION_ARCH.deb
                                     debug symbols, for debuggers, backtraces and profiles
  detcd-vVERSION-ARCH.profdata       the profile that etcd was built with
  SHA256SUMS                         for `sha256sum --check`

The musl target needs its standard library (`rustup target add x86_64-unknown-linux-musl`) and a C compiler (Debian: \
musl-tools). x86_64-unknown-linux-gnu needs neither; its static binaries resolve names in /etc/hosts and DNS only.

etcd is built as by `cargo xtask pgo etcd`, if llvm-tools are installed and this machine runs the target's binaries. The \
recorded profile differs each time: for a reproducible build, pass the first build's profile with --profile FILE, or --no-pgo.

SOURCE_DATE_EPOCH overrides the commit time as every file's mtime.";

#[derive(Args)]
pub struct Options {
    /// The target triple [default: this architecture with musl, or else with glibc]
    #[arg(long, value_name = "TRIPLE")]
    target: Option<String>,
    /// Output directory
    #[arg(long, value_name = "DIR", default_value = "target/package")]
    out: PathBuf,
    /// Take the binaries from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
    /// Fail if no profile can be recorded for etcd
    #[arg(long, conflicts_with = "binaries")]
    pgo: bool,
    /// Build etcd without a profile, in a third of the time
    #[arg(long, conflicts_with_all = ["pgo", "profile"])]
    no_pgo: bool,
    /// Build etcd with this profile instead of recording one
    #[arg(long, value_name = "FILE", conflicts_with = "binaries")]
    profile: Option<PathBuf>,
}

impl Options {
    /// Whether etcd is built with a profile. `obstacle` says why none can be recorded.
    fn has_profile(&self, obstacle: Option<String>) -> Result<bool, String> {
        match obstacle.filter(|_| !self.no_pgo && self.profile.is_none()) {
            None => Ok(!self.no_pgo),
            Some(why) if self.pgo => Err(why),
            Some(why) => {
                println!("etcd is built without a profile, and will need more CPU time: {why}");
                Ok(false)
            }
        }
    }
}

/// A finished file.
struct Artifact {
    name: String,
    bytes: Vec<u8>,
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let target = options.target.clone().unwrap_or_else(binaries::default_target);
    let release = Release::current(root, &target)?;
    let splitter = Splitter::new(&target, &target_dir(root).join("symbols"))?;
    let (programs, profile) = match &options.binaries {
        Some(folder) => (Binaries::read(folder, &splitter)?, None),
        None => build(root, options, &target, &splitter)?,
    };
    let artifacts = artifacts(root, &release, &programs, profile)?;
    let out = root.join(&options.out);
    std::fs::create_dir_all(&out)?;
    for Artifact { name, bytes } in &artifacts {
        std::fs::write(out.join(name), bytes)?;
        println!("{:>11} bytes  {}", bytes.len(), out.join(name).display());
    }
    Ok(())
}

/// Returns the programs, and the profile of the server if it has one.
fn build(
    root: &Path,
    options: &Options,
    target: &str,
    splitter: &Splitter,
) -> Result<(Binaries, Option<Vec<u8>>), Failure> {
    let profile = options.profile.as_deref();
    let has_profile = options.has_profile(pgo::merger(root, target).err()).map_err(Failure::new)?;
    let programs = Binaries::read(&binaries::build(root, target)?, splitter)?;
    if !has_profile {
        return Ok((programs, None));
    }
    let built = binaries::build_server(root, target, profile)?;
    Ok((programs.with_server(splitter.split(&built.program)?), Some(read(&built.profile)?)))
}

fn artifacts(
    root: &Path,
    release: &Release,
    binaries: &Binaries,
    profile: Option<Vec<u8>>,
) -> Result<Vec<Artifact>, Failure> {
    let mut artifacts = vec![
        archive::archive(root, release, binaries)?,
        debian::package(root, release, binaries)?,
        chart::chart(root, release)?,
    ];
    artifacts.extend(image::archives(release, binaries)?);
    if binaries.has_test_tool() {
        artifacts.extend([wheel::wheel(root, release, binaries)?, npm::package(root, release, binaries)?]);
    } else {
        println!("jepsen-like is not among the programs, so there is no wheel and no npm package");
    }
    if binaries.symbols().next().is_some() {
        artifacts.extend([archive::symbols(release, binaries)?, debian::symbols(root, release, binaries)?]);
    }
    let name = format!("detcd-v{}-{}.profdata", release.version, release.arch);
    artifacts.extend(profile.map(|bytes| Artifact { name, bytes }));
    let sums: String =
        artifacts.iter().map(|file| format!("{}  {}\n", sha256(&file.bytes), file.name)).collect();
    artifacts.push(Artifact { name: "SHA256SUMS".to_owned(), bytes: sums.into_bytes() });
    Ok(artifacts)
}

/// The digest in hexadecimal.
fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|error| Failure::new(format!("{}: {error}", path.display())))
}
