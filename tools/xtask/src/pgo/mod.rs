//! `cargo xtask pgo`: profile-guided optimization. A program is built with counters, does typical work, and is built again
//! with the profile of that work.

#[cfg(test)]
mod tests;
mod workload;

use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::Failure;
use crate::bench::{Folder, Stop, free_disk};
use crate::cargo::{cargo_command, target_dir};
use detcd_test_cluster::Process;

pub const HELP: &str = "\
Builds an instrumented binary, profiles a typical workload, and rebuilds the binary with that profile. That takes two \
builds and a few minutes. The behaviour stays the same.

Workloads:
  etcd      the requests of `cargo xtask bench` on free loopback ports, a compaction, a start with data, three members
  etcdsim   a few hundred seeds of all profiles

Written to target/pgo:
  etcd, etcdsim   the binaries
  *.profdata      their profiles, for --profile

Examples:
  cargo xtask pgo etcdsim && target/pgo/etcdsim run --time 8h --out found
  cargo xtask pgo etcdsim --features seeded-bugs
  cargo xtask pgo etcd --profile target/pgo/etcd.profdata     after a small change: one build, nothing is recorded

Needs llvm-tools (`rustup component add llvm-tools`).";

/// The compiler need not name the functions that have changed since the profile was recorded.
const NO_MISMATCH_WARNINGS: &str = "-Cllvm-args=-no-pgo-warn-mismatch";

/// Free space for a build with counters, its data and profiles.
const DISK_GIB: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Program {
    Etcd,
    Etcdsim,
}

impl Program {
    fn name(self) -> &'static str {
        match self {
            Program::Etcd => "etcd",
            Program::Etcdsim => "etcdsim",
        }
    }

    fn package(self) -> &'static str {
        match self {
            Program::Etcd => "detcd",
            Program::Etcdsim => "detcd-simtests",
        }
    }
}

#[derive(Args)]
pub struct Options {
    /// The program to build
    program: Program,
    /// Features of its package, as for `cargo build`
    #[arg(long, value_name = "FEATURES")]
    features: Option<String>,
    /// Use this profile instead of recording one
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let library = library(root, None).map_err(Failure::new)?;
    let cargo = |flags: &[String]| {
        // These replace the flags of `.cargo/config.toml`. Without this one, seeds are other runs.
        let flags = [&["--cfg=madsim".to_owned()][..], flags].concat();
        let mut cargo = cargo_command(root);
        cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")).args([
            "build",
            "--locked",
            "--profile=dist",
        ]);
        cargo.arg("--config=profile.dist.debug=false");
        if let Some(features) = &options.features {
            cargo.args(["--features", features]);
        }
        cargo
    };
    let build = Build {
        root,
        program: options.program,
        target: triple(&library),
        folder: &target_dir(root).join("pgo"),
        profile: options.profile.as_deref(),
        cargo: &cargo,
    };
    let Built { program, profile } = build.run()?;
    let (program, profile) = (program.display(), profile.display());
    match options.program {
        Program::Etcd => println!("\n{program}\n  a server like target/release/etcd, for this machine"),
        Program::Etcdsim => println!("\n{program}\n  in place of `cargo etcdsim`: {program} run --time 8h"),
    }
    println!("{profile}\n  its profile, for --profile");
    Ok(())
}

/// A build with a profile.
pub struct Build<'a> {
    pub root: &'a Path,
    pub program: Program,
    pub target: &'a str,
    /// Where the program and its profile go.
    pub folder: &'a Path,
    /// An earlier profile. Without it, one is recorded.
    pub profile: Option<&'a Path>,
    /// Returns `cargo build` with more flags for the compiler.
    pub cargo: &'a dyn Fn(&[String]) -> Command,
}

pub struct Built {
    pub program: PathBuf,
    pub profile: PathBuf,
}

