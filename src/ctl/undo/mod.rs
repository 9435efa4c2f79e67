//! `undo`: brings keys from an archive or a snapshot file back into a live cluster. Not in etcdctl.
//!
//! The crate `detcd-undo` decides what to write. This module has the flags, the confirmation and the output.
mod hazards;
mod live;
mod moment;
mod report;

use std::time::{Duration, Instant};

use clap::Args;
use detcd_archive::restore::Target;
use detcd_core::{ClientError, ClusterId, SeededBugs};
use detcd_proto::etcdserverpb::{RangeRequest, ResponseHeader};
use detcd_undo::{
    CallError, Cluster as _, Options, Outcome, Plan, Policy, Progress, Stop, apply, deletions::Kind, verify,
};

use self::{live::Live, report::Report};
use super::context::Context;
use super::password;
use super::utl::archive::{counted, history::parse_time};
use super::utl::keys::{Loaded, Source, SourceArgs, is_json, target};
use crate::cli::{Exit, error_line, write_err, write_out};
use crate::client::{Client, Timeout};
use crate::process::Signals;

/// The defaults of `--max-request-bytes` in a server and in etcdctl. No call tells a server's limit.
const SERVER_REQUEST_BYTES: usize = 1_572_864;
const CLIENT_REQUEST_BYTES: usize = 2 << 20;
/// Room for the header that a server adds before it checks the size.
const HEADER_BYTES: usize = 256;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

const AFTER_HELP: &str = "\
Without --time or --revision, takes each key's last value before its deletion from an archive, or a snapshot's latest state.
Shows the difference, and asks before it writes. Deletes nothing, and never overwrites a change made after the difference.
Writes one transaction if the keys fit a request: 1.5 MiB, or --max-request-bytes. After a failure, run it again.
Kubernetes objects take several revisions, in an order that suits their controllers.
Reads the keys back, and exits with 1 if some have not stayed.

Examples:
  etcdctl undo s3://backups/prod --namespace shop
  etcdctl undo saved.db --prefix /app/ --dry-run
  etcdctl undo s3://backups/prod --pattern '/app/*/config' --time '15m ago' --overwrite";

/// Brings keys from an archive or a snapshot file back into the cluster
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct UndoArgs {
    #[command(flatten)]
    from: SourceArgs,
    /// Search for the deletion from this time on [default: the archive's last day, then further back]
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with_all = ["time", "revision"])]
    since: Option<u64>,
    /// Of several deletions in the archive, undo the one that begins after this revision
    #[arg(long, value_name = "REVISION", conflicts_with_all = ["time", "revision"])]
    deletion: Option<i64>,
    /// Also write the keys that have another value or lease now
    #[arg(long)]
    overwrite: bool,
    /// Leave out keys with a lease, such as locks and Kubernetes events
    #[arg(long)]
    skip_leased: bool,
    /// Write no key unless the cluster accepts all in one transaction
    #[arg(long)]
    atomic: bool,
    /// Allow a cluster other than the archive's
    #[arg(long)]
    other_cluster: bool,
    /// Show the whole difference, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

