//! `cargo xtask patches`: the simulator must find each bug of `simtests/patches`. One scratch build holds them all.

use std::fs;
use std::path::Path;
use std::process::Command;

use clap::Args;

use crate::cargo::{cargo_command, target_dir};
use crate::{Failure, cargo, mutants};

pub const HELP: &str = "\
A patch is a description, followed by the output of `git diff`. In its lines, SEEDED is true only while its bug is on.
A line `Scenario: NAME` in the description aims the seeds at code that no plain cluster runs.
Afterwards, `DETCD_PATCH=NAME target/patches/target/release/etcdsim` replays, shrinks and explains a failure.";

const DIRECTORY: &str = "simtests/patches";

/// Appended to the root of the scratch copy's core.
const SWITCH: &str = r#"
extern crate self as detcd_core;
pub fn is_patched(name: &str) -> bool {
    extern crate std;
    static ON: std::sync::OnceLock<std::string::String> = std::sync::OnceLock::new();
    ON.get_or_init(|| std::env::var("DETCD_PATCH").unwrap_or_default()) == name
}
"#;

/// About 35 CPU seconds for a bug that is missed.
pub const SEEDS: u64 = 300;

#[derive(Args)]
pub struct Options {
    /// Only these patches
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub only: Vec<String>,
    /// The seeds of `etcdsim run` for each bug
    #[arg(long, value_name = "N", default_value_t = SEEDS)]
    pub seeds: u64,
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let (scratch, mut names) = (target_dir(root).join("patches"), names(root)?);
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(name)) {
        return Err(Failure::new(format!("{DIRECTORY} has no {unknown}.patch")));
    }
    build(root, &scratch, &names)?;
    names.retain(|name| options.only.is_empty() || options.only.contains(name));
    // A seed that fails anyway would count for every bug.
    if let Some(failure) = first_failure(&scratch, "", options.seeds)? {
        return Err(Failure::new(format!("without a bug: {failure}")));
    }
    let mut missed = Vec::new();
    for name in &names {
        let failure = first_failure(&scratch, name, options.seeds)?;
        println!("{name:<48} {:.160}", failure.as_deref().unwrap_or("missed"));
        missed.extend(failure.is_none().then_some(name.as_str()));
    }
    println!("found {} of {} in {} seeds each", names.len() - missed.len(), names.len(), options.seeds);
    if missed.is_empty() { Ok(()) } else { Err(Failure::new(format!("missed: {}", missed.join(", ")))) }
}

fn names(root: &Path) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for file in fs::read_dir(root.join(DIRECTORY))? {
        names.extend(file?.file_name().to_string_lossy().strip_suffix(".patch").map(str::to_owned));
    }
    names.sort();
    Ok(names)
}

fn build(root: &Path, scratch: &Path, names: &[String]) -> Result<(), Failure> {
    mutants::copy_workspace(root, scratch)?;
    for name in names {
        let patch = scratch.join(format!("{DIRECTORY}/{name}.patch"));
        fs::write(
            &patch,
            fs::read_to_string(&patch)?.replace("SEEDED", &format!("detcd_core::is_patched({name:?})")),
        )?;
        // Below a checkout, git would skip every path of the patch without a word.
        let mut git = Command::new("git");
        if !git.current_dir(scratch).env("GIT_DIR", "none").arg("apply").arg(patch).status()?.success() {
            return Err(Failure::new(format!("{DIRECTORY}/{name}.patch does not apply")));
        }
    }
    let core = scratch.join("core/src/lib.rs");
    fs::write(&core, fs::read_to_string(&core)? + SWITCH)?;
    let mut command = cargo_command(scratch);
    command.env("CARGO_TARGET_DIR", "target").env("RUSTFLAGS", "--cfg madsim");
    cargo::run(command, &["--locked", "etcdsim", "--version"])
}

fn first_failure(scratch: &Path, name: &str, seeds: u64) -> Result<Option<String>, Failure> {
    let mut etcdsim = Command::new(scratch.join("target/release/etcdsim"));
    let patch = fs::read_to_string(scratch.join(format!("{DIRECTORY}/{name}.patch"))).unwrap_or_default();
    let scenario = patch.lines().find_map(|line| line.strip_prefix("Scenario: "));
    let output = etcdsim
        .env("DETCD_PATCH", name)
        .args(["run", "--progress=none", &format!("--seeds={seeds}")])
        .args(scenario.map(|name| format!("--scenario={name}")))
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().find(|line| line.starts_with("FAIL ")) {
        None if !output.status.success() => Err(Failure::new(format!(
            "{name}: no verdict\n{text}{}",
            String::from_utf8_lossy(&output.stderr)
        ))),
        failure => Ok(failure.map(str::to_owned)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_patch_applies_and_has_a_switch() {
        let root = crate::workspace_root();
        for name in names(&root).unwrap() {
            let patch = root.join(format!("{DIRECTORY}/{name}.patch"));
            let text = fs::read_to_string(&patch).unwrap();
            assert!(text.contains("SEEDED"), "{name}");
            // Without git, which a machine with only Rust lacks.
            for file in text.split("\n--- a/").skip(1) {
                let source = fs::read_to_string(root.join(file.lines().next().unwrap())).unwrap();
                for hunk in file.split("\n@@").skip(1) {
                    let old =
                        Vec::from_iter(hunk.lines().skip(1).filter_map(|line| line.strip_prefix([' ', '-'])));
                    assert!(source.contains(&old.join("\n")), "{name} does not apply any more");
                }
            }
        }
    }
}
