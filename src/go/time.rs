//! Times as Go prints them in RFC 3339.
use chrono::{Local, SecondsFormat, TimeZone as _};

/// Milliseconds since 1970, in the machine's time zone.
pub fn format_time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Local.timestamp_millis_opt(ms).single());
    time.map_or_else(
        || format!("{ms} ms after 1970"),
        |time| time.to_rfc3339_opts(SecondsFormat::Millis, true),
    )
}