impl UndoArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        let selection = self.from.keys.selection();
        let Some(first) = selection.ranges().into_iter().next().filter(|_| !self.from.keys.is_empty()) else {
            return Err(Exit::bad_args(
                "undo needs --prefix, --pattern or --namespace; --prefix '' selects all keys",
            ));
        };
        let mut source = Source::open(&self.from.source, &self.from.archive)?;
        let globals = context.options()?;
        let (settings, is_json) = (&globals.settings, is_json(globals.printer.format)?);
        let mut live = Live {
            client: Client::open(settings, Timeout::Command).await?,
            timeout: settings.command_timeout,
        };
        // A wrong endpoint or password shows before the source is read, which can take minutes.
        let probe = RangeRequest { key: first.start, count_only: true, ..Default::default() };
        let header = live.range(probe).await.map_err(|error| explain(&error))?.header.unwrap_or_default();

        let target = target(self.from.time, self.from.revision);
        let is_own = match &mut source {
            Source::Archive(history) => history.follow_lineage(ClusterId(header.cluster_id), target).await?,
            Source::Snapshot(_) => false,
        };
        let (mut loaded, choice) = match (&source, target) {
            (Source::Archive(history), Target::Newest) => {
                let hints = moment::Hints { since: self.since, deletion: self.deletion };
                let (loaded, choice) =
                    moment::before_deletion(history, &mut live, header, &selection, hints).await?;
                (loaded, Some(choice))
            }
            _ if self.since.is_some() => {
                return Err(Exit::bad_args("--since needs an archive: a snapshot file has no times"));
            }
            _ if self.deletion.is_some() => {
                return Err(Exit::bad_args(
                    "--deletion needs an archive; for a snapshot file, give --revision",
                ));
            }
            (_, target) => (source.load(target).await?, None),
        };
        if loaded.state.records(&selection).next().is_none() {
            return Err(Exit::error(format!(
                "no key matches at revision {}; `etcdutl keys get --keys-only` lists the keys",
                loaded.state.revision
            )));
        }
        let policy =
            Policy { overwrites: self.overwrite, skips_leased: self.skip_leased, is_atomic: self.atomic };
        let plan =
            Plan::new(&mut live, &loaded.state, &selection, policy).await.map_err(|error| explain(&error))?;
        loaded.warnings.extend(hazards::warnings(&plan, &selection));
        if self.atomic && plan.has_objects {
            loaded.warnings.push("Kubernetes' watches can miss objects that share a revision: leave out --atomic, or restart all controllers and kubelets afterwards".to_owned());
        }
        let collision = hazards::collision(&mut live, &plan, &selection, &mut loaded.warnings).await;
        if choice.as_ref().is_some_and(|choice| choice.deletion.kind == Kind::EncryptedNamespace) {
            loaded.warnings.push(
                "the Namespace object is encrypted, so the moment is inferred from its updates".to_owned(),
            );
        }
        let ambiguity = choice.as_ref().filter(|_| self.yes).and_then(|choice| choice.ambiguity(&plan));
        let refusals = [
            self.check_cluster(&mut loaded, header).filter(|_| !is_own),
            hazards::futility(&plan, &selection),
            ambiguity,
            collision,
        ];
        let mut refusals = refusals.into_iter().flatten();
        let refusal = if self.dry_run { None } else { refusals.next() };
        loaded.warnings.extend(refusals);

        let limit = if settings.request_limit == CLIENT_REQUEST_BYTES {
            SERVER_REQUEST_BYTES
        } else {
            settings.request_limit
        };
        let options = Options { request_bytes: limit.saturating_sub(HEADER_BYTES), bugs: SeededBugs::NONE };
        let report = Report {
            loaded: &loaded,
            choice: choice.as_ref(),
            plan: &plan,
            transactions: plan.transactions(options.request_bytes),
        };
        if !is_json {
            write_out(report.difference(self.dry_run).as_bytes())?;
        } else if !self.yes && !self.dry_run {
            write_err(report.difference(false).as_bytes());
        }
        loaded.warnings.iter().for_each(|warning| error_line!("Warning: {warning}"));
        let mut progress = None;
        let result = match refusal {
            Some(refusal) => Err(Exit::error(refusal)),
            None if self.dry_run || plan.writes.is_empty() => Ok(()),
            None if !self.yes && !confirm(&plan, &settings.endpoints).await? => {
                Err(Exit::error("not confirmed, so nothing was written; --yes skips the question"))
            }
            None => write(&mut live, &plan, options, progress.insert(Progress::default())).await,
        };
        let text = if is_json {
            Some(report.json(progress.as_ref()))
        } else {
            progress.map(|progress| report.result(&progress))
        };
        write_out(text.unwrap_or_default().as_bytes())?;
        result
    }

    /// Returns a refusal for another cluster's archive. A snapshot has no cluster ID, so its members are only a hint.
    fn check_cluster(&self, loaded: &mut Loaded, live: ResponseHeader) -> Option<String> {
        match loaded.archived {
            _ if self.other_cluster => {}
            Some((chain, _)) if chain.cluster.0 != live.cluster_id => {
                return Some(format!(
                    "the archive is of cluster {}, and the endpoints are of cluster {:x}; add --other-cluster if that is intended",
                    chain.cluster, live.cluster_id
                ));
            }
            None if loaded.state.view.members.iter().all(|member| member.id.0 != live.member_id) => {
                loaded.warnings.push(format!(
                    "the snapshot may be of another cluster: it lacks member {:x}",
                    live.member_id
                ));
            }
            _ => {}
        }
        None
    }
}

