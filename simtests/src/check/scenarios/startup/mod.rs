//! Start-up survives a failure at any of its file operations.
//!
//! A seed draws a procedure, such as an import or a restore, and the driver's `startup` carries it out on a file system in memory.
//! The power fails, the process is killed or the disk fills up at one step, and perhaps again in the next start. Then the member
//! must start with the same flags and serve the expected data, also after one more power loss.
mod host;
mod join;
mod member;
mod procedure;

use super::{Context, Scenario};
use crate::world::origin::InitialStore;
use detcd_core::{SeededBugs, checkpoint::snap};
use detcd_driver::{
    Level,
    startup::{self, Files, Flags, ForceMode, PreparedDataDir, ResolvedIdentity, restored},
};
use detcd_runtime_sim::{
    Rng,
    file_system::{Failure, MemoryDataDir, MemoryFileSystem},
};
use host::SimHost;
use member::Members;
use procedure::{DATA_DIR, Procedure, Setup};
use std::{fmt::Write as _, path::Path};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "start-up",
    rule: "after a failure at any step of a start, the next start serves the same data",
    share: 10,
    expected: &[
        "start-up: a member without its data is refused",
        "start-up: fails again",
        "start-up: fails at a step",
        "start-up: first start",
        "start-up: forced cluster",
        "start-up: import in place",
        "start-up: peers asked",
        "start-up: restore from the archive",
        "start-up: snapshot restore",
    ],
    play,
}];

/// The steps at which a seed fails its procedure. Other seeds draw the other steps.
const STEPS: usize = 20;

fn play(context: &mut Context) -> Result<(), String> {
    let (rng, bugs) = (&mut context.rng, context.bugs);
    let count = &mut |counter| *context.played.counts.entry(counter).or_default() += 1;
    join::check(rng, count)?;
    let procedure = *rng.pick(&Procedure::ALL);
    check_procedure(&Setup::draw(procedure, rng), bugs, STEPS, rng, count)
}

fn check_procedure(
    setup: &Setup,
    bugs: SeededBugs,
    steps_max: usize,
    rng: &mut Rng,
    count: &mut dyn FnMut(&'static str),
) -> Result<(), String> {
    count(setup.procedure.counted());
    let members = &mut Members::new(setup.config.clone(), rng.coin());
    let steps = Trial::new(setup, bugs, members).run(&[], rng)?;
    for step in rng.subset(steps as usize, steps_max.min(steps as usize)) {
        let draw = |rng: &mut Rng| {
            *rng.pick(&[Failure::PowerLoss, Failure::PowerLoss, Failure::Kill, Failure::DiskFull])
        };
        let mut failures = vec![(step as u64, draw(rng))];
        if rng.coin() {
            count("start-up: fails again");
            // A start that only completes a procedure is short.
            let within = if rng.coin() { steps } else { steps.min(12) };
            failures.push((rng.below(within), draw(rng)));
        }
        count("start-up: fails at a step");
        Trial::new(setup, bugs, members).run(&failures, rng)?;
    }
    Ok(())
}

/// One machine, from the files of a [`Setup`] until its member has served twice.
struct Trial<'a> {
    setup: &'a Setup,
    bugs: SeededBugs,
    members: &'a mut Members,
    system: MemoryFileSystem,
    /// Whether `etcdutl snapshot restore` still has to succeed.
    needs_tool: bool,
    /// The starts that have served a client's write.
    served: i64,
}

/// Why a start has not served.
enum Unserved {
    /// An error or the end of the process, which a failure excuses.
    Failed(String),
    /// Nothing excuses this.
    Wrong(String),
}

