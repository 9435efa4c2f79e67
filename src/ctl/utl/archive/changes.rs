//! `archive changes`.
use std::ffi::OsString;
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStringExt as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use detcd_archive::ChainId;
use detcd_archive::changes::{Change, Found, Request, changes};
use serde_json::json;

use super::{Source, coverage, time};
use crate::cli::{Exit, error_line, write_out};
use crate::data_dir::files;
use crate::go::{format_time, quote};

/// Lists which key changed when, and by which user if authentication is on
///
/// Kubernetes runs without etcd's authentication, so only its audit log knows the user.
/// To bring deleted keys back, use `etcdctl undo`. To get the whole state before a change,
/// pass the previous revision to `archive restore --revision`.
#[derive(Args, Debug)]
pub struct ChangesArgs {
    #[command(flatten)]
    source: Source,
    /// Only keys with this prefix
    #[arg(long, value_name = "KEY", default_value = "")]
    prefix: OsString,
    /// Start time: 2026-12-21T10:15:00Z, '2026-12-21 10:15', 10:15:30, '15m ago'; local unless it has a zone
    #[arg(long, value_name = "TIME", value_parser = time::parse, allow_hyphen_values = true)]
    since: Option<u64>,
    /// End time
    #[arg(long, value_name = "TIME", value_parser = time::parse, allow_hyphen_values = true)]
    until: Option<u64>,
    /// Only deletions
    #[arg(long)]
    deletes: bool,
    /// Only the changes of this chain
    #[arg(long, value_name = "CHAIN")]
    chain: Option<ChainId>,
}

impl ChangesArgs {
    pub async fn run(self, is_json: bool) -> Result<(), Exit> {
        let times = self.since.unwrap_or(0)..=self.until.unwrap_or(u64::MAX);
        if times.is_empty() {
            let (since, until) = (format_time(*times.start()), format_time(*times.end()));
            return Err(Exit::bad_args(format!("--since, {since}, is after --until, {until}")));
        }
        let store = self.source.open()?;
        let mut scratch = files::scratch(&std::env::temp_dir()).map_err(Exit::error)?;
        let request = Request {
            cluster: self.source.cluster,
            chain: self.chain,
            prefix: self.prefix.clone().into_vec(),
            times,
        };
        let (mut written, mut shown, mut is_whole) = (Ok(()), 0_u64, true);
        let mut chain = None;
        let mut show = |found: Found<'_>| {
            match found {
                Found::Change(change) if self.deletes && !change.change.is_delete() => {}
                Found::Change(change) => {
                    shown += 1;
                    if let Some(before) = chain.replace(change.chain).filter(|before| *before != change.chain)
                    {
                        error_line!("Chain {before} ends here, and chain {} follows.", change.chain);
                    }
                    written = write_out(if is_json { json_of(&change) } else { line_of(&change) }.as_bytes());
                }
                Found::Gap { since, until } => {
                    error_line!(
                        "Warning: the archive has a gap from {} to {}",
                        format_time(since),
                        format_time(until)
                    );
                }
                Found::Broken(why) => {
                    is_whole = false;
                    error_line!("Warning: {why}");
                }
            }
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let covered = changes(&*store, &request, &mut *scratch, &mut show)
            .await
            .map_err(|error| self.source.explain(error))?;
        written?;
        if self.until.is_some_and(|until| until < covered.since) {
            return Err(Exit::error(format!(
                "the archive does not cover that time: it begins at {}",
                format_time(covered.since)
            )));
        }
        coverage::warn(&coverage::warnings(&covered, self.since, self.until));
        if !is_whole {
            return Err(Exit::error("a part of the archive cannot be read, so changes may be missing"));
        }
        let since = covered.since.max(*request.times.start());
        let until = covered.until.min(*request.times.end());
        if since <= until {
            let subject = if shown == 0 { "The archive has no such change" } else { "These are the changes" };
            error_line!("{subject} from {} to {}.", format_time(since), format_time(until));
        }
        Ok(())
    }
}

fn kind(change: &Change<'_>) -> &'static str {
    if change.change.is_delete() { "DELETE" } else { "PUT" }
}

fn line_of(change: &Change<'_>) -> String {
    let (entry, record) = (change.entry, &change.change.record);
    let mut line = format!(
        "{}{}  entry {}  revision {}  {} {}",
        if entry.is_late { "before " } else { "" },
        format_time(entry.time),
        entry.entry.index,
        record.mod_revision(),
        kind(change),
        quote(record.key())
    );
    if !change.user.is_empty() {
        line += &format!("  by {}", quote(change.user.as_bytes()));
    }
    if let Some(lease) = change.revoked {
        line += &format!("  at the end of lease {lease:016x}");
    }
    line + "\n"
}

fn json_of(change: &Change<'_>) -> String {
    let (entry, record) = (change.entry, &change.change.record);
    let object = json!({
        "time": format_time(entry.time),
        "timeIsUpperBound": entry.is_late,
        "chain": change.chain.to_string(),
        "entry": entry.entry.index,
        "revision": record.mod_revision(),
        "type": kind(change),
        "key": STANDARD.encode(record.key()),
        "user": change.user,
        "revokedLease": change.revoked,
        "previousRevision": change.change.prev.as_ref().map(|prev| prev.mod_revision()),
    });
    format!("{object}\n")
}
