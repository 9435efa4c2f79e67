//! Values of EDN and JSON, and a parser for both. EDN's tags are skipped, and their values kept.

use std::fmt;

use super::ReadError;

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Value {
    Nil,
    Bool(bool),
    Int(i64),
    /// Any other number, as text.
    Number(String),
    Text(String),
    /// A keyword (without its colon) or a symbol.
    Name(String),
    List(Vec<Value>),
    Set(Vec<Value>),
    Map(Vec<(Value, Value)>),
}

impl Value {
    /// The text of a string, a keyword or a symbol. JSON has only strings for all three.
    pub fn word(&self) -> Option<&str> {
        match self {
            Self::Text(word) | Self::Name(word) => Some(word),
            _ => None,
        }
    }

    /// The value of a map for the key `name`.
    pub fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Map(pairs) => {
                pairs.iter().find(|(key, _)| key.word() == Some(name)).map(|(_, value)| value)
            }
            _ => None,
        }
    }

    /// The items of a list or a set.
    pub fn items(&self) -> Option<&[Value]> {
        match self {
            Self::List(items) | Self::Set(items) => Some(items),
            _ => None,
        }
    }
}

/// Writes the value as EDN.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, items: &[Value]| {
            for (n, item) in items.iter().enumerate() {
                write!(f, "{}{item}", if n > 0 { " " } else { "" })?;
            }
            Ok(())
        };
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(yes) => write!(f, "{yes}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Number(number) => f.write_str(number),
            Self::Text(text) => write!(f, "\"{}\"", quoted(text)),
            Self::Name(name) => write!(f, ":{name}"),
            Self::List(items) => {
                f.write_str("[")?;
                list(f, items)?;
                f.write_str("]")
            }
            Self::Set(items) => {
                f.write_str("#{")?;
                list(f, items)?;
                f.write_str("}")
            }
            Self::Map(pairs) => {
                f.write_str("{")?;
                for (n, (key, value)) in pairs.iter().enumerate() {
                    write!(f, "{}{key} {value}", if n > 0 { ", " } else { "" })?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Writes the value as EDN too, since models describe their states with `{:?}`.
impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c.is_control() => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notation {
    Edn,
    Json,
}

/// The deepest nesting of values, low enough for the stack of the recursive parser.
const DEPTH_MAX: usize = 200;

/// Parses a sequence of values.
pub(super) struct Parser<'t> {
    text: &'t str,
    at: usize,
    line: usize,
    notation: Notation,
    depth: usize,
}

impl<'t> Parser<'t> {
    pub fn new(text: &'t str, notation: Notation) -> Self {
        Self { text, at: 0, line: 1, notation, depth: 0 }
    }

    /// Counts lines from `line` on.
    pub fn at_line(self, line: usize) -> Self {
        Self { line, ..self }
    }

    pub fn line(&self) -> usize {
        self.line
    }

    pub fn wrong(&self, why: impl Into<String>) -> ReadError {
        ReadError::Line { line: self.line, why: why.into() }
    }

    /// Skips to the next significant character and returns it without consuming it.
    pub fn peek(&mut self) -> Result<Option<u8>, ReadError> {
        loop {
            let rest = &self.text.as_bytes()[self.at..];
            match rest {
                [] => return Ok(None),
                [b'\n', ..] => {
                    self.line += 1;
                    self.at += 1;
                }
                [b' ' | b'\t' | b'\r' | b',' | b'\x0c', ..] => self.at += 1,
                // Byte-order marks within concatenated files, and non-breaking spaces.
                [0xef, 0xbb, 0xbf, ..] => self.at += 3,
                [0xc2, 0xa0, ..] => self.at += 2,
                [b':', ..] if self.notation == Notation::Json => self.at += 1,
                [b';', ..] if self.notation == Notation::Edn => {
                    self.at += rest.iter().position(|&byte| byte == b'\n').unwrap_or(rest.len());
                }
                [b'#', b'_', ..] if self.notation == Notation::Edn => {
                    self.at += 2;
                    self.descend()?;
                    self.value()?;
                    self.depth -= 1;
                }
                [byte, ..] => return Ok(Some(*byte)),
            }
        }
    }

    /// The text that is not parsed yet.
    pub fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    /// Consumes `byte` if it is next.
    pub fn take(&mut self, byte: u8) -> Result<bool, ReadError> {
        let is_next = self.peek()? == Some(byte);
        self.at += usize::from(is_next);
        Ok(is_next)
    }

    pub fn value(&mut self) -> Result<Value, ReadError> {
        let Some(first) = self.peek()? else { return Err(self.wrong("a value is missing at the end")) };
        self.descend()?;
        let value = match first {
            b'"' => Value::Text(self.string()?),
            b'[' => Value::List(self.until(b']')?),
            b'(' if self.notation == Notation::Edn => Value::List(self.until(b')')?),
            b'{' => self.map()?,
            b'#' if self.notation == Notation::Edn => self.tagged()?,
            b'\\' if self.notation == Notation::Edn => {
                self.at += 1;
                let first = self.text[self.at..].chars().next().map_or(0, char::len_utf8);
                self.at += first;
                let rest = self.bare().to_owned();
                Value::Text(format!(
                    "{}{rest}",
                    &self.text[self.at - rest.len() - first..self.at - rest.len()]
                ))
            }
            b']' | b'}' | b')' => return Err(self.wrong(format!("{:?} closes nothing", char::from(first)))),
            _ => self.word()?,
        };
        self.depth -= 1;
        Ok(value)
    }

    fn descend(&mut self) -> Result<(), ReadError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(self.wrong("values are nested too deeply")) } else { Ok(()) }
    }

    fn until(&mut self, end: u8) -> Result<Vec<Value>, ReadError> {
        let opened = self.line;
        self.at += 1;
        let mut items = Vec::new();
        while !self.take(end)? {
            if self.peek()?.is_none() {
                return Err(self.wrong(format!("line {opened} opens a value that is not closed")));
            }
            items.push(self.value()?);
        }
        Ok(items)
    }

    fn map(&mut self) -> Result<Value, ReadError> {
        let mut items = self.until(b'}')?.into_iter();
        let mut pairs = Vec::with_capacity(items.len() / 2);
        while let Some(key) = items.next() {
            let value = items.next().ok_or_else(|| self.wrong(format!("a map has no value for {key}")))?;
            pairs.push((key, value));
        }
        Ok(Value::Map(pairs))
    }

    /// A set, or a value whose tag is skipped.
    fn tagged(&mut self) -> Result<Value, ReadError> {
        self.at += 1;
        if self.text[self.at..].starts_with('{') {
            return Ok(Value::Set(self.until(b'}')?));
        }
        self.bare();
        self.value()
    }

    fn string(&mut self) -> Result<String, ReadError> {
        let opened = self.line;
        self.at += 1;
        let mut out = String::new();
        loop {
            let rest = &self.text[self.at..];
            let Some(end) = rest.find(['"', '\\']) else {
                return Err(ReadError::Line { line: opened, why: "a string has no end".into() });
            };
            out.push_str(&rest[..end]);
            self.line += rest[..end].bytes().filter(|&byte| byte == b'\n').count();
            self.at += end + 1;
            if rest.as_bytes()[end] == b'"' {
                return Ok(out);
            }
            out.push(self.escape()?);
        }
    }

    fn escape(&mut self) -> Result<char, ReadError> {
        let Some(kind) = self.text[self.at..].chars().next() else {
            return Err(self.wrong("a string has no end"));
        };
        self.at += kind.len_utf8();
        Ok(match kind {
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'b' => '\x08',
            'f' => '\x0c',
            'u' => {
                let mut unit = self.four_digits()?;
                // A character beyond U+FFFF is a surrogate pair.
                if (0xd800..0xdc00).contains(&unit) && self.text[self.at..].starts_with("\\u") {
                    self.at += 2;
                    let low = self.four_digits()?;
                    unit = 0x1_0000 + ((unit - 0xd800) << 10) + (low.wrapping_sub(0xdc00) & 0x3ff);
                }
                char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            other => other,
        })
    }

    fn four_digits(&mut self) -> Result<u32, ReadError> {
        let digits = self.text.get(self.at..self.at + 4).and_then(|hex| u32::from_str_radix(hex, 16).ok());
        self.at += 4;
        digits.ok_or_else(|| self.wrong("\\u is not followed by four hexadecimal digits"))
    }

    /// The characters up to the next delimiter.
    fn bare(&mut self) -> &'t str {
        let rest = &self.text[self.at..];
        let is_end =
            |c: char| c.is_whitespace() || matches!(c, ',' | '"' | ';' | '[' | ']' | '(' | ')' | '{' | '}');
        let is_end = |c: char| is_end(c) || (c == ':' && self.notation == Notation::Json);
        let end = rest.find(is_end).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn word(&mut self) -> Result<Value, ReadError> {
        let word = self.bare();
        Ok(match word {
            "nil" | "null" => Value::Nil,
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            "" => return Err(self.wrong("a value is missing")),
            _ => {
                let digits = word.strip_prefix(['-', '+']).unwrap_or(word);
                if digits.starts_with(|c: char| c.is_ascii_digit()) {
                    let plain = word.trim_end_matches(['N', 'M']);
                    plain.parse().map_or_else(|_| Value::Number(plain.into()), Value::Int)
                } else if self.notation == Notation::Json {
                    return Err(self.wrong(format!("{word:?} is not a value")));
                } else {
                    Value::Name(word.strip_prefix(':').unwrap_or(word).into())
                }
            }
        })
    }
}

#[cfg(test)]
mod tests;
