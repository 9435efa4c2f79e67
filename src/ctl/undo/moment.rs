//! The default moment of an undo from an archive: just before the selected keys began to be deleted.
use detcd_archive::restore::Target;
use detcd_undo::deletions::{Deletion, QUIET_MS, choose};
use detcd_undo::{Selection, kubernetes};

use super::{explain, keys, live::Live};
use crate::cli::{Exit, error_line};
use crate::ctl::utl::{archive::history::History, keys::Loaded};
use crate::go::format_time;

/// The search replays the archive, so it begins with the last day, and doubles the period until it finds a deletion.
const FIRST_PERIOD_MS: u64 = 24 * 3_600_000;
const LAST_PERIOD_MS: u64 = 4 * FIRST_PERIOD_MS;
const ALTERNATIVES_SHOWN: usize = 5;

pub struct Choice {
    pub deletion: Deletion,
    /// The beginning of the searched period; 0 for the whole archive.
    pub since: u64,
    /// The most likely other deletions, oldest first.
    pub alternatives: Vec<Deletion>,
    /// A later deletion could be the incident too.
    pub is_ambiguous: bool,
}

pub async fn before_deletion(
    history: &History,
    live: &mut Live,
    cluster_id: u64,
    selection: &Selection,
    given_since: Option<u64>,
) -> Result<(Loaded, Choice), Exit> {
    error_line!("Searching the archive for the deletion…");
    let Loaded { state: newest, archived, .. } = history.load(Target::Newest).await?;
    let (end, end_revision) = (archived.map_or(0, |(_, time)| time), newest.revision);
    // The archive lags behind its cluster. Without this check, an older deletion would be taken for the incident.
    let mut unarchived = Vec::new();
    if archived.is_some_and(|(chain, _)| chain.cluster.0 == cluster_id) {
        (unarchived, ..) = newest.partition(live, selection).await.map_err(|error| explain(&error))?;
        unarchived.retain(|record| record.lease() == 0 && !kubernetes::is_terminating(record.value()));
    }
    let is_namespace = |key| selection.path(key).is_some_and(kubernetes::Path::is_namespace);
    let (has_namespace, unarchived) =
        (unarchived.iter().any(|record| is_namespace(record.key())), unarchived.len());
    drop(newest);

    let mut period = FIRST_PERIOD_MS;
    let (mut deletions, chosen, since, warnings) = loop {
        let since =
            given_since.unwrap_or(if period > LAST_PERIOD_MS { 0 } else { end.saturating_sub(period) });
        let mut warnings = Vec::new();
        let deletions = history.deletions(selection, since..=u64::MAX, &mut warnings).await?;
        let chosen = choose(&deletions, selection);
        let is_rival = |deletion: Deletion| {
            deletion.before < end_revision
                && (has_namespace || !deletion.is_namespace() && 2 * unarchived > deletion.keys)
        };
        if unarchived > 0 && chosen.is_none_or(|at| is_rival(deletions[at])) {
            return Err(Exit::error(format!(
                "the archive ends at {}, before the deletion of {}. Run the command again after the next upload, or take the archive's last state with --revision {end_revision}",
                format_time(end),
                keys(unarchived)
            )));
        }
        // A deletion at the edge of the period may have begun before it.
        if since == 0
            || given_since.is_some()
            || chosen.is_some_and(|at| deletions[at].time > since + QUIET_MS)
        {
            break (deletions, chosen, since, warnings);
        }
        period *= 2;
    };
    let Some(chosen) = chosen else {
        warnings.iter().for_each(|warning| error_line!("Warning: {warning}"));
        return Err(Exit::error(format!(
            "the archive has no deletion of these keys{} up to its end, {}; the end of a lease does not count. Check the selection, or give --time or --revision; the last revision is {end_revision}",
            given_since.map_or_else(String::new, |since| format!(" from {}", format_time(since))),
            format_time(end)
        )));
    };
    let deletion = deletions.remove(chosen);
    let is_rival = |other: &Deletion| other.time >= deletion.time && other.is_notable();
    let is_ambiguous = deletions[chosen..].iter().any(is_rival);
    deletions.sort_by_key(|other| (is_rival(other), other.keys));
    let mut alternatives = deletions.split_off(deletions.len().saturating_sub(ALTERNATIVES_SHOWN));
    alternatives.sort_by_key(|other| (other.time, other.before));
    let mut loaded = history.load(Target::Revision(deletion.before)).await?;
    loaded.warnings.extend(warnings);
    Ok((loaded, Choice { deletion, since, alternatives, is_ambiguous }))
}
