//! Start-up survives a failure at any of its file operations.
//!
//! A seed draws a procedure, such as an import or a restore, and the driver's `startup` carries it out on a file system in memory.
//! The power fails, the process is killed or the disk fills up at one step, and perhaps again in the next start. Then the member
//! must start with the same flags and serve the expected data, also after one more power loss.
//! Each method of the file system also returns an error once, which the start must report or tolerate.
use super::{
    Context, errors,
    host::SimHost,
    member::Members,
    procedure::{DATA_DIR, Procedure, Setup},
    server::{self, Log, files},
};
use detcd_core::SeededBugs;
use detcd_driver::startup::{self, Files, ForceMode, ResolvedIdentity, restored};
use detcd_runtime_sim::{
    Rng,
    file_system::{CallError, Errno, Failure, MemoryFileSystem},
};
use std::{fmt::Write as _, path::Path};

/// The steps at which a seed fails its procedure. Other seeds draw the other steps.
const STEPS: usize = 20;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Step(u64, Failure),
    /// `is_vital`: the start must not conceal the error.
    Call {
        error: CallError,
        is_vital: bool,
    },
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let (rng, bugs) = (&mut context.rng, context.bugs);
    let count = &mut |counter| *context.played.counts.entry(counter).or_default() += 1;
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
    let (steps, calls) = Trial::new(setup, bugs, members).run(&[], rng)?;
    for step in rng.subset(steps as usize, steps_max.min(steps as usize)) {
        let draw = |rng: &mut Rng| {
            *rng.pick(&[Failure::PowerLoss, Failure::PowerLoss, Failure::Kill, Failure::DiskFull])
        };
        let mut failures = vec![Fault::Step(step as u64, draw(rng))];
        if rng.coin() {
            count("start-up: fails again");
            // A start that only completes a procedure is short.
            let within = if rng.coin() { steps } else { steps.min(12) };
            failures.push(Fault::Step(rng.below(within), draw(rng)));
        } else if rng.coin() {
            failures.push(Fault::Call { error: errors::in_lookup(rng), is_vital: false });
        }
        count("start-up: fails at a step");
        Trial::new(setup, bugs, members).run(&failures, rng)?;
    }
    for (counter, error, is_vital) in errors::in_each_method(&calls, rng) {
        count(counter);
        Trial::new(setup, bugs, members).run(&[Fault::Call { error, is_vital }], rng)?;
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
    log: Log,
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
        Trial {
            setup,
            bugs,
            members,
            system: setup.system.fork(),
            needs_tool,
            served: 0,
            log: Log::default(),
        }
    }

    /// Starts once for each failure, and twice without. Returns the steps and the calls of the first of those two.
    fn run(mut self, failures: &[Fault], rng: &mut Rng) -> Result<(u64, Vec<&'static str>), String> {
        let mut story = self.setup.to_string();
        for &fault in failures {
            match fault {
                Fault::Step(step, failure) => self.system.fail_after(step, failure),
                Fault::Call { error, .. } => self.system.fail_call(error),
            }
            let (result, failed) = (self.attempt(), self.system.failed());
            let at = failed.as_ref().map_or_else(|| "after the start".to_owned(), |at| format!("at `{at}`"));
            let cause: &dyn std::fmt::Debug = match &fault {
                Fault::Step(_, failure) => failure,
                Fault::Call { error, .. } => &error.errno,
            };
            write!(story, "; {cause:?} {at}").expect("a String grows as needed");
            let message = match result {
                Err(Unserved::Failed(why)) if failed.is_some() => why,
                Err(Unserved::Failed(why) | Unserved::Wrong(why)) => return Err(format!("{story}: {why}")),
                Ok(()) => String::new(),
            };
            self.system.repair();
            match fault {
                Fault::Step(_, Failure::PowerLoss) => self.system.lose_power(rng),
                Fault::Call { error, is_vital: true } if error.errno != Errno::Denied => {
                    let cause = error.errno.error().to_string();
                    if !message.contains(&cause) && !self.log.has(&cause) {
                        return Err(format!("{story}: the error is not reported: {message}"));
                    }
                }
                _ => {}
            }
            // A start that exits with an error leaves much the same files as a killed start, so a sample of them goes on.
            if matches!(failures, [Fault::Call { .. }]) && !message.is_empty() && rng.permille(750) {
                return Ok(Default::default());
            }
        }
        let text = |story: &str, (Unserved::Failed(why) | Unserved::Wrong(why))| format!("{story}: {why}");
        self.attempt().map_err(|why| text(&story, why))?;
        let steps = (self.system.steps(), self.system.calls());
        if failures.is_empty() {
            self.log.require(&self.setup.announcements()).map_err(|why| format!("{story}: {why}"))?;
        }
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
        let (fs, data_dir) = (Files { bugs: self.bugs, ..files(&system) }, Path::new(DATA_DIR));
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
        let (setup, log, host) = (self.setup, self.log.sink(), SimHost::default());
        let (fs, flags) = (Files { bugs: self.bugs, log: &log, ..files(system) }, setup.flags());
        let admitted = server::admit(system, fs, &host, flags);
        let ResolvedIdentity { identity, forcing } =
            admitted.map_err(|why| Unserved::Failed(format!("the start fails: {why}")))?;
        if is_probe && identity.is_none() {
            return Ok(());
        }
        if system.is_broken() {
            return Err(Unserved::Failed("the member cannot write its WAL".to_owned()));
        }
        if forcing.is_due && setup.force == ForceMode::Once && self.served > 0 {
            return Err(Unserved::Wrong(
                "a new cluster is forced again after clients were served".to_owned(),
            ));
        }
        let (found, writes) = system
            .reliably(|| self.members.run(system, flags.data_dir, forcing.is_due))
            .map_err(Unserved::Wrong)?;
        setup.judge(&found, writes, self.served).map_err(Unserved::Wrong)?;
        if is_probe {
            return Ok(());
        }
        startup::lock_backend(fs, flags.data_dir, true).map_err(Unserved::Failed)?;
        if host.run_until(forcing.persist_marker(fs, &host), || system.is_broken()).is_none() {
            return Err(Unserved::Failed("clients wait for the mark of the forced cluster".to_owned()));
        }
        self.served += 1;
        Ok(())
    }
}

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