impl Build<'_> {
    /// Ctrl-C ends the build and all that it started.
    pub fn run(&self) -> Result<Built, Failure> {
        let stop = Stop::by_signal()?;
        let built = self.build(&stop);
        // Ctrl-C ends cargo and the servers too. Their errors do not name the cause.
        stop.check().map_err(Failure::new)?;
        built.map_err(Failure::new)
    }

    fn build(&self, stop: &Stop) -> Result<Built, String> {
        // Cargo does not notice a new profile at the same path, so that each build needs an empty folder.
        let scratch = Folder::create(self.folder.join(format!("{}.build", self.program.name())))?;
        self.build_in(&scratch.0, stop).map_err(|error| match free_disk(&scratch.0) {
            Some(0) => format!("{error}\nthe disk is full: {} has less than 1 GiB", self.folder.display()),
            _ => error,
        })
    }

    fn build_in(&self, scratch: &Path, stop: &Stop) -> Result<Built, String> {
        let name = self.program.name();
        // The compiler's flags contain this path, so it is the same for all profiles.
        let used = scratch.join("profdata");
        let profile = match self.profile {
            Some(given) => given.to_owned(),
            None => {
                self.record(&scratch.join("recording"), &used, stop)?;
                self.folder.join(format!("{name}.profdata"))
            }
        };
        let (from, to) = if self.profile.is_some() { (&profile, &used) } else { (&used, &profile) };
        std::fs::copy(from, to).map_err(|error| format!("cannot copy {}: {error}", from.display()))?;

        println!("== build {name} with the profile");
        let flags = [format!("-Cprofile-use={}", used.display()), NO_MISMATCH_WARNINGS.to_owned()];
        let built = self.compile(&scratch.join("target"), &flags, stop)?;
        // Unlike a copy, this is possible while the previous program runs.
        let program = self.folder.join(name);
        std::fs::rename(&built, &program).map_err(|error| format!("{}: {error}", program.display()))?;
        Ok(Built { program, profile })
    }

    /// Writes the profile of a program that is built for this purpose.
    fn record(&self, folder: &Path, profile: &Path, stop: &Stop) -> Result<(), String> {
        let name = self.program.name();
        let merger = merger(self.root, self.target)?;
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
            return Err("LLVM_PROFILE_FILE is set, and would send the profile elsewhere: unset it".to_owned());
        }
        if let Some(free) = free_disk(self.folder).filter(|free| *free < DISK_GIB) {
            return Err(format!("needs {DISK_GIB} GiB of disk; {} has {free}", self.folder.display()));
        }
        println!("== build {name} with counters");
        let counts = folder.join("counts");
        // The server ends by an exit with this cfg: src/process/signals.rs.
        let flags = [format!("-Cprofile-generate={}", counts.display()), "--cfg=profile_generate".to_owned()];
        let program = self.compile(&folder.join("target"), &flags, stop)?;

        println!("== record a profile of {name}");
        workload::run(self.root, self.program, &program, &folder.join("work"), stop)
            .map_err(|error| format!("{name} did not do the work of the profile: {error}"))?;
        if !std::fs::read_dir(&counts).is_ok_and(|mut files| files.next().is_some()) {
            return Err(format!("{name} wrote no profile when it ended"));
        }
        let merged = Command::new(&merger).args(["merge", "-o"]).args([profile, &counts]).output();
        let merged = merged.map_err(|error| format!("{}: {error}", merger.display()))?;
        if !merged.status.success() {
            return Err(format!("llvm-profdata: {}", String::from_utf8_lossy(&merged.stderr).trim()));
        }
        // The next build needs the space.
        std::fs::remove_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))
    }

    fn compile(&self, target_dir: &Path, flags: &[String], stop: &Stop) -> Result<PathBuf, String> {
        let name = self.program.name();
        let mut cargo = (self.cargo)(flags);
        cargo.args(["--package", self.program.package(), "--bin", name]);
        // With an explicit target, the flags do not apply to build scripts and macros.
        cargo.args(["--target", self.target, "--target-dir"]).arg(target_dir);
        if !stop.wait_for(&mut Process::start(&mut cargo)?)?.success() {
            return Err(format!("{name} does not build, see above"));
        }
        Ok(target_dir.join(self.target).join("dist").join(name))
    }
}

/// Returns the program that merges profiles, or the reason why none can be recorded for `target`.
pub fn merger(root: &Path, target: &str) -> Result<PathBuf, String> {
    merger_of(&library(root, None)?, &library(root, Some(target))?)
}

/// `host` and `target` are the folders of their standard libraries.
fn merger_of(host: &Path, target: &Path) -> Result<PathBuf, String> {
    let merger = host.with_file_name("bin").join("llvm-profdata");
    if !merger.is_file() {
        return Err("llvm-profdata is not installed: rustup component add llvm-tools".to_owned());
    }
    if !runs(triple(host), triple(target)) {
        return Err(format!("this machine cannot run programs for {}", triple(target)));
    }
    let has_counters = std::fs::read_dir(target).is_ok_and(|files| {
        files.flatten().any(|it| it.file_name().as_encoded_bytes().starts_with(b"libprofiler_builtins"))
    });
    if !has_counters {
        return Err(format!("Rust's standard library for {} has no profiler", triple(target)));
    }
    Ok(merger)
}

/// The folder of the standard library for `target`, or for this machine: `rustlib/TRIPLE/lib`.
pub fn library(root: &Path, target: Option<&str>) -> Result<PathBuf, String> {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(root).args(["--print", "target-libdir"]);
    if let Some(target) = target {
        rustc.args(["--target", target]);
    }
    let output = rustc.output().map_err(|error| format!("rustc: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    Ok(PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()))
}

fn triple(library: &Path) -> &str {
    library.parent().and_then(|folder| folder.file_name()?.to_str()).unwrap_or_default()
}

/// Linux runs programs for any C library, if they are linked statically.
fn runs(host: &str, target: &str) -> bool {
    let is_linux = [host, target].iter().all(|triple| triple.contains("-linux-"));
    host == target || (is_linux && host.split('-').next() == target.split('-').next())
}
