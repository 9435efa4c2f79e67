//! Builds one `etcdsim` with all mutants, from a scratch copy of the workspace.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::rewrite::{self, Kind, Mutant};
use crate::cargo::{self, cargo_command, target_dir};
use crate::{Failure, shipped};

/// The mutants of each rewritten file, with their ranges.
type Sites<'a> = BTreeMap<String, Vec<(&'a Mutant, Range<usize>)>>;

/// Writes the binary to `program`, and returns the mutants that compile, sorted by name.
pub fn build(root: &Path, program: &Path) -> Result<Vec<Mutant>, Failure> {
    let scratch = target_dir(root).join("mutants-build");
    let sources = shipped::sources(root)?;
    copy_workspace(root, &scratch)?;
    let mut mutants = Vec::new();
    sources.iter().for_each(|source| rewrite::find(source, &mut mutants));
    let cargo = || {
        let mut cargo = cargo_command(&scratch);
        cargo.env("CARGO_TARGET_DIR", "target").env("RUSTFLAGS", "--cfg madsim --cap-lints allow");
        cargo
    };
    // The compiler decides which mutants are valid: a deleted `return` can break types, and a constant has no switch.
    loop {
        println!("type-checking {} mutants", mutants.len());
        let mut sites = Sites::new();
        for source in &sources {
            let of_file = Vec::from_iter(mutants.iter().filter(|mutant| mutant.path == source.path));
            let (text, ranges) = rewrite::rewrite(source, &of_file);
            write_if_changed(&scratch.join(&source.path), text.as_bytes())?;
            sites.insert(source.path.clone(), of_file.into_iter().zip(ranges).collect());
        }
        let mut check = cargo();
        check.args(["check", "--quiet", "--package=detcd-driver", "--features=detcd-core/meter"]);
        let output = check.arg("--message-format=json").stderr(Stdio::piped()).output()?;
        if output.status.success() {
            break;
        }
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten();
        let errors =
            Vec::from_iter(lines.map(|line| line["message"].clone()).filter(|it| it["level"] == "error"));
        let invalid = BTreeSet::from_iter(errors.iter().filter_map(|error| blame(error, &sites)));
        if invalid.is_empty() {
            let errors = String::from_iter(errors.iter().filter_map(|error| error["rendered"].as_str()));
            return Err(Failure::new(errors + &String::from_utf8_lossy(&output.stderr)));
        }
        mutants.retain(|mutant| !invalid.contains(&mutant.switch));
    }
    cargo::run(cargo(), &["build", "--locked", "--release", "--package=detcd-simtests", "--bin=etcdsim"])?;
    fs::copy(scratch.join("target/release/etcdsim"), program)?;
    mutants.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(mutants)
}

/// The mutant that most likely causes a compile error. A wrong guess costs a valid mutant and another round.
fn blame(error: &Value, sites: &Sites) -> Option<u16> {
    let spans = error["spans"].as_array()?;
    let primary = spans.iter().find(|span| span["is_primary"] == true)?;
    let range =
        |span: &Value| Some(span["byte_start"].as_u64()? as usize..span["byte_end"].as_u64()? as usize);
    let (start, sites) = (range(primary)?.start, sites.get(primary["file_name"].as_str()?)?.iter());
    let spans =
        Vec::from_iter(spans.iter().filter(|it| it["file_name"] == primary["file_name"]).filter_map(range));
    let hull = spans.iter().map(|span| span.start).min()?..spans.iter().map(|span| span.end).max()?;
    let within = sites.clone().filter(|(_, it)| it.end > hull.start && it.start < hull.end);
    let around = within.clone().filter(|(_, it)| it.contains(&start)).min_by_key(|(_, it)| it.len());
    // The compiler points at a deleted jump, or shortly before it.
    let gap = |site: &&(&Mutant, Range<usize>)| spans.iter().map(|span| span.end.abs_diff(site.1.end)).min();
    let nearest = sites.clone().min_by_key(gap)?;
    let flow = sites.filter(|(it, _)| it.changes_flow() && it.function == nearest.0.function).min_by_key(gap);
    let is_call_in_constant = error["code"]["code"] == "E0015";
    let direct = around
        .filter(|(it, _)| is_call_in_constant || matches!(it.kind, Kind::MoveBound | Kind::IgnoreError));
    Some(direct.or(flow).or(within.min_by_key(gap)).unwrap_or(nearest).0.switch)
}

pub fn copy_workspace(root: &Path, scratch: &Path) -> Result<(), Failure> {
    let mut git = Command::new("git");
    let files = git
        .current_dir(root)
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .output()?;
    if !files.status.success() {
        return Err(Failure::new("a scratch copy needs a git checkout"));
    }
    // A stale `name.rs` beside a new `name/mod.rs` would not compile.
    for entry in fs::read_dir(scratch).into_iter().flatten().flatten() {
        if entry.file_type()?.is_dir() && entry.file_name() != "target" {
            fs::remove_dir_all(entry.path())?;
        }
    }
    for file in String::from_utf8_lossy(&files.stdout).split('\0').filter(|file| root.join(file).is_file()) {
        write_if_changed(&scratch.join(file), &fs::read(root.join(file))?)?;
    }
    Ok(())
}

/// Keeps the modification time of an unchanged file, which spares cargo its crate.
fn write_if_changed(path: &Path, content: &[u8]) -> std::io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, content)
}
