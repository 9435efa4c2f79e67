//! The accepted and the refused forms of times.
use super::*;

// POSIX rules need no time zone database.
const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
const CHICAGO: &str = "CST6CDT,M3.2.0,M11.1.0";

fn read(text: &str, tz: &str) -> Result<i64, String> {
    parse_at(text, "2026-12-21T10:15:00+01:00".parse().unwrap(), Some(tz))
}

fn ms(rfc3339: &str) -> Result<i64, String> {
    Ok(DateTime::parse_from_rfc3339(rfc3339).unwrap().timestamp_millis())
}

#[test]
fn times_are_read_as_people_write_them() {
    for (expected, texts) in [
        ("2026-12-21T02:59:00Z", "2026-12-21T02:59:00Z|2026-12-21 02:59 UTC|2026-12-21 05:59+03|02:59Z|3:59"),
        ("2026-12-21T02:59:00Z", "2026-12-21 03:59|2026/12/21 03:59:00|21.12.2026 03:59|20261221T025900Z"),
        ("2026-12-21T02:59:00Z", "Mon Dec 21 03:59:00 CET 2026|Mon 21 Dec 2026 03:59:00 AM CET"),
        ("2026-12-21T02:59:00Z", "Sun, 20 Dec 2026 21:59:00 -0500|Sun Dec 20 09:59:00 PM EST 2026"),
        ("2026-12-21T02:59:00Z", "Dec 21 03:59:00|Mon 2026-12-21 03:59:00 CET|December 21st, 2026 at 3:59am"),
        ("2026-12-21T02:59:00Z", "2026-12-21 10:59:00 +0800 CST m=+0.01|2026-12-21 06:59:00 +0400 +04"),
        ("2026-12-21T02:59:00Z", "Mon Dec 21 2026 03:59:00 GMT+0100 (Central European Standard Time)"),
        ("2026-12-21T02:59:00Z", "1797821940|@1797821940|\"2026-12-21T04:59:00.000+0200\""),
        ("2026-12-21T02:59:00.250Z", "1797821940.25|1797821940250|1797821940250999|1797821940250999999"),
        ("2026-12-21T02:59:00.250Z", " 2026-12-21t02:59:00.250z\r\n|2026-12-20T21:59:00,250456789-05:00"),
        ("2026-12-20T23:00:00Z", "2026-12-21|today|midnight|12am|Monday"),
        ("2026-12-21T00:00:00Z", "2026-12-21Z|2026-12-21 UTC"),
        ("2026-12-20T13:00:00Z", "yesterday 14:00|2 PM Yesterday|14:00|Sunday 14:00"),
        ("2026-12-14T08:00:00Z", "last Monday 9:00"),
        ("2025-12-31T11:00:00Z", "Dec 31 noon"),
        ("2026-10-25T00:30:00Z", "2026-10-25 02:30 CEST"),
        ("2026-07-01T10:00:00Z", "2026-07-01 12:00"),
        ("2026-12-21T07:15:00Z", "2 hours ago|2h|-1h60m|120M ago|now-2h"),
        ("2026-12-20T09:15:00Z", "yesterday|a day ago|1d|last day"),
        ("2026-12-21T09:15:00Z", "Now"),
    ] {
        for text in texts.split('|') {
            assert_eq!(read(text, BERLIN), ms(expected), "{text}");
        }
    }
}

#[test]
fn doubtful_times_are_refused() {
    for (says, texts) in [
        (FORMS, "|25:00|13pm|81234|101500|2026|01/02/2026|21.12.26|2026-02-30|1:00 2:00|in 2 hours|1:00 +ää"),
        (FORMS, "yesterdy 14:00|tomorrow|next Monday|Dec 2026|10:00 (PST)|10:00 +25|soon"),
        ("ambiguous", "10:00 CST|10:00 IST|10:00 Europe/Berln"),
        ("clocks were changed", "2026-10-25 02:30|2026-03-29 02:30"),
        ("is a Monday", "Tue Dec 21 03:59:00 2026"),
        ("no such day", "Feb 30 10:00"),
    ] {
        for text in texts.split('|') {
            let result = read(text, BERLIN);
            assert!(result.as_ref().is_err_and(|why| why.contains(says)), "{text}: {result:?}");
        }
    }
}

#[test]
fn the_local_zone_decides_an_ambiguous_abbreviation() {
    assert_eq!(read("2026-12-20 10:00 CST", CHICAGO), ms("2026-12-20T16:00:00Z"));
    assert_eq!(read("2026-11-01 01:30 CDT", CHICAGO), ms("2026-11-01T06:30:00Z"));
    assert_eq!(read("2026-12-20 10:00 CST", "CST-8"), ms("2026-12-20T02:00:00Z"));
}

#[test]
fn a_mistyped_tz_fails_every_time_that_depends_on_it() {
    for tz in ["Europe/Berln", "Berlin", "CEST", "Europe", "+01:00"] {
        assert!(read("09:00", tz).unwrap_err().contains("TZ="), "{tz}");
        assert_eq!(read("09:00Z", tz), read("15m ago", tz));
    }
    assert_eq!(read("09:00", ""), ms("2026-12-21T09:00:00Z"));
}
