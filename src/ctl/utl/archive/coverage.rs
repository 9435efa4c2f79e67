//! The warnings about the time that an archive covers, shared by its commands.
use std::time::Duration;

use detcd_archive::coverage::{Coverage, Doubt, STALE_AFTER_MS};
use detcd_core::Limits;

use crate::cli::error_line;
use crate::go::{format_duration, format_time};

/// Milliseconds since 1970.
pub fn now() -> u64 {
    chrono::Utc::now().timestamp_millis().try_into().unwrap_or(0)
}

pub fn warn(warnings: &[String]) {
    for warning in warnings {
        error_line!("Warning: {warning}");
    }
}

/// All warnings for a command that asks for the time from `since` to `until`.
pub fn warnings(covered: &Coverage, since: Option<u64>, until: Option<u64>) -> Vec<String> {
    let mut warnings = shortfalls(covered, since, until);
    warnings.extend(covered.doubts.iter().map(describe));
    warnings.extend(ahead_of_clock(covered.until));
    warnings.extend(stale(covered.until, STALE_AFTER_MS).filter(|_| until.is_none()));
    warnings
}

/// The ends of the requested time that the archive does not cover.
pub fn shortfalls(covered: &Coverage, since: Option<u64>, until: Option<u64>) -> Vec<String> {
    let mut warnings = Vec::new();
    if since.is_some_and(|since| since < covered.since) {
        warnings.push(format!("the archive has nothing before {}", format_time(covered.since)));
    }
    if since.max(until) > Some(covered.until) {
        warnings.push(format!("the archive has nothing after {}", format_time(covered.until)));
    }
    warnings
}

pub fn stale(end: u64, max_age: u64) -> Option<String> {
    let age = now().checked_sub(end).filter(|age| *age > max_age)?;
    let age = format_duration(Duration::from_secs(age / 1000));
    Some(format!("the archive is stale: its newest restorable state is of {}, {age} ago", format_time(end)))
}

pub fn ahead_of_clock(end: u64) -> Option<String> {
    (end > now() + Limits::default().archive.clock_tolerance.as_millis()).then(|| {
        format!(
            "the archive reaches {}, which is in the future: a clock is or was wrong, so a choice by time misses \
             writes; choose by revision",
            format_time(end)
        )
    })
}

pub fn describe(doubt: &Doubt) -> String {
    match *doubt {
        Doubt::Rivals([(senior, senior_end), (junior, junior_end)]) => format!(
            "chains {senior} (until {}) and {junior} (until {}) overlap: a clone or a restored copy began the second \
             while the first was in use",
            format_time(senior_end),
            format_time(junior_end)
        ),
        Doubt::Forked(chain) => format!("the last entries of chain {chain} may be a clone's"),
        Doubt::NoCopy { chain, until, is_unfinished } => format!(
            "chain {chain} reaches {} and cannot be restored: {}",
            format_time(until),
            if is_unfinished { "its first full copy is unfinished" } else { "it has no full copy" }
        ),
    }
}
