//! The result of a rule, and its text.

use std::fmt::Write as _;

use crate::record::{Record, Time};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The record shows the harm, and that the application did not intend it.
    Mistake,
    /// A correct application can have the same record. Only its authors know.
    Question,
}

#[derive(Clone, Debug)]
pub struct Finding {
    pub rule: &'static str,
    pub level: Level,
    /// The key that it is about. A final `*` stands for all keys that begin alike.
    pub key: String,
    pub at: Time,
    pub text: String,
    /// How to change the application.
    pub advice: &'static str,
    /// The requests that show it, in order.
    pub evidence: Vec<Evidence>,
    /// The number of further cases of this rule and key.
    pub repeats: usize,
}

#[derive(Clone, Debug)]
pub struct Evidence {
    pub at: Time,
    pub client: usize,
    /// The place in the application's code, if its client library tells.
    pub caller: Option<String>,
    pub text: String,
}

impl Evidence {
    /// The process, with the place in its code.
    pub fn source(&self, record: &Record) -> String {
        let client = &record.clients[self.client].name;
        self.caller.as_ref().map_or_else(|| client.clone(), |caller| format!("{client} at {caller}"))
    }
}

impl Finding {
    /// The argument of `--allow` and `--deny` for this finding.
    pub fn selector(&self) -> String {
        format!("{}:{}", self.rule, self.key)
    }

    /// The finding in lines, for a terminal. `time` names a moment of the record.
    pub fn describe(&self, record: &Record, time: impl Fn(Time) -> String) -> String {
        let (word, advice) = match self.level {
            Level::Mistake => ("MISTAKE", ""),
            Level::Question => ("QUESTION", "If not: "),
        };
        let mut text = format!("{word}  {}: {}\n", self.rule, self.text);
        let mut line = |line: String| writeln!(text, "  {line}").expect("writing to a String cannot fail");
        for one in &self.evidence {
            line(format!("{}  {}: {}", time(one.at), one.source(record), one.text));
        }
        if self.repeats > 0 {
            line(format!("More cases with this key: {}.", self.repeats));
        }
        line(format!("{advice}{}", self.advice));
        text
    }
}
