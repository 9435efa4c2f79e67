//! Splits a calendar time into its fields. Programs print them in many orders, so each word is recognized by its shape.
use chrono::{Datelike as _, Days, Month, NaiveDate, NaiveDateTime, NaiveTime, Timelike as _, Weekday};

use super::FORMS;

#[derive(Default)]
pub struct Fields {
    year: Option<i32>,
    month: Option<u32>,
    day: Option<u32>,
    weekday: Option<Weekday>,
    /// "last Monday" is never today.
    excludes_today: bool,
    days_ago: Option<u64>,
    time: Option<NaiveTime>,
    /// Seconds east of UTC.
    pub offset: Option<i32>,
    pub zone: Option<String>,
}

/// None if the field is given twice.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Puts spaces between fields, and nowhere else.
fn separate(text: &str) -> String {
    let mut spaced = String::new();
    for (at, c) in text.char_indices() {
        let word = spaced.rsplit(' ').next().unwrap_or_default();
        let is_between_digits = word.ends_with(|c: char| c.is_ascii_digit())
            && text[at + c.len_utf8()..].starts_with(|c: char| c.is_ascii_digit());
        spaced.push(match c {
            ',' if is_between_digits && word.contains(':') => '.',
            'T' | 't' | '_' if is_between_digits => ' ',
            _ if c == ',' || c.is_whitespace() => ' ',
            _ => c,
        });
    }
    [" am", " pm", " AM", " PM"].iter().fold(spaced + " ", |text, half| {
        text.replace(&format!("{half} "), &format!("{} ", half.trim_start()))
    })
}

/// Reads +1, +01, +0100 or +01:00.
fn offset(word: &str) -> Option<i32> {
    let digits = word.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() <= 2 => (digits, "0"),
        None => digits.split_at_checked(digits.len() - 2)?,
    };
    let below = |text: &str, end| text.parse::<i32>().ok().filter(|number| is_number(text) && *number < end);
    Some((below(hours, 24)? * 60 + below(minutes, 60)?) * if word.starts_with('-') { -60 } else { 60 })
}

/// 01/02/2026 and two-digit years are refused, because countries order them differently.
fn date(word: &str) -> Option<NaiveDate> {
    let read =
        |form| NaiveDate::parse_from_str(word, form).ok().filter(|date| (1000..=9999).contains(&date.year()));
    let compact = (word.len() == 8).then_some("%Y%m%d");
    ["%F", "%Y/%m/%d", "%d.%m.%Y", "%d-%b-%Y"].into_iter().chain(compact).find_map(read)
}

impl Fields {
    pub fn parse(text: &str) -> Option<Fields> {
        // Drops Go's monotonic clock reading.
        let text = text.split(" m=").next()?;
        // Mail and JavaScript explain the offset in parentheses.
        let comment = text.split_once(" (").filter(|_| text.ends_with(')'));
        let mut fields = Fields::default();
        separate(comment.map_or(text, |(text, _)| text))
            .split_whitespace()
            .try_for_each(|word| fields.add(word))?;
        let has_moment = fields.time.is_some() || fields.day.is_some() || fields.days_ago.is_some();
        let is_complete = fields.weekday.is_some() || has_moment && !fields.excludes_today;
        (is_complete && (comment.is_none() || fields.offset.is_some())).then_some(fields)
    }

    fn add(&mut self, original: &str) -> Option<()> {
        let word = original.to_ascii_lowercase();
        let day =
            ["st", "nd", "rd", "th", "."].iter().find_map(|end| word.strip_suffix(end)).unwrap_or(&word);
        if let Some(offset) = offset(word.trim_start_matches("utc").trim_start_matches("gmt")) {
            // Go prints the offset again for a zone without an abbreviation.
            self.offset.replace(offset).is_none_or(|earlier| earlier == offset).then_some(())
        } else if let Some(date) = date(&word) {
            set(&mut self.year, date.year())?;
            set(&mut self.month, date.month())?;
            set(&mut self.day, date.day())
        } else if let Ok(month) = word.parse::<Month>() {
            set(&mut self.month, month.number_from_month())
        } else if let Ok(weekday) = word.parse() {
            set(&mut self.weekday, weekday)
        } else if is_number(day) && day.len() <= 2 {
            set(&mut self.day, day.parse().ok()?)
        } else if is_number(&word) && word.len() == 4 {
            set(&mut self.year, word.parse().ok()?)
        } else if word.starts_with(|c: char| c.is_ascii_digit()) {
            self.add_time(&word)
        } else {
            match word.as_str() {
                "at" | "on" | "" => Some(()),
                "last" => (!std::mem::replace(&mut self.excludes_today, true)).then_some(()),
                "today" => set(&mut self.days_ago, 0),
                "yesterday" => set(&mut self.days_ago, 1),
                "midnight" => self.add_time("00:00"),
                "noon" => self.add_time("12:00"),
                "am" | "pm" | "ago" | "next" => None,
                _ if word.contains('/')
                    || word.len() <= 5 && word.chars().all(|c| c.is_ascii_alphabetic()) =>
                {
                    set(&mut self.zone, original.to_owned())
                }
                _ => None,
            }
        }
    }

    /// Adds a time of day, with am, pm or a zone attached to it.
    fn add_time(&mut self, word: &str) -> Option<()> {
        let suffix = word.trim_start_matches(|c: char| c.is_ascii_digit() || c == ':' || c == '.');
        let clock = word.strip_suffix(suffix)?;
        let compact = (self.day.is_some() && clock.len() == 6).then_some("%H%M%S");
        let read = |clock: &str| {
            ["%T%.f", "%R"]
                .into_iter()
                .chain(compact)
                .find_map(|form| NaiveTime::parse_from_str(clock, form).ok())
        };
        if matches!(suffix, "am" | "pm") {
            let time = read(clock).or_else(|| read(&format!("{clock}:00")))?;
            let hour = Some(time.hour()).filter(|hour| (1..=12).contains(hour))?;
            set(&mut self.time, time.with_hour(hour % 12 + if suffix == "pm" { 12 } else { 0 })?)
        } else if let Some(time) = read(clock) {
            set(&mut self.time, time)?;
            self.add(suffix)
        } else {
            // A date can have Z attached too.
            self.add(word.strip_suffix('z').filter(|rest| date(rest).is_some())?)?;
            self.add("z")
        }
    }

    /// Fills in missing fields. An archive holds the past, so a missing day or year is the most recent that fits.
    pub fn wall_clock(&self, now: NaiveDateTime) -> Result<NaiveDateTime, String> {
        let (today, time) = (now.date(), self.time.unwrap_or_default());
        let date = match (self.year, self.month, self.day, self.days_ago) {
            (Some(year), Some(month), Some(day), None) => NaiveDate::from_ymd_opt(year, month, day),
            (None, Some(month), Some(day), None) => {
                let is_ahead = (month, day) > (today.month(), today.day());
                NaiveDate::from_ymd_opt(today.year() - i32::from(is_ahead), month, day)
            }
            (None, None, None, Some(days)) => Some(today - Days::new(days)),
            (None, None, None, None) => (u64::from(self.excludes_today || time > now.time())..=7)
                .map(|days| today - Days::new(days))
                .find(|date| self.weekday.is_none_or(|weekday| weekday == date.weekday())),
            _ => return Err(FORMS.to_owned()),
        };
        let date = date.ok_or("the month has no such day")?;
        if self.weekday.is_some_and(|weekday| weekday != date.weekday()) {
            return Err(format!("{date} is a {}", date.format("%A")));
        }
        Ok(date.and_time(time))
    }
}
