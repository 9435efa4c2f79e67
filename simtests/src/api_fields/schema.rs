//! A minimal .proto parser: just enough to name the fields of an encoded message.
use prost::encoding::{WireType, decode_key, decode_varint};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub struct Field {
    pub name: String,
    /// The name of the field's type, without its package.
    pub kind: String,
}

#[derive(Debug, Default)]
pub struct Schema {
    /// The fields of each message, by number.
    pub messages: BTreeMap<String, BTreeMap<u64, Field>>,
    /// The names in each enum, by value.
    enums: BTreeMap<String, BTreeMap<u64, String>>,
    /// The requests of all calls, in the order of the files.
    pub requests: Vec<String>,
}

/// The fields that were set, as (message, field, enum value). A message without fields is listed with an empty field
/// name.
pub type Sent = BTreeSet<(String, String, Option<String>)>;

impl Schema {
    pub fn add(&mut self, text: &str) {
        // The blocks that enclose the current line. Only messages and enums have a name.
        let mut blocks: Vec<(&str, &str)> = Vec::new();
        for line in text.lines() {
            let line = line.split("//").next().unwrap_or_default().trim();
            let words: Vec<&str> =
                line.split([' ', '(', ')', ';', '{', '}', '=']).filter(|word| !word.is_empty()).collect();
            match words[..] {
                ["message", name] => {
                    self.messages.insert(name.to_owned(), BTreeMap::new());
                    if line.ends_with('{') {
                        blocks.push(("message", name));
                    }
                }
                ["rpc", _, ref rest @ ..] => {
                    let request = rest.iter().find(|word| **word != "stream").expect("a call has a request");
                    if !self.requests.iter().any(|known| known == request) {
                        self.requests.push((*request).to_owned());
                    }
                }
                [kind, name] if line.ends_with('{') => blocks.push((kind, name)),
                [name, value] if blocks.last().is_some_and(|(kind, _)| *kind == "enum") => {
                    let (_, kind) = blocks.last().expect("the guard has found it");
                    let value = value.parse().expect("values of enums are numbers");
                    self.enums.entry((*kind).to_owned()).or_default().insert(value, name.to_owned());
                }
                [.., kind, name, number] if blocks.iter().any(|(kind, _)| *kind == "message") => {
                    let (_, message) =
                        blocks.iter().rfind(|(kind, _)| *kind == "message").expect("the guard has found it");
                    let kind = kind.rsplit('.').next().unwrap_or(kind).to_owned();
                    let field = Field { name: name.to_owned(), kind };
                    let number = number.parse().expect("fields have numbers");
                    self.messages.entry((*message).to_owned()).or_default().insert(number, field);
                }
                _ => {}
            }
            if line == "}" {
                blocks.pop();
            }
        }
    }

    /// The values of an enum except the default, which protobuf does not encode.
    pub fn values(&self, kind: &str) -> impl Iterator<Item = &String> {
        self.enums.get(kind).into_iter().flatten().filter(|(value, _)| **value > 0).map(|(_, name)| name)
    }

    /// Adds the fields that are set in an encoded message and in its nested messages.
    pub fn read(&self, message: &str, mut bytes: &[u8], sent: &mut Sent) {
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes).unwrap();
            let field = &self.messages[message][&u64::from(number)];
            let value = decode_varint(&mut bytes).unwrap();
            if wire_type == WireType::Varint {
                self.note(message, field, Some(value), sent);
                continue;
            }
            assert_eq!(wire_type, WireType::LengthDelimited, "requests have no fields of fixed size");
            let inside = bytes.split_off(..value as usize).unwrap();
            if let Some(fields) = self.messages.get(&field.kind) {
                self.read(&field.kind, inside, sent);
                if fields.is_empty() {
                    sent.insert((field.kind.clone(), String::new(), None));
                }
            }
            // Repeated enums are packed, and all values are below 128.
            for &value in inside.iter().filter(|_| self.enums.contains_key(&field.kind)) {
                self.note(message, field, Some(value.into()), sent);
            }
            self.note(message, field, None, sent);
        }
    }

    fn note(&self, message: &str, field: &Field, value: Option<u64>, sent: &mut Sent) {
        let name = value.and_then(|value| self.enums.get(&field.kind)?.get(&value).cloned());
        sent.insert((message.to_owned(), field.name.clone(), None));
        if name.is_some() {
            sent.insert((message.to_owned(), field.name.clone(), name));
        }
    }
}
