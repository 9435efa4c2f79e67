//! `diagnose`: what is wrong with a cluster, on one page. Not in etcdctl.
//!
//! `collect` asks the members, `verdict` judges the facts, `remedy` words the commands, and `page` and this module show them.

mod collect;
mod facts;
mod finding;
mod log;
mod metrics;
mod page;
mod platform;
mod remedy;
#[cfg(test)]
mod tests;
mod verdict;

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;

use clap::Args;

use self::facts::Member;
use self::finding::Severity;
use self::platform::Platform;
use self::verdict::Report;
use super::context::Context;
use super::globals::Options;
use super::print::{Format, Rows, draw};
use crate::cli::{Exit, write_out};
use crate::go::human_size;

const AFTER_HELP: &str = "\
Queries all members in parallel, even if some are down, and never writes to them. The first line is the verdict. Exits with 1 \
if the cluster is unhealthy.

Without --output and -w it prints a summary. The HTML and JSON reports add the settings and measurements of each member, the \
largest key prefixes, and the warnings and errors of the given logs. All forms name the heaviest client of the last ten seconds, \
if `etcdctl top` would.

Examples:
  etcdctl diagnose
  etcdctl diagnose --output report.html   a printable HTML report
  etcdctl diagnose -w json | jq .findings
  etcdctl diagnose --output report.html --log /var/log/etcd.log --no-keys";

/// Diagnoses cluster problems (not in etcd's etcdctl)
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct DiagnoseArgs {
    /// Write HTML to this file, or JSON if the name ends with .json or with -w json
    #[arg(long, value_name = "FILE")]
    output: Option<String>,
    /// Include the tail of this member log; can be repeated
    #[arg(long, value_name = "FILE")]
    log: Vec<String>,
    /// Omit keys: all prefixes, and all log fields but the message
    #[arg(long)]
    no_keys: bool,
    /// Also query members that are not in --endpoints [default: true]
    #[arg(long)]
    cluster: Option<bool>,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Page,
    Json,
    Summary,
}

impl DiagnoseArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        if !self.words.is_empty() {
            return Err(Exit::bad_args("diagnose command accepts no arguments; did you mean --output?"));
        }
        let mut globals = context.globals.clone();
        let is_page = globals.take_format("html");
        let Options { settings, printer, .. } = context.options_with(&globals)?;
        let form = match (printer.format, &self.output) {
            _ if is_page => Form::Page,
            (Format::Json, _) => Form::Json,
            (Format::Simple, Some(file)) if file.ends_with(".json") => Form::Json,
            (Format::Simple, Some(_)) => Form::Page,
            (Format::Simple, None) => Form::Summary,
            (Format::Table | Format::Fields | Format::Protobuf, _) => {
                return Err(Exit::bad_feature("diagnose supports the output formats simple, json and html"));
            }
        };
        // Wrong paths are errors before the cluster is asked.
        let named = |path: &str, error| Exit::error(format!("{path}: {error}"));
        let read = |path: &String| log::read(path, !self.no_keys).map_err(|error| named(path, error));
        let logs = self.log.iter().map(read).collect::<Result<_, Exit>>()?;
        let file = match &self.output {
            Some(path) => Some((path, open(path).map_err(|error| named(path, error))?)),
            None => None,
        };
        let mut facts = collect::collect(&settings, self.cluster.unwrap_or(true), !self.no_keys).await?;
        facts.logs = logs;
        let has_service_variable = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        facts.platform = Platform::detect("/".as_ref(), has_service_variable, &facts.members);
        let report = Report::new(facts);
        let text = match form {
            Form::Page => page::page(&report),
            Form::Json => serde_json::to_string_pretty(&report).map_err(Exit::error)? + "\n",
            Form::Summary => summary(&report),
        };
        match file {
            None => write_out(text.as_bytes())?,
            Some((path, mut file)) => {
                let written = empty(&file).and_then(|()| file.write_all(text.as_bytes()));
                let summary = summary(&report);
                write_out(summary.as_bytes())?;
                written.map_err(|error| named(path, error))?;
                write_out(format!("\nReport written to {path}\n").as_bytes())?;
            }
        }
        if report.healthy { Ok(()) } else { Err(Exit::error("unhealthy cluster")) }
    }
}

/// Opens the file without truncating it: an existing report stays until there is a new one.
fn open(path: &str) -> std::io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Truncates a regular file. Pipes and terminals have no length.
fn empty(file: &File) -> std::io::Result<()> {
    if file.metadata()?.is_file() { file.set_len(0) } else { Ok(()) }
}

/// For a terminal: the verdict, the other findings, and a line for each member.
fn summary(report: &Report) -> String {
    let mut text = format!("{}\n", report.verdict);
    for finding in report.findings.iter().skip(1) {
        let word = if finding.severity == Severity::Problem { "problem" } else { "warning" };
        text += &format!("{word}: {}\n", finding.line());
    }
    let cells = report.facts.members.iter().map(cells).collect();
    let header = &["member", "state", "version", "term", "db size", "quota", "read", "log sync, 99 %"];
    let heaviest = report
        .facts
        .heaviest_client
        .as_ref()
        .map(|client| format!("\nheaviest client: {client}; see: etcdctl top\n"));
    text + "\n" + &draw(&Rows { header, cells }) + &heaviest.unwrap_or_default()
}

fn cells(member: &Member) -> Vec<String> {
    let status = member.status.as_ref();
    let read = member.linearizable_read.as_ref().or(member.serializable_read.as_ref());
    let read = read.map(|read| match &read.error {
        Some(_) => "fails".to_owned(),
        None => page::milliseconds(read.milliseconds),
    });
    let sync = member.metrics.as_ref().and_then(|metrics| metrics.wal_fsync);
    vec![
        member.label().to_owned(),
        page::role(member).to_owned(),
        status.map(|status| status.version.clone()).unwrap_or_default(),
        status.map(|status| status.term.to_string()).unwrap_or_default(),
        status.map(|status| human_size(status.db_bytes)).unwrap_or_default(),
        status
            .filter(|status| status.quota_bytes > 0)
            .map(|it| human_size(it.quota_bytes))
            .unwrap_or_default(),
        read.unwrap_or_default(),
        sync.map(|sync| page::milliseconds(sync.p99_milliseconds)).unwrap_or_default(),
    ]
}
