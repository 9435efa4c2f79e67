//! Operators move and copy directories, name the wrong `--wal-dir`, start a second process and forget flags.
//!
//! `cases.txt` has their commands, which run on a drawn machine. A refused command must change no data, and must be refused
//! despite an I/O error too. No start may change the files of another data directory, and an admitted member can restart.
mod flags;
mod shell;

use super::{
    Context, errors,
    member::{Content, Members, content},
    procedure::{DATA_DIR, Procedure, Setup},
    refused_if,
};
use detcd_driver::startup::ForceMode;
use shell::Shell;
use std::path::Path;

const CASES: &str = include_str!("cases.txt");
/// The number of cases in one play.
const SAMPLE: usize = 16;

pub fn play(context: &mut Context) -> Result<(), String> {
    let rng = &mut context.rng;
    let procedure = *rng.pick(&[Procedure::FirstStart, Procedure::Import, Procedure::SnapshotRestore]);
    let mut setup = loop {
        let setup = Setup::draw(procedure, rng);
        // The cases make their own symlinks.
        if !setup.has_links && !setup.is_reimport {
            break setup;
        }
    };
    setup.force = ForceMode::Never;
    check_cases(&setup, context).map_err(|why| format!("{setup}: {why}"))?;
    flags::check_wal_of_restore(&setup, &mut context.rng)?;
    flags::check_forcing(&mut context.rng)?;
    flags::check_archive_restore(&mut setup, &mut context.rng)
}

fn check_cases(setup: &Setup, context: &mut Context) -> Result<(), String> {
    let members = &mut Members::new(setup.config.clone(), context.rng.coin());
    let mut shell = Shell { setup, members, system: setup.system.fork(), served: 0, locked: None };
    if setup.procedure == Procedure::SnapshotRestore {
        shell.script(&expand("restore $D $W", setup))?;
    }
    shell.start(setup.flags())??;
    let used = shell.system.fork();
    let cases = CASES.split("\n\nif").skip(1).filter_map(|case| case.split_once('\n'));
    let cases = cases.filter(|(conditions, _)| conditions.split_whitespace().all(|it| holds(it, setup)));
    for (conditions, case) in context.rng.shuffled(cases.collect()).into_iter().take(SAMPLE) {
        (shell.system, shell.served) =
            if conditions.contains("unused") { (setup.system.fork(), 0) } else { (used.fork(), 1) };
        let case = expand(case, setup);
        check_case(&case, &mut shell, context).map_err(|why| format!("{why}; in {case:?}"))?;
    }
    Ok(())
}

fn holds(condition: &str, setup: &Setup) -> bool {
    match condition {
        "unused" => true,
        "plain" => setup.wal_dir.is_none(),
        "inside" => setup.wal_dir.is_some_and(|dir| dir.starts_with(DATA_DIR)),
        "outside" => setup.wal_dir.is_some_and(|dir| !dir.starts_with(DATA_DIR)),
        "new" => setup.procedure == Procedure::FirstStart,
        "etcd" => setup.procedure == Procedure::Import,
        "restored" => setup.procedure == Procedure::SnapshotRestore,
        "flock" => setup.features.flock,
        "birth" => setup.features.birth_times,
        _ => !holds(condition.strip_prefix('!').expect("a known condition"), setup),
    }
}

fn expand(case: &str, setup: &Setup) -> String {
    case.replace("$F", setup.wal_dir.map_or("", |_| " --wal-dir $W"))
        .replace("$W", setup.wal_dir.unwrap_or("$D/member/wal"))
        .replace("$D", DATA_DIR)
        .replace("$C", r"/data/m1\'s\ copy")
        .replace("$V", "/volume/other")
}

fn check_case(case: &str, shell: &mut Shell, context: &mut Context) -> Result<(), String> {
    let mut error = String::new();
    for line in case.lines().map(|line| &line[2..]) {
        if let Some((command, refusal)) = line.split_once(" => ") {
            context.count("mistakes: refused");
            error = check_refusal(command, refusal, shell, context)?;
            continue;
        }
        let advice = error.split('`').skip(1).step_by(2).enumerate();
        let script =
            advice.fold(line.to_owned(), |line, (at, advice)| line.replace(&format!("{{{at}}}"), advice));
        context.count(if script == line { "mistakes: harmless" } else { "mistakes: advice followed" });
        for command in script.split(" && ") {
            let is_elsewhere = command.starts_with("etcd") && shell::words(command)[1] != DATA_DIR;
            let before = is_elsewhere.then(|| data(shell));
            if command.starts_with("etcd ") && context.rng.coin() {
                shell.system.fail_call(errors::in_lookup(&mut context.rng));
            }
            let (result, failed) = (shell.run(command)?, shell.system.failed());
            shell.system.repair();
            result.or_else(|why| failed.map_or(Err(why), |_| shell.script(command)))?;
            if command.starts_with("etcd ") && context.rng.permille(200) {
                shell.script(command).map_err(|why| format!("a restart fails: {why}"))?;
            }
            if before.is_some_and(|before| before != data(shell)) {
                return Err(format!("`{command}` changes the files of {DATA_DIR}"));
            }
        }
    }
    Ok(())
}

/// Returns the error message.
fn check_refusal(
    command: &str,
    refusal: &str,
    shell: &mut Shell,
    context: &mut Context,
) -> Result<String, String> {
    let before = data(shell);
    shell.system.repair();
    let result = shell.run(command)?;
    refused_if(result.clone(), Some(refusal))?;
    let calls = shell.system.calls();
    // A failed `flock` means that the file system has no locks.
    let errors = (0..2)
        .map(|_| errors::in_any(&calls, &mut context.rng))
        .filter(|it| it.method != "OpenFile::try_lock");
    for error in errors.filter(|_| command.starts_with("etcd ")) {
        shell.system.fail_call(error);
        if !matches!(shell.run(command), Ok(Err(_))) {
            return Err(format!("`{command}` is admitted after EIO at {:?}", shell.system.failed()));
        }
        shell.system.repair();
    }
    let after = data(shell);
    match before.iter().find(|(name, bytes)| after.get(*name) != Some(bytes)) {
        Some((name, _)) => Err(format!("`{command}` is refused and changes {name}")),
        None => Ok(result.err().unwrap_or_default()),
    }
}

fn data(shell: &Shell) -> Content {
    content(&shell.system, Path::new(DATA_DIR))
}
