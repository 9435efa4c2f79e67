//! Parses the command line and the environment by the rules of Go's flag package: one or two dashes, `--name=value` or
//! `--name value`, booleans only with `=`.
use super::{
    gates::Gates,
    variable::{self, PREFIX},
};
use crate::{
    go::{parse_bool, parse_duration, parse_int, parse_uint, quote},
    logging,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fmt,
    time::Duration,
};

/// A row of the table in `config`.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The heading above the flag in the help.
    pub topic: &'static str,
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub help: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Text,
    Switch,
    Unsigned,
    /// An unsigned number of 32 bits.
    Small,
    Signed,
    Duration,
    /// Like `Duration`, or with days, weeks and words. Not for flags of etcd, which would reject these forms.
    Span,
    /// Comma-separated URLs; empty for the default.
    Urls,
    /// Like `Urls`, or this word.
    UrlsOr(&'static str),
    /// Comma-separated words.
    Words,
    OneOf(&'static [&'static str]),
    /// Comma-separated words of this list.
    SomeOf(&'static [&'static str]),
    /// A log level.
    Level,
    /// Comma-separated feature gates, `name=bool`.
    Gates,
    /// A flag of older etcd versions: accepted anywhere, with or without a value, and ignored.
    Ignored,
}

/// An invalid command line, with Go's error text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UsageError {
    /// `-h` or `--help`.
    Help,
    Line(String),
}

/// A flag is set both on the command line and in the environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shadowed {
    pub variable: String,
}

impl fmt::Display for Shadowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "conflicting environment variable is shadowed by corresponding command-line flag \
             (either unset environment variable or disable flag))",
        )
    }
}

/// The given values, validated.
#[derive(Debug)]
pub struct Values {
    table: &'static [Flag],
    given: BTreeMap<&'static str, String>,
    /// The arguments after the flags.
    pub rest: Vec<String>,
}

impl Values {
    pub fn parse(table: &'static [Flag], args: &[String]) -> Result<Values, UsageError> {
        let mut values = Values { table, given: BTreeMap::new(), rest: Vec::new() };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let Some(name) = arg.strip_prefix('-').filter(|name| !name.is_empty()) else {
                values.rest.push(arg.clone());
                break;
            };
            let name = name.strip_prefix('-').unwrap_or(name);
            if name.is_empty() {
                // `--` ends the flags.
                break;
            }
            if name.starts_with(['-', '=']) {
                return Err(UsageError::Line(format!("bad flag syntax: {arg}")));
            }
            let (name, value) = match name.split_once('=') {
                Some((name, value)) => (name, Some(value.to_string())),
                None => (name, None),
            };
            let flag = table.iter().find(|flag| flag.name == name);
            // An unknown flag is reported below.
            let is_switch = flag.is_none_or(|flag| matches!(flag.kind, Kind::Switch | Kind::Ignored));
            let value = match value {
                Some(value) => value,
                None if is_switch => "true".to_string(),
                None => args
                    .next()
                    .cloned()
                    .ok_or_else(|| UsageError::Line(format!("flag needs an argument: -{name}")))?,
            };
            let Some(flag) = flag else {
                if matches!(name, "h" | "help") {
                    return Err(UsageError::Help);
                }
                return Err(UsageError::Line(format!("flag provided but not defined: -{name}")));
            };
            check(flag, &value).map_err(|why| {
                UsageError::Line(match flag.kind {
                    Kind::Switch => format!("invalid boolean value {value:?} for -{name}: {why}"),
                    _ => format!("invalid value {value:?} for flag -{name}: {why}"),
                })
            })?;
            let value = match values.given.remove(flag.name) {
                Some(earlier) => repeated(flag.kind, earlier, value),
                None => value,
            };
            values.given.insert(flag.name, value);
        }
        values.rest.extend(args.cloned());
        Ok(values)
    }

    /// Adds variables for flags that the command line does not set. Returns the used ones.
    pub fn add_environment(
        &mut self,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Environment, EnvironmentError> {
        let mut seen = Environment::default();
        let mut trouble = None;
        for (variable, value) in environment {
            let Some(variable) = variable.to_str().filter(|name| name.starts_with(PREFIX)) else { continue };
            let name = variable.strip_prefix(PREFIX).unwrap_or_default();
            // `--version` has no variable, and container images are known to set ETCD_VERSION.
            let flag =
                self.table.iter().find(|flag| variable::of_flag(flag.name) == name && flag.name != "version");
            // As in etcd, even an empty variable conflicts with its flag.
            if flag.is_some_and(|flag| self.given.contains_key(flag.name)) {
                return Err(EnvironmentError::Shadowed(Shadowed { variable: variable.to_string() }));
            }
            if value.is_empty() {
                continue;
            }
            match (flag, value.to_str()) {
                (None, _) => seen.unknown.push(variable.to_string()),
                (Some(_), None) => {
                    trouble.get_or_insert(EnvironmentError::Value(format!("{variable} is not valid UTF-8")));
                }
                (Some(flag), Some(value)) => match check(flag, value) {
                    Ok(()) => {
                        self.given.insert(flag.name, value.to_string());
                        seen.used.push((variable.to_string(), value.to_string()));
                    }
                    Err(why) => {
                        let why = format!("invalid value {value:?} for {variable}: {why}");
                        trouble.get_or_insert(EnvironmentError::Value(why));
                    }
                },
            }
        }
        trouble.map_or(Ok(seen), Err)
    }

    /// The given flags of older versions, which etcd ignores as well.
    pub fn ignored(&self) -> impl Iterator<Item = &'static str> {
        let ignored = self.table.iter().filter(|flag| matches!(flag.kind, Kind::Ignored));
        ignored.map(|flag| flag.name).filter(|name| self.given.contains_key(name))
    }

    pub fn is_set(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    pub fn text(&self, name: &str) -> &str {
        self.given.get(name).map_or_else(|| self.default(name), String::as_str)
    }

    fn default(&self, name: &str) -> &'static str {
        let flag = self.table.iter().find(|flag| flag.name == name);
        flag.expect("the name is in the table").default
    }

    pub fn switch(&self, name: &str) -> bool {
        parse_bool(self.text(name)).expect("the value was validated")
    }

    pub fn unsigned(&self, name: &str) -> u64 {
        parse_uint(self.text(name), 0).expect("the value was validated")
    }

    pub fn small(&self, name: &str) -> u32 {
        small(self.text(name)).expect("the value was validated")
    }

    /// A negative duration counts as zero.
    pub fn duration(&self, name: &str) -> Duration {
        span(self.text(name)).expect("the value was validated")
    }

    pub fn signed(&self, name: &str) -> i64 {
        parse_int(self.text(name), 0).expect("the value was validated")
    }

    /// The words of `UrlsOr` and `Words`, sorted and without duplicates.
    pub fn words(&self, name: &str) -> Vec<String> {
        let words = self.text(name).split(',').map(str::trim).filter(|word| !word.is_empty());
        let words: BTreeSet<String> = words.map(str::to_string).collect();
        words.into_iter().collect()
    }

    /// The URLs of a flag, sorted and without duplicates, as in etcd.
    pub fn urls(&self, name: &str) -> Vec<String> {
        let given = Some(self.text(name)).filter(|given| !given.is_empty());
        let urls = given.unwrap_or_else(|| self.default(name));
        crate::urls::parse(urls).expect("the value was validated")
    }
}

