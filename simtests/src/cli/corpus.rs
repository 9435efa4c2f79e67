//! `etcdsim corpus`: runs that once failed, kept with a description.
use super::{
    args::{self, Form},
    exit::{self, CLEAN, Error},
    pool::{Pool, Task, TaskResult},
    subject::{Selected, select},
};
use crate::{
    plan::{
        profile::Profile,
        token::{Engine, Token},
    },
    report::{Failure, RunFlags, SavedRun, Summary, files},
    search::corpus::{self, Entry},
};
use clap::{Args, Subcommand};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Keep runs that once failed, each with a description, and run them again
#[derive(Args)]
#[command(after_long_help = EXAMPLES)]
pub struct Corpus {
    #[command(subcommand)]
    command: Command,
    /// The corpus directory
    #[arg(long, global = true, value_name = "DIR", default_value = "simtests/regressions")]
    dir: PathBuf,
}

const EXAMPLES: &str = "\
Examples:
  cargo etcdsim corpus run                       every run of the corpus; all must be clean
  cargo etcdsim corpus add 9c1f-all-m16 --to lost-vote --description 'A vote was sent before it was on disk.'
  cargo etcdsim corpus prune                     drop tokens of other versions

A corpus is a directory of text files. Lines that begin with # describe the bug, every other line is a run: a token, a seed,
or the name of a saved failure in the same directory.";

#[derive(Subcommand)]
enum Command {
    /// Append runs to a file of the corpus, with a description
    Add {
        /// Tokens, seeds, or files that `run --out` saved
        #[arg(value_name = "TOKEN|FILE|SEED", required = true)]
        what: Vec<String>,
        /// The description of the bug
        #[arg(long)]
        description: String,
        /// The file, without its extension
        #[arg(long, value_name = "NAME", default_value = "found")]
        to: String,
    },
    /// Run the corpus; every run must be clean
    Run {
        /// Only these: tokens, seeds, or files that `run --out` saved
        #[arg(value_name = "TOKEN|FILE|SEED")]
        what: Vec<String>,
        /// Number of parallel runs [default: one per core]
        #[arg(long, value_name = "J")]
        jobs: Option<usize>,
        /// The format of the summary on standard output
        #[arg(long, value_enum, default_value = "text")]
        summary: Form,
    },
    /// Drop runs whose tokens are of another version, and list them
    Prune {
        /// Only list them
        #[arg(long)]
        dry_run: bool,
    },
}

impl Corpus {
    pub(super) fn run(&self) -> Result<u8, Error> {
        match &self.command {
            Command::Add { what, description, to } => add(&self.dir, what, description, to),
            Command::Run { what, jobs, summary } => run(&self.dir, what, *jobs, *summary),
            Command::Prune { dry_run } => prune(&self.dir, *dry_run),
        }
    }
}

fn add(folder: &Path, what: &[String], description: &str, to: &str) -> Result<u8, Error> {
    if description.trim().is_empty() {
        return Err("a run needs a description: say with --description what went wrong".to_string().into());
    }
    if to.is_empty() || to.contains(['/', '\\', '.']) {
        return Err(format!("{to}: the name of a file, without folder and ending").into());
    }
    let mut lines = Vec::new();
    for text in what {
        let Selected { token, flags, saved } =
            select(text, Profile::default(), Engine::default(), RunFlags::default())?;
        if flags.bug.is_some() {
            return Err(format!("{text}: a failure with a seeded bug does not belong into the corpus").into());
        }
        match saved {
            // Without flags or a saved plan, the token repeats the run.
            Some(saved) if flags == RunFlags::default() && saved.run.is_none() => {
                lines.push(token.to_string())
            }
            None => lines.push(token.to_string()),
            Some(_) => {
                let path = Path::new(text);
                let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
                let name = name.filter(|name| name.ends_with(".json"));
                let name =
                    name.ok_or_else(|| format!("{text}: the name of a saved failure ends in .json"))?;
                let copy = folder.join(&name);
                files::create_folder(folder)?;
                fs::copy(path, &copy).map_err(|error| files::error_at(&copy, error))?;
                lines.push(name);
            }
        }
    }
    let path = folder.join(format!("{to}.txt"));
    let before = if path.exists() { files::read(&path)? } else { String::new() };
    let description: String = description.trim().lines().map(|line| format!("# {}\n", line.trim())).collect();
    let text = format!("{before}{description}{}\n", lines.join("\n"));
    files::create_folder(folder)?;
    files::write(&path, text)?;
    println!("{}: {}", path.display(), lines.join(", "));
    Ok(CLEAN)
}

