//! The monotonic clock, used for all decisions, and the wall clock, used only in logs and responses.
use detcd_core::Moment;
use std::{
    mem::MaybeUninit,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
}

impl Clock {
    pub fn start() -> Clock {
        Clock { origin: Instant::now() }
    }

    pub fn now(&self) -> Moment {
        Moment(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    pub fn instant(&self, at: Moment) -> Instant {
        // A moment that overflows `Instant` is treated as one year from now.
        const FAR_FUTURE: Duration = Duration::from_secs(60 * 60 * 24 * 365);
        self.origin.checked_add(Duration::from_nanos(at.0)).unwrap_or_else(|| Instant::now() + FAR_FUTURE)
    }
}

/// The wall-clock time in nanoseconds since the Unix epoch.
pub fn wall_nanos() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}

/// Adds the offset of the machine's time zone, so that [`rfc3339`] shows the local time.
pub fn local_nanos(wall_nanos: u64) -> u64 {
    let second = (wall_nanos / 1_000_000_000).try_into().unwrap_or_default();
    let mut parts = MaybeUninit::<libc::tm>::zeroed();
    #[expect(unsafe_code, reason = "the standard library does not know time zones")]
    // SAFETY: both pointers are valid during the call, and zeros are a valid `tm` if `localtime_r` fails.
    let parts = unsafe {
        libc::localtime_r(&raw const second, parts.as_mut_ptr());
        parts.assume_init()
    };
    wall_nanos.saturating_add_signed(parts.tm_gmtoff.saturating_mul(1_000_000_000))
}

/// Formats nanoseconds since 1970 as `2006-01-02T15:04:05.000000Z` in UTC, with 1 to 9 digits after the point.
pub fn rfc3339(wall_nanos: u64, digits: usize) -> String {
    let (secs, nanos) = (wall_nanos / 1_000_000_000, wall_nanos % 1_000_000_000);
    let (days, second) = (secs / 86_400, secs % 86_400);
    let (year, month, day) = date_from_days(days);
    let fraction = format!("{nanos:09}");
    let fraction = fraction.get(..digits.clamp(1, 9)).unwrap_or(&fraction);
    format!(
        "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}.{fraction}Z",
        second / 3600,
        second / 60 % 60,
        second % 60
    )
}

/// Returns year, month and day for a number of days since 1970-01-01. Counts in 400-year eras that begin in March, so
/// that the leap day is the last of its year.
fn date_from_days(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    let month = if months_since_march < 10 { months_since_march + 3 } else { months_since_march - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_times_are_formatted_as_rfc_3339() {
        let second = 1_000_000_000;
        assert_eq!(rfc3339(0, 6), "1970-01-01T00:00:00.000000Z");
        assert_eq!(rfc3339(951_827_696 * second + 123_456_789, 6), "2000-02-29T12:34:56.123456Z");
        assert_eq!(rfc3339(1_709_164_800 * second, 9), "2024-02-29T00:00:00.000000000Z");
        assert_eq!(rfc3339(4_102_444_799 * second + 1_000, 6), "2099-12-31T23:59:59.000001Z");
    }

    #[test]
    fn a_moment_beyond_the_clock_does_not_panic() {
        let clock = Clock::start();
        assert!(clock.instant(Moment(u64::MAX)) > Instant::now() + Duration::from_secs(3600));
        assert!(clock.now() <= clock.now());
    }
}
