//! `cargo xtask coverage`: the regions of core, driver and archive that the simulator's default command runs.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use serde::Deserialize;

use crate::cargo::{self, cargo_command, target_dir};
use crate::shipped::{self, CRATES, Source};
use crate::{Failure, pgo};

pub const HELP: &str = "\
Writes a browsable report and the list of regions that never ran to target/coverage. Needs llvm-cov and llvm-profdata
of rustc's LLVM version: `rustup component add llvm-tools`, or conda-forge's llvm-tools on the PATH.";

/// Begins a comment that says why regions of the function around it do not run.
const REASON: &str = "// Not simulated: ";

#[derive(Args)]
pub struct Options {
    /// The seeds, as for `etcdsim run`
    #[arg(long, value_name = "N|A..B", default_value = "1000")]
    pub seeds: String,
    /// Fail if a region never runs, and its function has no comment `// Not simulated: WHY`
    #[arg(long)]
    pub check: bool,
}

/// The parts of `llvm-cov export` that are needed.
#[derive(Deserialize)]
struct Export {
    data: [Binary; 1],
}

#[derive(Deserialize)]
struct Binary {
    functions: Vec<Function>,
}

#[derive(Deserialize)]
struct Function {
    filenames: Vec<PathBuf>,
    /// First line and column, last line and column, count, file, expanded file, kind.
    regions: Vec<[usize; 8]>,
}

/// Whether each region of a file ran, by its first and last line and column.
type Regions = BTreeMap<[usize; 4], bool>;

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let (mut merge, out) = (llvm_tool(root, "llvm-profdata")?, target_dir(root).join("coverage"));
    let sources = shipped::sources(root)?;
    let mut build = cargo_command(root);
    build
        .env("CARGO_TARGET_DIR", &out)
        .env("RUSTC_WORKSPACE_WRAPPER", root.join("tools/xtask/rustc-with-coverage.sh"));
    let settings = ["opt-level=1", "lto='off'", "incremental=true", "codegen-units=256"];
    build.args(settings.map(|setting| format!("--config=profile.release.{setting}")));
    // Functions that nothing calls have their regions in one object file of the crate, which the linker must not drop.
    let packages = ["detcd-core", "detcd-driver", "detcd-archive"];
    build.args(packages.map(|package| format!("--config=profile.release.package.{package}.codegen-units=1")));
    cargo::run(build, &["build", "--locked", "--release", "--package=detcd-simtests", "--bin=etcdsim"])?;
    let (program, profile) = (out.join("release/etcdsim"), out.join("seeds.profdata"));
    let (counters, is_clean) = run_seeds(&program, &options.seeds, &out)?;
    output(merge.args(["merge", "-sparse", "-o"]).arg(&profile).args(counters))?;
    let llvm_cov = |args: &[&str]| {
        let mut command = llvm_tool(root, "llvm-cov")?;
        command.current_dir(&out).args(args).arg("-instr-profile").arg(&profile).arg(&program);
        output(command.args(sources.iter().map(|source| root.join(&source.path))))
    };
    llvm_cov(&["show", "-format=html", "-output-dir=html", "-show-instantiations=false"])?;
    let regions = by_file(serde_json::from_slice(&llvm_cov(&["export", "-skip-expansions"])?)?);

    let (mut list, mut all_unlisted) = (fs::File::create(out.join("uncovered.txt"))?, 0);
    println!("{:<16} {:>8} {:>8} {:>8} {:>9}", "crate", "regions", "run", "listed", "unlisted");
    for name in CRATES {
        let mut tally = Tally::default();
        for source in sources.iter().filter(|source| source.path.starts_with(name)) {
            if let Some(regions) = regions.get(&root.join(&source.path)) {
                tally.add(source, regions, &mut list)?;
            }
        }
        let Tally { run, listed, unlisted } = tally;
        let total = run + listed + unlisted;
        if run == 0 {
            return Err(Failure::new(format!("the profile has no counts for {name}")));
        }
        println!(
            "{name:<16} {total:>8} {:>6.1} % {listed:>8} {unlisted:>9}",
            100.0 * run as f64 / total as f64
        );
        all_unlisted += unlisted;
    }
    println!("report: {0}/html/index.html\nregions that never ran: {0}/uncovered.txt", out.display());
    match all_unlisted {
        _ if !is_clean => Err(Failure::new(format!(
            "seeds failed or are undecided: cargo etcdsim run --seeds {}",
            options.seeds
        ))),
        1.. if options.check => {
            Err(Failure::new(format!("{all_unlisted} regions need a comment in their function: {REASON}why")))
        }
        _ => Ok(()),
    }
}

