//! Dates of certificates.

use super::der;

#[derive(Clone, Debug)]
pub struct Time {
    /// Since 1970.
    pub seconds: i64,
    /// Tag and text, if not the usual ones.
    pub written: Option<(u8, String)>,
}

impl Time {
    pub fn new(seconds: i64) -> Time {
        Time { seconds, written: None }
    }

    /// Year, month and so on, as a `GeneralizedTime` without its zone.
    pub fn digits(&self) -> String {
        let (days, second) = (self.seconds.div_euclid(86400), self.seconds.rem_euclid(86400));
        // Years that begin in March, in periods of 400 years from the year 0 on.
        let day = days + 719_468;
        let (period, day) = (day.div_euclid(146_097), day.rem_euclid(146_097));
        let year = (day - day / 1460 + day / 36524 - day / 146_096) / 365;
        let day = day - (365 * year + year / 4 - year / 100);
        let month = (5 * day + 2) / 153;
        let day = day - (153 * month + 2) / 5 + 1;
        let (year, month) = (year + period * 400 + i64::from(month > 9), (month + 2) % 12 + 1);
        let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
        format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}")
    }

    pub fn to_der(&self) -> Vec<u8> {
        if let Some((tag, text)) = &self.written {
            return der::element(*tag, text.as_bytes());
        }
        let digits = self.digits() + "Z";
        if ("1950".."2050").contains(&&digits[..4]) {
            der::element(der::UTC_TIME, &digits.as_bytes()[2..])
        } else {
            der::element(der::GENERALIZED_TIME, digits.as_bytes())
        }
    }
}
