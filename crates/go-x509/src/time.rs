//! The two forms of a time in a certificate, with the deviations from RFC 5280 that Go accepts.
use crate::{
    Error,
    der::{GENERALIZED_TIME, Reader, UTC_TIME},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Time {
    /// Seconds since 1970.
    pub seconds: i64,
    /// The offset of the time's zone from UTC, in seconds.
    pub zone: i64,
}

pub fn read(input: &mut Reader<'_>) -> Result<Time, Error> {
    if input.next_is(UTC_TIME) {
        let content = input.read(UTC_TIME);
        content.and_then(|text| utc(text.0)).ok_or(Error::new("x509: malformed UTCTime"))
    } else if input.next_is(GENERALIZED_TIME) {
        let content = input.read(GENERALIZED_TIME);
        content.and_then(|text| generalized(text.0)).ok_or(Error::new("x509: malformed GeneralizedTime"))
    } else {
        Err(Error::new("x509: unsupported time format"))
    }
}

/// `YYMMDDhhmm[ss]` and a zone.
fn utc(text: &[u8]) -> Option<Time> {
    let year = i64::from(two_digits(text)?);
    let year = if year < 50 { 2000 + year } else { 1900 + year };
    let rest = &text[2..];
    let has_seconds = rest.get(8).is_some_and(u8::is_ascii_digit);
    moment(year, rest, has_seconds)
}

/// `YYYYMMDDhhmmss` and a zone.
fn generalized(text: &[u8]) -> Option<Time> {
    let year = i64::from(two_digits(text)?) * 100 + i64::from(two_digits(&text[2..])?);
    moment(year, &text[4..], true)
}

fn two_digits(text: &[u8]) -> Option<u32> {
    match text {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9', ..] => {
            Some(u32::from(tens - b'0') * 10 + u32::from(ones - b'0'))
        }
        _ => None,
    }
}

fn moment(year: i64, text: &[u8], has_seconds: bool) -> Option<Time> {
    let part = |index: usize| text.get(index * 2..).and_then(two_digits);
    let (month, day, hour, minute) = (part(0)?, part(1)?, part(2)?, part(3)?);
    let second = if has_seconds { part(4)? } else { 0 };
    let zone = zone_offset(&text[if has_seconds { 10 } else { 8 }..])?;
    let is_valid = (1..=12).contains(&month)
        && (1..=days_in(year, month)).contains(&day)
        && hour < 24
        && minute < 60
        && second < 60;
    let of_day = i64::from(hour * 3600 + minute * 60 + second);
    is_valid.then_some(Time { seconds: days_before(year, month, day) * 86_400 + of_day - zone, zone })
}

/// `Z`, or `+hhmm` and `-hhmm` unless they are zero.
fn zone_offset(zone: &[u8]) -> Option<i64> {
    let (sign, rest) = match zone {
        b"Z" => return Some(0),
        [b'+', rest @ ..] => (1, rest),
        [b'-', rest @ ..] => (-1, rest),
        _ => return None,
    };
    let hours = two_digits(rest)?;
    let minutes = two_digits(&rest[2..])?;
    let is_valid = rest.len() == 4 && hours <= 24 && minutes < 60 && (hours, minutes) != (0, 0);
    is_valid.then_some(sign * i64::from(hours * 3600 + minutes * 60))
}

fn is_leap(year: i64) -> bool {
    year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
}

fn days_in(year: i64, month: u32) -> u32 {
    match month {
        2 if is_leap(year) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Days from 1970 to this day. Counts years from March, so that a leap day is the last of its year.
fn days_before(year: i64, month: u32, day: u32) -> i64 {
    let month = i64::from(month);
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    year * 365 + leap_days + (month * 153 + 2) / 5 + i64::from(day) - 719_469
}

/// `2006-01-02T15:04:05Z`, or with `+01:00` in place of the `Z`.
pub fn rfc3339(Time { seconds, zone }: Time) -> String {
    let secs = seconds + zone;
    let days = secs.div_euclid(86_400);
    // The first guess is some years too late, since it ignores leap days.
    let mut year = 1973 + days.div_euclid(365);
    while days_before(year, 1, 1) > days {
        year -= 1;
    }
    let month = (1..=12).rev().find(|month| days_before(year, *month, 1) <= days).unwrap_or(1);
    let day = days - days_before(year, month, 1) + 1;
    let of_day = secs.rem_euclid(86_400);
    let (hour, minute, second) = (of_day / 3600, of_day / 60 % 60, of_day % 60);
    let zone = match zone / 60 {
        0 => "Z".to_string(),
        zone => format!("{}{:02}:{:02}", if zone < 0 { '-' } else { '+' }, zone.abs() / 60, zone.abs() % 60),
    };
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{zone}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_two_forms() {
        for (tag, text, secs) in [
            (UTC_TIME, "700101000000Z", Some(0)),
            (UTC_TIME, "7001010000Z", Some(0)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (UTC_TIME, "500101000000Z", Some(-631_152_000)),
            (UTC_TIME, "700101010000+0100", Some(0)),
            (UTC_TIME, "700101000000+0000", None),
            (UTC_TIME, "700229000000Z", None),
            (GENERALIZED_TIME, "19700101000000Z", Some(0)),
            (GENERALIZED_TIME, "00010101000000Z", Some(-62_135_596_800)),
            (GENERALIZED_TIME, "20000229000000Z", Some(951_782_400)),
            (GENERALIZED_TIME, "20500101000000Z", Some(2_524_608_000)),
            (GENERALIZED_TIME, "197001010000Z", None),
            (GENERALIZED_TIME, "19700101000000.5Z", None),
            (GENERALIZED_TIME, "1970", None),
        ] {
            let der = [&[tag, text.len() as u8], text.as_bytes()].concat();
            assert_eq!(read(&mut Reader(&der)).ok().map(|time| time.seconds), secs, "{text}");
        }
    }

    #[test]
    fn seconds_become_a_date() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (-1, "1969-12-31T23:59:59Z"),
            (2_524_607_999, "2049-12-31T23:59:59Z"),
            (-62_135_596_800, "0001-01-01T00:00:00Z"),
        ] {
            assert_eq!(rfc3339(Time { seconds, zone: 0 }), text);
        }
        assert_eq!(rfc3339(Time { seconds: 0, zone: -5400 }), "1969-12-31T22:30:00-01:30");
    }
}