impl<'a> Trial<'a> {
    fn new(setup: &'a Setup, bugs: SeededBugs, members: &'a mut Members) -> Trial<'a> {
        let needs_tool = setup.procedure == Procedure::SnapshotRestore;
        Trial { setup, bugs, members, system: setup.system.fork(), needs_tool, served: 0 }
    }

    /// Starts once for each failure, and twice without. Returns the steps until the first of those two has served.
    fn run(mut self, failures: &[(u64, Failure)], rng: &mut Rng) -> Result<u64, String> {
        let mut story = self.setup.to_string();
        for &(step, failure) in failures {
            self.system.fail_after(step, failure);
            let (result, failed) = (self.attempt(), self.system.failed());
            match result {
                Err(Unserved::Failed(_)) if failed.is_some() => {}
                Err(Unserved::Failed(why) | Unserved::Wrong(why)) => return Err(format!("{story}: {why}")),
                Ok(()) => {}
            }
            let at = failed.map_or_else(|| "after the start".to_owned(), |at| format!("at `{at}`"));
            write!(story, "; {failure:?} {at}").expect("a String grows as needed");
            self.system.repair();
            if failure == Failure::PowerLoss {
                self.system.lose_power(rng);
            }
        }
        let text = |story: &str, (Unserved::Failed(why) | Unserved::Wrong(why))| format!("{story}: {why}");
        self.attempt().map_err(|why| text(&story, why))?;
        let steps = self.system.steps();
        self.system.lose_power(rng);
        story.push_str("; the member serves; PowerLoss");
        self.attempt().map_err(|why| text(&story, why))?;
        self.setup.check_leftovers(&self.system).map_err(|why| format!("{story}: {why}"))?;
        Ok(steps)
    }

    fn attempt(&mut self) -> Result<(), Unserved> {
        if self.needs_tool {
            self.restore()?;
        }
        self.start(&self.system.clone(), false)
    }

    /// Does what an operator does: moves aside what a failed restore has left, and restores again.
    fn restore(&mut self) -> Result<(), Unserved> {
        let system = self.system.clone();
        let (fs, data_dir) = (files(&system, self.bugs), Path::new(DATA_DIR));
        let wals = self.setup.wal_dir.map_or_else(|| data_dir.join("member/wal"), Into::into);
        if restored::check_target_dirs(fs, data_dir, &wals).is_err() {
            // A supervisor may start the server first.
            if let Err(wrong @ Unserved::Wrong(_)) = self.start(&system.fork(), true) {
                return Err(wrong);
            }
            system.reliably(|| {
                for path in [data_dir, &wals].into_iter().filter(|path| fs.exists(path)) {
                    let aside = fs.unused_path(path.parent().expect("not the root"), "aside");
                    fs.rename_durably(path, &aside).expect("a free name beside it");
                }
            });
        }
        restored::write(fs, self.setup.restored(), data_dir, &wals).map_err(Unserved::Failed)?;
        self.needs_tool = false;
        Ok(())
    }

    /// The steps of a server. `is_probe`: the directory is incomplete, and need not have a member.
    fn start(&mut self, system: &MemoryFileSystem, is_probe: bool) -> Result<(), Unserved> {
        let (setup, fs, host) = (self.setup, files(system, self.bugs), SimHost::default());
        let flags = Flags {
            data_dir: Path::new(DATA_DIR),
            wal_dir: setup.wal_dir.map(Path::new),
            archive_restore: setup.archive.as_ref(),
            force: setup.force,
            peer_urls: &setup.config.me.peer_urls,
        };
        let admitted = host.run(async {
            let lock = async { Ok(procedure::lock(system)) };
            let PreparedDataDir::<MemoryDataDir> { owner, .. } =
                startup::prepare(fs, &host, flags, lock).await?;
            startup::resolve_identity(fs, &host, flags, owner, None).await
        });
        let ResolvedIdentity { identity, forcing } =
            admitted.map_err(|why| Unserved::Failed(format!("the start fails: {why}")))?;
        if is_probe && identity.is_none() {
            return Ok(());
        }
        if forcing.is_due && setup.force == ForceMode::Once && self.served > 0 {
            return Err(Unserved::Wrong(
                "a new cluster is forced again after clients were served".to_owned(),
            ));
        }
        if system.failed().is_some() {
            return Err(Unserved::Failed("the member cannot write its WAL".to_owned()));
        }
        let (found, writes) =
            system.reliably(|| self.members.run(system, forcing.is_due)).map_err(Unserved::Wrong)?;
        self.judge(&found, writes).map_err(Unserved::Wrong)?;
        if is_probe {
            return Ok(());
        }
        startup::lock_backend(fs, flags.data_dir, true).map_err(Unserved::Failed)?;
        if !host.run_briefly(forcing.persist_marker(fs, &host)) {
            return Err(Unserved::Failed("clients wait for the mark of the forced cluster".to_owned()));
        }
        self.served += 1;
        Ok(())
    }

    /// `writes`: the writes of earlier starts that the member has.
    fn judge(&self, found: &InitialStore, writes: i64) -> Result<(), String> {
        let expected = &self.setup.expected;
        if writes < self.served {
            return Err(format!("the member has {writes} of {} acknowledged writes", self.served));
        }
        // A restore from the archive skips revisions by the clock.
        let skips = self.setup.procedure == Procedure::ArchiveRestore;
        let revision = found.revision - writes;
        let is_right = if skips {
            revision > expected.revision + restored::REVISION_BUMP
        } else {
            revision == expected.revision
        };
        if found.pairs != expected.pairs || !is_right {
            let (keys, wanted) = (found.pairs.len(), expected.pairs.len());
            return Err(format!(
                "the member serves {keys} keys at revision {revision}, not {wanted} at {}",
                expected.revision
            ));
        }
        Ok(())
    }
}

fn files(file_system: &MemoryFileSystem, bugs: SeededBugs) -> Files<'_> {
    Files { file_system, log: &|_: Level, _: &detcd_core::Line| {}, bugs, memory_budget: &|| None }
}

/// The folders of a member's files.
const FOLDERS: [&str; 2] = [snap::SNAP_DIR, "member/wal"];

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_runtime_sim::Concern;

    const SEEDS: u64 = 10;

    #[test]
    fn every_procedure_survives_a_failure_at_every_step() {
        let mut wrong = Vec::new();
        for (procedure, seed) in
            Procedure::ALL.into_iter().flat_map(|one| (0..SEEDS).map(move |seed| (one, seed)))
        {
            let rng = &mut Rng::named(seed, Concern::Faults, procedure.counted());
            let setup = Setup::draw(procedure, rng);
            wrong.extend(check_procedure(&setup, SeededBugs::NONE, usize::MAX, rng, &mut |_| {}).err());
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    #[test]
    fn a_file_system_without_flock_is_named_as_the_cause() {
        let setup = Setup::draw(Procedure::Import, &mut Rng::new(0, Concern::Faults)).without_flock();
        let why =
            check_procedure(&setup, SeededBugs::NONE, 0, &mut Rng::new(0, Concern::Faults), &mut |_| {})
                .unwrap_err();
        assert!(why.contains("cannot lock /data/m1/member/snap/db: No locks available"), "{why}");
    }
}
