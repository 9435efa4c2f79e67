//! A JSON writer with the field order, omissions and escapes of Go's encoder.

use std::fmt::Display;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use detcd_proto::etcdserverpb::ResponseHeader;

/// An object under construction. Methods without `always` omit zero values.
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

pub fn object(out: &mut Vec<u8>, fields: impl FnOnce(&mut Object<'_>)) {
    out.push(b'{');
    fields(&mut Object { out, is_empty: true });
    out.push(b'}');
}

/// The header's fields, inlined into the object.
pub fn header(o: &mut Object<'_>, header: Option<&ResponseHeader>) {
    let Some(header) = header else { return };
    o.number("cluster_id", header.cluster_id);
    o.number("member_id", header.member_id);
    o.number("revision", header.revision);
    o.number("raft_term", header.raft_term);
}

/// The header as a nested object.
pub fn nested_header(o: &mut Object<'_>, response_header: Option<&ResponseHeader>) {
    if response_header.is_some() {
        o.object("header", |o| header(o, response_header));
    }
}

pub fn array<T>(out: &mut Vec<u8>, items: &[T], mut item: impl FnMut(&mut Vec<u8>, &T)) {
    out.push(b'[');
    for (place, value) in items.iter().enumerate() {
        if place > 0 {
            out.push(b',');
        }
        item(out, value);
    }
    out.push(b']');
}

pub fn null(out: &mut Vec<u8>) {
    out.extend_from_slice(b"null");
}

impl Object<'_> {
    pub fn field(&mut self, name: &str, value: impl FnOnce(&mut Vec<u8>)) {
        if !self.is_empty {
            self.out.push(b',');
        }
        self.is_empty = false;
        string(self.out, name);
        self.out.push(b':');
        value(self.out);
    }

    pub fn always(&mut self, name: &str, value: impl Display) {
        self.field(name, |out| out.extend_from_slice(value.to_string().as_bytes()));
    }

    pub fn always_text(&mut self, name: &str, value: &str) {
        self.field(name, |out| string(out, value));
    }

    pub fn number<N: Display + Default + PartialEq>(&mut self, name: &str, value: N) {
        if value != N::default() {
            self.always(name, value);
        }
    }

    pub fn flag(&mut self, name: &str, value: bool) {
        if value {
            self.always(name, value);
        }
    }

    pub fn text(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.always_text(name, value);
        }
    }

    pub fn texts(&mut self, name: &str, values: &[String]) {
        if !values.is_empty() {
            self.field(name, |out| array(out, values, |out, value| string(out, value)));
        }
    }

    pub fn bytes(&mut self, name: &str, value: &[u8]) {
        if !value.is_empty() {
            self.field(name, |out| base64(out, value));
        }
    }

    pub fn object(&mut self, name: &str, fields: impl FnOnce(&mut Object<'_>)) {
        self.field(name, |out| object(out, fields));
    }

    pub fn list<T>(&mut self, name: &str, items: &[T], fields: impl Fn(&mut Object<'_>, &T)) {
        if !items.is_empty() {
            self.field(name, |out| array(out, items, |out, item| object(out, |o| fields(o, item))));
        }
    }
}

/// Escapes as Go's encoder does, which includes `<`, `>`, `&` and the two Unicode line separators.
pub fn string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend_from_slice(&[b'\\', c as u8]),
            '\n' => out.extend_from_slice(b"\\n"),
            '\r' => out.extend_from_slice(b"\\r"),
            '\t' => out.extend_from_slice(b"\\t"),
            '\x08' => out.extend_from_slice(b"\\b"),
            '\x0c' => out.extend_from_slice(b"\\f"),
            '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                out.extend_from_slice(format!("\\u{:04x}", u32::from(c)).as_bytes());
            }
            _ => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    out.push(b'"');
}

/// Standard base64 with padding, as a string.
pub fn base64(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(BASE64_STANDARD.encode(bytes).as_bytes());
    out.push(b'"');
}
