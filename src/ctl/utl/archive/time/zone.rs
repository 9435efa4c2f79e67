//! Time zones. chrono cannot serve here: it ignores an invalid TZ, and does not expose abbreviations.
use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};
use tz::TimeZone;

use super::FORMS;

const DAY_SECONDS: i64 = 24 * 60 * 60;
/// These names work without a time zone database, which the container image lacks.
const UTC_NAMES: [&str; 7] = ["", "Z", "UT", "UTC", "GMT", "Etc/UTC", "Etc/GMT"];
/// Abbreviations with one meaning, by minutes east of UTC. AST, BST, CDT, CST, IST and PST each have several.
const ABBREVIATIONS: [(i32, &str); 19] = [
    (-600, "HST"),
    (-540, "AKST"),
    (-480, "AKDT"),
    (-420, "MST PDT"),
    (-360, "MDT"),
    (-300, "EST"),
    (-240, "EDT"),
    (0, "WET"),
    (60, "CET WAT WEST"),
    (120, "CAT CEST EET SAST"),
    (180, "EAT EEST MSK"),
    (480, "AWST HKT SGT"),
    (540, "JST KST"),
    (570, "ACST"),
    (600, "AEST"),
    (630, "ACDT"),
    (660, "AEDT"),
    (720, "NZST"),
    (780, "NZDT"),
];

pub struct Zone(TimeZone);

fn is_utc(name: &str) -> bool {
    UTC_NAMES.iter().any(|utc| utc.eq_ignore_ascii_case(name))
}

impl Zone {
    pub fn fixed(offset_seconds: i32) -> Result<Zone, String> {
        TimeZone::fixed(offset_seconds).map(Zone).map_err(|_| FORMS.to_owned())
    }

    /// The machine's zone. `tz` is the value of the variable TZ.
    pub fn local(tz: Option<&str>) -> Result<Zone, String> {
        match tz {
            None | Some(":/etc/localtime") => Ok(Zone(TimeZone::local().unwrap_or_else(|_| TimeZone::utc()))),
            Some(tz) if is_utc(tz.trim_start_matches(':')) => Zone::fixed(0),
            Some(tz) => TimeZone::from_posix_tz(tz).map(Zone).map_err(|_| {
                format!("TZ={tz:?} is no time zone that this machine knows: correct it, or add an offset such as +01:00")
            }),
        }
    }

    /// A zone such as Europe/Berlin, or an abbreviation that is unambiguous or that the local zone used in the last year.
    pub fn named(name: &str, tz: Option<&str>, now: DateTime<Utc>) -> Result<Zone, String> {
        let unknown =
            || format!("the time zone {name:?} is unknown or ambiguous: use an offset such as +01:00");
        if is_utc(name) {
            return Zone::fixed(0);
        }
        if name.contains('/') && name.starts_with(char::is_alphabetic) {
            return TimeZone::from_posix_tz(name).map(Zone).map_err(|_| unknown());
        }
        let is_name = |known: &str| known.eq_ignore_ascii_case(name);
        if let Some((minutes, _)) = ABBREVIATIONS.iter().find(|(_, names)| names.split(' ').any(is_name)) {
            return Zone::fixed(minutes * 60);
        }
        let local = Zone::local(tz)?;
        let mut recent =
            (0..366).flat_map(|days| local.0.find_local_time_type(now.timestamp() - days * DAY_SECONDS));
        Zone::fixed(
            recent.find(|kind| is_name(kind.time_zone_designation())).ok_or_else(unknown)?.ut_offset(),
        )
    }

    fn offset_at(&self, unix_seconds: i64) -> i64 {
        self.0.find_local_time_type(unix_seconds).map_or(0, |kind| kind.ut_offset().into())
    }

    pub fn wall_clock(&self, time: DateTime<Utc>) -> NaiveDateTime {
        time.naive_utc() + TimeDelta::seconds(self.offset_at(time.timestamp()))
    }

    /// Milliseconds since 1970. Fails for a time that a clock change skips or repeats.
    pub fn instant(&self, wall_clock: NaiveDateTime) -> Result<i64, String> {
        let seconds = wall_clock.and_utc().timestamp();
        let mut offsets = vec![self.offset_at(seconds - DAY_SECONDS), self.offset_at(seconds + DAY_SECONDS)];
        offsets.dedup();
        offsets.retain(|offset| self.offset_at(seconds - offset) == *offset);
        match offsets[..] {
            [offset] => Ok(wall_clock.and_utc().timestamp_millis() - offset * 1000),
            _ => Err(format!(
                "the clocks were changed at {wall_clock}: add the zone's offset, as in {}+01:00",
                wall_clock.format("%FT%T")
            )),
        }
    }
}
