//! Start-up survives a failure at any of its file operations.
//!
//! A seed draws a procedure, such as an import or a restore, and the driver's `startup` carries it out on a file system in memory.
//! The power fails, the process is killed or the disk fills up at one step, and perhaps again in the next start. Then the member
//! must start with the same flags and serve the expected data, also after one more power loss.
//! Each method of the file system also returns an error once, which the start must report or tolerate.
//! Whatever has failed, the machine ends with the directories of a run without failures.
use super::{
    Context,
    errors::{self, Trace},
    host::SimHost,
    member::Members,
    procedure::{DATA_DIR, Procedure, Setup},
    server::{self, Log, files},
};
use detcd_core::SeededBugs;
use detcd_driver::startup::{FileType, Files, ForceMode, ResolvedIdentity, restored};
use detcd_runtime_sim::{
    Rng,
    file_system::{CallError, Errno, Failure, MemoryFileSystem},
};
use detcd_testkit::property::same;
use std::{cell::RefCell, fmt::Write as _, path::Path};

/// The steps at which a seed fails its procedure. Other seeds draw the other steps.
const STEPS: usize = 16;
/// The steps that return an error in a first start, and in each start that recovers.
const ERRORS: usize = 4;
/// More than all symlinks and owner files take, and less than an image.
const SMALL_FILES_BYTES: u64 = 4096;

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
    let setup = Setup::draw(procedure, rng);
    // `sweep` has many of the steps of these imports.
    let steps = if setup.imports_symlinks() { STEPS * 2 / 3 } else { STEPS };
    check_procedure(&setup, bugs, steps, rng, count)
}

