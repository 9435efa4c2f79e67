//! The rows of `cargo xtask purity` about cargo's features.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::{Failure, purity::output};

/// Each program, with the dependencies that it builds with other features than the server. The simulator's tokio has no
/// network, prost-reflect would bring an error reporter into the server, and the others compile in a moment.
const PROGRAMS: [(&[&str], &str); 2] = [
    (
        &["--package=detcd-simtests", "--features=seeded-bugs"],
        "bcrypt block-buffer cipher crypto-common digest hybrid-array log ppv-lite86 sha1 sha2 smallvec tokio \
         tracing-subscriber",
    ),
    (&["--package=detcd-jepsen-like", "--features=cli"], "prost-reflect"),
];

const SERVER: &[&str] = &["--package=detcd"];

/// The lists of features of each dependency, by name and version. Macros and programs can need different builds.
fn builds(root: &Path, program: &[&str]) -> Result<BTreeMap<String, BTreeSet<String>>, Failure> {
    let tree = ["tree", "--locked", "--edges=normal,build", "--prefix=none", "--format={p}|{f}"];
    let mut builds = BTreeMap::<_, BTreeSet<_>>::new();
    for (package, features) in
        output(root, &[&tree, program].concat())?.lines().filter_map(|line| line.rsplit_once('|'))
    {
        builds.entry(package.to_owned()).or_default().insert(features.trim_end_matches(" (*)").to_owned());
    }
    Ok(builds)
}

/// The dependencies that a program would compile again after the server.
pub fn unshared(root: &Path) -> Result<Vec<String>, Failure> {
    let (server, mut faults) = (builds(root, SERVER)?, Vec::new());
    for (program, exceptions) in PROGRAMS {
        for (package, features) in builds(root, program)? {
            let name = package.split(' ').next().unwrap_or_default();
            let is_excepted = name.starts_with("detcd-") || exceptions.split(' ').any(|it| it == name);
            if let Some(usual) =
                server.get(&package).filter(|usual| !is_excepted && features.is_disjoint(usual))
            {
                faults
                    .push(format!("{name} has {features:?} and {usual:?}: add the union to crates/features"));
            }
        }
    }
    Ok(faults)
}

/// Seeded bugs and other instruments in a default build of the server.
pub fn for_tests(root: &Path) -> Result<Vec<String>, Failure> {
    let mut faults = Vec::new();
    for (selection, banned) in
        [(SERVER, &["seeded-bugs", "meter", "conformance"][..]), (&["--workspace"], &["seeded-bugs"])]
    {
        for (package, lists) in builds(root, selection)? {
            let found =
                lists.iter().flat_map(|list| list.split(',')).filter(|feature| banned.contains(feature));
            faults.extend(found.map(|feature| format!("{} gives {package} {feature}", selection[0])));
        }
    }
    Ok(faults)
}