/// Returns the files of counters, and whether no seed failed. Each core gets a process: threads would contend for the
/// counters.
fn run_seeds(program: &Path, seeds: &str, out: &Path) -> Result<(Vec<PathBuf>, bool), Failure> {
    let counters = Vec::from_iter((1..=crate::cores()).map(|shard| out.join(format!("{shard}.profraw"))));
    let start = |(file, shard): (&PathBuf, usize)| {
        let mut run = Command::new(program);
        run.args(["run", "--progress=none", "--keep-going", "--jobs=1", "--summary=json", "--seeds", seeds]);
        run.arg(format!("--shard={shard}/{}", counters.len()));
        run.env("LLVM_PROFILE_FILE", file).stdout(Stdio::null()).spawn()
    };
    let mut is_clean = true;
    for mut child in counters.iter().zip(1..).map(start).collect::<Result<Vec<_>, _>>()? {
        is_clean &= child.wait()?.success();
    }
    Ok((counters, is_clean))
}

/// A region of generic code has run if it has in any instantiation.
fn by_file(export: Export) -> BTreeMap<PathBuf, Regions> {
    let mut files = BTreeMap::<PathBuf, Regions>::new();
    for function in &export.data[0].functions {
        for &[line, column, last_line, last_column, count, file, ..] in &function.regions {
            let regions = files.entry(function.filenames[file].clone()).or_default();
            *regions.entry([line, column, last_line, last_column]).or_default() |= count > 0;
        }
    }
    files
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    run: usize,
    listed: usize,
    unlisted: usize,
}

impl Tally {
    /// Counts the shipped regions of a file, and writes a line for each region that never ran, and for each reason
    /// that these seeds did not need.
    fn add(&mut self, source: &Source, regions: &Regions, list: &mut impl Write) -> Result<(), Failure> {
        let Source { path, text, .. } = source;
        let line_starts =
            Vec::from_iter([0].into_iter().chain(text.match_indices('\n').map(|(at, _)| at + 1)));
        let reason_at = |at: usize| text[at + REASON.len()..].lines().next().unwrap_or_default();
        let reasons = BTreeMap::from_iter(
            text.match_indices(REASON).map(|(at, _)| (source.function(at), reason_at(at))),
        );
        let mut needless = reasons.clone();
        for (&[line, column, ..], &has_run) in regions {
            let offset = line_starts[line - 1] + column - 1;
            if !source.is_shipped(offset) {
                continue;
            }
            if has_run {
                self.run += 1;
                continue;
            }
            let function = source.function(offset);
            let reason = reasons.get(function).copied();
            needless.remove(function);
            *if reason.is_some() { &mut self.listed } else { &mut self.unlisted } += 1;
            writeln!(list, "{path}:{line}:{column} {function}: {}", reason.unwrap_or("UNLISTED"))?;
        }
        for function in needless.keys() {
            writeln!(list, "{path} {function}: NEEDLESS REASON")?;
        }
        Ok(())
    }
}

fn llvm_tool(root: &Path, name: &str) -> Result<Command, Failure> {
    let of_rustup = pgo::library(root, None)?.with_file_name("bin").join(name);
    match of_rustup.is_file() {
        true => Ok(Command::new(of_rustup)),
        false if crate::soak::is_installed(name, "--version") => Ok(Command::new(name)),
        false => Err(Failure::new(format!("{name} is not installed: rustup component add llvm-tools"))),
    }
}

fn output(command: &mut Command) -> Result<Vec<u8>, Failure> {
    let output = command.stderr(Stdio::inherit()).output()?;
    let failure = || Failure::new(format!("{} failed", command.get_program().display()));
    output.status.success().then_some(output.stdout).ok_or_else(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_runs_or_is_listed_or_is_reported() {
        let text = "fn a() { // Not simulated: old.\n}\nfn b() { // Not simulated: rare.\n}\nfn c() {}\n#[cfg(test)] fn d() {}";
        let source = Source::parse("x.rs".into(), text.into()).unwrap();
        let regions = Regions::from_iter([1, 3, 5, 6].map(|line| ([line, 1, line, 9], line == 1)));
        let (mut tally, mut list) = (Tally::default(), Vec::new());
        tally.add(&source, &regions, &mut list).unwrap();
        assert_eq!(tally, Tally { run: 1, listed: 1, unlisted: 1 });
        assert_eq!(
            String::from_utf8(list).unwrap(),
            "x.rs:3:1 b: rare.\nx.rs:5:1 c: UNLISTED\nx.rs a: NEEDLESS REASON\n"
        );
    }
}
