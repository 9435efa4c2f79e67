//! Reads and writes histories. [`read`] detects the format.
//!
//! | format | written by | module |
//! |---|---|---|
//! | one request to etcd per line, as JSON | this library | [`jsonl`] |
//! | maps of EDN | Jepsen, Knossos, Elle | [`jepsen`] |
//! | the same as JSON | elle-cli and its users | [`jepsen`] |
//! | lines of Jepsen's log or `history.txt` | Jepsen, and Porcupine's collection | [`jepsen`] |
//!
//! Text may be in UTF-8 or UTF-16, with or without a byte-order mark ([`decode`]). [`robustness`] reads the reports of
//! etcd's robustness tests, which have several files. [`writer`] writes the formats of other tools.

mod encoding;
pub mod jepsen;
pub mod jsonl;
mod left_out;
mod log;
pub mod projection;
mod recording;
pub mod robustness;
mod value;
pub mod writer;

use std::{
    fmt,
    io::{self, BufRead, Read},
};

pub use self::{encoding::decode, value::Value};
use crate::history::History;

#[derive(Debug)]
pub enum ReadError {
    Io(io::Error),
    /// A line, counted from 1, that is not a valid operation.
    Line {
        line: usize,
        why: String,
    },
}

impl ReadError {
    /// Drops the line from serde's message, which counts from the start of each value.
    fn of_json(line: usize, error: &serde_json::Error) -> Self {
        let text = error.to_string();
        let why = text.rsplit_once(" at line ").map_or(text.as_str(), |(why, _)| why);
        Self::Line { line, why: format!("{why} (column {})", error.column()) }
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "reading a history: {error}"),
            Self::Line { line, why } => write!(f, "line {line} of the history: {why}"),
        }
    }
}

impl std::error::Error for ReadError {}

/// The contents of a file.
#[derive(Clone, Debug)]
pub enum Recorded {
    /// Requests to an etcd, with revisions.
    Etcd(History),
    /// Operations in Jepsen's model, which fit any system.
    Jepsen(jepsen::Recording),
}

/// Reads a history in any of the formats above.
pub fn read(text: &str) -> Result<Recorded, ReadError> {
    read_from(text.as_bytes())
}

/// Like [`read`], from a reader. In the [`jsonl`] format its text may be larger than memory.
pub fn read_from(from: impl BufRead) -> Result<Recorded, ReadError> {
    Ok(read_with_remark(from)?.0)
}

/// Like [`read_from`], with a remark if the file looks truncated or out of order.
pub fn read_with_remark(mut from: impl BufRead) -> Result<(Recorded, Option<String>), ReadError> {
    let (mut text, mut mark) = (Vec::new(), Vec::new());
    while text.trim_ascii().is_empty() && from.read_until(b'\n', &mut text).map_err(ReadError::Io)? > 0 {
        if text.starts_with(GZIP_MAGIC) {
            let why = "it is compressed with gzip; decompress it first";
            return Err(ReadError::Io(io::Error::new(io::ErrorKind::InvalidData, why)));
        }
        if encoding::Unit::of(&text).is_some() {
            from.read_to_end(&mut text).map_err(ReadError::Io)?;
            return read_text(&decode(text));
        }
        if text.starts_with(UTF8_MARK) {
            mark = text.drain(..UTF8_MARK.len()).collect();
        }
    }
    // Lines end with carriage returns only, so this is the whole file.
    if text.contains(&b'\r') && !text.contains(&b'\n') {
        return read_text(&decode([mark, text].concat()));
    }
    if jsonl::has_format(&String::from_utf8_lossy(&text)) {
        return jsonl::read(text.as_slice().chain(from)).map(|history| (Recorded::Etcd(history), None));
    }
    text.splice(..0, mark);
    from.read_to_end(&mut text).map_err(ReadError::Io)?;
    read_text(&decode(text))
}

fn read_text(text: &str) -> Result<(Recorded, Option<String>), ReadError> {
    if text.lines().find(|line| !line.trim().is_empty()).is_some_and(jsonl::has_format) {
        return jsonl::read(text.as_bytes()).map(|history| (Recorded::Etcd(history), None));
    }
    if let Some(history) = jsonl::read_objects(text) {
        return history.map(|history| (Recorded::Etcd(history), None));
    }
    jepsen::read_with_remark(text).map(|(recording, remark)| (Recorded::Jepsen(recording), remark))
}

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

#[cfg(test)]
mod tests {
    use super::{Recorded, read_from};

    /// The kind of history and its number of operations.
    fn count(bytes: &[u8]) -> (&'static str, usize) {
        match read_from(bytes) {
            Ok(Recorded::Etcd(history)) => ("etcd", history.len()),
            Ok(Recorded::Jepsen(recording)) => ("jepsen", recording.ops.len()),
            Err(error) => panic!("{error}: {}", String::from_utf8_lossy(bytes)),
        }
    }

