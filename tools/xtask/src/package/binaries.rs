//! Builds the programs of a release, linked statically and without paths of this machine.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::symbols::{Program, Splitter, Symbols};
use super::tree::Tree;
use crate::cargo::{cargo_command, target_dir};
use crate::{Failure, pgo};

const NAMES: [&str; 4] = ["etcd", "etcdctl", "etcdutl", "jepsen-like"];

/// The programs, by [`NAMES`]. The last may be missing.
pub struct Binaries(Vec<Program>);

impl Binaries {
    #[cfg(test)]
    pub fn of(programs: impl Into<Vec<Program>>) -> Binaries {
        Binaries(programs.into())
    }

    pub fn read(folder: &Path, splitter: &Splitter) -> Result<Binaries, Failure> {
        let names = if folder.join(NAMES[3]).exists() { &NAMES[..] } else { &NAMES[..3] };
        names.iter().map(|name| splitter.split(&folder.join(name))).collect::<Result<_, _>>().map(Binaries)
    }

    pub fn with_server(mut self, etcd: Program) -> Binaries {
        self.0[0] = etcd;
        self
    }

    pub fn has_test_tool(&self) -> bool {
        self.0.len() == NAMES.len()
    }

    /// The code of each program, by its name.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &[u8])> {
        NAMES.into_iter().zip(&self.0).map(|(name, program)| (name, &program.code[..]))
    }

    pub fn put(&self, tree: &mut Tree, folder: &str) {
        for (name, code) in self.all() {
            tree.file(&format!("{folder}/{name}"), 0o755, code);
        }
    }

    /// Puts the symbols beside the programs, where debuggers look for them by name.
    pub fn put_symbols(&self, tree: &mut Tree, folder: &str) {
        for (name, symbols) in self.symbols() {
            tree.file(&format!("{folder}/{name}.debug"), 0o644, symbols.file.clone());
        }
    }

    /// The files of symbols, by the name of their program.
    pub fn symbols(&self) -> impl Iterator<Item = (&'static str, &Symbols)> {
        NAMES.into_iter().zip(&self.0).filter_map(|(name, program)| Some((name, program.symbols.as_ref()?)))
    }
}

/// Returns the folder of the programs.
pub fn build(root: &Path, target: &str) -> Result<PathBuf, Failure> {
    check_tools(target)?;
    // One build for both would give the server the features of the tool's libraries.
    for package in [&["--package", "detcd"][..], &["--package", "detcd-jepsen-like", "--features", "cli"]] {
        if !cargo_build(root, target, &[])
            .args(package)
            .args(["--bins", "--target", target])
            .status()?
            .success()
        {
            return Err(Failure::new(format!("the programs do not build for {target}")));
        }
    }
    // Scripts take the programs from `release`.
    let [dist, release] = ["dist", "release"].map(|profile| target_dir(root).join(target).join(profile));
    std::fs::create_dir_all(&release)?;
    for name in NAMES {
        // A missing file is fine, and any other error repeats below.
        std::fs::remove_file(release.join(name)).ok();
        std::fs::copy(dist.join(name), release.join(name))?;
    }
    Ok(dist)
}

/// Builds the server with this profile, or with one that is recorded.
pub fn build_server(root: &Path, target: &str, profile: Option<&Path>) -> Result<pgo::Built, Failure> {
    let build = pgo::Build {
        root,
        program: pgo::Program::Etcd,
        target,
        folder: &target_dir(root).join(target).join("pgo"),
        profile,
        cargo: &|flags| cargo_build(root, target, flags),
    };
    build.run()
}

/// Returns `cargo build` without a package, and with more flags for the compiler.
fn cargo_build(root: &Path, target: &str, more_flags: &[String]) -> Command {
    let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo_home = cargo_home.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let moved: Vec<String> = [(Some(root.to_owned()), "/detcd"), (cargo_home, "/cargo")]
        .into_iter()
        .filter_map(|(from, to)| Some(format!("{}={to}", from?.display())))
        .collect();
    // The ID leads debuggers from a program to the file of its symbols.
    let mut flags =
        ["-Ctarget-feature=+crt-static", "-Clink-arg=-Wl,--build-id=sha1"].map(str::to_owned).to_vec();
    flags.extend(moved.iter().map(|moved| format!("--remap-path-prefix={moved}")));
    flags.extend_from_slice(more_flags);
    let c_flags: Vec<String> = moved.iter().map(|moved| format!("-ffile-prefix-map={moved}")).collect();
    let mut cargo = cargo_command(root);
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    cargo.env(format!("CFLAGS_{}", target.replace('-', "_")), c_flags.join(" "));
    cargo.args(["build", "--locked", "--profile=dist"]);
    cargo
}

/// musl for this processor, or glibc where its tools are missing.
pub fn default_target() -> String {
    let [musl, gnu] =
        ["musl", "gnu"].map(|library| format!("{}-unknown-linux-{library}", std::env::consts::ARCH));
    if check_tools(&musl).is_ok() {
        return musl;
    }
    println!("the tools for {musl} are missing; the target is {gnu}");
    gnu
}

/// Fails early, and names the missing package.
fn check_tools(target: &str) -> Result<(), Failure> {
    if !crate::portability::has_target(target) {
        return Err(Failure::new(format!(
            "Rust's standard library for {target} is not installed:\n  rustup target add {target}\n\
             Without it, `--target x86_64-unknown-linux-gnu` links this machine's glibc statically."
        )));
    }
    let has_compiler = std::env::var_os(format!("CC_{}", target.replace('-', "_"))).is_some()
        || Command::new("musl-gcc")
            .arg("--version")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok();
    if target.ends_with("-musl") && !has_compiler {
        return Err(Failure::new(format!(
            "mimalloc and aws-lc need a C compiler for {target}:\n  apt-get install musl-tools\n\
             or name one in CC_{}.",
            target.replace('-', "_")
        )));
    }
    Ok(())
}
