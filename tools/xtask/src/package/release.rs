//! Version, platform and time of a release.

use std::path::Path;

use super::{notices, tree::Tree};
use crate::{Failure, git};

pub struct Release {
    pub version: String,
    /// The processor as Go, Debian and container images call it.
    pub arch: &'static str,
    /// The time of all files, in seconds since 1970.
    pub time: u64,
    /// The content of the third-party notices.
    pub notices: String,
}

impl Release {
    /// The release of this checkout.
    pub fn current(root: &Path, target: &str) -> Result<Release, Failure> {
        let arch = match target.split('-').next() {
            Some("x86_64") => "amd64",
            Some("aarch64") => "arm64",
            _ => return Err(Failure::new(format!("{target}: only x86_64 and aarch64 can be packaged"))),
        };
        if !target.contains("-linux-") {
            return Err(Failure::new(format!("{target}: only programs for Linux can be packaged")));
        }
        let time =
            std::env::var("SOURCE_DATE_EPOCH").ok().or_else(|| git(root, &["log", "-1", "--format=%ct"]));
        let time = time.ok_or_else(|| Failure::new("git knows no commit here: set SOURCE_DATE_EPOCH"))?;
        let time = time.parse().map_err(|_| Failure::new(format!("{time:?} is no time in seconds")))?;
        // All packages of the workspace have one version.
        Ok(Release {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            arch,
            time,
            notices: notices::notices(root, target)?,
        })
    }

    pub fn put_notices(&self, tree: &mut Tree, dir: &str) {
        tree.file(&format!("{dir}/{}", notices::NAME), 0o644, self.notices.clone());
    }

    /// As in JSON: 2026-01-31T23:59:59Z.
    pub fn rfc3339(&self) -> String {
        let (year, month, day) = date(self.time);
        let [hour, minute, second] = clock(self.time);
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
    }

    /// The time as zip files have it. Theirs begins in 1980.
    pub fn zip_time(&self) -> zip::DateTime {
        let ((year, month, day), [hour, minute, second]) =
            (date(self.time), clock(self.time).map(|part| part as u8));
        zip::DateTime::from_date_and_time(year as u16, month as u8, day as u8, hour, minute, second)
            .unwrap_or_default()
    }

    /// As in mails: Sat, 31 Jan 2026 23:59:59 +0000.
    pub fn rfc2822(&self) -> String {
        const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
        const MONTHS: [&str; 12] =
            ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
        let (year, month, day) = date(self.time);
        let [hour, minute, second] = clock(self.time);
        let (weekday, month) = (DAYS[(self.time / DAY % 7) as usize], MONTHS[month as usize - 1]);
        format!("{weekday}, {day:02} {month} {year} {hour:02}:{minute:02}:{second:02} +0000")
    }
}

const DAY: u64 = 86_400;

fn clock(time: u64) -> [u64; 3] {
    [time % DAY / 3600, time % 3600 / 60, time % 60]
}

/// Year, month and day.
fn date(time: u64) -> (u64, u64, u64) {
    let is_leap =
        |year: u64| year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    let (mut year, mut days) = (1970, time / DAY);
    while days >= 365 + u64::from(is_leap(year)) {
        days -= 365 + u64::from(is_leap(year));
        year += 1;
    }
    let mut month = 1;
    for length in [31, 28 + u64::from(is_leap(year)), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
        if days < length {
            break;
        }
        days -= length;
        month += 1;
    }
    (year, month, days + 1)
}
