//! JSON for etcd's files and log entries. Parses any valid JSON, and encodes exactly as Go does.
#![deny(clippy::indexing_slicing)]
use alloc::{string::String, vec::Vec};
use core::fmt::Write as _;

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    /// The number's text, as written.
    Number(String),
    String(String),
    Array(Vec<Value>),
    /// An object's members in the order written; names may repeat.
    Object(Vec<(String, Value)>),
}

impl Value {
    pub fn as_u64(&self) -> Option<u64> {
        if let Value::Number(text) = self { text.parse().ok() } else { None }
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self { Some(*value) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    pub fn as_array(&self) -> Option<&[Value]> {
        if let Value::Array(items) = self { Some(items) } else { None }
    }

    pub fn as_object(&self) -> Option<&[(String, Value)]> {
        if let Value::Object(fields) = self { Some(fields) } else { None }
    }

    /// Looks up an object's field. If the name repeats, the last field wins.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.as_object()?.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    pub fn as_strings(&self) -> Option<Vec<String>> {
        self.as_array()?.iter().map(|item| item.as_str().map(String::from)).collect()
    }
}

/// Returns `None` if the input is not JSON or has trailing data.
pub fn parse(json: &[u8]) -> Option<Value> {
    let mut parser = Parser { rest: json };
    let value = parser.parse_value(0)?;
    parser.skip_whitespace();
    parser.rest.is_empty().then_some(value)
}

pub fn write_strings(items: &[String], out: &mut String) {
    out.push('[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        write_string(item, out);
    }
    out.push(']');
}

/// Writes a JSON string, escaped as Go's encoder does by default, including HTML characters.
pub fn write_string(text: &str, out: &mut String) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..'\u{20}' => {
                write!(out, "\\u{:04x}", u32::from(c)).expect("a String grows as needed");
            }
            _ => out.push(c),
        }
    }
    out.push('"');
}

// Not in `Limits`: larger values are invalid.
/// The maximum nesting depth. None of etcd's files nests deeper.
const DEPTH_MAX: u32 = 32;

struct Parser<'a> {
    rest: &'a [u8],
}

impl Parser<'_> {
    fn parse_value(&mut self, depth: u32) -> Option<Value> {
        if depth > DEPTH_MAX {
            return None;
        }
        self.skip_whitespace();
        match self.rest.first()? {
            b'"' => self.parse_string().map(Value::String),
            b'{' => self.parse_object(depth),
            b'[' => self.parse_array(depth),
            b'n' => self.consume_literal(b"null").map(|()| Value::Null),
            b't' => self.consume_literal(b"true").map(|()| Value::Bool(true)),
            b'f' => self.consume_literal(b"false").map(|()| Value::Bool(false)),
            _ => self.parse_number(),
        }
    }

    fn parse_object(&mut self, depth: u32) -> Option<Value> {
        // Not simulated: a missing `{`; the caller has peeked at it.
        self.consume_token(b'{')?;
        let mut fields = Vec::new();
        if self.consume_token(b'}').is_some() {
            return Some(Value::Object(fields));
        }
        loop {
            self.skip_whitespace();
            let key = self.parse_string()?;
            self.consume_token(b':')?;
            fields.push((key, self.parse_value(depth + 1)?));
            if self.consume_token(b',').is_none() {
                self.consume_token(b'}')?;
                return Some(Value::Object(fields));
            }
        }
    }

    fn parse_array(&mut self, depth: u32) -> Option<Value> {
        // Not simulated: a missing `[`; the caller has peeked at it.
        self.consume_token(b'[')?;
        let mut items = Vec::new();
        if self.consume_token(b']').is_some() {
            return Some(Value::Array(items));
        }
        loop {
            items.push(self.parse_value(depth + 1)?);
            if self.consume_token(b',').is_none() {
                self.consume_token(b']')?;
                return Some(Value::Array(items));
            }
        }
    }

    fn parse_number(&mut self) -> Option<Value> {
        let is_number_byte = |b: &u8| matches!(b, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        let length = self.rest.iter().take_while(|b| is_number_byte(b)).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        let text = core::str::from_utf8(digits).ok().filter(|text| is_number(text))?;
        Some(Value::Number(text.into()))
    }

    fn parse_string(&mut self) -> Option<String> {
        let mut bytes = self.rest.strip_prefix(b"\"")?;
        let mut out = Vec::new();
        loop {
            let (first, rest) = bytes.split_first()?;
            bytes = rest;
            match first {
                b'"' => break,
                b'\\' => {
                    let (escape, rest) = bytes.split_first()?;
                    bytes = rest;
                    let unescaped = match escape {
                        b'u' => {
                            let (c, rest) = parse_unicode_escape(bytes)?;
                            bytes = rest;
                            c
                        }
                        b'b' => '\u{8}',
                        b'f' => '\u{c}',
                        b'n' => '\n',
                        b'r' => '\r',
                        b't' => '\t',
                        b'"' | b'\\' | b'/' => char::from(*escape),
                        _ => return None,
                    };
                    out.extend_from_slice(unescaped.encode_utf8(&mut [0; 4]).as_bytes());
                }
                0..0x20 => return None,
                other => out.push(*other),
            }
        }
        self.rest = bytes;
        String::from_utf8(out).ok()
    }

    fn skip_whitespace(&mut self) {
        while let [b' ' | b'\t' | b'\n' | b'\r', rest @ ..] = self.rest {
            self.rest = rest;
        }
    }

    fn consume_token(&mut self, token: u8) -> Option<()> {
        self.skip_whitespace();
        self.rest = self.rest.strip_prefix(&[token])?;
        Some(())
    }

    fn consume_literal(&mut self, word: &[u8]) -> Option<()> {
        self.rest = self.rest.strip_prefix(word)?;
        Some(())
    }
}

/// The grammar of RFC 8259 section 6.
fn is_number(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let parts = [integer, fraction, exponent.strip_prefix(['+', '-']).unwrap_or(exponent)];
    parts.iter().all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
        && (integer == "0" || !integer.starts_with('0'))
}

/// Decodes a `\u` escape. As in Go, a surrogate pair yields one character, and a lone surrogate yields U+FFFD.
fn parse_unicode_escape(bytes: &[u8]) -> Option<(char, &[u8])> {
    let parse_code_unit = |bytes: &[u8]| {
        let digits = core::str::from_utf8(bytes.get(..4)?).ok()?;
        u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
    };
    // Not simulated: a failure after a code unit has parsed; its digits exist, and any surrogate pair is a character.
    let (high, rest) = (parse_code_unit(bytes)?, bytes.get(4..)?);
    if let 0xd800..0xdc00 = high
        && let Some(low @ 0xdc00..0xe000) = rest.strip_prefix(b"\\u").and_then(parse_code_unit)
    {
        let c = char::from_u32(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))?;
        return Some((c, rest.get(6..)?));
    }
    Some((char::from_u32(high).unwrap_or(char::REPLACEMENT_CHARACTER), rest))
}
