//! Tokens: a run in one word.
//!
//! `9c1f-all-m16` is seed 0x9c1f, profile all, engine `m` (member), version 16 of the steps that draw plans. A token keeps
//! its plan in later versions of the program.
use crate::plan::{branch::Branches, profile::Profile};
use clap::ValueEnum;
use detcd_runtime_sim::HAS_MADSIM;
use std::{fmt, str::FromStr};

/// The simulation that runs a seed. The same seed gives a different run in each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Engine {
    /// Members as tasks on madsim's nodes: the code that ships, from the API to the WAL writer
    #[cfg_attr(madsim, default)]
    #[cfg_attr(not(madsim), value(skip))]
    Member,
    /// Members on a plain task queue: faster
    Replica,
    /// Members as tasks on that queue, as an etcdsim from `cargo install` runs them
    #[cfg_attr(not(madsim), default, value(name = "member", alias = "queue"))]
    Queue,
}

impl Engine {
    const ALL: [Engine; 3] = [Engine::Member, Engine::Replica, Engine::Queue];

    pub const fn name(self) -> &'static str {
        match self {
            Engine::Member => "member",
            Engine::Replica => "replica",
            Engine::Queue => "queue",
        }
    }

    const fn letter(self) -> char {
        match self {
            Engine::Member => 'm',
            Engine::Replica => 'r',
            Engine::Queue => 'q',
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    pub seed: u64,
    pub profile: Profile,
    pub engine: Engine,
    pub version: u32,
    /// The points at which the run branches off its seed's plain run.
    pub branches: Branches,
}

impl Token {
    /// A token of the current version.
    pub const fn now(seed: u64, profile: Profile, engine: Engine) -> Token {
        Token { seed, profile, engine, version: profile.version(), branches: Branches::NONE }
    }

    /// Why this build cannot run this token, if so.
    pub fn unsupported(&self) -> Option<String> {
        let needs_madsim = self.engine == Engine::Member;
        (needs_madsim && !HAS_MADSIM).then(|| {
            format!(
                "{self} needs madsim, which is not in an installed etcdsim: use `cargo etcdsim` in a checkout of the project"
            )
        })
    }

    /// Why this token is no longer valid, if so.
    pub fn outdated(&self) -> Option<String> {
        let current = self.profile.version();
        (!self.profile.versions().contains(&self.version)).then(|| {
            let (letter, name) = (self.engine.letter(), self.engine.name());
            format!(
                "{self} is of version {letter}{}, and this etcdsim has version {letter}{current} of the {name} simulation: the \
                 same seed is another run now. Check out the commit that printed it, or replay the saved failure file",
                self.version
            )
        })
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Token { seed, profile, engine, version, branches } = self;
        write!(f, "{seed:x}-{profile}-{}{version}{branches}", engine.letter())
    }
}

impl FromStr for Token {
    type Err = String;

    fn from_str(text: &str) -> Result<Token, String> {
        let shape =
            || format!("{text} is no token: one looks like 9c1f-all-m16 (seed, profile, engine and version)");
        let (text, branches) = match text.split_once('@') {
            Some((text, branches)) => (text, branches.parse()?),
            None => (text, Branches::NONE),
        };
        let [seed, profile, last] = text.split('-').collect::<Vec<_>>()[..] else { return Err(shape()) };
        let seed = u64::from_str_radix(seed, 16).map_err(|_| shape())?;
        let profile = profile.parse()?;
        let engine = Engine::ALL.into_iter().find(|engine| last.starts_with(engine.letter()));
        let engine = engine
            .ok_or_else(|| format!("{text} names no engine: m is for member, r for replica, q for queue"))?;
        let version = last.get(1..).and_then(|digits| digits.parse().ok()).ok_or_else(shape)?;
        Ok(Token { seed, profile, engine, version, branches })
    }
}

/// Parses a seed: decimal, hexadecimal with `0x`, or another hexadecimal number such as a commit hash. More than 64
/// bits are folded into 64.
pub fn parse_seed(text: &str) -> Result<u64, String> {
    if let Ok(decimal) = text.parse() {
        return Ok(decimal);
    }
    let hex = text.strip_prefix("0x").unwrap_or(text);
    let digits: Option<Vec<u32>> = hex.chars().map(|digit| digit.to_digit(16)).collect();
    match digits {
        Some(digits) if !digits.is_empty() => {
            Ok(digits.into_iter().fold(0_u64, |seed, digit| seed.rotate_left(4) ^ u64::from(digit)))
        }
        _ => Err("a seed is a number, decimal or hexadecimal with 0x, or the hash of a commit".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_can_be_parsed() {
        for seed in [0, 0x9c1f, u64::MAX] {
            for engine in Engine::ALL {
                let token = Token::now(seed, Profile::Quick, engine);
                assert_eq!(token.to_string().parse(), Ok(token));
                assert_eq!(token.outdated(), None);
            }
        }
        let branch: Token = "9c1f-swarm-r7@812345.5f@900000.1".parse().unwrap();
        assert_eq!((branch.seed, branch.branches.len()), (0x9c1f, 2));
        assert_eq!(branch.to_string(), "9c1f-swarm-r7@812345.5f@900000.1");
        let aims: Token = "9c1f-swarm-r7@0+5f@812345.1".parse().unwrap();
        assert_eq!(aims.branches.iter().map(|branch| branch.aims).collect::<Vec<_>>(), [true, false]);
        assert_eq!(aims.to_string(), "9c1f-swarm-r7@0+5f@812345.1");
        let old: Token = "9c1f-swarm-m0".parse().unwrap();
        assert_eq!((old.seed, old.version), (0x9c1f, 0));
        assert!(old.outdated().unwrap().contains(&format!("version m{}", Profile::Swarm.version())));
        for wrong in [
            "",
            "9c1f",
            "9c1f-swarm",
            "9c1f-noise-m7",
            "zz-swarm-m7",
            "9c1f-swarm-x1",
            "9c1f-swarm-m",
            "1-2-3-4",
            "9c1f-swarm-m7@",
            "9c1f-swarm-m7@5",
            "9c1f-swarm-m7@9.1@5.1",
        ] {
            assert!(wrong.parse::<Token>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn seeds_are_numbers_or_hashes() {
        assert_eq!(parse_seed("40"), Ok(40));
        assert_eq!(parse_seed("0x40"), Ok(0x40));
        assert_eq!(parse_seed("9c1f"), Ok(0x9c1f));
        assert_eq!(parse_seed("18446744073709551615"), Ok(u64::MAX));
        assert_eq!(parse_seed("0000000000000000000000000000000000000007"), Ok(7));
        let hash = parse_seed("a905f3e2b3c4d5e6f708192a3b4c5d6e7f809101").unwrap();
        assert_ne!(Ok(hash), parse_seed("a905f3e2b3c4d5e6f708192a3b4c5d6e7f809102"));
        assert_ne!(Ok(hash), parse_seed("b905f3e2b3c4d5e6f708192a3b4c5d6e7f809101"));
        assert!(parse_seed("1234567890123456789012345678901234567890").is_ok());
        for wrong in ["", "0x", "x", "0xzz", "-1", "1.5"] {
            assert!(parse_seed(wrong).is_err(), "{wrong}");
        }
    }
}
