//! Types and parsers of the flags that several commands share.
use crate::{
    plan::token::parse_seed,
    report::{Failure, Summary},
};
use clap::ValueEnum;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    pub first: u64,
    pub count: u64,
}

/// Parses `1000`, `5000..6000`, or `9c1f..+500` for 500 seeds.
pub fn seeds(text: &str) -> Result<Seeds, String> {
    let number = |text: &str| text.parse::<u64>().or_else(|_| parse_seed(text));
    let seeds = match text.split_once("..") {
        None => Seeds { first: 0, count: number(text)? },
        Some((first, last)) => {
            let first = parse_seed(first)?;
            let count = match last.strip_prefix('+') {
                Some(count) => number(count)?,
                None => parse_seed(last)?.saturating_sub(first),
            };
            Seeds { first, count }
        }
    };
    if seeds.count > 0 { Ok(seeds) } else { Err("there are no seeds in this range".to_string()) }
}

/// Parses `90s`, `10m` or `1h30m`; a number alone is seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || "a time is written like 90s, 10m or 1h30m".to_string();
    let (mut seconds, mut digits) = (0_u64, String::new());
    for c in text.chars() {
        let unit = match c {
            '0'..='9' => {
                digits.push(c);
                continue;
            }
            's' => 1,
            'm' => 60,
            'h' => 3600,
            _ => return Err(wrong()),
        };
        let number: u64 = digits.parse().map_err(|_| wrong())?;
        digits.clear();
        seconds = number.checked_mul(unit).and_then(|part| seconds.checked_add(part)).ok_or_else(wrong)?;
    }
    if !digits.is_empty() {
        // 1m30 is ambiguous.
        if digits.len() != text.len() {
            return Err(wrong());
        }
        seconds = digits.parse().map_err(|_| wrong())?;
    }
    if seconds > 0 { Ok(Duration::from_secs(seconds)) } else { Err(wrong()) }
}

/// One of several processes that share the seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The index counts from 0, the flag from 1.
    pub index: u64,
    pub of: u64,
}

pub fn shard(text: &str) -> Result<Shard, String> {
    let parts =
        text.split_once('/').and_then(|(i, n)| Some((i.parse::<u64>().ok()?, n.parse::<u64>().ok()?)));
    match parts {
        Some((i, of)) if i >= 1 && i <= of => Ok(Shard { index: i - 1, of }),
        _ => Err("a shard is I/N with I from 1 to N, say 2/5".to_string()),
    }
}

/// Parses a percentage into millionths.
pub fn percent(text: &str) -> Result<u32, String> {
    match text.trim_end_matches('%').parse::<f64>() {
        Ok(percent) if (0.0..=100.0).contains(&percent) => Ok((percent * 10_000.0).round() as u32),
        _ => Err("a percentage is a number from 0 to 100".to_string()),
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Form {
    /// Human-readable
    #[default]
    Text,
    /// For `merge` and other tools
    Json,
    /// For CI
    Junit,
}

impl Form {
    /// Prints to standard error if a tool reads the summary from standard output.
    pub fn print_failure(self, failure: &Failure) {
        match self {
            Form::Text => println!("{failure}"),
            Form::Json | Form::Junit => eprintln!("{failure}"),
        }
    }

    /// Ends the output with a failure and its replay command. Scripts read the transcript from the last line of standard
    /// output, so this goes to standard error.
    pub fn repeat_failure(self, summary: &Summary) {
        if let (Form::Text, Some(failure)) = (self, summary.first_failure()) {
            eprintln!("\nstart with: {failure}");
        }
    }

    pub fn show(self, summary: &Summary) -> String {
        match self {
            Form::Text => summary.to_string(),
            Form::Json => summary.to_json(),
            Form::Junit => summary.to_junit().trim_end().to_string(),
        }
    }
}

pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_seeds_can_be_parsed() {
        assert_eq!(seeds("1000"), Ok(Seeds { first: 0, count: 1000 }));
        assert_eq!(seeds("0x10..0x20"), Ok(Seeds { first: 16, count: 16 }));
        assert_eq!(seeds("9c1f..+500"), Ok(Seeds { first: 0x9c1f, count: 500 }));
        for wrong in ["", "0", "9..3", "3..3", "x", "..", "1..+0"] {
            assert!(seeds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations_shards_and_percentages_can_be_parsed() {
        assert_eq!(duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5400)));
        assert_eq!(duration("45"), Ok(Duration::from_secs(45)));
        for wrong in ["", "0", "m", "1d", "1m30", "-1s", "99999999999999999999h"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
        assert_eq!(shard("2/5"), Ok(Shard { index: 1, of: 5 }));
        for wrong in ["", "0/5", "6/5", "1", "1/0", "a/b"] {
            assert!(shard(wrong).is_err(), "{wrong}");
        }
        assert_eq!((percent("5"), percent("0.5%"), percent("100")), (Ok(50_000), Ok(5_000), Ok(1_000_000)));
        assert!(percent("101").is_err() && percent("x").is_err() && percent("NaN").is_err());
    }
}
