//! One operation per line, as JSON, in the order of the history; then `{"watch":…}` for each watch. Keys and values are
//! text: printable ASCII as it is, a backslash doubled, other bytes as `\xNN`. Fields with their default value are left
//! out. A first line `{"incomplete":"…"}` says why writes may be missing.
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
use serde::{Deserialize, Serialize};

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
    let first = text.split(['\n', '\r']).map(trimmed).find(|line| !line.is_empty())?;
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
        let text = trimmed(&text);
        if text.is_empty() || begins_with(text, "\"incomplete\"") {
            continue;
        }
        let wrong = |why: String| ReadError::Line { line: n + 1, why };
        if begins_with(text, "\"watch\"") {
            let line: WatchLine<Watch> =
                serde_json::from_str(text).map_err(|error| ReadError::of_json(n + 1, &error))?;
            history.watch(line.watch);
            continue;
        }
        let op: Operation = serde_json::from_str(text).map_err(|error| ReadError::of_json(n + 1, &error))?;
        if op.ret.is_some_and(|ret| ret < op.call) {
            return Err(wrong("it is answered before it is called".into()));
        }
        if op.ret.is_none() && op.is_decided() {
            return Err(wrong("it has an outcome, and no time when that was known".into()));
        }
        history.push(op);
    }
    Ok(history)
}

/// Whether a line belongs to this format.
pub(super) fn is_one(line: &str) -> bool {
    let is_operation = line.contains("\"request\":") && line.contains("\"outcome\":");
    line.trim_start().starts_with('{') && is_operation
        || ["\"watch\"", "\"incomplete\""].iter().any(|name| begins_with(line, name))
}

/// Whether the first field of the line's object has this name.
fn begins_with(line: &str, name: &str) -> bool {
    line.trim_start().strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with(name))
}

#[cfg(test)]
#[path = "jsonl_tests.rs"]
mod tests;
