//! Responses of a server, and the fields in which two responses differ.

use prost_reflect::text_format::FormatOptions;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, ReflectMessage as _, Value};

/// The prefix of the error with which the server under test rejects an unimplemented method.
const UNIMPLEMENTED: &str = "unimplemented:";

/// The maximum number of characters of a value that a report shows.
const SHOWN_MAX: usize = 300;

/// The response to one call, with all messages of a stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    pub messages: Vec<DynamicMessage>,
    /// The gRPC status: code and message.
    pub status: (i32, String),
    /// The HTTP status, for a call through the gateway.
    pub http: Option<u16>,
}

impl Answer {
    pub fn failed(status: &tonic::Status) -> Answer {
        Answer { status: (i32::from(status.code()), status.message().to_owned()), ..Answer::default() }
    }

    pub fn is_ok(&self) -> bool {
        self.status.0 == 0
    }

    pub fn is_unimplemented(&self) -> bool {
        self.status.0 == i32::from(tonic::Code::Unimplemented) && self.status.1.starts_with(UNIMPLEMENTED)
    }

    /// The newest revision in the headers.
    pub fn revision(&self) -> Option<i64> {
        self.messages.iter().filter_map(header_revision).max()
    }

    /// The response as text, one message per line.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for message in &self.messages {
            let shown = show(message);
            text += &format!("{}\n", if shown.is_empty() { "(an empty message)" } else { &shown });
        }
        if !self.is_ok() {
            text += &format!("{}\n", self.status_text());
        }
        text
    }

    fn status_text(&self) -> String {
        if self.is_ok() {
            return "OK".to_owned();
        }
        format!("{:?}: {}", tonic::Code::from_i32(self.status.0), self.status.1)
    }
}

pub fn header_revision(message: &DynamicMessage) -> Option<i64> {
    let header = message.get_field_by_name("header")?;
    header.as_message()?.get_field_by_name("revision")?.as_i64()
}

pub fn show(message: &DynamicMessage) -> String {
    shortened(&message.to_text_format_with_options(&FormatOptions::new()), 4 * SHOWN_MAX)
}

fn shortened(text: &str, max: usize) -> String {
    if text.chars().count() <= max {
        return text.to_owned();
    }
    let kept: String = text.chars().take(max).collect();
    format!("{kept}… ({} bytes)", text.len())
}

/// A field in which two responses differ; `None` where it is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The path of the field, like `[0].kvs[2].lease` or `status`.
    pub path: String,
    pub a: Option<String>,
    pub b: Option<String>,
}

impl Difference {
    /// The path without indices.
    pub fn kind(&self) -> String {
        let mut kind = String::new();
        let mut inside = false;
        for letter in self.path.chars() {
            inside = (inside || letter == '[') && letter != ']';
            if !inside && letter != ']' {
                kind.push(letter);
            }
        }
        kind
    }
}

pub fn differences(a: &Answer, b: &Answer) -> Vec<Difference> {
    let mut found = Vec::new();
    if a.status != b.status {
        found.push(Difference {
            path: "status".to_owned(),
            a: Some(a.status_text()),
            b: Some(b.status_text()),
        });
        // If the statuses differ, comparing the messages would only add noise.
        return found;
    }
    if a.http != b.http {
        let text = |http: Option<u16>| http.map(|http| http.to_string());
        found.push(Difference { path: "http".to_owned(), a: text(a.http), b: text(b.http) });
    }
    for at in 0..a.messages.len().max(b.messages.len()) {
        let sides = [a.messages.get(at), b.messages.get(at)];
        compare_messages(&format!("[{at}]"), sides, &mut found);
    }
    found
}

type Sides<'a, T> = [Option<&'a T>; 2];

fn compare_messages(path: &str, sides: Sides<'_, DynamicMessage>, found: &mut Vec<Difference>) {
    let [Some(a), Some(b)] = sides else {
        let text = |side: Option<&DynamicMessage>| side.map(show);
        found.push(Difference { path: path.to_owned(), a: text(sides[0]), b: text(sides[1]) });
        return;
    };
    if a == b {
        return;
    }
    for field in a.descriptor().fields() {
        let values = [a, b].map(|message| message.has_field(&field).then(|| message.get_field(&field)));
        let sides = [values[0].as_deref(), values[1].as_deref()];
        if sides[0] != sides[1] {
            compare_values(&format!("{path}.{}", field.name()), &field, sides, found);
        }
    }
    let unknown = |message: &DynamicMessage| message.unknown_fields().map(|f| f.number()).collect::<Vec<_>>();
    if unknown(a) != unknown(b) {
        let text = |message| Some(format!("{:?}", unknown(message)));
        found.push(Difference { path: format!("{path}.(unknown fields)"), a: text(a), b: text(b) });
    }
}

fn compare_values(path: &str, field: &FieldDescriptor, sides: Sides<'_, Value>, found: &mut Vec<Difference>) {
    match sides {
        [Some(Value::Message(a)), Some(Value::Message(b))] => {
            compare_messages(path, [Some(a), Some(b)], found)
        }
        [Some(Value::List(_)), _] | [_, Some(Value::List(_))] => {
            let lists = sides.map(|side| side.and_then(Value::as_list).unwrap_or_default());
            for at in 0..lists[0].len().max(lists[1].len()) {
                let items = [lists[0].get(at), lists[1].get(at)];
                if items[0] != items[1] {
                    compare_values(&format!("{path}[{at}]"), field, items, found);
                }
            }
        }
        _ => {
            let text = |side: Option<&Value>| side.map(|value| value_text(field, value));
            found.push(Difference { path: path.to_owned(), a: text(sides[0]), b: text(sides[1]) });
        }
    }
}

fn value_text(field: &FieldDescriptor, value: &Value) -> String {
    let text = match (value, field.kind()) {
        (Value::Bytes(bytes), _) => format!("\"{}\"", bytes.escape_ascii()),
        (Value::Message(message), _) => format!("{{{}}}", show(message)),
        (Value::EnumNumber(number), Kind::Enum(kind)) => {
            kind.get_value(*number).map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        _ => value.to_string(),
    };
    shortened(&text, SHOWN_MAX)
}
