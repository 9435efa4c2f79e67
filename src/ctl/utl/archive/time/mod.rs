//! Times and durations as an operator types or pastes them.
mod fields;
#[cfg(test)]
mod tests;
mod zone;

use chrono::{DateTime, Utc};

use crate::config;
use fields::Fields;
use zone::Zone;

const FORMS: &str = "a time looks like 2026-12-21T10:15:00Z, '2026-12-21 10:15', 10:15:30, 'yesterday 14:00', \
                     '2 hours ago', Unix seconds, or the output of `date -R`";

/// Milliseconds since 1970. A time without a zone is in the machine's.
pub fn parse(text: &str) -> Result<u64, String> {
    let tz = std::env::var_os("TZ").map(|tz| tz.to_string_lossy().into_owned());
    let ms = parse_at(text, Utc::now(), tz.as_deref())?;
    u64::try_from(ms).map_err(|_| "the time is before 1970".to_owned())
}

/// A duration in milliseconds.
pub fn parse_span(text: &str) -> Result<u64, String> {
    config::span::parse_span(text).map(|span| span.as_millis() as u64)
}

/// `tz` is the value of the variable TZ.
fn parse_at(text: &str, now: DateTime<Utc>, tz: Option<&str>) -> Result<i64, String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || "\u{feff}\"'[]".contains(c));
    if let Some(age) = age(&text.to_lowercase()) {
        return Ok(now.timestamp_millis().saturating_sub_unsigned(age));
    }
    if let Some(ms) = unix_time(text) {
        return Ok(ms);
    }
    let fields = Fields::parse(text).ok_or(FORMS)?;
    // Go prints both the offset and the abbreviation.
    let zone = match (fields.offset, &fields.zone) {
        (Some(offset), _) => Zone::fixed(offset)?,
        (None, Some(name)) => Zone::named(name, tz, now)?,
        (None, None) => Zone::local(tz)?,
    };
    zone.instant(fields.wall_clock(zone.wall_clock(now))?)
}

/// The milliseconds before now of a relative time.
fn age(text: &str) -> Option<u64> {
    match text {
        "now" => Some(0),
        "yesterday" => age("1d"),
        _ if text.starts_with("last ") => age(&text.replacen("last", "1", 1)),
        _ => {
            let span = text.strip_suffix("ago").or_else(|| text.strip_prefix("now-")).unwrap_or(text);
            parse_span(span.trim_start_matches('-')).ok()
        }
    }
}

/// The number of digits tells seconds from ms, µs and ns, and keeps a revision from being taken for a time in 1970.
fn unix_time(text: &str) -> Option<i64> {
    let number = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let ms_digits = match whole.len() {
        10 | 13 | 16 | 19 => 13,
        digits @ 1..10 if text.starts_with('@') => digits + 3,
        _ => return None,
    };
    let digits = format!("{whole}{fraction}000");
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits[..ms_digits].parse().ok())?
}
