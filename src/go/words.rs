//! Splits a line of `txn` or `watch -i` into words by etcdctl's own rule: quotes count only at the start of a word, single
//! quotes are raw, double quotes permit Go's escapes.

use super::quote::{closing_quote, unquote};

/// Fails for invalid escapes in a double-quoted word.
pub fn split_words(line: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line;
    while let Some(first) = rest.first() {
        match first {
            b' ' | b'\t' | b'\n' | b'\r' | b'\x0c' => rest = &rest[1..],
            // An unclosed quote is dropped, and plain words follow.
            b'"' => match closing_quote(&rest[1..]) {
                Some(len) => {
                    words.push(unquote(rest)?.value);
                    rest = &rest[len + 2..];
                }
                None => rest = &rest[1..],
            },
            b'\'' => match rest[1..].iter().position(|b| *b == b'\'') {
                Some(len) => {
                    words.push(rest[1..=len].to_vec());
                    rest = &rest[len + 2..];
                }
                None => rest = &rest[1..],
            },
            _ => {
                let len = rest.iter().position(|b| matches!(b, b' ' | b'\t' | b'\n' | b'\r' | b'\x0c'));
                let (word, after) = rest.split_at(len.unwrap_or(rest.len()));
                words.push(word.to_vec());
                rest = after;
            }
        }
    }
    Ok(words)
}