fn check_procedure(
    setup: &Setup,
    bugs: SeededBugs,
    steps_max: usize,
    rng: &mut Rng,
    count: &mut dyn FnMut(&'static str),
) -> Result<(), String> {
    count(setup.procedure.counted());
    let memo = &Memo::new(setup, rng);
    let new = Trial::new(setup, bugs, memo);
    let clean = new.fork().finish(rng)?;
    let steps = clean.steps.len() as u64;
    for step in clean.crash_points(rng).into_iter().take(steps_max) {
        use Failure::{DiskFull, Kill, LostChange, PowerLoss};
        const FAILURES: [Failure; 7] = [PowerLoss, LostChange, LostChange, Kill, Kill, Kill, DiskFull];
        count("start-up: fails at a step");
        let (mut trial, failure) = (new.fork(), *rng.pick(&FAILURES));
        trial.fail(Fault::Step(step, failure), rng)?;
        let second = match rng.below(6) {
            // The next start must not build on a change that the killed process has not fsynced.
            0..4 if failure == Kill => Fault::Step(0, LostChange),
            // A start that only completes a procedure is short.
            0 | 4 => Fault::Step(rng.below(steps.min(12)), *rng.pick(&FAILURES)),
            1 => Fault::Step(rng.below(steps), *rng.pick(&FAILURES)),
            2 => Fault::Call { error: errors::in_lookup(rng), is_vital: false },
            _ => {
                let recovery = trial.fork().finish(rng)?;
                for error in recovery.vital_errors(Some(&clean), rng).take(ERRORS) {
                    trial.fork().check_error(error, true, rng)?;
                }
                continue;
            }
        };
        count("start-up: fails again");
        trial.fail(second, rng)?;
        trial.finish(rng)?;
    }
    for (counter, error, is_vital) in clean.errors_by_method(rng) {
        count(counter);
        new.fork().check_error(error, is_vital, rng)?;
    }
    clean.vital_errors(None, rng).take(ERRORS).try_for_each(|error| new.fork().check_error(error, true, rng))
}

/// An import with symlinks has too many steps for a sample. This kills it after each change of a name, and loses that change as
/// late as possible in the next start. Each vital step also returns an error.
pub fn sweep(context: &mut Context) -> Result<(), String> {
    let rng = &mut context.rng;
    // Sweeps are few, so they prefer setups in which several complications meet.
    let setups =
        std::iter::repeat_with(|| Setup::draw(Procedure::Import, rng)).filter(Setup::imports_symlinks);
    let setup = &setups.take(3).max_by_key(Setup::complications).expect("there are three");
    let memo = &Memo::new(setup, rng);
    let new = Trial::new(setup, context.bugs, memo);
    let clean = new.fork().finish(rng)?;
    for step in clean.steps_after_changes() {
        let mut trial = new.fork();
        trial.fail(Fault::Step(step, Failure::Kill), rng)?;
        trial.fail(Fault::Step(0, Failure::LostChange), rng)?;
        trial.finish(rng)?;
    }
    clean.vital_errors(None, rng).try_for_each(|error| new.fork().check_error(error, true, rng))
}

/// Results that the trials of one setup share.
struct Memo {
    members: Members,
    /// The directories after the first trial, which has no failure.
    directories: Option<Vec<String>>,
    /// The listings on which a member has restarted. Most failures lead to the same files in the end.
    restarted: Vec<Vec<(String, FileType, u64)>>,
    /// The disk space that the first trial has needed.
    peak_bytes: Option<u64>,
}

impl Memo {
    fn new(setup: &Setup, rng: &mut Rng) -> RefCell<Memo> {
        let members = Members::new(setup.config.clone(), rng.coin());
        RefCell::new(Memo { members, directories: None, restarted: Vec::new(), peak_bytes: None })
    }
}

/// One machine, from the files of a [`Setup`] until its member has served twice.
struct Trial<'a> {
    setup: &'a Setup,
    bugs: SeededBugs,
    memo: &'a RefCell<Memo>,
    /// The setup and the failures so far.
    story: String,
    system: MemoryFileSystem,
    /// Whether `etcdutl snapshot restore` still has to succeed.
    needs_tool: bool,
    /// The starts that have served a client's write.
    served: i64,
    has_member_run: bool,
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
    fn new(setup: &'a Setup, bugs: SeededBugs, memo: &'a RefCell<Memo>) -> Trial<'a> {
        let needs_tool = setup.procedure == Procedure::SnapshotRestore;
        Trial {
            setup,
            bugs,
            memo,
            story: setup.to_string(),
            system: setup.system.fork(),
            needs_tool,
            served: 0,
            has_member_run: false,
            log: Log::default(),
        }
    }

    fn fork(&self) -> Trial<'a> {
        Trial { system: self.system.fork(), story: self.story.clone(), log: Log::default(), ..*self }
    }

    fn check_error(mut self, error: CallError, is_vital: bool, rng: &mut Rng) -> Result<(), String> {
        // A start that exits with an error leaves much the same files as a killed start, so a sample of them goes on.
        if self.fail(Fault::Call { error, is_vital }, rng)? || rng.permille(100) {
            self.finish(rng)?;
        }
        Ok(())
    }

    /// Starts with a fault. Returns whether the member has served nevertheless.
    fn fail(&mut self, fault: Fault, rng: &mut Rng) -> Result<bool, String> {
        match fault {
            Fault::Step(step, failure) => self.system.fail_after(step, failure),
            Fault::Call { error, .. } => self.system.fail_call(error),
        }
        let (result, failed, story) = (self.attempt(), self.system.failed(), &mut self.story);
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
            Fault::Step(_, Failure::PowerLoss | Failure::LostChange) => self.system.lose_power(rng),
            Fault::Call { error, is_vital: true } if error.errno != Errno::Denied => {
                let cause = error.errno.error().to_string();
                ensure!(
                    message.contains(&cause) || self.log.has(&cause),
                    "{story}: the error is not reported: {message}"
                );
            }
            _ => {}
        }
        Ok(message.is_empty())
    }

    /// Starts without a fault, and again after a power loss. Returns the calls of the first start.
    fn finish(mut self, rng: &mut Rng) -> Result<Trace, String> {
        self.serve_twice(rng).map_err(|why| format!("{}: {why}", self.story))
    }

    fn serve_twice(&mut self, rng: &mut Rng) -> Result<Trace, String> {
        let text = |(Unserved::Failed(why) | Unserved::Wrong(why))| why;
        self.attempt().map_err(text)?;
        let (trace, is_clean) = (Trace::of(&self.system), self.memo.borrow().directories.is_none());
        if is_clean {
            self.log.require(&self.setup.announcements())?;
            self.setup.check_leftovers(&self.system)?;
        }
        self.system.lose_power(rng);
        let listing = self.system.listing();
        if self.memo.borrow().restarted.contains(&listing) {
            return Ok(trace);
        }
        self.memo.borrow_mut().restarted.push(listing);
        self.story.push_str("; the member serves; PowerLoss");
        self.system.repair();
        self.attempt().map_err(text)?;
        self.setup.check_leftovers(&self.system)?;
        let listing = self.system.listing().into_iter();
        let directories =
            listing.filter(|(path, kind, _)| *kind == FileType::Directory && !path.contains("aside"));
        let found = Vec::from_iter(directories.map(|(path, ..)| path));
        same(
            "the directories",
            &found,
            self.memo.borrow_mut().directories.get_or_insert_with(|| found.clone()),
        )?;
        if is_clean {
            ensure!(!self.system.calls().contains(&"OpenFile::append"), "a restart needs free disk space");
            // The backup must stay usable when the data directory is moved.
            let moved = Path::new("/data/moved");
            files(&self.system).rename_durably(DATA_DIR.as_ref(), moved)?;
            self.setup.check_backup(&self.system, moved)?;
        }
        Ok(trace)
    }

    fn attempt(&mut self) -> Result<(), Unserved> {
        if self.needs_tool {
            self.restore()?;
        }
        self.start(&self.system.clone(), false)
    }

    /// The remains of a failed start must not fill a disk that has room for the procedure.
    fn check_space(&mut self) -> Result<(), String> {
        // A member's files, and the files that an operator moves aside, come on top.
        if std::mem::replace(&mut self.has_member_run, true)
            || self.setup.procedure == Procedure::SnapshotRestore
        {
            return Ok(());
        }
        let peak = self.system.peak_bytes();
        let clean = *self.memo.borrow_mut().peak_bytes.get_or_insert(peak);
        ensure!(peak <= clean + SMALL_FILES_BYTES, "the start needs {peak} bytes of disk instead of {clean}");
        Ok(())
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
        system.announce_sync(&flags.data_dir.join("member"));
        system.announce_sync(flags.data_dir);
        if system.is_broken() {
            return Err(Unserved::Failed("the member cannot write its WAL".to_owned()));
        }
        if forcing.is_due && setup.force == ForceMode::Once && self.served > 0 {
            return Err(Unserved::Wrong(
                "a new cluster is forced again after clients were served".to_owned(),
            ));
        }
        self.check_space().map_err(Unserved::Wrong)?;
        let (found, writes) = system
            .reliably(|| self.memo.borrow_mut().members.run(system, flags.data_dir, forcing.is_due))
            .map_err(Unserved::Wrong)?;
        setup.judge(&found, writes, self.served).map_err(Unserved::Wrong)?;
        if is_probe {
            return Ok(());
        }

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
