//! Properties for the steps before a member runs, and for the offline tools that share their code.
mod errors;
mod etcd;
mod host;
mod join;
mod member;
mod mistakes;
mod procedure;
mod server;
mod syntax;
mod trial;

use detcd_testkit::property::{Context, Property};

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "start-up",
        rule: "after a failure at any step of a start, the next start serves the same data",
        share: 12,
        expected: errors::EXPECTED,
        play: trial::play,
    },
    Property {
        name: "resumed-import",
        rule: "an import reports each failed step, and never builds on a change that a killed process has not fsynced",
        share: 400,
        expected: &[],
        play: trial::sweep,
    },
    Property {
        name: "join",
        rule: "a member without a WAL is admitted if and only if its flags fit the cluster and it has never run",
        share: 2,
        expected: join::EXPECTED,
        play: join::play,
    },
    Property {
        name: "mistakes",
        rule: "a start with wrong files or flags is refused and changes no data, and the error's advice works",
        share: 14,
        expected: &["mistakes: advice followed", "mistakes: harmless", "mistakes: refused"],
        play: mistakes::play,
    },
    Property {
        name: "import",
        rule: "an import keeps the state, the membership and the log of an etcd member, or is refused",
        share: 4,
        expected: &["import: accepted", "import: forced cluster", "import: refused"],
        play: etcd::import::play,
    },
    Property {
        name: "backend-file",
        rule: "a bbolt file is read and hashed as it was written, and an invalid file is rejected",
        share: 5,
        expected: &["backend-file: over the memory limit", "backend-file: within the memory limit"],
        play: etcd::backend::play,
    },
    Property {
        name: "large-backend",
        rule: "a bbolt file loads with bounded reads and the predicted memory, and is rewritten as a searchable tree",
        share: 10,
        expected: &["large-backend: one chunk", "large-backend: several chunks"],
        play: etcd::large::play,
    },
    Property {
        name: "syntax",
        rule: "JSON, members and URLs are read and written as in etcd",
        share: 4,
        expected: &["syntax: invalid JSON", "syntax: valid JSON"],
        play: syntax::play,
    },
];

/// Requires an error that contains `refusal`, or success if there is none.
fn refused_if<T>(result: Result<T, String>, refusal: Option<&str>) -> Result<Option<T>, String> {
    match (result, refusal) {
        (result, None) => result.map(Some),
        (Err(why), Some(refusal)) if why.contains(refusal) => Ok(None),
        (Err(why), Some(refusal)) => Err(format!("the error lacks {refusal:?}: {why}")),
        (Ok(_), Some(refusal)) => Err(format!("success instead of the error {refusal:?}")),
    }
}