/// `ETCD_*` variables, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Environment {
    pub used: Vec<(String, String)>,
    pub unknown: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum EnvironmentError {
    Shadowed(Shadowed),
    Value(String),
}

/// The value of a flag that is given twice, as in etcd. Both values are valid.
fn repeated(kind: Kind, earlier: String, later: String) -> String {
    let is_among_earlier = || crate::urls::parse(&earlier).is_ok_and(|urls| urls.contains(&later));
    match kind {
        Kind::Gates => Gates::parse(&earlier).expect("the value was validated").followed_by(&later),
        Kind::SomeOf(_) => format!("{earlier},{later}"),
        Kind::Urls | Kind::UrlsOr(_) if later.is_empty() || is_among_earlier() => earlier,
        _ => later,
    }
}

fn span(text: &str) -> Result<Duration, String> {
    parse_duration(text).or_else(|_| super::span::parse_span(text))
}

pub fn check(flag: &Flag, value: &str) -> Result<(), String> {
    // Go's flag package shortens these errors.
    let short = |why: String| match why.ends_with("value out of range") {
        true => "value out of range".to_string(),
        false => "parse error".to_string(),
    };
    match flag.kind {
        Kind::Text | Kind::Words | Kind::Ignored => Ok(()),
        Kind::UrlsOr(word) if value == word => Ok(()),
        Kind::Urls if value.is_empty() => Ok(()),
        Kind::Switch => parse_bool(value).map(|_| ()).map_err(short),
        Kind::Unsigned => parse_uint(value, 0).map(|_| ()).map_err(short),
        Kind::Small => small(value).map(|_| ()),
        Kind::Duration => parse_duration(value).map(|_| ()).map_err(short),
        Kind::Span => span(value).map(|_| ()),
        Kind::Signed => parse_int(value, 0).map(|_| ()).map_err(short),
        Kind::Urls | Kind::UrlsOr(_) => crate::urls::parse(value).map(|_| ()),
        Kind::OneOf(choices) => match choices.contains(&value) {
            true => Ok(()),
            false => Err("invalid value".to_string()),
        },
        Kind::SomeOf(choices) => match value.split(',').find(|word| !choices.contains(word)) {
            None => Ok(()),
            Some(word) => Err(format!("invalid value {}", quote(word.as_bytes()))),
        },
        Kind::Level => logging::level(value).map(|_| ()),
        Kind::Gates => Gates::parse(value).map(|_| ()),
    }
}

fn small(text: &str) -> Result<u32, String> {
    let number = parse_uint(text, 0)?;
    u32::try_from(number)
        .map_err(|_| format!("strconv.ParseUint: parsing {}: value out of range", quote(text.as_bytes())))
}
