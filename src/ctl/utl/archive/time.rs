//! Times as an operator types or pastes them.
use chrono::{DateTime, Days, Local, LocalResult, NaiveDate, NaiveDateTime, NaiveTime, TimeZone, Utc};

use crate::go::parse_duration;

const FORMS: &str = "a time looks like 2026-12-21T10:15:00Z, '2026-12-21 10:15', 10:15:30 or '15m ago'";

/// Milliseconds since 1970. A time without a zone is in the machine's.
pub fn parse(text: &str) -> Result<u64, String> {
    let ms = parse_at(text, &Local::now())?;
    u64::try_from(ms).map_err(|_| "the time is before 1970".to_owned())
}

fn parse_at<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<i64, String> {
    let text = text.trim().to_ascii_lowercase();
    let ago = text.strip_suffix("ago").unwrap_or(&text).trim().trim_start_matches('-');
    if text == "now" {
        return Ok(now.timestamp_millis());
    }
    if let Ok(span) = parse_duration(ago) {
        return Ok(now.timestamp_millis().saturating_sub(span.as_millis().try_into().unwrap_or(i64::MAX)));
    }
    if let Some(rest) = ["utc", "gmt", "z"].into_iter().find_map(|zone| text.strip_suffix(zone)) {
        // Go prints both the offset and the name.
        return with_offset(rest.trim()).map_or_else(|| in_zone(rest.trim(), &now.with_timezone(&Utc)), Ok);
    }
    with_offset(&text).map_or_else(|| in_zone(&text, now), Ok)
}

fn with_offset(text: &str) -> Option<i64> {
    let text = text.replacen('t', " ", 1);
    let read = |form| DateTime::parse_from_str(&text, form).ok();
    ["%F %T%.f %#z", "%F %R %#z"].into_iter().find_map(read).map(|time| time.timestamp_millis())
}

/// A date with or without a time, or the last moment with this time of day.
fn in_zone<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<i64, String> {
    let of_day =
        |text: &str| ["%T%.f", "%R"].into_iter().find_map(|form| NaiveTime::parse_from_str(text, form).ok());
    let (date, time) = text.split_once(['t', ' ']).unwrap_or((text, "00:00"));
    let local = match (NaiveDate::parse_from_str(date, "%F"), of_day(time.trim()), of_day(text)) {
        (Ok(date), Some(time), _) => NaiveDateTime::new(date, time),
        (.., Some(time)) => now.date_naive().and_time(time) - Days::new(u64::from(time > now.time())),
        _ => return Err(FORMS.to_owned()),
    };
    match now.timezone().from_local_datetime(&local) {
        LocalResult::Single(time) => Ok(time.timestamp_millis()),
        _ => Err(format!(
            "the clocks were changed at {local}: add the zone's offset, as in {}+01:00",
            local.format("%FT%T")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let now = DateTime::parse_from_rfc3339("2026-12-21T10:15:00+01:00").unwrap();
        for (text, expected) in [
            ("2026-12-21T02:59:00Z", "2026-12-21T02:59:00Z"),
            (" 2026-12-21t02:59:00.250z\r\n", "2026-12-21T02:59:00.250Z"),
            ("2026-12-21T02:59:00.123456789-05:00", "2026-12-21T07:59:00.123Z"),
            ("2026-12-21T02:59:00.000+0200", "2026-12-21T00:59:00Z"),
            ("2026-12-21 02:59:00 +0000 UTC", "2026-12-21T02:59:00Z"),
            ("2026-12-21 02:59+03", "2026-12-20T23:59:00Z"),
            ("2026-12-21 02:59 UTC", "2026-12-21T02:59:00Z"),
            ("2026-12-21 02:59", "2026-12-21T01:59:00Z"),
            ("2026-12-21", "2026-12-20T23:00:00Z"),
            ("2:59", "2026-12-21T01:59:00Z"),
            ("23:30:10", "2026-12-20T22:30:10Z"),
            ("09:00Z", "2026-12-21T09:00:00Z"),
            ("15m ago", "2026-12-21T09:00:00Z"),
            ("-1h15m", "2026-12-21T08:00:00Z"),
            ("Now", "2026-12-21T09:15:00Z"),
        ] {
            let expected = DateTime::parse_from_rfc3339(expected).unwrap().timestamp_millis();
            assert_eq!(parse_at(text, &now), Ok(expected), "{text}");
        }
        for wrong in ["", "yesterday", "21.12.2026 10:15", "25:00", "2026-12-21 10:15 CET", "1798247660"] {
            assert_eq!(parse_at(wrong, &now), Err(FORMS.to_owned()), "{wrong}");
        }
    }
}
