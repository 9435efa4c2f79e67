//! Durations as people type them, for flags that etcd does not have.
use crate::go::parse_duration;
use std::time::Duration;

const FORMS: &str = "a duration looks like 90s, 15m, 1h30m, 30d, 2w or '30 days'";

/// The spellings of each unit, and the unit as a multiple of a unit of Go.
const UNITS: [(&str, u32, &str); 10] = [
    ("ns", 1, "ns"),
    ("us µs μs", 1, "us"),
    ("ms msec millisecond milliseconds", 1, "ms"),
    ("s sec secs second seconds", 1, "s"),
    ("m min mins minute minutes", 1, "m"),
    ("h hr hrs hour hours", 1, "h"),
    ("d day days", 24, "h"),
    ("w wk wks week weeks", 7 * 24, "h"),
    ("mo month months", 30 * 24, "h"),
    ("y yr yrs year years", 365 * 24, "h"),
];

/// A sum of numbers with units, or 0.
pub fn parse_span(text: &str) -> Result<Duration, String> {
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err("M could be minutes or months: write min or mo".to_owned());
    }
    let text = text.to_lowercase();
    let words = text.split_whitespace().filter(|word| *word != "and");
    let words = words.map(|word| if matches!(word, "a" | "an") { "1" } else { word.trim_end_matches(',') });
    let text = words.collect::<Vec<_>>().join(" ");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let (mut rest, mut sum) = (text.as_str(), Duration::ZERO);
    loop {
        let number = take_while(&mut rest, |c| c.is_ascii_digit() || c == '.');
        let name = take_while(&mut rest, char::is_alphabetic);
        let (_, factor, unit) =
            UNITS.iter().find(|(names, ..)| names.split(' ').any(|known| known == name)).ok_or(FORMS)?;
        sum += parse_duration(&format!("{number}{unit}")).map_err(|_| FORMS)? * *factor;
        if i64::try_from(sum.as_nanos()).is_err() {
            return Err("a duration is at most 292 years".to_owned());
        }
        if rest.is_empty() {
            return Ok(sum);
        }
    }
}

/// Removes and returns the matching prefix, and skips the spaces after it.
fn take_while<'a>(text: &mut &'a str, matches: fn(char) -> bool) -> &'a str {
    let (prefix, rest) = text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()));
    *text = rest.trim_start();
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_write_them() {
        for (text, go) in [
            ("0", "0"),
            ("30d", "720h"),
            (" 30 Days\r\n", "720h"),
            ("2w", "336h"),
            ("1.5d", "36h"),
            ("1d12h30m5.5s", "36h30m5.5s"),
            ("1 day, 2 hours and 3 mins", "26h3m"),
            ("an hour", "1h"),
            ("6 months", "4320h"),
            ("1y", "8760h"),
        ] {
            assert_eq!(parse_span(text), parse_duration(go), "{text}");
        }
        for wrong in ["", "30", "d", "-1d", "3M", "1,5d", "1 5d", "1h30", "1..2d", "2 dyas", "2000000y"] {
            assert!(parse_span(wrong).is_err(), "{wrong}");
        }
    }
}
