//! `archive restore`.
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::Args;
use detcd_archive::ChainId;
use detcd_archive::coverage::STALE_AFTER_MS;
use detcd_archive::restore::{Notice, Request, Restored, Target, restore};
use detcd_core::checkpoint::Image;
use detcd_driver::startup::restored::REVISION_BUMP;
use serde_json::json;

use super::{Source, counted, coverage, describe, point_json, time};
use crate::cli::{Exit, error_line, shell_quote, write_out};
use crate::ctl::{password, utl::FILES};
use crate::data_dir::files;
use crate::go::format_time;

/// Saves a point-in-time state as a snapshot file, for `snapshot restore`
///
/// Without --time, --revision or --entry, saves the latest state.
#[derive(Args, Debug)]
pub struct RestoreArgs {
    #[command(flatten)]
    source: Source,
    /// The snapshot file to write
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The state at this time: 2026-12-21T10:15:00Z, '2026-12-21 10:15', 10:15:30, '15m ago'; local unless it has a zone
    #[arg(long, value_name = "TIME", value_parser = time::parse, group = "moment", allow_hyphen_values = true)]
    time: Option<u64>,
    /// The last state with this revision
    #[arg(long, value_name = "N", group = "moment")]
    revision: Option<i64>,
    /// The state after this Raft log entry
    #[arg(long, value_name = "N", group = "moment")]
    entry: Option<u64>,
    /// The chain, if several chains have the moment
    #[arg(long, value_name = "CHAIN")]
    chain: Option<ChainId>,
    /// Start from the full copy at this entry, not the latest copy before the target
    #[arg(long, value_name = "ENTRY")]
    full_copy: Option<u64>,
    /// The history to follow if a cluster and its clone wrote to one chain
    #[arg(long, value_name = "1|2", value_parser = clap::value_parser!(u8).range(1..=2))]
    branch: Option<u8>,
    /// Replace an existing FILE without asking
    #[arg(long)]
    overwrite: bool,
}

impl RestoreArgs {
    pub async fn run(self, is_json: bool) -> Result<(), Exit> {
        let store = self.source.open()?;
        let targets =
            [self.time.map(Target::Time), self.revision.map(Target::Revision), self.entry.map(Target::Entry)];
        let target = targets.into_iter().flatten().next().unwrap_or_default();
        let request = Request {
            target,
            cluster: self.source.cluster,
            chain: self.chain,
            copy: self.full_copy,
            branch: self.branch.map(|number| usize::from(number) - 1),
            now: coverage::now(),
            ..Request::default()
        };
        if self.file.is_dir() {
            return Err(Exit::bad_args(format!(
                "{} is a folder: name the snapshot file to write",
                self.file.display()
            )));
        }
        self.confirm_overwrite()?;
        let folder = self.file.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
        let mut scratch = files::scratch(folder).map_err(Exit::error)?;
        let state =
            restore(&*store, request, &mut *scratch).await.map_err(|error| self.source.explain(error))?;
        drop(scratch);
        let warnings = warnings(target, &state);
        let Restored { view, log_position, chain, copy, point, highest_revision, .. } = state;
        let bump = REVISION_BUMP.saturating_add(highest_revision - point.revision);
        let (keys, leases) = (view.keyspace.len() as u64, view.leases.len() as u64);
        files::write_snapshot(&self.file, Image::new(view, &log_position)).map_err(Exit::error)?;
        FILES.fsync_dir(folder).map_err(Exit::error)?;
        coverage::warn(&warnings);
        let file = self.file.display().to_string();
        let text = if is_json {
            let (cluster, chain) = (chain.cluster.to_string(), chain.id.to_string());
            let (state, copy) = (point_json(point), point_json(copy));
            json!({ "file": file, "cluster": cluster, "chain": chain, "state": state, "fullCopy": copy, "keys": keys, "leases": leases, "bumpRevision": bump, "warnings": warnings }).to_string()
        } else {
            format!(
                "Saved {} in {file}: {}, {}.\nNext, for each member: etcdutl snapshot restore {} --bump-revision {bump} --mark-compacted --data-dir DIR …",
                describe(point),
                counted(keys, "key"),
                counted(leases, "lease"),
                shell_quote(&file),
            )
        };
        write_out(format!("{text}\n").as_bytes())
    }

    /// Scripts that rewrite one file keep working: only a terminal is asked.
    fn confirm_overwrite(&self) -> Result<(), Exit> {
        if self.overwrite || !self.file.metadata().is_ok_and(|metadata| metadata.len() > 0) {
            return Ok(());
        }
        if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            error_line!("{} exists and will be replaced.", self.file.display());
            return Ok(());
        }
        match password::confirm(&format!("{} exists. Replace it?", self.file.display()))? {
            true => Ok(()),
            false => Err(Exit::error("the file was left as it is; --overwrite replaces it without asking")),
        }
    }
}

/// The reasons why the state may not be what the operator expects.
pub fn warnings(target: Target, state: &Restored) -> Vec<String> {
    let mut warnings: Vec<String> = state.notices.iter().map(|notice| warning(notice, state)).collect();
    if matches!(target, Target::Newest | Target::Time(_)) {
        warnings.extend(coverage::ahead_of_clock(state.end.time));
    }
    if target == Target::Newest {
        warnings.extend(coverage::stale(state.end.time, STALE_AFTER_MS));
    }
    warnings
}

fn warning(notice: &Notice, state: &Restored) -> String {
    let end = format_time(state.end.time);
    match notice {
        Notice::Skipped(why) => format!("{why}; this restore did not need it"),
        Notice::Gap { until } => {
            format!(
                "the time lies in a gap of the archive, from {end} to {}; this is the state before it",
                format_time(*until)
            )
        }
        Notice::Doubt(doubt) => coverage::describe(doubt),
        Notice::Succeeds { chain, until } => format!(
            "this state is from chain {}, which a restored or copied cluster may have written; --chain {chain} gives the \
             earlier history, which ends at {}",
            state.chain.id,
            format_time(*until)
        ),
        Notice::Ends => format!("the archive has nothing after {end}"),
        Notice::TimesLost { until } => format!(
            "a restart lost the times of the next entries; they were written before {}, perhaps before the time asked for. \
             `archive changes` lists them",
            format_time(*until)
        ),
        Notice::OtherVersion(version) => {
            format!(
                "a server of version {version} wrote the full copy, and this version may apply an entry differently"
            )
        }
    }
}
