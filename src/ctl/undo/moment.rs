//! The default moment of an undo from an archive: just before each selected key was deleted.
use std::time::{Duration, Instant};

use detcd_archive::{Point, restore::Target};
use detcd_core::store::RecordRef;
use detcd_proto::etcdserverpb::ResponseHeader;
use detcd_undo::deletions::{Deletion, QUIET_MS, choose};
use detcd_undo::{Cluster as _, Plan, Selection, kubernetes};

use super::{explain, keys, live::Live, report::describe};
use crate::cli::{Exit, error_line};
use crate::ctl::utl::{archive::history::History, keys::Loaded};
use crate::go::format_time;

/// The search replays the archive, so it begins with the last day, and doubles the period until it finds a deletion.
const FIRST_PERIOD_MS: u64 = 24 * 3_600_000;
const LAST_PERIOD_MS: u64 = 4 * FIRST_PERIOD_MS;
const ALTERNATIVES_SHOWN: usize = 5;
/// Three uploads at the default `--archive-interval`.
const UPLOAD_WAIT: Duration = Duration::from_secs(15);

/// The flags that narrow the search.
#[derive(Clone, Copy)]
pub struct Hints {
    pub since: Option<u64>,
    /// The revision before the wanted deletion.
    pub deletion: Option<i64>,
}

pub struct Choice {
    pub deletion: Deletion,
    /// The beginning of the searched period; 0 for the whole archive.
    pub since: u64,
    /// The most likely other deletions, oldest first.
    pub alternatives: Vec<Deletion>,
    /// Those of them that could be the incident too. Empty if the operator has chosen.
    rivals: Vec<Deletion>,
}

impl Choice {
    /// A refusal for `--yes`.
    pub fn ambiguity(&self, plan: &Plan) -> Option<String> {
        let is_later = |rival: &Deletion| rival.before > self.deletion.before;
        let which = match self.rivals.iter().any(is_later) {
            _ if self.rivals.is_empty() || plan.writes.is_empty() => return None,
            true => "a later",
            false => "an earlier",
        };
        let mut all = [&self.rivals[..], &[self.deletion]].concat();
        all.sort_by_key(|deletion| (deletion.time, deletion.before));
        let offers = Vec::from_iter(all.iter().map(offer));
        Some(format!("{which} deletion could be meant too; choose one: {}", offers.join(", ")))
    }
}

fn offer(deletion: &Deletion) -> String {
    format!("--deletion {} ({})", deletion.before, describe(deletion))
}

/// Waits until the archive has all that the cluster had when the command began. Returns its end, and whether it stays behind.
async fn await_upload(
    history: &History,
    live: &mut Live,
    header: ResponseHeader,
) -> Result<(Point, bool), Exit> {
    let (started_at, mut has_waited) = (Instant::now(), false);
    loop {
        let (cluster, end) = history.end().await?;
        let is_behind = cluster.0 == header.cluster_id && end.revision < header.revision;
        if !is_behind || started_at.elapsed() >= UPLOAD_WAIT {
            return Ok((end, is_behind));
        }
        if !std::mem::replace(&mut has_waited, true) {
            error_line!("Waiting for the archive to reach revision {}…", header.revision);
        }
        live.pause().await;
    }
}

pub async fn before_deletion(
    history: &History,
    live: &mut Live,
    header: ResponseHeader,
    selection: &Selection,
    hints: Hints,
) -> Result<(Loaded, Choice), Exit> {
    let (Point { time: end, revision: end_revision, .. }, is_behind) =
        await_upload(history, live, header).await?;
    error_line!("Searching the archive for the deletion…");
    let mut unarchived = 0;
    if is_behind {
        let newest = history.load(Target::Newest).await?.state;
        let (absent, ..) = newest.partition(live, selection).await.map_err(|error| explain(&error))?;
        let is_lost =
            |record: &&RecordRef<'_>| record.lease() == 0 && !kubernetes::is_terminating(record.value());
        unarchived = absent.iter().filter(is_lost).count();
    }

    let mut period = FIRST_PERIOD_MS;
    let (mut deletions, chosen, since, mut warnings) = loop {
        let since =
            hints.since.unwrap_or(if period > LAST_PERIOD_MS { 0 } else { end.saturating_sub(period) });
        let mut warnings = Vec::new();
        let deletions = history.deletions(selection, since, &mut warnings).await?;
        let chosen = match hints.deletion {
            Some(before) => deletions.iter().position(|deletion| deletion.before == before),
            None => choose(&deletions, selection),
        };
        // An older deletion must not be taken for the incident.
        if unarchived > 0 && hints.deletion.is_none() {
            let older =
                chosen.map(|at| format!(". To undo an older deletion, give {}", offer(&deletions[at])));
            return Err(Exit::error(format!(
                "the archive ends at {}, before the deletion of {}. Run the command again after the next upload, or take the archive's last state with --revision {end_revision}{}",
                format_time(end),
                keys(unarchived),
                older.unwrap_or_default()
            )));
        }
        // A deletion at the edge of the period may have begun before it.
        if since == 0
            || hints.since.is_some()
            || chosen.is_some_and(|at| deletions[at].time > since + QUIET_MS)
        {
            break (deletions, chosen, since, warnings);
        }
        period *= 2;
    };
    if is_behind {
        warnings.push(format!(
            "the archive ends at revision {end_revision}, and the cluster is at {}; later writes and deletions are unknown",
            header.revision
        ));
    }
    let Some(chosen) = chosen else {
        warnings.iter().for_each(|warning| error_line!("Warning: {warning}"));
        if let Some(before) = hints.deletion {
            return Err(Exit::error(format!(
                "no deletion of these keys begins just after revision {before}; --dry-run without --deletion lists them, with the same selection and --since"
            )));
        }
        return Err(Exit::error(format!(
            "the archive has no deletion of these keys{} up to its end, {}; the end of a lease does not count. Check the selection, or give --time or --revision; the last revision is {end_revision}",
            hints.since.map_or_else(String::new, |since| format!(" from {}", format_time(since))),
            format_time(end)
        )));
    };
    let deletion = deletions.remove(chosen);
    deletions.sort_by_key(|other| (other.rivals(&deletion), other.keys));
    let mut alternatives = deletions.split_off(deletions.len().saturating_sub(ALTERNATIVES_SHOWN));
    alternatives.sort_by_key(|other| (other.time, other.before));
    let is_rival = |other: &Deletion| hints.deletion.is_none() && other.rivals(&deletion);
    let rivals = alternatives.iter().copied().filter(is_rival).collect();
    let mut loaded = history.load_before(&deletion, selection).await?;
    loaded.warnings.extend(warnings);
    Ok((loaded, Choice { deletion, since, alternatives, rivals }))
}
