//! One session of a `--seeds` search, run as a child process.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::watch;

use super::basis::Basis;
use super::faults::Drawn;
use super::results::shell_word;
use super::{ServeArgs, progress};
use crate::exit_code;
use crate::util::at_path;

/// The output of the session and its command, in the session's directory.
pub const OUTPUT: &str = "output.log";

pub struct Trial<'a> {
    pub args: &'a ServeArgs,
    pub etcd: &'a Path,
    pub seed: u64,
    /// The only faults that may happen.
    pub only: Option<&'a [Drawn]>,
    pub timeout: Option<u64>,
    pub folder: PathBuf,
}

pub struct Outcome {
    pub seed: u64,
    pub code: u8,
    pub took: Duration,
    pub folder: PathBuf,
    /// Findings as `RULE:KEY`.
    pub mistakes: Vec<String>,
    pub questions: Vec<String>,
    pub faults: Vec<Drawn>,
    pub basis: Basis,
    pub has_timed_out: bool,
}

impl Trial<'_> {
    /// The arguments that determine the session's behaviour, as a user would type them.
    fn arguments(&self) -> Vec<OsString> {
        let args = self.args;
        let mut flags = vec![("--seed", self.seed.to_string())];
        flags.extend(self.only.map(|only| ("--only-faults", list(only.iter().map(|fault| &*fault.id)))));
        if args.faults.0.len() < <super::Fault as clap::ValueEnum>::value_variants().len() {
            flags.push(("--faults", list(args.faults.0.iter().map(|kind| kind.name()))));
        }
        flags.extend((args.members != 3).then(|| ("--members", args.members.to_string())));
        flags.extend(args.allow.iter().map(|selector| ("--allow", selector.to_string())));
        flags.extend(args.deny.iter().map(|selector| ("--deny", selector.to_string())));
        flags.extend(self.timeout.map(|seconds| ("--timeout", seconds.to_string())));
        let mut words: Vec<OsString> =
            flags.into_iter().flat_map(|(flag, value)| [flag.into(), value.into()]).collect();
        if args.etcd.is_some() {
            words.extend(["--etcd".into(), self.etcd.into()]);
        }
        words.push("--".into());
        words.extend(args.command.iter().cloned());
        words
    }

    /// The command that repeats the session.
    pub fn command_line(&self) -> String {
        let words: Vec<String> =
            self.arguments().iter().map(|word| shell_word(&word.to_string_lossy())).collect();
        format!("jepsen-like serve {}", words.join(" "))
    }

    /// Runs the session. If `stop` fires first, returns `None` and leaves no files.
    pub async fn run(self, mut stop: watch::Receiver<bool>) -> Result<Option<Outcome>, String> {
        if *stop.borrow() {
            return Ok(None);
        }
        // The log starts outside the session's directory, which must be empty.
        let log = self.folder.with_extension("log");
        let output = std::fs::File::create(&log).map_err(at_path(&log))?;
        let this =
            std::env::current_exe().map_err(|error| format!("this program cannot be found: {error}"))?;
        let mut command = Command::new(&this);
        command.args(["serve", "--end-with-parent", "--out"]).arg(&self.folder).args(self.arguments());
        command.stdin(Stdio::null()).stdout(output.try_clone().map_err(at_path(&log))?).stderr(output);
        let (begin, mut child) = (Instant::now(), command.process_group(0).spawn().map_err(at_path(&this))?);
        let details = || Some(format!("its output and traffic: {}", log.display()));
        let status = tokio::select! {
            status = child.wait() => Some(status.map_err(at_path(&this))?),
            _ = stop.wait_for(|stop| *stop) => None,
            never = progress::report(self.seed, details) => match never {},
        };
        let Some(status) = status else {
            if let Some(process) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
                // The child may have exited already.
                kill_process(process, Signal::TERM).ok();
            }
            child.wait().await.map_err(at_path(&this))?;
            std::fs::remove_dir_all(&self.folder).ok();
            return std::fs::remove_file(&log).map(|()| None).map_err(at_path(&log));
        };
        std::fs::create_dir_all(&self.folder).map_err(at_path(&self.folder))?;
        std::fs::rename(&log, self.folder.join(OUTPUT)).map_err(at_path(&log))?;
        let known = [0, exit_code::VIOLATION, exit_code::COMMAND_FAILED];
        let code = known.into_iter().find(|code| status.code() == Some(i32::from(*code)));
        Ok(Some(Outcome::read(self.seed, code.unwrap_or(exit_code::NO_RESULT), begin.elapsed(), self.folder)))
    }
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    if names.is_empty() { "none".to_owned() } else { names.join(",") }
}

impl Outcome {
    fn read(seed: u64, code: u8, took: Duration, folder: PathBuf) -> Outcome {
        // A session that could not run has no findings.
        let text = std::fs::read(folder.join("findings.json")).unwrap_or_default();
        let json: Value = serde_json::from_slice(&text).unwrap_or_default();
        let pairs = |list: &str, names: [&str; 2]| -> Vec<[String; 2]> {
            let items = json[list].as_array().into_iter().flatten();
            items.map(|item| names.map(|name| item[name].as_str().unwrap_or_default().to_owned())).collect()
        };
        let selectors = |list| pairs(list, ["rule", "key"]).iter().map(|pair| pair.join(":")).collect();
        let faults =
            pairs("faults", ["id", "text"]).into_iter().map(|[id, text]| Drawn { id, text }).collect();
        Outcome {
            seed,
            code,
            took,
            folder,
            mistakes: selectors("findings"),
            questions: selectors("questions"),
            faults,
            basis: serde_json::from_value(json["basis"].clone()).unwrap_or_default(),
            has_timed_out: json["timed_out"] == true,
        }
    }

    /// The rule of the first mistake.
    pub fn rule(&self) -> Option<&str> {
        self.mistakes.first()?.split(':').next()
    }

    /// Whether this session failed in the same way as `other`.
    pub fn is_like(&self, other: &Outcome) -> bool {
        let has = |rule| self.mistakes.iter().any(|mistake| mistake.split(':').next() == Some(rule));
        self.code == other.code && other.rule().is_none_or(has)
    }

    pub fn remove_files(&self) -> Result<(), String> {
        std::fs::remove_dir_all(&self.folder).map_err(at_path(&self.folder))
    }
}
