//! One round: starts fresh servers and runs steps until the first unexplained mismatch.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::identity::Identity;
use super::known_differences::explain;
use super::mismatch::Outcome;
use super::normalise::Normaliser;
use super::pair::ServerPair;
use super::report::StepResult;
use super::schema::Schema;
use super::shrink::MismatchAt;
use super::step::Step;
use crate::etcd::{Release, Server, Target};
use crate::util::at_path;

pub struct Rounds {
    pub schema: Schema,
    targets: [Target; 2],
    /// The older release of the two servers.
    release: Release,
    normaliser: Normaliser,
    implemented: BTreeSet<&'static str>,
    folder: PathBuf,
    keep: bool,
    count: u64,
}

impl Rounds {
    /// Creates `folder` for the servers' data. It is removed at the end unless `keep` is set.
    pub fn new(targets: [Target; 2], release: Release, folder: PathBuf, keep: bool) -> Rounds {
        let hide_ids = targets.iter().any(|target| matches!(target, Target::Address(_)));
        let normaliser = Normaliser { hide_ids };
        let schema = Schema::new();
        Rounds { schema, targets, release, normaliser, implemented: BTreeSet::new(), folder, keep, count: 0 }
    }

    /// Whether every round starts with empty servers.
    pub fn are_repeatable(&self) -> bool {
        self.targets.iter().all(|target| matches!(target, Target::Program { .. }))
    }

    /// Runs the steps until the first unexplained mismatch, and reports each step to `on_step`.
    pub async fn run(
        &mut self,
        steps: &[Step],
        mut on_step: impl FnMut(&ServerPair<'_>, &Step, &StepResult),
    ) -> Result<Option<MismatchAt>, String> {
        let is_repeatable = self.are_repeatable();
        self.count += 1;
        let folder = self.folder.join(self.count.to_string());
        let (a, b) = (folder.join("a"), folder.join("b"));
        let (a, b) = tokio::join!(Server::open(&self.targets[0], &a), Server::open(&self.targets[1], &b));
        let servers = [a?, b?];
        let mut pair =
            ServerPair::new(&self.schema, &self.normaliser, servers, self.release, &mut self.implemented);
        if !is_repeatable {
            for side in &mut pair.sides {
                side.identity = Identity::ask(&side.server).await?;
            }
        } else if matches!(self.targets[0], Target::Program { tls: true, .. }) {
            pair.sides.iter_mut().for_each(|side| side.identity = Identity::with_tls());
        }
        let mut found = None;
        let mut may_diverge = false;
        for (at, step) in steps.iter().enumerate() {
            let result = match pair.run(step).await {
                Outcome::Same => StepResult::Same,
                Outcome::Unimplemented => StepResult::Unimplemented,
                Outcome::Different(mismatch) => match explain(&mismatch) {
                    Some(names) => {
                        may_diverge = mismatch.may_diverge();
                        StepResult::Known(names)
                    }
                    None => {
                        found = Some((at, mismatch));
                        StepResult::Different
                    }
                },
            };
            on_step(&pair, step, &result);
            if found.is_some() || may_diverge {
                break;
            }
        }
        drop(pair);
        if !self.keep && is_repeatable {
            std::fs::remove_dir_all(&folder).map_err(at_path(&folder))?;
        }
        Ok(found)
    }
}

impl Drop for Rounds {
    fn drop(&mut self) {
        if !self.keep {
            // The directory does not exist if no server was started.
            let _ = std::fs::remove_dir_all(&self.folder);
        }
    }
}
