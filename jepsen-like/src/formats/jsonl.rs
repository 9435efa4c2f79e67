//! One operation per line, as JSON, in the order of the history; then `{"watch":…}` for each watch. Keys and values are
//! text: printable ASCII as it is, a backslash doubled, other bytes as `\xNN`. Fields with their default value are left
//! out. A first line `{"incomplete":"…"}` says why writes may be missing. [`super::read`] also accepts
//! unescaped UTF-8, indented objects, and one array of all objects.
//!
//! ```
//! use detcd_jepsen_like::{formats::jsonl, history::{History, Outcome, PutResponse, Request, Response}};
//!
//! let mut history = History::new();
//! let put = history.call(3, 10, Request::put("a", "1"));
//! history.ret(put, 25, Outcome::Ok(Response::Put(PutResponse { revision: 2, prev_kv: None })));
//!
//! let mut file = Vec::new();
//! jsonl::write(&history, &mut file)?;
//! assert_eq!(
//!     String::from_utf8_lossy(&file),
//!     concat!(
//!         r#"{"client":3,"call":10,"ret":25,"request":{"put":{"key":"a","value":"1"}},"#,
//!         r#""outcome":{"ok":{"put":{"revision":2}}}}"#,
//!         "\n"
//!     )
//! );
//! assert_eq!(jsonl::read(file.as_slice())?, history);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::io::{self, BufRead, Write};

pub use super::ReadError;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::encoding::MARK;
use crate::history::{History, Operation, Watch};

#[derive(Serialize, Deserialize)]
struct WatchLine<W> {
    watch: W,
}

#[derive(Serialize, Deserialize)]
struct IncompleteLine<T> {
    incomplete: T,
}

/// Writes the first line of a history that may lack writes.
pub fn write_incomplete(why: &str, mut to: impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut to, &IncompleteLine { incomplete: why })?;
    to.write_all(b"\n")
}

/// The reason why writes may be missing, if the file that begins with these bytes has one.
pub fn incomplete(start: &[u8]) -> Option<String> {
    let text = super::decode(start.to_vec());
    let (_, first) = objects(&text).next()?;
    serde_json::from_str::<IncompleteLine<String>>(first).ok().map(|line| line.incomplete)
}

fn trimmed(line: &str) -> &str {
    line.trim_start_matches(MARK).trim_end().trim_end_matches(',')
}

/// Writes all operations and watches, without flushing.
pub fn write(history: &History, mut to: impl Write) -> io::Result<()> {
    for op in history.ops() {
        serde_json::to_writer(&mut to, op)?;
        to.write_all(b"\n")?;
    }
    for watch in history.watches() {
        serde_json::to_writer(&mut to, &WatchLine { watch })?;
        to.write_all(b"\n")?;
    }
    Ok(())
}

/// Reads the output of [`write()`]. Empty lines are skipped.
pub fn read(from: impl BufRead) -> Result<History, ReadError> {
    let mut history = History::new();
    for (n, text) in from.lines().enumerate() {
        let text = text.map_err(ReadError::Io)?;
        add(&mut history, n + 1, trimmed(&text))?;
    }
    Ok(history)
}

/// Reads objects in any layout, or one array of objects. `None` if `text` has another format.
pub(super) fn read_objects(text: &str) -> Option<Result<History, ReadError>> {
    let (_, first) = objects(text).next()?;
    let first: serde_json::Map<_, _> = serde_json::from_str(first).ok()?;
    if first.contains_key("type")
        || !["request", "watch", "incomplete"].into_iter().any(|name| first.contains_key(name))
    {
        return None;
    }
    let mut history = History::new();
    Some(objects(text).try_for_each(|(line, object)| add(&mut history, line, object)).and_then(|()| {
        if text.trim_start().starts_with('[') && !text.trim_end().ends_with(']') {
            let why = "the array of operations has no end".into();
            return Err(ReadError::Line { line: text.lines().count(), why });
        }
        Ok(history)
    }))
}

/// The text of each object with its first line. After a syntax error, the rest of the text is the last object.
fn objects(mut text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut line = 1;
    std::iter::from_fn(move || {
        let start = text.find(|c: char| !c.is_whitespace() && !matches!(c, '[' | ',' | ']' | MARK))?;
        let first = line + text[..start].matches('\n').count();
        let mut values = serde_json::Deserializer::from_str(&text[start..]).into_iter::<IgnoredAny>();
        let end = if values.next()?.is_ok() { start + values.byte_offset() } else { text.len() };
        let object = &text[start..end];
        (line, text) = (first + object.matches('\n').count(), &text[end..]);
        Some((first, object))
    })
}

/// Adds the object that begins on `line`.
fn add(history: &mut History, line: usize, text: &str) -> Result<(), ReadError> {
    let has_request =
        || text.parse::<serde_json::Value>().is_ok_and(|object| object.get("request").is_some());
    if text.is_empty() || begins_with(text, "\"incomplete\"") && !has_request() {
        return Ok(());
    }
    let wrong = |why: &str| Err(ReadError::Line { line, why: why.into() });
    let invalid =
        |error: serde_json::Error| ReadError::of_json(line + error.line().saturating_sub(1), &error);
    if begins_with(text, "\"watch\"") {
        history.watch(serde_json::from_str::<WatchLine<Watch>>(text).map_err(invalid)?.watch);
        return Ok(());
    }
    let op: Operation = serde_json::from_str(text).map_err(invalid)?;
    if op.ret.is_some_and(|ret| ret < op.call) {
        return wrong("it is answered before it is called");
    }
    if op.ret.is_none() && op.is_decided() {
        return wrong("it has an outcome, and no time when that was known");
    }
    history.push(op);
    Ok(())
}

/// Whether a line belongs to this format.
pub(super) fn has_format(line: &str) -> bool {
    let is_operation = line.contains("\"request\":") && line.contains("\"outcome\":");
    line.trim_start().starts_with('{') && is_operation
        || ["\"watch\"", "\"incomplete\""].iter().any(|name| begins_with(line, name))
}

/// Whether the first field of the line's object has this name.
fn begins_with(line: &str, name: &str) -> bool {
    line.trim_start().strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with(name))
}

#[cfg(test)]
mod tests;
