//! `etcdutl`: the offline tool for the files of stopped members, of detcd or etcd.

pub(super) mod archive;
mod defrag;
mod hashkv;
mod import;
pub(super) mod keys;
mod lock;
mod migrate;
mod pods;
mod restore;
mod salvage;
mod snapshot;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use detcd_core::{Line, line};
use detcd_driver::Level;
use detcd_driver::startup::{Files, wal_dir};
use detcd_runtime_tokio::process::clock;
use serde_json::Value;

use super::context::Words;
use super::print::Format;
use super::{completion, version};
use crate::cli::{error_line, finish, follow_cobra, names_first, refuse, write_out};
use crate::data_dir::files;
use crate::go;
use crate::logging::console_line;

/// Works on the snapshots, archives and data directories of detcd and etcd
#[derive(Debug, Parser)]
#[command(name = "etcdutl", disable_version_flag = true)]
struct Utl {
    #[command(subcommand)]
    command: Option<Command>,
    /// Print as simple, json, fields, table or protobuf
    #[arg(short = 'w', long, global = true, help_heading = "Global options", value_name = "FORMAT")]
    #[arg(default_value = "simple")]
    write_out: String,
    /// Time to wait for a running member's file lock; 0 waits indefinitely
    #[arg(long, global = true, help_heading = "Global options", value_name = "TIME")]
    #[arg(default_value = "10s", value_parser = go::parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Shows this program's version and its API version
    Version(Words),
    Defrag(defrag::DefragArgs),
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    Hashkv(hashkv::HashKvArgs),
    #[command(subcommand)]
    Archive(archive::ArchiveCommand),
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    #[command(subcommand)]
    Pods(pods::PodsCommand),
    Import(import::ImportArgs),
    Salvage(salvage::SalvageArgs),
    Migrate(migrate::MigrateArgs),
    #[command(override_usage = "etcdutl completion <bash|zsh|fish|powershell>")]
    Completion(completion::CompletionArgs),
}

/// Runs etcdutl. `args` starts with the program's name.
pub fn etcdutl(args: Vec<OsString>) -> ExitCode {
    if let Some(code) = super::version::flag("etcdutl", &args) {
        return code;
    }
    crate::process::raise_open_files_limit();
    let line = follow_cobra(Utl::command());
    let utl = match line
        .clone()
        .try_get_matches_from(names_first(&line, &args))
        .and_then(|matches| Utl::from_arg_matches(&matches))
    {
        Ok(utl) => utl,
        Err(error) => return refuse(line, &error),
    };
    files::keep_resident_set_small();
    // Commands without an object to print ignore the format, as in etcdutl.
    let format = || Format::parse(&utl.write_out);
    let result = match utl.command {
        Some(Command::Version(_)) => version::run("etcdutl"),
        Some(Command::Defrag(args)) => args.run(utl.timeout),
        Some(Command::Snapshot(command)) => format().and_then(|format| command.run(format)),
        Some(Command::Hashkv(args)) => format().and_then(|format| args.run(format, utl.timeout)),
        Some(Command::Archive(command)) => format().and_then(|format| command.run(format)),
        Some(Command::Keys(command)) => format().and_then(|format| command.run(format)),
        Some(Command::Pods(command)) => command.run(),
        Some(Command::Import(args)) => args.run(),
        Some(Command::Salvage(args)) => args.run(),
        Some(Command::Migrate(args)) => args.run(utl.timeout),
        Some(Command::Completion(args)) => args.run(Utl::command()),
        None => write_out(line.clone().render_long_help().to_string().as_bytes()),
    };
    finish(result)
}

/// The folder of a data directory's log. Warns if the directory is a copy that links to the log of its original.
fn log_folder(data_dir: &Path) -> PathBuf {
    wal_dir::resolve_for_reading(FILES, data_dir, |why| {
        log("warn", &why, &serde_json::json!({ "data-dir": data_dir }))
    })
}

/// The machine's files, with this tool's log.
const FILES: Files = Files { log: &log_line, ..files::FILES };

fn log_line(level: Level, line: &Line) {
    let json = |value: &line::Value| match value {
        line::Value::Number(number) => Value::from(*number),
        line::Value::Bool(is_on) => Value::from(*is_on),
        line::Value::Word(text) | line::Value::Text(text) => Value::from(text.as_str()),
        line::Value::List(items) => Value::from(items.as_slice()),
    };
    let fields = line.fields.iter().map(|(name, value)| (*name, json(value))).collect();
    log(if level < Level::Warn { "info" } else { "warn" }, &line.message, &fields);
}

/// Prints a log line in etcdutl's format to standard error.
fn log(level: &str, message: &str, fields: &Value) {
    let now = clock::rfc3339(clock::wall_nanos(), 3);
    let time = now.split('.').next().unwrap_or_default();
    let fields = fields.as_object().into_iter().flatten();
    let fields: Vec<(&str, Value)> = fields.map(|(name, value)| (name.as_str(), value.clone())).collect();
    let line = console_line([level, &format!("{time}Z"), "etcdutl", message], &fields);
    error_line!("{}", line.trim_end());
}