async fn confirm(plan: &Plan, endpoints: &[String]) -> Result<bool, Exit> {
    let question = format!("Write {} to {}?", keys(plan.writes.len()), endpoints.join(","));
    // The connection must answer pings while the operator reads.
    Ok(tokio::task::spawn_blocking(move || password::confirm(&question)).await.map_err(Exit::error)??)
}

async fn write(live: &mut Live, plan: &Plan, options: Options, progress: &mut Progress) -> Result<(), Exit> {
    const RERUN: &str = "Run the command again to see and write what is missing";
    let (mut signals, mut shown_at) = (Signals::listen()?, Instant::now());
    let show = |progress: &Progress| {
        if shown_at.elapsed() >= PROGRESS_INTERVAL {
            shown_at = Instant::now();
            error_line!("{} of {}…", progress.outcomes.len(), keys(plan.writes.len()));
        }
    };
    let write_and_verify = async {
        apply(live, plan, options, progress, show).await?;
        verify(live, plan, progress).await.map_err(Stop::Failed)
    };
    let result = tokio::select! {
        result = write_and_verify => result,
        (signal, name) = signals.next() => return Err(Exit::like(128 + signal as u8, format!("signal: {name}. {RERUN}"))),
    };
    match result {
        Ok(()) if progress.outcomes.contains(&Outcome::TooLarge) => {
            Err(Exit::error("some keys need a higher --max-request-bytes, in the cluster and in etcdctl"))
        }
        Ok(()) if !progress.gone.is_empty() => Err(Exit::error(format!(
            "{} did not stay: stop the clients that delete them, such as kube-controller-manager, and run the command again; --overwrite also takes the place of their successors",
            keys(progress.gone.len())
        ))),
        Ok(()) if progress.outcomes.contains(&Outcome::Unclaimed) => Err(Exit::error(
            "Kubernetes would delete the disks of volumes without their claims: stop kube-controller-manager, and run the command again with the claims and --overwrite",
        )),
        Ok(()) => Ok(()),
        Err(Stop::NotAtomic(error)) => Err(Exit::error(format!(
            "the keys do not fit one transaction: {}; select fewer keys, or leave out --atomic",
            error.0
        ))),
        Err(Stop::Failed(error)) => Err(Exit::error(format!("{}. {RERUN}", explain(&error).reason()))),
    }
}

fn explain(error: &CallError) -> Exit {
    let advice = [
        (ClientError::NoSpace, "; free space, and then run `etcdctl alarm disarm`"),
        (ClientError::UserEmpty, "; give --user"),
        (
            ClientError::PermissionDenied,
            "; the user must read each prefix, and each pattern up to its first wildcard, and write the restored keys",
        ),
    ];
    let advice = advice.iter().find(|(known, _)| error.is(known)).map_or("", |(_, advice)| advice);
    Exit::error(format!("{}{advice}", error.0))
}

fn keys(count: usize) -> String {
    counted(count as u64, "key")
}
