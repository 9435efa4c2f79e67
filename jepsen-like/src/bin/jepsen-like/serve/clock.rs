//! The time of day of a record's moments, as the logs of the application have it.

use chrono::{DateTime, Local, SecondsFormat, TimeDelta};
use detcd_client_lints::record::Time;

/// The beginning of a record, in the time zone of this machine.
#[derive(Clone, Copy)]
pub struct Clock(DateTime<Local>);

impl Clock {
    pub fn now() -> Clock {
        Clock(Local::now())
    }

    fn at(self, at: Time) -> DateTime<Local> {
        self.0 + TimeDelta::microseconds(at.cast_signed())
    }

    /// As in 14:03:07.250.
    pub fn of_day(self, at: Time) -> String {
        self.at(at).format("%H:%M:%S%.3f").to_string()
    }

    /// With the date and the zone, by RFC 3339.
    pub fn whole(self, at: Time) -> String {
        self.at(at).to_rfc3339_opts(SecondsFormat::Millis, true)
    }
}
