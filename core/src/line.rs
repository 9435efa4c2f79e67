//! A structured log line. The message is fixed at compile time and all other data goes into fields, so external input
//! cannot forge a level, a timestamp or a message.
use crate::{ClusterId, MemberId};
use alloc::{
    borrow::Cow,
    string::{String, ToString as _},
    vec::Vec,
};
use core::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub message: Cow<'static, str>,
    pub fields: Vec<(&'static str, Value)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Number(i64),
    Bool(bool),
    /// A string field that is usually a single word, such as an id.
    Word(String),
    /// A free-form string field, such as an error message.
    Text(String),
    List(Vec<String>),
}

impl Line {
    pub fn new(message: &'static str) -> Line {
        Line { message: Cow::Borrowed(message), fields: Vec::new() }
    }

    /// For log messages in which etcd embeds numbers or IDs. Any other variable text belongs in fields.
    pub fn formatted(message: fmt::Arguments<'_>) -> Line {
        Line { message: Cow::Owned(message.to_string()), fields: Vec::new() }
    }

    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Line {
        self.fields.push((name, value.into()));
        self
    }

    #[must_use]
    pub fn with_text(self, name: &'static str, text: impl fmt::Display) -> Line {
        self.with(name, Value::Text(text.to_string()))
    }
}

/// Formats the line for simulator transcripts, which are never parsed.
impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: a write error; formatting into a string cannot fail.
        f.write_str(&self.message)?;
        self.fields.iter().try_for_each(|(name, value)| match value {
            Value::Number(number) => write!(f, " {name}={number}"),
            Value::Bool(is_on) => write!(f, " {name}={is_on}"),
            Value::Word(word) => write!(f, " {name}={word}"),
            Value::Text(text) => write!(f, " {name}=\"{text}\""),
            Value::List(items) => write!(f, " {name}={items:?}"),
        })
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Value {
        Value::Number(number)
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Value {
        Value::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<bool> for Value {
    fn from(is_on: bool) -> Value {
        Value::Bool(is_on)
    }
}

impl From<&str> for Value {
    fn from(word: &str) -> Value {
        Value::Word(word.to_string())
    }
}

impl From<String> for Value {
    fn from(word: String) -> Value {
        Value::Word(word)
    }
}

impl From<&[String]> for Value {
    fn from(items: &[String]) -> Value {
        Value::List(items.to_vec())
    }
}

impl From<MemberId> for Value {
    fn from(id: MemberId) -> Value {
        Value::Word(id.to_string())
    }
}

impl From<ClusterId> for Value {
    fn from(id: ClusterId) -> Value {
        Value::Word(id.to_string())
    }
}
