//! Options, and failures that need no build.

use clap::Parser;

use super::workload::SEEDS;
use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    options: Options,
}

fn folder(name: &str) -> Folder {
    Folder::create(std::env::temp_dir().join(format!("xtask-pgo-{name}-{}", std::process::id()))).unwrap()
}

#[test]
fn the_program_is_required() {
    let parse = |args: &[&str]| Line::try_parse_from([&["pgo"][..], args].concat()).map(|line| line.options);
    let options = parse(&["etcdsim", "--features", "seeded-bugs"]).ok().unwrap();
    assert_eq!((options.program, options.features.as_deref()), (Program::Etcdsim, Some("seeded-bugs")));
    assert!(parse(&["etcd"]).is_ok());
    assert!(parse(&[]).is_err() && parse(&["etcdctl"]).is_err());
}

#[test]
fn missing_components_are_named() {
    let folder = folder("components");
    let library = |triple: &str| folder.0.join(triple).join("lib");
    let (host, musl) = (library("x86_64-unknown-linux-gnu"), library("x86_64-unknown-linux-musl"));
    let error = merger_of(&host, &musl).unwrap_err();
    assert!(error.contains("rustup component add llvm-tools"), "{error}");

    let merger = host.with_file_name("bin").join("llvm-profdata");
    std::fs::create_dir_all(merger.parent().unwrap()).unwrap();
    std::fs::write(&merger, "").unwrap();
    let error = merger_of(&host, &musl).unwrap_err();
    assert_eq!(error, "Rust's standard library for x86_64-unknown-linux-musl has no profiler");
    let error = merger_of(&host, &library("aarch64-unknown-linux-gnu")).unwrap_err();
    assert_eq!(error, "this machine cannot run programs for aarch64-unknown-linux-gnu");

    std::fs::create_dir_all(&musl).unwrap();
    std::fs::write(musl.join("libprofiler_builtins-1.rlib"), "").unwrap();
    assert_eq!(merger_of(&host, &musl), Ok(merger));
}

/// Builds with this profile and a cargo that fails.
fn failure(folder: &Folder, profile: &Path) -> String {
    let build = Build {
        root: Path::new("."),
        program: Program::Etcd,
        target: "x86_64-unknown-linux-gnu",
        folder: &folder.0,
        profile: Some(profile),
        cargo: &|_| Command::new("false"),
    };
    let error = build.build(&Stop::default()).err().unwrap();
    assert!(!folder.0.join("etcd.build").exists());
    error
}

#[test]
fn a_failed_build_names_its_cause_and_leaves_nothing() {
    let folder = folder("build");
    let error = failure(&folder, Path::new("does/not/exist"));
    assert!(error.starts_with("cannot copy does/not/exist: "), "{error}");
    let profile = folder.0.join("given");
    std::fs::write(&profile, "").unwrap();
    let error = failure(&folder, &profile);
    assert!(error.starts_with("etcd does not build"), "{error}");
}

#[test]
fn a_simulator_without_a_summary_has_failed() {
    let folder = folder("seeds");
    let error = workload::etcdsim(Path::new("false"), &folder.0, &Stop::default(), SEEDS[0]).unwrap_err();
    assert!(error.starts_with("`etcdsim run --sim member --profile all "), "{error}");
}

#[test]
fn the_profile_has_seeds_of_each_kind() {
    let source = crate::workspace_root().join("simtests/src/plan/profile.rs");
    let source = std::fs::read_to_string(source).unwrap();
    let names = source.split_once("fn name(").unwrap().1.split_once("fn about(").unwrap().0;
    let names: Vec<&str> = names.split('"').skip(1).step_by(2).collect();
    assert!(names.contains(&"swarm"));
    for name in names {
        assert!(SEEDS.iter().any(|(_, profile, _)| *profile == name), "no seeds of {name}");
    }
}
