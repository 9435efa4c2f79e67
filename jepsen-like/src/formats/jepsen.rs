//! Histories in Jepsen's model: one event for each call and one for each response, in the order in which they happened.
//!
//! ```
//! use detcd_jepsen_like::formats::jepsen::{self, End};
//!
//! let ops = jepsen::read("
//!     {:process 0, :type :invoke, :f :write, :value 5}
//!     {:process 1, :type :invoke, :f :read, :value nil}
//!     {:process 0, :type :info, :f :write, :value 5}
//!     {:process 1, :type :ok, :f :read, :value 5}
//! ")?.ops;
//! assert!(matches!(ops[0].end, End::Unknown) && matches!(ops[1].end, End::Ok(_)));
//! # Ok::<(), detcd_jepsen_like::formats::ReadError>(())
//! ```
//!
//! EDN and JSON may be single maps or one list of maps. Unknown fields are ignored, and most fields may be missing.

pub use super::recording::{End, Op, Recording};
use super::{
    ReadError, Value, encoding, log,
    recording::{Event, Kind, NONMONOTONIC, Pairing},
    value::{Notation, Parser},
};

/// Reads EDN, JSON or the lines of a log, whichever `text` is.
pub fn read(text: &str) -> Result<Recording, ReadError> {
    Ok(read_with_remark(text)?.0)
}

pub(super) fn read_with_remark(text: &str) -> Result<(Recording, Option<String>), ReadError> {
    let text = text.trim_start_matches(encoding::MARK);
    let plain = log::strip_colors(text);
    let result = if log::has_format(&plain) { log::read(&plain) } else { read_maps(text) };
    result.map_err(|error| match error {
        ReadError::Line { line, .. } if text.lines().nth(line - 1).is_some_and(is_prefixed_map) => {
            ReadError::Line { line, why: "a prefix precedes the map; remove it with sed 's/^[^{]*//'".into() }
        }
        other => other,
    })
}

fn is_prefixed_map(line: &str) -> bool {
    line.split_once('{').is_some_and(|(prefix, map)| {
        prefix.contains(char::is_numeric) && map.contains("type") && map.contains("invoke")
    })
}

fn read_maps(text: &str) -> Result<(Recording, Option<String>), ReadError> {
    // The first key is a string in JSON and a keyword in EDN.
    let after = text.find('{').map_or("", |at| text[at + 1..].trim_start());
    let notation = if after.starts_with('"') { Notation::Json } else { Notation::Edn };
    let mut parser = Parser::new(text, notation);
    let is_list = parser.take(b'[')? || (notation == Notation::Edn && parser.take(b'(')?);
    let mut pairing = Pairing::default();
    let (mut last_call, mut last_ok, mut remark) = (i64::MIN, i64::MIN, None);
    while let Some(next) = parser.peek()? {
        if is_list && (parser.take(b']')? || parser.take(b')')?) {
            if parser.peek()?.is_some() {
                return Err(parser.wrong("something follows the list of operations"));
            }
            return Ok((Recording { ops: pairing.ops, nil_is_known: false }, remark));
        }
        let line = parser.line();
        if next != b'{' && next != b'#' {
            return Err(parser.wrong("an operation should be a map"));
        }
        let map = parser.value()?;
        let event = event(line, &map)?;
        // Only the order between a call and a response affects a verdict.
        if let (Some(&Value::Int(time)), Kind::Invoke | Kind::Ok) = (map.get("time"), event.kind) {
            let (same, other) =
                if event.kind == Kind::Ok { (&mut last_ok, last_call) } else { (&mut last_call, last_ok) };
            *same = time.max(*same);
            if time < other && remark.is_none() {
                remark =
                    Some(format!(":time runs backwards on line {line}: events were judged in file order"));
            }
        }
        pairing.add(event, false)?;
    }
    if is_list {
        return Err(parser.wrong("the list of operations has no end"));
    }
    Ok((Recording { ops: pairing.ops, nil_is_known: false }, remark))
}

fn event(line: usize, map: &Value) -> Result<Event, ReadError> {
    let wrong = |why: String| ReadError::Line { line, why };
    if map.get("type").is_none() && map.get("Input").is_some() {
        return Err(wrong("this is one file of a robustness report; check the report's directory".into()));
    }
    let kind = map.get("type").ok_or_else(|| wrong("an operation has no :type".into()))?;
    let kind = kind.word().and_then(Kind::from_word);
    let kind = kind.ok_or_else(|| wrong("a :type is invoke, ok, fail or info".into()))?;
    let field = |name: &str| map.get(name).cloned();
    Ok(Event {
        line,
        process: field("process").unwrap_or(Value::Nil),
        kind,
        f: map.get("f").and_then(Value::word).unwrap_or_default().into(),
        key: field("key"),
        value: field("value").unwrap_or(Value::Nil),
        is_refused: map.get("error").and_then(Value::items).is_some_and(|error| {
            error.first().and_then(Value::word).is_some_and(|word| word == NONMONOTONIC)
        }),
    })
}

#[cfg(test)]
mod tests;