    #[test]
    fn an_array_of_etcd_operations_is_read_with_any_keys() {
        let op = r#"{"client":1,"call":1,"ret":2,"request":{"put":{"key":"ü/鍵🔑\n","value":"1"}},"outcome":{"failed":"compacted"}}"#;
        let indented = format!("{:#}", op.parse::<serde_json::Value>().unwrap());
        for text in [format!("[{op},{op}]"), format!("[\r\n{indented},\r\n{op}\r\n]\r\n"), indented.repeat(2)]
        {
            let Ok(Recorded::Etcd(history)) = super::read(&text) else { panic!("{text}") };
            assert_eq!(history.ops()[1].request, crate::history::Request::put("ü/鍵🔑\n", "1"));
        }
        let error = |text: String| super::read(&text).unwrap_err().to_string();
        assert!(error(format!("[\n{op},\n{{}}]")).starts_with("line 3 of the history: missing field"));
        assert!(error(format!("[{op},")).ends_with("has no end"));
        assert_eq!(super::jsonl::incomplete(b"[\n{\"incomplete\": \"x\"},").as_deref(), Some("x"));
    }

    #[test]
    fn irregular_input_is_read_or_explained() {
        for (bytes, expected) in [
            (&b"\x1f\x8b\x08"[..], "gzip"),
            (b"10:00:00 {:type :invoke}", "a prefix precedes"),
            (b"[10:00:00] {:type :invoke}", "a prefix precedes"),
            (b":nemesis :info :kill nil\nhost: 0 :invoke :read nil\n", "not an operation"),
            (b"0 :invoke :write 1", "truncated"),
            (b"0 :invoke :write 1\n", "}), None)"),
            (b"{:type :invoke :time 5} {:type :ok :time 6}\n{:type :invoke :time 3}", "backwards on line 2"),
            (b"{:type :invoke :time 5} {:type :invoke :time 3}", "}), None)"),
            (b"\xef\xbb\xbf{:type :invoke :value \"\xc3\xbc\"}\n; \xe9", "\"ü\""),
            (br#"{"incomplete":false,"client":7,"call":1,"request":{"put":{"key":"a"}},"outcome":{"unknown":""}}"#, "client: 7"),
        ] {
            let result = format!("{:?}", super::read_with_remark(bytes));
            assert!(result.contains(expected), "{expected}: {result}");
        }
    }

    #[test]
    fn discarded_values_cannot_overflow_the_stack() {
        let line = "{:process 0, :type :invoke, :f :read}";
        assert_eq!(count(format!("{line}\n{}", "#_ 1 ".repeat(20_000)).as_bytes()), ("jepsen", 1));
        let error = read_from(format!("{line}\n{}", "#_".repeat(20_000)).as_bytes()).err().unwrap();
        assert!(error.to_string().contains("nested too deeply"), "{error}");
    }

    #[test]
    fn the_mark_of_missing_writes_is_read_beside_the_history() {
        let mut file = Vec::new();
        super::jsonl::write_incomplete("3 \"puts\"", &mut file).unwrap();
        assert_eq!(count(&file), ("etcd", 0));
        assert_eq!(super::jsonl::incomplete(&file).as_deref(), Some("3 \"puts\""));
        assert_eq!(super::jsonl::incomplete(b"{\"watch\":{}}"), None);
    }

    #[test]
    fn every_format_is_detected_in_every_encoding() {
        let etcd = r#"{"client":1,"call":1,"ret":2,"request":{"put":{"key":"a","value":"1"}},"outcome":{"failed":"compacted"}}"#;
        let edn = "{:process 0, :type :invoke, :f :read}";
        let json = r#"{"process":0,"type":"invoke","f":"read"}"#;
        for (line, kind) in
            [(etcd, "etcd"), (edn, "jepsen"), (json, "jepsen"), ("0\t:invoke\t:read\tnil", "jepsen")]
        {
            let next = line
                .replace("process 0", "process 1")
                .replace("process\":0", "process\":1")
                .replace("0\t", "1\t");
            for end in ["\n", "\r\n", "\r", "\n\n", ",\n"] {
                if end == ",\n" && line.contains('\t') {
                    continue;
                }
                for start in ["", "\n", "\u{feff}", "\u{feff}\n"] {
                    if end == "\r" && start.ends_with('\n') {
                        continue;
                    }
                    let text = format!("{start}{line}{end}{next}{end}");
                    assert_eq!(count(text.as_bytes()), (kind, 2), "{text:?}");
                    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                    assert_eq!(count(&wide), (kind, 2), "{text:?} as UTF-16");
                }
            }
        }
    }
}
