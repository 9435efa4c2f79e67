//! Parses the W3C Trace Context headers. Invalid headers are ignored, as in OpenTelemetry's Go library, so a client
//! cannot inflate spans.
use http::HeaderMap;
use std::collections::BTreeSet;

const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";

/// W3C limits for `tracestate`: the number of entries, then the lengths of keys, their parts and values in bytes.
const ENTRIES_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 256;
const TENANT_ID_BYTES_MAX: usize = 241;
const SYSTEM_ID_BYTES_MAX: usize = 14;
const VALUE_BYTES_MAX: usize = 256;

/// The client's span, which becomes the parent of the call's span.
#[derive(Debug, PartialEq, Eq)]
pub struct ParentSpan {
    pub trace: [u8; 16],
    pub span: [u8; 8],
    pub is_sampled: bool,
    /// The validated `tracestate` header: vendor-specific entries, comma-separated.
    pub tracestate: String,
}

/// Parses the client's span from the request headers; `None` without a valid `traceparent`.
pub fn parent(headers: &HeaderMap) -> Option<ParentSpan> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let parent = parse_traceparent(text(TRACEPARENT)?)?;
    Some(ParentSpan { tracestate: text(TRACESTATE).and_then(tracestate).unwrap_or_default(), ..parent })
}

/// Parses the `traceparent` header: `version-traceid-spanid-flags`.
fn parse_traceparent(text: &str) -> Option<ParentSpan> {
    fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
        let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if text.len() != 2 * N || !text.bytes().all(is_hex) {
            return None;
        }
        let mut bytes = [0; N];
        for (at, byte) in bytes.iter_mut().enumerate() {
            *byte = u8::from_str_radix(text.get(2 * at..2 * at + 2)?, 16).ok()?;
        }
        Some(bytes)
    }
    let mut parts = text.trim().split('-');
    let [version] = bytes(parts.next()?)?;
    let (trace, span) = (bytes(parts.next()?)?, bytes(parts.next()?)?);
    let [flags] = bytes::<1>(parts.next()?)?;
    // Future `traceparent` versions may add fields and flags.
    let is_valid = version != 0xff && (version > 0 || (parts.next().is_none() && flags <= 3));
    let is_sampled = flags & 1 == 1;
    (is_valid && trace != [0; 16] && span != [0; 8]).then(|| ParentSpan {
        trace,
        span,
        is_sampled,
        tracestate: String::new(),
    })
}

/// Parses `tracestate`. One invalid entry makes all of it invalid.
fn tracestate(text: &str) -> Option<String> {
    let (mut keys, mut entries) = (BTreeSet::new(), Vec::new());
    for entry in text.split(',').filter(|entry| !entry.is_empty()) {
        let (key, value) = entry.split_once('=')?;
        let (key, value) = (key.trim_start_matches([' ', '\t']), value.trim_end_matches([' ', '\t']));
        if !is_valid_key(key) || !is_valid_value(value) || !keys.insert(key) || entries.len() == ENTRIES_MAX {
            return None;
        }
        entries.push(format!("{key}={value}"));
    }
    Some(entries.join(","))
}

/// Whether this is a valid `tracestate` key: a simple name or `tenant@system`.
fn is_valid_key(key: &str) -> bool {
    let is_part = |part: &str, max: usize| {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-*/".contains(&byte);
        part.len() <= max && part.bytes().all(is_allowed)
    };
    let starts_lowercase = |part: &str| part.starts_with(|first: char| first.is_ascii_lowercase());
    match key.split_once('@') {
        None => starts_lowercase(key) && is_part(key, KEY_BYTES_MAX),
        Some((tenant, system)) => {
            let first = tenant.trim_start_matches(|first: char| first.is_ascii_digit());
            (first.len() < tenant.len() || starts_lowercase(tenant))
                && is_part(tenant, TENANT_ID_BYTES_MAX)
                && starts_lowercase(system)
                && is_part(system, SYSTEM_ID_BYTES_MAX)
        }
    }
}

fn is_valid_value(value: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b' '..=b'~') && byte != b',' && byte != b'=';
    (1..=VALUE_BYTES_MAX).contains(&value.len()) && !value.ends_with(' ') && value.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_parent_is_continued() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        for (text, is_sampled) in [
            (format!("00-{trace}-{span}-01"), Some(true)),
            (format!("00-{trace}-{span}-00"), Some(false)),
            (format!("01-{trace}-{span}-0b-more"), Some(true)),
            (format!("00-{trace}-{span}-01-more"), None),
            (format!("00-{trace}-{span}-05"), None),
            (format!("ff-{trace}-{span}-01"), None),
            (format!("00-{}-{span}-01", "0".repeat(32)), None),
            (format!("00-{}-{span}-01", trace.to_uppercase()), None),
            (format!("00-{trace}-{span}"), None),
            ("00-é".to_string(), None),
        ] {
            let parent = parse_traceparent(&text);
            assert_eq!(parent.as_ref().map(|parent| parent.is_sampled), is_sampled, "{text}");
            assert!(parent.is_none_or(|parent| parent.trace[0] == 0x4b && parent.span[7] == 0xb7));
        }
    }

    #[test]
    fn only_a_valid_state_is_kept() {
        let all = |count: usize| (0..count).map(|at| format!("k{at}=v")).collect::<Vec<_>>().join(",");
        let long = |key: usize, value: usize| format!("{}={}", "k".repeat(key), "v".repeat(value));
        for valid in ["", "a=1", "a=1,b=x y", "0t@sys=1", "t@s=1", &all(32), &long(256, 256)] {
            assert_eq!(tracestate(valid).as_deref(), Some(valid));
        }
        assert_eq!(tracestate(" a=1 ,,\tb=2").as_deref(), Some("a=1,b=2"));
        for invalid in [
            "a",
            "=1",
            "a=",
            "A=1",
            "0=1",
            "a=1,a=2",
            "a=1=2",
            "a=é",
            "@s=1",
            "t@=1",
            "t@0=1",
            &all(33),
            &long(257, 1),
            &long(1, 257),
            &long(1, 1 << 20),
        ] {
            assert_eq!(tracestate(invalid), None, "{:.40}", invalid);
        }
    }
}