fn run(folder: &Path, what: &[String], jobs: Option<usize>, form: Form) -> Result<u8, Error> {
    let mut runs: Vec<(String, Task, RunFlags)> = Vec::new();
    let mut summary = Summary::default();
    let mut add =
        |location: String, token: Token, flags: RunFlags, run: Option<Box<SavedRun>>| -> Result<(), String> {
            let options = flags.options_of(token)?;
            summary.runs.insert(flags.label(options));
            let branched = || SavedRun::branched(token, options);
            runs.push((location, Task { seed: token.seed, options, run: run.or_else(branched) }, flags));
            Ok(())
        };
    if what.is_empty() {
        for entry in corpus::read(folder)? {
            if let Some(why) = entry.token.unsupported() {
                eprintln!("not run: {why}");
                continue;
            }
            match entry.outdated() {
                Some(_) => eprintln!("outdated, not run: {} (`corpus prune` drops it)", entry.location()),
                None => add(entry.location(), entry.token, entry.flags, entry.run)?,
            }
        }
    } else {
        for text in what {
            let Selected { token, flags, saved } =
                select(text, Profile::default(), Engine::default(), RunFlags::default())?;
            add(text.clone(), token, flags, saved.and_then(|saved| saved.run))?;
        }
    }

    let mut pool = Pool::new(jobs.unwrap_or_else(args::cores).min(runs.len().max(1)))?;
    pool.keep_going = true;

    let mut followed = 0;
    let each = |done: TaskResult| {
        let TaskResult { number, options, outcome, diverged, .. } = done;
        summary.add(&outcome);
        let (location, task, flags) = &runs[number as usize];
        match task.run.as_ref().map_or(0, |run| run.choices.len()) {
            0 => eprintln!("{location}: only its plan is saved"),
            choices => {
                let percent = diverged.map_or(100, |divergence| divergence.percent);
                followed += usize::from(percent == 100);
                eprintln!("{location}: followed {percent} % of its {choices} choices");
            }
        }
        if let Some(failure) = Failure::of(&outcome, options, flags) {
            summary.add_failure(&failure);
            form.print_failure(&failure);
        }
        Ok(())
    };
    let task = |number: u64| runs.get(usize::try_from(number).ok()?).map(|(_, task, _)| task.clone());
    pool.run(task, each)?;
    eprintln!(
        "{followed} of {} runs followed a recording to its end; the others may no longer reach their bug",
        runs.len()
    );
    pool.finish(&mut summary);
    match form {
        // The counters of a full summary mean little for so few runs.
        Form::Text => println!("{} of {} runs of the corpus are clean", summary.clean(), runs.len()),
        Form::Json | Form::Junit => println!("{}", form.show(&summary)),
    }
    Ok(exit::of_summary(&summary))
}

fn prune(folder: &Path, dry_run: bool) -> Result<u8, Error> {
    let entries = corpus::read(folder)?;
    let old: Vec<&Entry> = entries.iter().filter(|entry| entry.outdated().is_some()).collect();
    for entry in &old {
        println!("{}", entry.location());
    }
    let verb = if dry_run { "would be dropped" } else { "dropped" };
    println!("{} of {} runs {verb}", old.len(), entries.len());
    if dry_run {
        return Ok(CLEAN);
    }
    for file in corpus::lists(folder)? {
        let dropped = |line: usize| old.iter().any(|entry| entry.file == file && entry.line == line);
        let text = files::read(&file)?;
        let lines: Vec<&str> = text.lines().collect();
        let kept: Vec<&str> =
            lines.iter().enumerate().filter(|(n, _)| !dropped(n + 1)).map(|(_, line)| *line).collect();
        if kept.len() == lines.len() {
            continue;
        }
        // A file without runs is removed with its description.
        if kept.iter().all(|line| corpus::run_of(line).is_none()) {
            fs::remove_file(&file).map_err(|error| files::error_at(&file, error))?;
            println!("{}: no run is left, removed", file.display());
        } else {
            files::write(&file, kept.join("\n") + "\n")?;
        }
    }
    Ok(CLEAN)
}
