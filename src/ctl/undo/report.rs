//! The output of an undo: the difference before it, and the result after it. Values may be secrets, and are never shown.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use detcd_undo::deletions::Deletion;
use detcd_undo::{Outcome, Plan, Progress};
use serde_json::{Value, json};

use super::{keys, moment::Choice};
use crate::ctl::utl::{archive::counted, keys::Loaded};
use crate::go::{format_time, quote};

/// Keys of each kind that are listed, except in a dry run.
const KEYS_SHOWN: usize = 20;

pub struct Report<'a> {
    pub loaded: &'a Loaded,
    pub choice: Option<&'a Choice>,
    pub plan: &'a Plan,
    pub transactions: usize,
}

pub fn describe(deletion: &Deletion) -> String {
    let namespace = if deletion.is_namespace() { "a namespace with " } else { "" };
    format!("{namespace}{} at {}", keys(deletion.keys), format_time(deletion.time))
}

fn list(lines: &mut Vec<String>, sign: char, listed: &[&[u8]], limit: usize) {
    lines.extend(listed.iter().take(limit).map(|key| format!("{sign} {}", quote(key))));
    if listed.len() > limit {
        lines.push(format!("{sign} … and {} more; --dry-run lists all", listed.len() - limit));
    }
}

impl Report<'_> {
    /// The keys to create, to overwrite and to keep.
    fn keys_by_action(&self) -> [Vec<&[u8]>; 3] {
        let writes = |is_absent| {
            let writes = self.plan.writes.iter().filter(|write| (write.guard == 0) == is_absent);
            writes.map(|write| write.record.key()).collect()
        };
        [writes(true), writes(false), self.plan.kept.iter().map(|record| record.key()).collect()]
    }

    fn later_values(&self) -> usize {
        self.plan
            .writes
            .iter()
            .filter(|write| write.record.mod_revision() > self.loaded.state.revision)
            .count()
    }

    fn keys_by_outcome(&self, progress: &Progress) -> [Vec<&[u8]>; 4] {
        [Outcome::Written, Outcome::Conflict, Outcome::TooLarge, Outcome::Unclaimed].map(|wanted| {
            let done = self.plan.writes.iter().zip(&progress.outcomes);
            done.filter(|(_, outcome)| **outcome == wanted).map(|(write, _)| write.record.key()).collect()
        })
    }

    fn gone(&self, progress: &Progress) -> Vec<&[u8]> {
        progress.gone.iter().map(|at| self.plan.writes[*at].record.key()).collect()
    }

    pub fn difference(&self, lists_all: bool) -> String {
        let (plan, revision) = (self.plan, self.loaded.state.revision);
        let mut lines = vec![match (self.choice, self.loaded.archived) {
            (Some(choice), _) => {
                format!("Revision {revision}, just before the deletion of {}.", describe(&choice.deletion))
            }
            (None, Some((_, time))) => format!("Revision {revision} of {}.", format_time(time)),
            (None, None) => format!("Revision {revision} of the snapshot."),
        }];
        if let Some(choice) = self.choice {
            lines.extend(
                (choice.since > 0)
                    .then(|| format!("Searched since {}; --since changes that.", format_time(choice.since))),
            );
            let other = |other: &Deletion| {
                format!("Another deletion: {} (--revision {})", describe(other), other.before)
            };
            lines.extend(choice.alternatives.iter().map(other));
        }
        if let later @ 1.. = self.later_values() {
            lines.push(format!(
                "{} written after that revision, and restored with the last value.",
                keys(later)
            ));
        }
        let [created, overwritten, kept] = self.keys_by_action();
        for (sign, listed) in [('+', &created), ('~', &overwritten), ('!', &kept)] {
            list(&mut lines, sign, listed, if lists_all { usize::MAX } else { KEYS_SHOWN });
        }
        let counts = [
            (created.len(), "to restore (+)"),
            (overwritten.len(), "to overwrite (~)"),
            (kept.len(), "changed since, kept without --overwrite (!)"),
            (plan.skipped_leased, "with a lease, skipped"),
            (plan.unchanged, "unchanged"),
            (plan.added, "created since, kept"),
        ];
        lines.extend(
            counts
                .iter()
                .filter(|(count, _)| *count > 0)
                .map(|(count, what)| format!("{} {what}", keys(*count))),
        );
        if !plan.leases.is_empty() {
            lines.push(format!(
                "{} to reuse, or to grant again with the full TTL",
                counted(plan.leases.len() as u64, "lease")
            ));
        }
        lines.push(match self.transactions {
            0 => "Nothing to restore.".to_owned(),
            1 => "Atomic: one transaction, unless the cluster's limits are lower.".to_owned(),
            count if plan.has_objects || !plan.pauses.is_empty() => format!("Not atomic: {count} transactions, because Kubernetes' watches can miss objects that share a revision."),
            count => format!("Not atomic: the request size limit needs {count} transactions."),
        });
        if !plan.pauses.is_empty() {
            lines.push(format!(
                "{} for Kubernetes' controllers to catch up.",
                counted(plan.pauses.len() as u64, "pause")
            ));
        }
        lines.join("\n") + "\n"
    }

    pub fn result(&self, progress: &Progress) -> String {
        let ([written, conflicts, too_large, unclaimed], mut lines) =
            (self.keys_by_outcome(progress), Vec::new());
        for (listed, why) in [
            (conflicts, "changed by another client meanwhile"),
            (too_large, "larger than the request size limit"),
            (unclaimed, "volumes whose claims are not in place"),
        ] {
            lines.extend((!listed.is_empty()).then(|| format!("{} not written, {why}:", keys(listed.len()))));
            list(&mut lines, '!', &listed, KEYS_SHOWN);
        }
        if !progress.granted.is_empty() {
            lines.push(format!(
                "Granted {} again, which will expire unless renewed.",
                counted(progress.granted.len() as u64, "lease")
            ));
        }
        let how = match (progress.revision, progress.transactions) {
            (None, _) => String::new(),
            (Some(revision), 1) => format!(" in one transaction, at revision {revision}"),
            (Some(revision), count) => {
                format!(" in {count} transactions (not atomic), up to revision {revision}")
            }
        };
        lines.push(format!("Restored {} of {}{how}.", written.len(), keys(self.plan.writes.len())));
        if !progress.gone.is_empty() {
            lines.push(format!("{} deleted or replaced since:", keys(progress.gone.len())));
            list(&mut lines, '-', &self.gone(progress), KEYS_SHOWN);
        }
        if progress.in_doubt > 0 {
            lines.push(format!("The outcome of a transaction with {} is unknown.", keys(progress.in_doubt)));
        }
        lines.join("\n") + "\n"
    }

    /// `progress` is `None` if no write was attempted.
    pub fn json(&self, progress: Option<&Progress>) -> String {
        let encoded = |keys: Vec<&[u8]>| Value::from_iter(keys.iter().map(|key| STANDARD.encode(key)));
        let deletion = |deletion: &Deletion| json!({ "revisionBefore": deletion.before, "time": format_time(deletion.time), "keys": deletion.keys });
        let result = progress.map(|progress| {
            let [written, conflicts, too_large, unclaimed] = self.keys_by_outcome(progress);
            json!({
                "written": written.len(),
                "conflicts": encoded(conflicts),
                "tooLarge": encoded(too_large),
                "unclaimed": encoded(unclaimed),
                "gone": encoded(self.gone(progress)),
                "unknown": progress.in_doubt,
                "transactions": progress.transactions,
                "revision": progress.revision,
                "grantedLeases": progress.granted,
            })
        });
        let [create, overwrite, keep] = self.keys_by_action().map(encoded);
        let object = json!({
            "revision": self.loaded.state.revision,
            "time": self.loaded.archived.map(|(_, time)| format_time(time)),
            "deletion": self.choice.map(|choice| deletion(&choice.deletion)),
            "otherDeletions": Value::from_iter(self.choice.iter().flat_map(|choice| &choice.alternatives).map(deletion)),
            "laterValues": self.later_values(),
            "create": create,
            "overwrite": overwrite,
            "keep": keep,
            "unchanged": self.plan.unchanged,
            "createdSince": self.plan.added,
            "skippedLeased": self.plan.skipped_leased,
            "leases": self.plan.leases.len(),
            "transactions": self.transactions,
            "warnings": self.loaded.warnings,
            "result": result,
        });
        format!("{object}\n")
    }
}
