//! Converts a record's timestamps to local time, so that they can be matched with the application's logs.

use chrono::{DateTime, Local, SecondsFormat, TimeDelta};
use detcd_client_lints::record::Time;

/// The start time of a record, in this machine's time zone.
#[derive(Clone, Copy)]
pub struct Clock(DateTime<Local>);

impl Clock {
    pub fn now() -> Clock {
        Clock(Local::now())
    }

    fn at(self, at: Time) -> DateTime<Local> {
        self.0 + TimeDelta::microseconds(at.cast_signed())
    }

    /// The time of day, such as 14:03:07.250.
    pub fn of_day(self, at: Time) -> String {
        self.at(at).format("%H:%M:%S%.3f").to_string()
    }

    /// The RFC 3339 timestamp, with date and time zone.
    pub fn whole(self, at: Time) -> String {
        self.at(at).to_rfc3339_opts(SecondsFormat::Millis, true)
    }
}
