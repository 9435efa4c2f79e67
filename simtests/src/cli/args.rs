//! Parsers of arguments, and the options that all commands share that run seeds.
use crate::{
    plan::{
        profile::Profile,
        token::{Engine, Token, parse_seed},
    },
    report::{How, Summary},
    run::{Options, SpecChecks},
};
use clap::{Args, ValueEnum};
use detcd_core::{SeededBug, SeededBugs};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    pub first: u64,
    pub count: u64,
}

pub fn seed(text: &str) -> Result<u64, String> {
    parse_seed(text)
}

/// `1000`, `5000..6000`, or `9c1f..+500` for 500 seeds.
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

/// `90s`, `10m`, `1h30m`; a number alone is seconds.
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
    /// From 0; people count from 1.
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

/// Returns millionths.
pub fn percent(text: &str) -> Result<u32, String> {
    match text.trim_end_matches('%').parse::<f64>() {
        Ok(percent) if (0.0..=100.0).contains(&percent) => Ok((percent * 10_000.0).round() as u32),
        _ => Err("a percentage is a number from 0 to 100".to_string()),
    }
}

pub fn profile(text: &str) -> Result<Profile, String> {
    text.parse()
}

/// Options that change a run and are not part of a token.
#[derive(Args, Clone)]
pub struct HowArgs {
    /// Seed a known bug in every member
    #[arg(long = "seeded-bug",  value_name = "BUG", value_parser = SeededBug::ALL.map(SeededBug::name), hide_possible_values = true)]
    bug: Option<String>,
    /// Check consequences only: not whether a member sent a message before its disk had synced, but whether that did
    /// harm
    #[arg(long)]
    consequences_only: bool,
    /// Use no triggered faults, but as many at random times
    #[arg(long)]
    no_aim: bool,
    /// Report a violation at this event, to test the reporting
    #[arg(long, value_name = "EVENT", hide = true)]
    canary: Option<u64>,
    /// Compare Raft with its specification in every run, not only in a fifth of them
    #[arg(long)]
    spec: bool,
    /// Compare Raft with its specification in every run, and check nothing else
    #[arg(long, conflicts_with = "spec")]
    spec_only: bool,
}

impl HowArgs {
    pub fn how(&self) -> How {
        let HowArgs { bug, consequences_only, no_aim, canary, spec, spec_only } = self.clone();
        How { bug, consequences_only, no_aim, canary, spec, spec_only }
    }
}

pub fn options(how: &How, profile: Profile, engine: Engine) -> Result<Options, String> {
    let bugs = match &how.bug {
        None => SeededBugs::NONE,
        Some(name) => seeded(name)?,
    };
    Ok(Options {
        engine,
        profile,
        bugs,
        aims: !how.no_aim,
        causes: !how.consequences_only,
        canary: how.canary,
        spec: match (how.spec, how.spec_only) {
            (_, true) => SpecChecks::Only,
            (true, false) => SpecChecks::Always,
            (false, false) => SpecChecks::Planned,
        },
        ..Options::default()
    })
}

/// The run without its seed, for a summary.
pub fn label(how: &How, profile: Profile, engine: Engine) -> String {
    let token = Token::now(0, profile, engine).to_string();
    let mut label = token.trim_start_matches("0-").to_string();
    if let Some(bug) = &how.bug {
        label.push_str(&format!(" with {bug}"));
    }
    if how.consequences_only {
        label.push_str(" by consequences only");
    }
    if how.no_aim {
        label.push_str(" without aiming");
    }
    if how.spec || how.spec_only {
        label.push_str(if how.spec { " with Raft's specification" } else { " by Raft's specification only" });
    }
    label
}

pub fn seeded(name: &str) -> Result<SeededBugs, String> {
    if !cfg!(feature = "seeded-bugs") {
        return Err(
            "this etcdsim was built without seeded bugs. With them: cargo etcdsim-bugs …, which is\n  \
             cargo run --release -p detcd-simtests --features seeded-bugs --bin etcdsim -- …"
                .to_string(),
        );
    }
    let bug = SeededBug::ALL.into_iter().find(|bug| bug.name() == name);
    bug.map(SeededBugs::only).ok_or_else(|| format!("there is no seeded bug {name}"))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Form {
    /// For people
    #[default]
    Text,
    /// For `merge` and other tools
    Json,
    /// For continuous integration
    Junit,
}

impl Form {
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
